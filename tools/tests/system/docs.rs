//! Checks that the commands of README.md, docs/getting-started.md and docs/security.md work as they are written.
//!
//! The commands of a page run in the order of the page, in a new directory, with a network and processes of their own.
//! So the default ports are free, and nothing is left. One thing differs from a reader's terminal: `cargo` is the
//! script below.
//!
//! **Not here**: `docs/reference/configuration.md` and `tools/lab/README.md`, which their own tests compare with the
//! programs.

use corral_testkit::pages::parse;
use corral_testkit::sandbox::isolated;
use corral_testkit::{built, external, succeed, temp_dir, workspace};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

/// Starts programs that are built already, and keeps the benchmark short.
const CARGO: &str = r#"#!/bin/sh
[ "$1 $2 $3" = "run --release -p" ] || exit 0
program=target/release/$4; shift 4
[ "$1" != -- ] || shift
[ "$1" != disks ] || set -- "$@" --rounds 1 --duration 50ms --warmup 10ms
exec "$program" "$@"
"#;

const PROGRAMS: [&str; 4] = ["corral-server", "corral-bench", "corral-cli", "corral-tool"];

#[test]
fn the_commands_of_the_readme_work() {
    the_commands_work("README.md");
}

#[test]
fn the_sample_in_the_readme_is_like_a_real_comparison() {
    let (_, blocks) = parse(Path::new("README.md"));
    let (_, sample) = blocks.iter().find(|(language, _)| language == "text").expect("the README has a sample");

    let dir = temp_dir();
    for disk in ["fast", "slow"] {
        fs::create_dir(dir.path().join(disk)).unwrap();
    }
    let arguments = "disks fast slow --load 1000/s --p99 1s --rounds 1 --duration 300ms";
    let run = Command::new(built("corral-bench")).args(arguments.split(' ')).current_dir(dir.path()).output().unwrap();
    let output = String::from_utf8(run.stdout).unwrap();

    // A pass needs four rounds, so the verdicts differ.
    assert_eq!(run.status.code(), Some(3), "{output}");
    assert!(sample.starts_with("PASSED: fast ") && output.starts_with("UNDECIDED: "), "{output}");
    let line = |text: &str, number| shape(text.lines().nth(number).expect(text)).replace("slow", "fast");
    assert!(
        [sample, &output].iter().all(|text| line(text, 1).starts_with("With writes/s, fast has a of ")),
        "{output}"
    );
    assert_eq!(line(sample, 3), line(&output, 3));
    for row in [sample, &output].iter().flat_map(|text| text.lines().skip(4).take(2)) {
        let cells = Vec::from_iter(row.split("  ").skip(1).map(str::trim).filter(|cell| !cell.is_empty()));
        assert!(matches!(cells[0], "fast" | "slow") && cells[2].ends_with('s') && cells[3].ends_with("/s"), "{row}");
    }

    let page = fs::read_to_string(workspace().join("docs/sample-report.html")).unwrap();
    for sentence in sample.lines().take(2) {
        assert!(page.contains(sentence.trim_end_matches('.')), "the sample page lacks {sentence:?}");
    }
}

#[test]
fn the_commands_of_getting_started_work() {
    the_commands_work("docs/getting-started.md");
}

#[test]
fn the_commands_of_the_security_page_work() {
    let version = succeed(external("openssl").arg("version"));
    assert!(version.starts_with("OpenSSL 3"), "this test needs OpenSSL 3, not {version}");
    the_commands_work("docs/security.md");
}

fn the_commands_work(page: &str) {
    let dir = temp_dir();
    let release = dir.path().join("target/release");
    fs::create_dir_all(&release).unwrap();
    for name in PROGRAMS.iter() {
        symlink(built(name), release.join(name)).unwrap();
    }
    let cargo = dir.path().join("target/cargo");
    fs::write(&cargo, CARGO).unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();

    // Each block of commands writes into a file of its own.
    let (_, blocks) = parse(Path::new(page));
    let mut script = "set -e\nPATH=$PWD/target:$PATH\n".to_owned();
    let mut shown = Vec::new();
    let mut blocks = blocks.iter().peekable();
    while let Some((_, commands)) = blocks.find(|(word, _)| word == "sh") {
        let output = blocks.next_if(|(word, _)| word.is_empty()).map_or("", |(_, output)| output);
        let file = format!("target/output-{}", shown.len());
        let lines = output.lines().count();
        script += &format!("{{\n{commands}}} >{file} 2>&1");
        if commands.contains("corral-server") {
            // It runs in a terminal of its own, until the end of the page.
            script += &format!(" &\nuntil [ $(wc -l <{file}) -ge {lines} ]; do sleep 0.02; done");
        }
        script.push('\n');
        shown.push((commands, output));
    }
    assert!(shown.len() > 1, "{page} has no commands");

    let status = isolated(&["timeout", "120", "bash", "-c", &script]).current_dir(dir.path()).status().unwrap();
    for (number, (commands, shown)) in shown.into_iter().enumerate() {
        let output = fs::read_to_string(dir.path().join(format!("target/output-{number}")));
        let output =
            output.unwrap_or_else(|_| panic!("{page}: the commands before this failed ({status}):\n{commands}"));
        assert_alike(shown, &output, commands);
    }
    assert!(status.success(), "{page}: {status}");
}

/// Checks that each line shown on a page has its like in the output. The output may have more, such as warnings
/// about this machine.
fn assert_alike(shown: &str, output: &str, commands: &str) {
    let printed: Vec<String> = output.lines().map(shape).collect();
    let missing = shown.lines().filter(|line| *line != "[…]").find(|line| !printed.contains(&shape(line)));
    assert!(missing.is_none(), "`{}` is not in the output of\n{commands}\n{output}", missing.unwrap());
}

/// What all machines have in common in a line: its words without numbers, remarks in parentheses, and modes of the log.
fn shape(line: &str) -> String {
    let line = line.split(" (").next().unwrap();
    let line =
        ["uring-direct", "uring-buffered", "pwrite"].iter().fold(line.to_owned(), |line, io| line.replace(io, "IO"));
    let line = ["fdatasync", "dsync"].iter().fold(line, |line, sync| line.replace(sync, "SYNC"));
    let is_fixed =
        |word: &&str| word.chars().any(char::is_alphabetic) && !word.contains(|one: char| one.is_ascii_digit());
    line.split_whitespace().filter(is_fixed).collect::<Vec<_>>().join(" ")
}
