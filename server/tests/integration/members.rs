//! Members of an ensemble that cannot do at once what they should: no free descriptor, a port in use, no data. And
//! members that refuse a write before the leader sees it.

use corral_engine::disk::files::RealFiles;
use corral_engine::history::cluster_id::Origin;
use corral_engine::history::from_backup;
use corral_net::client::four_letter_word;
use corral_proto::acl::AclList;
use corral_proto::peer::learner::{LearnerInfo, PROTOCOL};
use corral_proto::peer::{Hello, Notification, Packet, PacketKind, PeerState, Vote};
use corral_proto::request::{CreateRequest, Request};
use corral_proto::{ErrorCode, Jute, ServerId, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble, three_members};
use corral_testkit::{
    Server, WAIT_MAX, assert_refused, command, connect, create, create_nodes, eventually, free_address, get, set,
    signal, temp_dir, wait,
};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// Sets the soft limit of open files of a process. Returns the limit before.
fn limit_files(pid: u32, limit: u64) -> u64 {
    // The server has inherited the hard limit of this process.
    let limits = Rlimit { current: Some(limit), ..getrlimit(Resource::Nofile) };
    prlimit(Pid::from_raw(pid as i32), Resource::Nofile, limits).unwrap().current.unwrap()
}

/// The lowest number that a new descriptor of this process would get.
fn next_descriptor(pid: u32) -> u64 {
    (0..).find(|number| !Path::new(&format!("/proc/{pid}/fd/{number}")).exists()).unwrap()
}

/// A listener announces a waiting connection only once. A member that had no free descriptor then left other members
/// waiting until one more connected.
#[test]
fn other_members_are_accepted_when_there_are_free_descriptors_again() {
    let ensemble = Ensemble::started(3, 0, "");
    let leader = ensemble.leader();
    let pid = ensemble.pid(leader);
    let host = ensemble.address(leader).ip();
    let limit = limit_files(pid, next_descriptor(pid));
    // The leader also answers servers that are not in its configuration.
    let sid = ServerId(200);
    let vote = Vote { leader: sid, zxid: Zxid::ZERO, epoch: 0 };
    let notification = Notification { state: PeerState::Looking, vote, round: 1, version: 2, config: None }.to_vec();
    let hello = Hello { sid, addresses: vec!["127.0.0.1:1"] }.to_vec();
    let info = LearnerInfo { sid, protocol: PROTOCOL, config_version: 0 }.to_vec();
    let first_messages = [
        (
            3888,
            [&hello[..], &(notification.len() as u32).to_be_bytes(), &notification].concat(),
            "on the election port",
        ),
        (2888, Packet::with_data(PacketKind::ObserverInfo, Zxid::ZERO, &info).to_vec(), "cannot accept a learner"),
    ];
    let waiting = first_messages.map(|(port, first_message, complaint)| {
        let mut stream = TcpStream::connect(SocketAddr::new(host, port)).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(&first_message).unwrap();
        // One connection can lead to two events.
        eventually("the leader tries again", || ensemble.log_text(leader).match_indices(complaint).nth(2).map(drop));
        stream
    });
    limit_files(pid, limit);
    for mut stream in waiting {
        stream.read_exact(&mut [0; 4]).expect("the leader answers");
    }
}

/// The whole ensemble is new, or one member has lost its disks: `db.autocreate=false` tells the two apart.
#[test]
fn a_member_without_data_votes_only_if_it_is_declared_new() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("db.autocreate=false");
    ensemble.start_members(1..=3, &CORRAL);
    for id in 1..=3 {
        ensemble.await_log(id, "db.autocreate is false");
    }
    ensemble.assert_nobody_serves_for(Duration::from_secs(1));
    for id in 1..=3 {
        ensemble.kill(id);
        fs::write(ensemble.dir(id).join("initialize"), "").unwrap();
    }
    ensemble.start_all(&CORRAL);
    // A member that has lost its data, and one that has not, are no quorum.
    ensemble.kill_members(1..=3);
    ensemble.wipe(1);
    ensemble.set("db.autocreate=false");
    ensemble.start_members(1..=2, &CORRAL);
    ensemble.assert_nobody_serves_for(Duration::from_secs(1));
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    assert!(!ensemble.dir(2).join("initialize").exists(), "it is deleted when there is data");
}

/// One server grows into three. The two new ones are a quorum, and start first.
///
/// Regression: they elected a leader, and the old server gave up its data.
#[test]
fn new_members_do_not_outvote_the_one_with_data() {
    let mut ensemble = Ensemble::new(3, 0);
    let mut alone = Server::start(ensemble.dir(1), &[]);
    for n in 0..50 {
        create(&mut alone.client(), &format!("/n{n}"), b"").unwrap();
    }
    ensemble.start_members(2..=3, &CORRAL);
    for id in 2..=3 {
        ensemble.await_log(id, "and server 1 may have it");
    }
    ensemble.assert_nobody_serves_for(Duration::from_secs(1));
    assert_eq!(alone.terminate(libc::SIGTERM).code(), Some(0));
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
    for id in 1..=3 {
        assert!(get(&mut connect(&[ensemble.address(id)]), "/n49").is_some(), "member {id}");
    }
}

