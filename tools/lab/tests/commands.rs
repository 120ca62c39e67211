//! The commands as a user calls them, on a real disk, and with wrong input. They also print the examples of
//! `tools/lab/README.md`: `CORRAL_WRITE_DOCS=1 cargo test --workspace --test commands documentation`
//! writes them anew.

#![expect(clippy::disallowed_methods, reason = "the environment says whether to write the documentation")]

use clap::Parser;
use corral_engine::txnlog::recover;
use corral_lab::{Command, Failure, real};
use corral_proto::Txn;
use std::path::Path;
use std::time::Duration;

#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// The output, or the error as one line.
fn lab(arguments: &[&str]) -> Result<String, String> {
    let cli = Cli::try_parse_from([&["lab"], arguments].concat()).map_err(|error| error.to_string())?;
    let mut out = Vec::new();
    match corral_lab::run(&cli.command, &mut out) {
        Ok(()) => Ok(String::from_utf8(out).unwrap()),
        Err(failure @ Failure::Usage(_)) => Err(failure.to_string()),
        Err(failure) => panic!("{failure}"),
    }
}

fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

#[test]
fn wrong_input_is_answered_with_what_there_is() {
    for (arguments, expected) in [
        (&["run", "4pc"][..], "2pc, 3pc, paxos, raft, zab"),
        (&["run", "zab", "--scenario", "earlier-term"], "none, leader-isolated, longer-log, partition, slow-disk"),
        (&["run", "raft", "--members", "4"], "3, 5, 7 or 9"),
        (&["run", "raft", "--members", "1"], "3, 5, 7 or 9"),
        (&["compare", "/does/not/exist"], "/does/not/exist is not a directory"),
    ] {
        let error = lab(arguments).unwrap_err();
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}

#[test]
fn a_run_is_drawn_as_text_and_as_a_page() {
    let dir = temp_dir();
    let same = ["run", "3pc", "--scenario", "partition"];
    let file = dir.path().join("run.html");
    let text = lab(&[&same[..], &["--html", file.to_str().unwrap()]].concat()).unwrap();
    assert!(text.contains("PRE-COMMIT x=1 (lost)"));
    assert!(text.contains("violated: 1 commits x=1, 3 aborts x=1"));
    assert_eq!(lab(&same).unwrap(), text, "a seed gives the same run each time");
    let page = std::fs::read_to_string(file).unwrap();
    assert!(page.contains("</line>"));
    assert!(page.contains("violated: 1 commits x=1"));
    assert!(!page.contains("<script"));
}

#[test]
fn a_comparison_counts_and_measures() {
    let dir = temp_dir();
    let counted = lab(&["compare"]).unwrap();
    assert!(counted.contains("3pc"), "{counted}");
    assert!(!counted.contains("p50"), "{counted}");
    let measured = lab(&["compare", dir.path().to_str().unwrap(), "--time", "20", "--json"]).unwrap();
    let rows: serde_json::Value = serde_json::from_str(&measured).unwrap();
    assert_eq!(rows.as_array().unwrap().len(), 5);
    for row in rows.as_array().unwrap() {
        assert!(row["delays"].as_u64().unwrap() >= 2, "{row}");
        assert!(row["p50Us"].as_f64().unwrap() > 0.0, "{row}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the logs are deleted");
}

/// Each member has a log of the engine, with the records of its protocol.
#[test]
fn committed_writes_are_in_the_logs_of_a_majority() {
    let dir = temp_dir();
    let time = Duration::from_millis(20);
    real::measure::<corral_lab::raft::Raft>(dir.path(), 3, time).unwrap();
    let has = |member: &Path, text: &str| {
        let mut found = false;
        let see = |record: corral_engine::txnlog::LogRecord<'_>| {
            if let Txn::SetData { data: Some(data), .. } = record.entry.txn {
                found |= String::from_utf8_lossy(data).contains(text);
            }
        };
        recover(member, see).unwrap();
        found
    };
    let members = (1..=3).map(|id| dir.path().join(format!("member-{id}")));
    assert!(members.filter(|member| has(member, "y=1 of term")).count() >= 2);
}

/// An example begins with its command and has the output below it.
#[test]
fn the_documentation_shows_what_the_commands_print() {
    const BEGIN: &str = "```console\n$ corral-tool lab ";
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let old = std::fs::read_to_string(&file).unwrap();
    let mut parts = old.split(BEGIN);
    let mut new = parts.next().unwrap().to_owned();
    for part in parts {
        let (command, rest) = part.split_once('\n').unwrap();
        let (_, after) = rest.split_once("```\n").unwrap();
        let output = lab(&command.split(' ').collect::<Vec<_>>()).unwrap();
        new.extend([BEGIN, command, "\n", &output, "```\n", after]);
    }
    if std::env::var("CORRAL_WRITE_DOCS").is_ok() {
        std::fs::write(&file, &new).unwrap();
    }
    assert!(new == old, "tools/lab/README.md is old: CORRAL_WRITE_DOCS=1 writes it anew");
}
