//! Runs the same script in ZooKeeper's own shell and in `corral-cli`, and compares what they print, line by line. So
//! this also shows that ZooKeeper's shell works with our server.
//!
//! Each shell gets a new server, so that all zxids and versions are equal. Times and session ids differ.

use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use corral_testkit::shell::Shell;
use corral_testkit::temp_dir;
use corral_testkit::zookeeper::Release;
use std::process::Command;

/// Commands, and how many events each of them causes.
const SCRIPT: &[(&str, usize)] = &[
    ("ls /", 0),
    ("create /a", 0),
    ("get /a", 0),
    ("get -s /a", 0),
    ("create /a one", 0),
    ("create /a/b \"two words\"", 0),
    ("create /a/c ''", 0),
    ("get /a/c", 0),
    ("get /a/b", 0),
    ("create -s /a/s- x", 0),
    ("create -e -s /a/e x", 0),
    ("create -c /a/container", 0),
    ("create -t 100000 /a/ttl x", 0),
    ("create -s -t 100000 /a/ttl x", 0),
    ("create /a/e0000000003/x", 0),
    ("create /missing/x", 0),
    ("stat /a", 0),
    ("stat /missing", 0),
    ("ls /a", 0),
    ("ls -s /a", 0),
    ("ls /missing", 0),
    ("create /a/b/deep", 0),
    ("create /a/c/deep", 0),
    ("ls -R /a", 0),
    ("set /a three", 0),
    ("set /a four -s", 0),
    ("set -s -v 2 /a five", 0),
    ("set -v 2 /a six", 0),
    ("delete -v 7 /a/b/deep", 0),
    ("delete /a", 0),
    ("delete /missing", 0),
    ("getAllChildrenNumber /a", 0),
    ("getEphemerals", 0),
    ("getEphemerals /a/e", 0),
    ("getEphemerals /b", 0),
    ("sync /", 0),
    ("whoami", 0),
    ("addauth digest me:secret", 0),
    ("whoami", 0),
    ("getAcl /a", 0),
    ("setAcl /a/b auth::crdwa,world:anyone:r", 0),
    ("getAcl -s /a/b", 0),
    ("setAcl -s /a/b world:anyone:cdrwa", 0),
    ("setAcl -v 7 /a/b world:anyone:r", 0),
    ("setAcl -R /a/c world:anyone:cdrwa", 0),
    ("getAcl /a/c/deep", 0),
    ("create /closed x digest:nobody:x:r", 0),
    ("get /closed", 0),
    ("set /closed x", 0),
    ("setAcl /a other:x:r", 0),
    // Watches.
    ("get -w /a", 0),
    ("set /a seven", 1),
    ("set /a eight", 0),
    ("ls -w /a", 0),
    ("create /a/new", 1),
    ("stat -w /later", 0),
    ("create /later", 1),
    ("addWatch /a", 0),
    ("create /a/b/x", 1),
    ("set /a/b/x y", 1),
    ("delete /a/b/x", 1),
    ("removewatches /a", 1),
    ("removewatches /a", 0),
    ("addWatch -m PERSISTENT /a", 0),
    ("set /a nine", 1),
    ("create /a/b/x", 0),
    ("removewatches /a -a", 1),
    // Quotas.
    ("listquota /a/b", 0),
    ("setquota -n 5 /a/b", 0),
    ("setquota -B 100 /a/b", 0),
    ("listquota /a/b", 0),
    ("setquota -n 1 /a/b", 0),
    ("setquota -n 5 /a", 0),
    ("setquota -n 5 /a/b/deep", 0),
    ("setquota -n 5 /missing", 0),
    ("delquota -n /a/b", 0),
    ("listquota /a/b", 0),
    ("delquota /a/b", 0),
    ("ls -R /zookeeper/quota", 0),
    ("delquota /a/b", 0),
    ("config", 0),
    ("config -s", 0),
    ("reconfig -remove 3", 0),
    ("create relative", 0),
    ("create /a/", 0),
    ("get /a//b", 0),
    ("get /a/../b", 0),
    ("ls /a/.", 0),
    ("deleteall /a", 0),
    ("ls /", 0),
    ("history", 0),
    ("redo 2", 0),
    ("redo 100000", 0),
];

/// The beginning of a line that only theirs prints: where a quota is stored.
const ONLY_THEIRS: &str = "absolute path is ";

/// ZooKeeper's shell, without logging.
pub(super) fn apaches_shell(release: Release) -> Command {
    release.shell(&["org.slf4j.simpleLogger.defaultLogLevel=off".to_owned()])
}

/// Hides what differs between two runs: times, except for their format, and session ids. Also what 3.9 has changed, if
/// `is_old` is set.
pub(super) fn normalize(line: &str, is_old: bool) -> String {
    match line.split_once(" = ") {
        Some((key @ ("ctime" | "mtime"), time)) => {
            let digits = |c: char| if c.is_ascii_digit() { '9' } else { c };
            format!("{key} = {}", time.chars().map(digits).collect::<String>())
        }
        Some(("ephemeralOwner", owner)) if owner != "0x0" => "ephemeralOwner = (a session)".to_owned(),
        _ if is_old => {
            let line = line.split(" zxid: ").next().unwrap_or_default();
            line.replace("Insufficient permission : ", "KeeperErrorCode = NoAuth for ")
        }
        _ => line.to_owned(),
    }
}

/// Runs the script with a new server. Returns what the shell prints for each command.
fn transcript(mut shell: Command, events_at_start: usize) -> Vec<Vec<String>> {
    let dir = temp_dir();
    let settings = vec!["extendedTypesEnabled=true".to_owned(), "enforceQuota=true".to_owned()];
    let server = Embedded::start(&EmbeddedOptions { dir: dir.path().to_owned(), settings }).unwrap();
    shell.args(["-server", &server.address().to_string()]);
    let mut shell = Shell::start(shell);
    shell.run("sync /", events_at_start);
    SCRIPT.iter().map(|(command, events)| shell.run(command, *events)).collect()
}

#[test]
fn the_shell_prints_the_same_as_3_9() {
    both_shells_print_the_same(Release::V3_9);
}

#[test]
fn the_shell_prints_the_same_as_3_8() {
    both_shells_print_the_same(Release::V3_8);
}

fn both_shells_print_the_same(release: Release) {
    // Theirs reports its first connection as an event.
    let theirs = transcript(apaches_shell(release), 1);
    let ours = transcript(Command::new(env!("CARGO_BIN_EXE_corral-cli")), 0);
    let mut differences = String::new();
    for ((command, _), (theirs, ours)) in SCRIPT.iter().zip(theirs.iter().zip(&ours)) {
        let [theirs, ours] = [theirs, ours].map(|lines| {
            let lines = lines.iter().filter(|line| !line.starts_with(ONLY_THEIRS));
            lines.map(|line| normalize(line, release == Release::V3_8)).collect::<Vec<_>>()
        });
        if theirs != ours {
            differences.push_str(&format!("{command}\n  theirs {theirs:#?}\n  ours   {ours:#?}\n"));
        }
    }
    assert!(differences.is_empty(), "{differences}");
}
