//! Backups of the members of an ensemble: those that end at a confirmed commit point, and those that cannot.
//!
//! **Not here**: partitions, which need root (`server/tests/system/backups.rs`).

use corral_engine::txnlog::LiveLogReader;
use corral_net::client::{BlockingClient, Session};
use corral_proto::{Request, Txn, Zxid};
use corral_testkit::backups::{CAVEAT, assert_confirmed_backup_has, back_up, restore};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::output::run;
use corral_testkit::{Server, WAIT_MAX, connect, create, eventually, temp_dir};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The time of the transaction that creates `path`, if the member has logged it.
fn logged_at(data_dir: &Path, path: &str) -> Option<i64> {
    let mut reader = LiveLogReader::open(&data_dir.join("corral-log"), Zxid(i64::MAX)).ok()?;
    let mut time_ms = None;
    loop {
        let read = reader.next_batch(|record| {
            if matches!(record.entry.txn, Txn::Create(node) if node.path == path) {
                time_ms = Some(record.entry.header.time_ms);
            }
        });
        if read.ok()?.is_break() {
            return time_ms;
        }
    }
}

#[test]
fn every_role_confirms_a_commit_point_without_a_login() {
    let settings = "enforce.auth.enabled=true\nenforce.auth.schemes=digest\nlocalSessionsEnabled=true";
    let ensemble = Ensemble::started(4, 1, settings);
    let mut client = BlockingClient::connect(ensemble.address(1), Session::new(WAIT_MAX), WAIT_MAX).unwrap();
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"u:p") }).unwrap();

    for id in 1..=4 {
        let path = format!("/before-{id}");
        create(&mut client, &path, b"").unwrap();
        assert_confirmed_backup_has(ensemble.dir(id), &path);
    }

    // A job that deletes old files finds these.
    for name in ["corral-backup-request", "corral-backup-reply"] {
        fs::remove_file(ensemble.dir(1).join(name)).unwrap();
        create(&mut client, &format!("/{name}"), b"").unwrap();
        assert_confirmed_backup_has(ensemble.dir(1), &format!("/{name}"));
    }

    back_up(ensemble.dir(1), ensemble.dir(2)).expect_message(2, "is the data directory of a server");
}

#[test]
fn the_uncommitted_end_of_a_stopped_member_is_named_and_a_later_backup_drops_it() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let deposed = ensemble.leader();
    let others: Vec<usize> = (1..=3).filter(|id| *id != deposed).collect();
    let data = ensemble.dir(deposed).to_owned();
    let dir = temp_dir();
    let backup = dir.path().join("backup");

    let mut clients = [(); 2].map(|()| connect(&[ensemble.address(deposed)]));
    create(&mut clients[0], "/kept", b"").unwrap();
    back_up(&data, &backup).expect_success();

    // The followers die with the proposals in their sockets.
    for id in &others {
        ensemble.pause(*id);
    }
    let mut lost_ms = Vec::new();
    std::thread::scope(|scope| {
        for (path, client) in ["/lost-1", "/lost-2"].into_iter().zip(&mut clients) {
            scope.spawn(move || create(client, path, b"").expect_err("there is no quorum"));
            lost_ms.push(eventually("the leader has logged it", || logged_at(&data, path)));
        }
        ensemble.kill_all();
    });

    let stopped = back_up(&data, &backup);
    stopped.expect_message(1, CAVEAT);
    let restored = restore(&backup, &[]);
    assert!(restored.paths.contains("/lost-2"));
    assert!(restored.run.err.contains(CAVEAT), "{}", restored.run.err);

    let first = |option: &str| {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
        run(tool.args(["backup", option]).args([&data, &dir.path().join("first")]))
    };
    first("--require-confirmed").expect_message(1, "this member is stopped");
    assert!(!dir.path().join("first").exists());

    let accepted = first("--require-confirmed=false");
    accepted.expect_message(0, CAVEAT);
    assert!(!accepted.out.contains("complete"), "{}", accepted.out);

    for id in &others {
        ensemble.start(*id, &CORRAL);
    }
    ensemble.await_serving(others[0]);
    create(&mut connect(&[ensemble.address(others[0])]), "/later", b"").unwrap();
    ensemble.start(deposed, &CORRAL);
    ensemble.await_all();

    back_up(&data, &backup).expect_message(0, "starting a new base backup");
    let during_the_end = lost_ms[0].to_string();
    for options in [&[][..], &["--time", &during_the_end]] {
        let restored = restore(&backup, options);
        assert!(restored.paths.contains("/kept"));
        assert!(!restored.paths.contains("/lost-1"), "{options:?}");
        assert_eq!(restored.paths.contains("/later"), options.is_empty());
        assert!(!restored.run.err.contains(CAVEAT), "{}", restored.run.err);
    }

    // A member is not taken for a standalone server when it has no epochs, as after a restore.
    ensemble.kill(deposed);
    fs::remove_file(data.join("epochs")).unwrap();
    back_up(&data, &dir.path().join("second")).expect_message(1, CAVEAT);
}

#[test]
fn a_standalone_server_needs_no_confirmation() {
    let dir = temp_dir();
    let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
    let server = Server::start(&data, &[]);
    back_up(&data, &backup).expect_success();

    // A container gives every server an id.
    fs::write(data.join("myid"), "1").unwrap();
    back_up(&data, &backup).expect_success();

    create(&mut server.client(), "/kept", b"").unwrap();
    eventually("the server has recorded its role", || data.join("corral-log-end").exists().then_some(()));
    server.kill();
    back_up(&data, &backup).expect_success();
}

/// Regression: the backup waited for a reply, because the job's lock and the leftover file looked like a member.
#[test]
fn a_former_member_is_backed_up_as_a_standalone_server_while_a_job_locks_its_directory() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    Server::start(&data, &[]).kill();
    fs::write(data.join("corral-backup-reply"), "").unwrap();

    let server = Server::start(&data, &[]);
    create(&mut server.client(), "/kept", b"").unwrap();
    let job = fs::File::open(&data).unwrap();
    job.lock().unwrap();
    back_up(&data, &dir.path().join("backup")).expect_success();
}
