//! Tests backup, restore, import, export and `migrate` with real ensembles whose history has reconfigurations.
//!
//! **Not here**: the changes themselves ([`crate::members`]).

use crate::WAIT_MAX;
use crate::common::{Run, run};
use crate::ensemble::{Ensemble, Kind, tool};
use crate::roll::Writer;
use crate::trials::{Test, test};
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{PathWatch, Request};
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let (corral, both) = (Kind::Corral.missing(), Kind::Corral.missing().or_else(|| Kind::Apache.missing()));
    vec![
        test(
            "a_restored_ensemble_ignores_the_old_members",
            corral.clone(),
            a_restored_ensemble_ignores_the_old_members,
        ),
        test("an_old_backup_keeps_the_present_members", corral, an_old_backup_keeps_the_present_members),
        test("data_and_members_move_to_corral_and_back", both, data_and_members_move_to_corral_and_back),
    ]
}

/// Runs a command of `corral-tool` that has a source and a target.
fn copy(command: &str, from: &Path, to: &Path) -> Run {
    let done = run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).arg(command).args([from, to]));
    assert_eq!(done.code, Some(0), "{done:?}");
    done
}

/// Gives a stopped member the data that `command` makes of `from`, or else of its present data. It keeps its configuration.
fn exchange_data(ensemble: &Ensemble, id: &str, command: &str, from: Option<&Path>) -> Run {
    let own = ensemble.dir.join(id);
    let old = own.with_extension(format!("before-{command}"));
    fs::rename(&own, &old).unwrap();
    let done = copy(command, from.unwrap_or(&old), &own);
    let names = fs::read_dir(&old).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    for name in names.filter(|name| name.starts_with("zoo.cfg") || name == "myid") {
        fs::copy(old.join(&name), own.join(&name)).unwrap();
    }
    done
}

fn create(ensemble: &Ensemble, id: u16, path: &str) {
    Writer::new(vec![ensemble.address(id)]).create(path, 0);
}

fn exists(ensemble: &Ensemble, id: u16, path: &str) -> bool {
    let mut client = BlockingClient::connect(ensemble.address(id), Session::new(WAIT_MAX), WAIT_MAX).unwrap();
    client.request(&Request::Sync(Some("/"))).unwrap();
    client.request(&Request::Exists(PathWatch { path, watch: false })).is_ok()
}

fn a_restored_ensemble_ignores_the_old_members() {
    let old = Ensemble::start(Kind::Corral, 15, &["--servers", "1"]);
    let source = old.dir.join("1");
    fs::set_permissions(source.join("zoo.cfg"), fs::Permissions::from_mode(0o444)).unwrap();
    create(&old, 1, "/a");
    old.tool(&["add"]).unwrap();
    old.tool(&["add"]).unwrap();
    let backup = old.dir.join("backup");
    copy("backup", &source, &backup);
    old.tool(&["stop"]).unwrap();
    let exported = copy("export", &source, &old.dir.join("exported"));
    assert!(exported.out.contains("1/membership/zoo.cfg.dynamic"), "{exported:?}");
    let peer_ports = (1..=3).flat_map(|id| [1000, 2000].map(|more| old.address(id).port() + more));
    let listeners: Vec<_> = peer_ports.map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap()).collect();

    let options = EmbeddedOptions { dir: old.dir.join("alone"), settings: Vec::new() };
    copy("restore", &backup, &options.dir);
    let alone = Embedded::start(&options).unwrap();
    let mut shell = Command::new(env!("CARGO_BIN_EXE_corral-cli"));
    assert_eq!(run(shell.args(["-server", &alone.address().to_string(), "config"])).expect_success(), "\n");
    alone.stop().unwrap();

    let new = Ensemble::at(Kind::Corral, 16);
    fs::create_dir(&new.dir).unwrap();
    for id in ["1", "2"] {
        copy("restore", &backup, &new.dir.join(id));
        assert!(!new.dir.join(id).join("membership").exists());
    }
    new.tool(&["start", "--servers", "2", "--port", &new.address(1).port().to_string()]).unwrap();
    // The second start no longer knows of the backup, and the new member gets its history from the leader.
    for words in [&["stop"][..], &["start"], &["add"], &["stop"], &["start"]] {
        new.tool(words).unwrap();
    }
    for id in 1..=3 {
        let lines: String = (1..=3).map(|id| format!("server.{}\n", new.line(&id.to_string(), id))).collect();
        assert!(new.config(id).starts_with(&lines), "{}", new.config(id));
        assert!(exists(&new, id, "/a"));
    }
    for listener in listeners {
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    }
}

