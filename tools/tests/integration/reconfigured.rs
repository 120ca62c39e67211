//! Tests backup, restore and export with ensembles whose history has reconfigurations.
//!
//! **Not here**: the changes themselves ([`crate::members`]).

use crate::common;
use corral_testkit::local_ensemble::{Kind, LocalEnsemble, copy};
use corral_testkit::output::run;
use corral_testkit::shell::shell;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

#[test]
fn a_restored_ensemble_ignores_the_old_members() {
    let old = LocalEnsemble::start(Kind::Corral, &["--servers", "1"]);
    let source = old.dir.join("1");
    fs::set_permissions(source.join("zoo.cfg"), fs::Permissions::from_mode(0o444)).unwrap();
    old.create(1, "/a");
    old.tool(&["add"]).unwrap();
    old.tool(&["add"]).unwrap();
    let backup = old.dir.join("backup");
    copy("backup", &source, &backup);
    old.tool(&["stop"]).unwrap();
    let exported = copy("export --end-sessions", &source, &old.dir.join("exported"));
    assert!(exported.out.contains("1/membership/zoo.cfg.dynamic"), "{exported:?}");
    let peer_ports = (1..=3).flat_map(|id| [1000, 2000].map(|more| old.address(id).port() + more));
    let listeners: Vec<_> = peer_ports.map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap()).collect();

    let restored = old.dir.join("alone");
    copy("restore", &backup, &restored);
    let alone = common::embedded(&restored, &[]);
    assert_eq!(run(&mut shell(&alone.address().to_string(), &["config"])).expect_success(), "\n");
    alone.stop().unwrap();

    let new = LocalEnsemble::new(Kind::Corral);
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
        assert!(new.exists(id, "/a"));
    }
    for listener in listeners {
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    }
}

/// The version of the members is from a later epoch than the restored data.
#[test]
fn an_old_backup_keeps_the_present_members() {
    let ensemble = LocalEnsemble::start(Kind::Corral, &["--servers", "1"]);
    ensemble.tool(&["add"]).unwrap();
    ensemble.create(1, "/early");
    let backup = ensemble.dir.join("backup");
    copy("backup", &ensemble.dir.join("1"), &backup);
    for words in [&["replace", "1"][..], &["stop"], &["start"], &["add", "--observer"], &["remove", "4"]] {
        ensemble.tool(words).unwrap();
    }
    ensemble.create(2, "/late");
    let members = ensemble.config(2);
    ensemble.tool(&["stop"]).unwrap();
    for id in ["2", "3"] {
        ensemble.exchange_data(id, "restore", Some(&backup));
    }
    ensemble.tool(&["start"]).unwrap();
    for id in [2, 3] {
        assert_eq!(ensemble.config(id), members);
        assert!(ensemble.exists(id, "/early"));
        assert!(!ensemble.exists(id, "/late"));
    }
    assert!(ensemble.tool(&["add"]).unwrap().ends_with("has voters 2, 3, 4\n"));
}