/// A volume was attached to the wrong server, whose start script has written `myid`.
#[test]
fn the_data_of_another_member_is_refused() {
    let dir = temp_dir();
    let members = three_members();
    let log = format!("dataLogDir={}", dir.path().join("log").display());
    let settings: Vec<&str> = members.iter().map(String::as_str).chain(["initLimit=5", "syncLimit=5", &log]).collect();
    let data = dir.path().join("data");
    let set_id = |id: &str| fs::write(data.join("myid"), id).unwrap();
    fs::create_dir(&data).unwrap();
    set_id("1");
    Server::start(&data, &settings).kill();
    set_id("2");
    // The line says how to start with a copy of another member's data.
    let files = [data.join("epochs"), dir.path().join("log/epochs")];
    let [epochs, copy] = files.each_ref().map(|file| file.to_str().unwrap());
    assert_refused(&data, &settings, 3, &["this is the data of server 1", "this is server 2", epochs, copy]);
    for file in files.iter() {
        fs::remove_file(file).unwrap();
    }
    Server::start(&data, &settings).kill();
}

/// Regression: the member did not start, although the copy beside its log was whole.
#[test]
fn damaged_epochs_are_written_again_from_their_copy() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    let log = dir.path().join("log");
    let members = three_members();
    let log_setting = format!("dataLogDir={}", log.display());
    let settings: Vec<&str> = members.iter().map(String::as_str).chain([&*log_setting]).collect();
    fs::create_dir(&data).unwrap();
    fs::write(data.join("myid"), "1").unwrap();
    let files = [data.join("epochs"), log.join("epochs")];
    let server = Server::start(&data, &settings);
    // A new member stores them after it has opened its ports.
    eventually("the credentials", || {
        files.iter().all(|file| fs::read_to_string(file).is_ok_and(|text| text.contains("credentials="))).then_some(())
    });
    server.kill();
    let whole = fs::read(&files[0]).unwrap();
    for corrupted in &files {
        fs::write(corrupted, "").unwrap();
        Server::start(&data, &settings).kill();
        for file in files.iter() {
            assert_eq!(fs::read(file).unwrap(), whole, "{}", file.display());
        }
    }
    for file in files.iter() {
        fs::write(file, "").unwrap();
    }
    assert_refused(&data, &settings, 3, &[&format!("{} is corrupt", files[0].display())]);
}

/// `corral-tool restore` leaves the marker. Regression: the restored state was gone without a word.
#[test]
fn a_member_that_was_restored_alone_says_that_the_others_undo_it() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "");
    let mut client = connect(&[ensemble.address(3)]);
    create(&mut client, "/before", b"").unwrap();
    ensemble.kill(1);
    create_nodes(&mut client, "/n", 10, b"");
    // In a new epoch without writes, the tree's zxid says nothing about the transactions that the member is sent.
    ensemble.kill(3);
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    let restored = Zxid::new(1, 2);
    from_backup::write(&RealFiles, ensemble.dir(1), restored, &Origin::default()).unwrap();
    let words = format!("was restored from a backup, up to {restored}. It has now been synchronized");
    for _ in 0..2 {
        ensemble.start(1, &CORRAL);
        ensemble.await_serving(1);
        assert_eq!(ensemble.log_text(1).matches(&words).count(), 1, "{}", ensemble.log_text(1));
        ensemble.kill(1);
    }
}

/// In a container, the address of a server may be known only after its start.
#[test]
fn a_member_waits_for_its_port_and_can_be_stopped_meanwhile() {
    let dir = temp_dir();
    fs::write(dir.path().join("myid"), "1").unwrap();
    let host = free_address().ip();
    let taken = TcpListener::bind((host, 3888)).unwrap();
    let own = format!("server.1={host}:2888:3888");
    let settings = [&*own, "server.2=127.0.0.1:1:2", "server.3=127.0.0.1:3:4", "electionPortBindRetry=0"];
    let start = || {
        let mut child = command(dir.path(), &settings).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(log.any(|line| line.unwrap().contains("trying again in a second")));
        (child, log)
    };
    let (mut child, _log) = start();
    signal(child.id(), libc::SIGTERM);
    assert_eq!(wait(&mut child).code(), Some(0));
    let (mut child, _log) = start();
    drop(taken);
    let mut banner = [0; 6];
    child.stdout.take().unwrap().read_exact(&mut banner).unwrap();
    signal(child.id(), libc::SIGTERM);
    assert_eq!((&banner, wait(&mut child).code()), (b"Corral", Some(0)));
}

/// `enableEagerACLCheck`: the refused write is no transaction.
#[test]
fn a_write_without_access_does_not_reach_the_leader_if_configured() {
    let ensemble = Ensemble::started(3, 0, "enableEagerACLCheck=true");
    for id in 1..=3 {
        let mut client = connect(&[ensemble.address(id)]);
        let path = format!("/{id}");
        let create = CreateRequest { path: &path, data: None, acl: AclList::READ_ONLY, flags: 0 };
        client.request(&Request::Create(create)).expect("the root is open to everybody");
        let zxid = || {
            let reply = four_letter_word(ensemble.address(id), "srvr", WAIT_MAX).expect("the member replies");
            reply.lines().find(|line| line.starts_with("Zxid: ")).expect("every server has one").to_owned()
        };
        let before = zxid();
        assert_eq!(set(&mut client, &path, b"x").unwrap_err().code(), Some(ErrorCode::NoAuth));
        assert_eq!(zxid(), before);
    }
}
