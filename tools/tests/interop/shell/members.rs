//! Runs `config` and `reconfig` in ZooKeeper's own shell and in `corral-cli`, on the same ensemble, and compares what
//! they print.

use super::transcript::{apaches_shell, normalize};
use corral_testkit::local_ensemble::{Kind, LocalEnsemble};
use corral_testkit::shell::Shell;
use corral_testkit::zookeeper::Release;
use std::process::Command;

/// Hides zxids and versions, which grow from one run of the script to the next. Also hides the order of client
/// addresses, which is that of a hash table in theirs, and their empty entry for a member without one.
fn without_history(line: &str) -> String {
    let mut words: Vec<&str> = line.split([' ', ',', '=']).collect();
    words.retain(|word| word.len() < 9 || !word.trim_start_matches("0x").chars().all(|c| c.is_ascii_hexdigit()));
    words.retain(|word| !word.is_empty());
    if words.iter().all(|word| word.starts_with("127.0.0.1:")) {
        words.sort_unstable();
    }
    words.join(" ")
}

#[test]
fn both_shells_reconfigure_corral_alike() {
    both_shells_reconfigure_alike(Kind::Corral);
}

#[test]
fn both_shells_reconfigure_zookeeper_alike() {
    both_shells_reconfigure_alike(Kind::Apache);
}

fn both_shells_reconfigure_alike(kind: Kind) {
    let ensemble = LocalEnsemble::start(kind, &["--servers", "1"]);
    let [own, absent] = [1, 2].map(|id| ensemble.line(&id.to_string(), id));
    let observer = absent.replace("participant", "OBSERVER");
    let file = ensemble.dir.join("members");
    std::fs::write(&file, format!("# The first member.\nserver.{own}\n")).unwrap();

    let script = [
        "config".to_owned(),
        "config -c".to_owned(),
        "reconfig -remove 7".to_owned(),
        format!("addauth digest {}", ensemble.super_user()),
        "reconfig -remove 7".to_owned(),
        "reconfig -v 7 -remove 7".to_owned(),
        "reconfig -remove 1".to_owned(),
        "reconfig -remove one".to_owned(),
        "reconfig -add nonsense".to_owned(),
        format!("reconfig -add {absent}"),
        format!("reconfig -s -add {observer}"),
        "config -c".to_owned(),
        "config -s".to_owned(),
        format!("reconfig -members SERVER.{own},server.{}", observer.split(';').next().unwrap()),
        "config -c".to_owned(),
        format!("reconfig -file {}", file.display()),
    ];

    let transcript = |mut shell: Command, events_at_start| {
        shell.args(["-server", &ensemble.address(1).to_string()]);
        let mut shell = Shell::start(shell);
        shell.run("sync /", events_at_start);
        let hide = |line: &str| without_history(&normalize(line, false));
        let printed = |command: &String| {
            // Theirs logs this when it reads a file.
            let lines = shell.run(command, 0).into_iter().filter(|line| !line.contains("only one server specified"));
            lines.map(|line| hide(&line)).collect::<Vec<_>>()
        };
        script.iter().map(printed).collect::<Vec<_>>()
    };

    let theirs = transcript(apaches_shell(Release::V3_9), 1);
    let ours = transcript(Command::new(env!("CARGO_BIN_EXE_corral-cli")), 0);
    let differences: Vec<_> = script.iter().zip(theirs.iter().zip(&ours)).filter(|(_, (a, b))| a != b).collect();
    assert!(differences.is_empty(), "theirs, and then ours: {differences:#?}");
    assert_eq!(ours.iter().flatten().filter(|line| line.starts_with("Committed")).count(), 4, "{ours:#?}");
}
