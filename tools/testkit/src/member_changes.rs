//! Scenarios for `corral-tool ensemble add`, `remove` and `replace`, which must pass with both Corral and ZooKeeper
//! servers.

use crate::load::Writer;
use crate::local_ensemble::{KillGuard, Kind, LocalEnsemble, TIMEOUTS, tool};
use crate::output::{Run, run};
use crate::{Process, built};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

pub fn an_ensemble_grows_and_shrinks_while_a_client_writes(kind: Kind) {
    let ensemble = LocalEnsemble::start(kind, &["--servers", "1"]);
    let secret = std::fs::metadata(ensemble.dir.join("super-user")).unwrap();
    assert_eq!(secret.permissions().mode() & 0o777, 0o600);

    let mut writer = Writer::new((1..=4).map(|id| ensemble.address(id)).collect());
    writer.create("/alive", 1);
    let mut change = |words: &[&str], result: &str| {
        let output = writer.during(|| ensemble.tool(words)).unwrap();
        assert!(output.ends_with(&format!("the ensemble has {result}\n")), "{output}");
    };

    change(&["add"], "voters 1, 2");
    change(&["add"], "voters 1, 2, 3");
    change(&["add", "3"], "voters 1, 2, 3");
    assert_eq!(ensemble.with_mode("leader"), ["1"]);

    change(&["replace", "1"], "voters 2, 3, 4");
    // The ensemble is still found without member 1.
    assert_eq!(ensemble.tool(&["start"]).unwrap().lines().count(), 4);
    assert!(ensemble.dir.join("1.removed-1/myid").exists());
    let leader = ensemble.with_mode("leader").remove(0);
    change(&["replace", &leader, &leader], "voters 2, 3, 4");

    change(&["remove", "2"], "voters 3, 4");
    change(&["remove", "3"], "voter 4");
    assert_has(&ensemble.tool(&["remove", "4"]).unwrap_err(), "would have no voter left");

    writer.assert_stored(ensemble.address(4));
}

pub fn no_change_loses_the_quorum(kind: Kind) {
    let ensemble = LocalEnsemble::start(kind, &[]);
    assert_has(&ensemble.tool(&["add", "--observer"]).unwrap(), "has voters 1, 2, 3 and observer 4\n");
    assert_eq!(ensemble.with_mode("observer"), ["4"]);
    let [dead, alive] = &ensemble.with_mode("follower")[..] else { panic!("there are two followers") };
    ensemble.tool(&["kill", dead]).unwrap();
    let before = ensemble.config(4);
    for words in [&["remove", alive][..], &["add", alive, "--observer"], &["replace", alive, alive]] {
        let refused = ensemble.tool(words).unwrap_err();
        assert!(refused.starts_with("corral-tool: nothing was changed, because the voters "), "{refused}");
        assert_has(&refused, &format!("would have no quorum: member {dead} is down; "));
    }
    assert_has(&ensemble.tool(&["remove", "7"]).unwrap_err(), "there is no member 7; the ensemble has voters 1, ");
    assert_eq!(ensemble.config(4), before);

    // Three of the four voters are needed, and the leader does not count an observer.
    let promoted = ensemble.tool(&["add", "4"]).unwrap();
    assert!(promoted.contains("removing member 4"), "{promoted}");
    assert!(promoted.ends_with("has voters 1, 2, 3, 4\n"), "{promoted}");
    ensemble.tool(&["replace", dead, dead]).unwrap();
    assert_eq!(ensemble.with_mode("follower").len(), 3);
    // With all members up, a role changes in one step.
    assert_has(&ensemble.tool(&["add", "4", "--observer"]).unwrap(), "and observer 4\n");
    assert!(!ensemble.tool(&["add", "4"]).unwrap().contains("removing"));

    let failed = tool(&["add", "--server", "/bin/false"], &ensemble.dir).unwrap_err();
    assert_has(&failed, "server 5 was not added: it has stopped; see ");
    assert_has(&ensemble.tool(&["remove", "5"]).unwrap(), "5.removed-1");
}