/// The version of the members is from a later epoch than the restored data.
fn an_old_backup_keeps_the_present_members() {
    let ensemble = Ensemble::start(Kind::Corral, 17, &["--servers", "1"]);
    ensemble.tool(&["add"]).unwrap();
    create(&ensemble, 1, "/early");
    let backup = ensemble.dir.join("backup");
    copy("backup", &ensemble.dir.join("1"), &backup);
    for words in [&["replace", "1"][..], &["stop"], &["start"], &["add", "--observer"], &["remove", "4"]] {
        ensemble.tool(words).unwrap();
    }
    create(&ensemble, 2, "/late");
    let members = ensemble.config(2);
    ensemble.tool(&["stop"]).unwrap();
    for id in ["2", "3"] {
        exchange_data(&ensemble, id, "restore", Some(&backup));
    }
    ensemble.tool(&["start"]).unwrap();
    for id in [2, 3] {
        assert_eq!(ensemble.config(id), members);
        assert!(exists(&ensemble, id, "/early") && !exists(&ensemble, id, "/late"));
    }
    assert!(ensemble.tool(&["add"]).unwrap().ends_with("has voters 2, 3, 4\n"));
}

fn data_and_members_move_to_corral_and_back() {
    let observer_master = format!("observerMasterPort={}", crate::ensemble::first_port(19));
    let features = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true", "multiAddress.enabled=true"];
    let settings = features.into_iter().chain([&*observer_master]).flat_map(|setting| ["-o", setting]);
    let options: Vec<&str> = settings.chain(["--servers", "1"]).collect();
    let ensemble = Ensemble::start(Kind::Apache, 18, &options);
    let migrate = |id: u16, more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
        command.args(["migrate", "--config"]).arg(ensemble.dir.join(format!("{id}/zoo.cfg"))).args(more);
        run(&mut command).expect_success()
    };
    // This port is closed, and no other admin server is asked.
    let closed = (ensemble.address(1).port() + 3000).to_string();
    let check = migrate(1, &["--check", &ensemble.address(1).to_string(), "--admin-port", &closed]);
    assert!(check.contains("nothing blocks a migration"), "{check}");
    ensemble.tool(&["add"]).unwrap();
    create(&ensemble, 2, "/apache");
    let file = migrate(2, &[]);
    assert!(!file.contains("clientPort") && file.contains("2 participants"), "{file}");
    assert!(exists(&ensemble, 1, "/apache"));
    let members = ensemble.config(1);
    ensemble.tool(&["stop"]).unwrap();

    for id in ["1", "2"] {
        let imported = exchange_data(&ensemble, id, "import", None).expect_success();
        assert!(imported.contains("the tree has the digest that the server computed"), "{imported}");
    }
    tool(&["start"], &ensemble.dir).unwrap();
    assert_eq!(ensemble.config(2), members);
    assert!(exists(&ensemble, 2, "/apache"));
    ensemble.tool(&["remove", "1"]).unwrap();
    create(&ensemble, 2, "/corral");
    let members = ensemble.config(2);
    ensemble.tool(&["stop"]).unwrap();

    exchange_data(&ensemble, "2", "export", None).expect_success();
    ensemble.tool(&["start"]).unwrap();
    assert_eq!(ensemble.config(2), members);
    assert!(exists(&ensemble, 2, "/apache") && exists(&ensemble, 2, "/corral"));
}