/// The tool knows one address, and the members allow only `srvr`, as servers do by default. This test is the operator.
pub fn members_on_other_hosts_are_replaced(kind: Kind) {
    let ensemble = LocalEnsemble::start(kind, &["-o", "4lw.commands.whitelist=srvr"]);
    let [kept, old] = &ensemble.with_mode("follower")[..] else { panic!("there are two followers") };
    let leader = ensemble.with_mode("leader").remove(0);
    let host = ensemble.address(kept.parse().unwrap()).to_string();
    let auth = ensemble.super_user();

    let command = |words: &[&str]| {
        let mut command = Command::new(built("corral-tool"));
        command.arg("ensemble").args(words).args(["--hosts", &host]);
        command
    };
    let refused = |words: &[&str]| -> Run { run(&mut command(words)) };

    refused(&["remove", old]).expect_message(1, "needs write permission on /zookeeper/config");
    refused(&["add", "4"]).expect_message(2, "give its line");
    refused(&["add", &ensemble.line(old, 4)]).expect_message(2, "choose another id");
    refused(&["replace", old, old]).expect_message(1, "stop it first");
    let absent = refused(&["add", &ensemble.line("4", 4), "--timeout", "100ms"]);
    absent.expect_message(1, "until server 4 has caught up: it does not answer");
    let wrong = refused(&["add", &ensemble.line("4", 4), "--new-host", &host, "--timeout", "100ms"]);
    wrong.expect_message(1, &format!("a server with myid {kept} answers"));

    let others = ensemble.dir.with_file_name("others");
    let _guard = KillGuard(&others);
    // Does what the tool says, until it ends.
    let change = |words: &[&str], id: &str, place: u16| {
        let mut command = command(&[words, &[&ensemble.line(id, place), "--auth", &auth, "--timeout", "30s"]].concat());
        let mut change = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let mut printed = String::new();
        for line in BufReader::new(change.stdout.take().unwrap()).lines().map(Result::unwrap) {
            printed += &format!("{line}\n");
            if line.contains("stop the old server") {
                ensemble.tool(&["stop", words[1]]).unwrap();
            } else if line.contains("waiting until server") {
                start_joiner(&ensemble, &others, id, place, &printed);
            }
        }
        change.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
        assert!(change.wait().unwrap().success(), "{printed}");
    };

    change(&["replace", old], old, 5);
    change(&["replace", &leader], "4", 4);
    change(&["add", "--observer"], "5", leader.parse().unwrap());

    let config = ensemble.config(5);
    assert!(config.lines().any(|line| line.starts_with("server.5=") && line.contains(":observer;")), "{config}");
    assert_has(&config, &format!("server.{}", ensemble.line(old, 5)));
    assert!(config.contains("server.4="), "{config}");
    assert!(!config.contains(&format!("server.{leader}=")), "{config}");
}

/// Starts server `id` below `dir`, on the ports of member `place`, with the lines that the tool has printed.
fn start_joiner(ensemble: &LocalEnsemble, dir: &Path, id: &str, place: u16, printed: &str) {
    let own = dir.join(id);
    std::fs::create_dir_all(&own).unwrap();
    std::fs::write(own.join("myid"), id).unwrap();

    let lines: Vec<&str> = printed.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let model = std::fs::read_to_string(ensemble.dir.join("1/zoo.cfg")).unwrap();
    let digest = model.lines().find(|line| line.contains("superDigest")).unwrap();
    let text = format!(
        "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\n{TIMEOUTS}\n\
         admin.enableServer=false\n{digest}\n{}\n",
        own.display(),
        ensemble.address(place).port(),
        lines.join("\n")
    );
    std::fs::write(own.join("zoo.cfg"), text).unwrap();

    tool(&["start", id, "--server", &ensemble.program], dir).unwrap();
}
