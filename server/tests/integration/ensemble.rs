//! Kills, pauses and restarts three and five real servers while clients write. Acknowledged writes must
//! survive, and in the end all trees must be equal.
//!
//! `CORRAL_ENSEMBLE_ROUNDS` sets the number of rounds.

use corral_net::client::{BlockingClient, Session};
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, EventType};
use corral_testkit::ensemble::{CORRAL, Ensemble, rounds};
use corral_testkit::identities::{self, check_identities};
use corral_testkit::sockets::has_connection;
use corral_testkit::writers::Writers;
use corral_testkit::{
    WAIT_MAX, connect, create, create_nodes, dump, eventually, external, get, is_logged, overwrite, segments, set,
    succeed, wait_until,
};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

#[test]
fn killed_members_come_back_and_no_acknowledged_write_is_lost() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let writers = Writers::start(&ensemble.addresses(), 3);
    for round in 0..rounds(3) {
        writers.await_more(200);
        let leader = ensemble.leader();
        let follower = leader % 3 + 1;
        let doomed: &[usize] = match round % 3 {
            0 => &[leader],
            1 => &[follower],
            _ => &[leader, follower],
        };
        ensemble.kill_members(doomed.iter().copied());
        if doomed.len() == 1 {
            writers.await_more(200);
        }
        ensemble.start_members(doomed.iter().copied(), &CORRAL);
        ensemble.await_all();
    }
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
}

/// The ensemble has an observer, too.
#[test]
fn client_credentials_count_at_every_member() {
    let ensemble = Ensemble::started(3, 1, identities::SETTINGS);
    check_identities(&ensemble);
}

/// A client lost its way to one member, without a word, and goes on at another. The member must not keep the old
/// connection for as long as the session lives.
#[test]
fn a_dead_connection_is_closed_although_its_session_goes_on_elsewhere() {
    let ensemble = Ensemble::started(2, 0, "nio.sessionlessCnxnTimeout=1000");
    let first = connect(&[ensemble.address(1)]);
    first.close().expect("the ensemble serves");
    let [here, there] = [1, 2].map(|id| ensemble.address(id));
    let dead = BlockingClient::connect(here, Session::new(Duration::from_secs(5)), WAIT_MAX).expect("it serves");
    let mut alive = BlockingClient::connect(there, dead.session(), WAIT_MAX).expect("it moves");
    wait_until("the connection is closed", || {
        alive.request(&Request::Exists(PathWatch { path: "/", watch: false })).expect("the session lives");
        !has_connection(here)
    });
    alive.request(&Request::Sync(Some("/"))).expect("the session lives");
}

#[test]
fn an_ensemble_recovers_after_all_members_are_killed() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let writers = Writers::start(&ensemble.addresses(), 3);
    for _ in 0..rounds(2) {
        writers.await_more(500);
        ensemble.kill_members(1..=3);
        // A power loss may leave any bytes behind the last durable write.
        let (segment, end) = ensemble.end_of_log(2);
        if end < segment.metadata().unwrap().len() {
            overwrite(&segment, end, &[0xa5; 4096]);
        }
        ensemble.start_members(1..=3, &CORRAL);
    }
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
}

#[test]
fn a_paused_leader_is_replaced_and_follows_when_it_resumes() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.use_short_sync_limit();
    ensemble.start_all(&CORRAL);
    let writers = Writers::start(&ensemble.addresses(), 3);
    for _ in 0..rounds(1) {
        writers.await_more(200);
        let leader = ensemble.leader();
        ensemble.pause(leader);
        let others: Vec<usize> = (1..=3).filter(|id| *id != leader).collect();
        eventually("another leads", || others.iter().find(|id| ensemble.mode(**id).as_deref() == Some("leader")));
        writers.await_more(200);
        ensemble.resume(leader);
        ensemble.await_mode(leader, "follower");
    }
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
}

#[test]
fn five_voters_survive_two_losses_and_one_comes_back_with_an_empty_disk() {
    let mut ensemble = Ensemble::started(6, 1, "");
    assert_eq!(ensemble.mode(6).as_deref(), Some("observer"));
    let writers = Writers::start(&ensemble.addresses(), 4);
    writers.await_more(300);
    let leader = ensemble.leader();
    let other = leader % 5 + 1;
    ensemble.kill_members([leader, other]);
    writers.await_more(300);
    // This member keeps only its id, so the leader sends it a snapshot.
    ensemble.wipe(other);
    ensemble.start_members([leader, other], &CORRAL);
    ensemble.await_all();
    writers.await_more(100);
    let promised = writers.finish();
    ensemble.check(&promised);
    assert!(ensemble.log_text(other).contains("the leader's snapshot of"), "{}", ensemble.log_text(other));
}

/// The log of a member that takes over another history is opened anew, and with it the ring in which its thread sleeps.
#[test]
fn a_client_is_heard_that_came_before_its_server_took_over_another_history() {
    let mut ensemble = Ensemble::started(3, 0, "");
    create(&mut connect(&ensemble.addresses()), "/node", b"").unwrap();
    ensemble.kill_members(1..=3);
    ensemble.wipe(1);
    ensemble.start(1, &CORRAL);
    // An earlier connection could reach the socket with which the start tests the port, and would be reset.
    let answer = || corral_net::client::four_letter_word(ensemble.address(1), "srvr", WAIT_MAX).ok();
    eventually("member 1 answers", || answer().filter(|text| text.contains("not currently serving")));
    let mut early = TcpStream::connect(ensemble.address(1)).unwrap();
    ensemble.start_members([2, 3], &CORRAL);
    ensemble.await_serving(1);
    assert!(ensemble.log_text(1).contains("receiving a snapshot of"), "{}", ensemble.log_text(1));
    early.set_read_timeout(Some(WAIT_MAX)).unwrap();
    early.write_all(b"srvr").unwrap();
    let mut reply = String::new();
    early.read_to_string(&mut reply).expect("the server answers");
    assert!(reply.contains("Mode: follower"), "{reply}");
}

/// Stops all members. Members 2 and 3 lose their data, and form a new ensemble.
fn start_over_without_the_first(ensemble: &mut Ensemble) {
    ensemble.kill_all();
    for id in 2..=3 {
        ensemble.wipe(id);
    }
    ensemble.set("db.autocreate=true");
    ensemble.start_members(2..=3, &CORRAL);
    ensemble.await_all();
}

/// Regression: two members lost their data and reused the zxids of the third one, in the same epoch, for other
/// txns. The leader told the third member that it lacked nothing, and it served its old nodes forever.
#[test]
fn a_history_whose_zxids_were_reused_is_noticed() {
    let mut ensemble = Ensemble::started(3, 0, "");
    create_nodes(&mut connect(&[ensemble.address(2)]), "/first", 100, b"");
    start_over_without_the_first(&mut ensemble);
    create_nodes(&mut connect(&[ensemble.address(2)]), "/second", 150, b"");
    ensemble.start(1, &CORRAL);
    ensemble.await_serving(1);
    create_nodes(&mut connect(&[ensemble.address(2)]), "/third", 1, b"");
    let own = dump(ensemble.address(1));
    let others = dump(ensemble.address(2));
    assert!(!own.contains_key("/first0"), "{:?}", own.keys());
    assert!(own.contains_key("/second149"), "{:?}", own.keys());
    assert_eq!(own.keys().collect::<Vec<_>>(), others.keys().collect::<Vec<_>>());
    assert!(ensemble.log_text(1).contains("the leader does not have this server's data"), "{}", ensemble.log_text(1));
}

/// Regression: the nodes of this member were deleted silently.
#[test]
fn a_history_that_the_leader_does_not_know_is_set_aside() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let mut client = connect(&ensemble.addresses());
    create_nodes(&mut client, "/n", 100, b"");
    drop(client);
    start_over_without_the_first(&mut ensemble);
    ensemble.start(1, &CORRAL);
    ensemble.await_serving(1);
    let log_text = ensemble.log_text(1);
    assert!(log_text.contains("the leader does not have this server's data"), "{log_text}");
    let aside = ensemble.dir(1).join("corral-log.given-up-1");
    assert!(log_text.contains(aside.to_str().unwrap()), "{log_text}");
    assert!(std::fs::read_dir(aside).unwrap().count() > 0, "{log_text}");

    let identity = |dir: &str| std::fs::read(ensemble.dir(1).join(dir).join("corral-identity")).unwrap();
    assert_eq!(identity("corral-snapshots"), identity("corral-log"));

    // Afterwards it is an ordinary member again.
    let mut client = connect(&[ensemble.address(1)]);
    create(&mut client, "/after", b"").unwrap();
    ensemble.restart(1, &CORRAL);
    assert!(dump(ensemble.address(1)).contains_key("/after"));
}

/// Regression: the commit point was deleted first, so the next attempt did not know that the history had to be kept.
#[test]
fn the_commit_point_outlives_a_failed_attempt_to_keep_the_history() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let mut client = connect(&[ensemble.address(1)]);
    create_nodes(&mut client, "/n", 100, b"");
    corral_testkit::signal(ensemble.pid(1), libc::SIGTERM);
    eventually("the member stops", || ensemble.try_wait(1));

    start_over_without_the_first(&mut ensemble);

    // The name looks unused, but no directory can get it.
    std::os::unix::fs::symlink("nowhere", ensemble.dir(1).join("corral-snapshots.given-up-1")).unwrap();
    ensemble.start(1, &CORRAL);
    eventually("the member fails", || ensemble.try_wait(1));

    let mark = std::fs::read_to_string(ensemble.dir(1).join("corral-log-end")).unwrap_or_default();
    assert!(mark.contains("committed="), "{mark}{}", ensemble.log_text(1));
}

/// Two of three members are reset to an old copy of their disks, and form a quorum while the third one is
/// paused. The third one then has committed txns that the others lost.
///
/// Regression: a member voted with the last zxid of its snapshot, although its log had more.
#[test]
fn committed_txns_that_are_truncated_are_kept_in_a_copy() {
    // In this mode, a truncation also stops the thread that writes the log, and starts another one.
    let mut ensemble = Ensemble::started(3, 0, "log.io=pwrite\nlog.sync=dsync");

    create_nodes(&mut connect(&[ensemble.address(1)]), "/old", 50, b"");
    ensemble.kill_members(1..=3);
    for id in 2..=3 {
        succeed(external("cp").arg("-a").arg(ensemble.dir(id)).arg(ensemble.dir(id).with_extension("old")));
    }

    ensemble.start_members(1..=3, &CORRAL);
    ensemble.await_all();
    create_nodes(&mut connect(&[ensemble.address(1)]), "/new", 50, b"");

    ensemble.pause(1);
    for id in 2..=3 {
        ensemble.kill(id);
        std::fs::remove_dir_all(ensemble.dir(id)).unwrap();
        std::fs::rename(ensemble.dir(id).with_extension("old"), ensemble.dir(id)).unwrap();
    }
    ensemble.start_members(2..=3, &CORRAL);
    ensemble.await_serving(2);

    ensemble.resume(1);
    let aside = ensemble.dir(1).join("corral-log.given-up-1");
    ensemble.await_log(1, aside.to_str().unwrap());
    assert!(ensemble.log_text(1).contains("was committed: the other members have lost it"), "{}", ensemble.log_text(1));
    ensemble.await_serving(1);
    let tree = dump(ensemble.address(1));
    assert!(tree.contains_key("/old49"), "{:?}", tree.keys());
    assert!(!tree.contains_key("/new0"), "{:?}", tree.keys());

    let snapshots = ensemble.dir(1).join("corral-snapshots.given-up-1");
    let kept = corral_engine::history::restore::restore(&snapshots, &aside, 1, |_| ()).unwrap();
    assert!(kept.tree.find("/new49").is_some(), "the copy must have the truncated txns");
}

/// This member no longer knows what it has acknowledged. It keeps the corrupt files, does not vote, and takes
/// the leader's history.
#[test]
fn a_member_sets_its_damaged_log_aside_and_takes_the_leaders_history() {
    let mut ensemble = Ensemble::started(3, 0, "snapCount=1000000");
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(300);
    let corrupted = ensemble.leader() % 3 + 1;
    ensemble.kill(corrupted);
    let oldest = ensemble.corrupt_log(corrupted);
    ensemble.start(corrupted, &CORRAL);
    ensemble.await_serving(corrupted);
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
    let log_text = ensemble.log_text(corrupted);
    assert!(log_text.contains("is corrupt at offset 4"), "{log_text}");
    assert!(log_text.contains("receiving a snapshot of"), "{log_text}");
    let aside = ensemble.dir(corrupted).join("corral-log.damaged-1");
    assert!(log_text.contains(&format!("quarantined as {}", aside.display())), "{log_text}");
    assert!(aside.join(oldest).exists(), "the damaged segment must be kept");
    // It votes again: with it, the ensemble survives the loss of another member.
    ensemble.kill(corrupted % 3 + 1);
    let mut client = connect(&ensemble.addresses());
    create(&mut client, "/after", b"").unwrap();
}

/// Suppose that a write was acknowledged by the corrupt member and a second one. If the corrupt member voted,
/// it could form a quorum with the third one, which lacks that write.
#[test]
fn members_without_their_history_do_not_vote_and_a_quorum_of_them_needs_an_operator() {
    let mut ensemble = Ensemble::started(3, 0, "snapCount=1000000");
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(300);
    let promised = writers.finish();
    ensemble.check(&promised);
    let nobody_leads = |ensemble: &Ensemble, corrupted: &[usize]| {
        for id in corrupted {
            ensemble.await_log(*id, "does not vote: its data");
        }
        // Ten times as long as a vote must stand before a leader is elected.
        ensemble.assert_nobody_serves_for(Duration::from_secs(2));
    };

    ensemble.kill_members(1..=3);
    ensemble.corrupt_log(1);
    ensemble.start_members([1, 3], &CORRAL);
    nobody_leads(&ensemble, &[1]);
    ensemble.start(2, &CORRAL);
    ensemble.check(&promised);

    ensemble.kill_members(1..=3);
    ensemble.corrupt_log(2);
    ensemble.corrupt_log(3);
    ensemble.start_members(1..=3, &CORRAL);
    nobody_leads(&ensemble, &[2, 3]);
    // `docs/troubleshooting.md` describes this way out. The emptied member votes again, which gives a quorum. Its
    // leader then sends its history to the other corrupt member.
    ensemble.kill(2);
    ensemble.wipe(2);
    std::fs::write(ensemble.dir(2).join("initialize"), "").unwrap();
    ensemble.start(2, &CORRAL);
    ensemble.check(&promised);
}

/// Kills a follower, writes three times as many txns as a leader keeps in memory, and starts the follower
/// again. No snapshot is taken. Returns what the leader and the follower have logged since the kill.
fn comes_back_after_long(meanwhile: impl FnOnce(&Ensemble, usize)) -> (String, String) {
    let mut ensemble = Ensemble::started(3, 0, "snapCount=1000000");
    let writers = Writers::start(&ensemble.addresses(), 4);
    writers.await_more(200);

    let leader = ensemble.leader();
    let late = leader % 3 + 1;
    ensemble.kill(late);
    let before = [leader, late].map(|id| ensemble.log_text(id).len());
    writers.await_more(3000);
    meanwhile(&ensemble, leader);

    ensemble.start(late, &CORRAL);
    ensemble.await_serving(late);
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
    assert_eq!(ensemble.leader(), leader);
    let log_text = (ensemble.log_text(leader).split_off(before[0]), ensemble.log_text(late).split_off(before[1]));

    // A restart must find the received txns in the follower's log.
    ensemble.kill(late);
    ensemble.start(late, &CORRAL);
    ensemble.check(&promised);
    log_text
}

#[test]
fn a_learner_that_is_far_behind_is_sent_the_log_on_disk() {
    let (leader, late) = comes_back_after_long(|_, _| ());
    let line = leader.lines().find(|line| line.contains("is synchronized from the log"));
    let line = line.unwrap_or_else(|| panic!("nothing was sent from the log: {leader}"));
    let sent = line.split("DIFF, ").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    assert!(sent.is_some_and(|sent| sent > 2000), "{line}");
    assert!(!late.contains("snapshot of"), "{leader}\n{late}");
    assert!(!leader.contains("SNAP"), "{leader}\n{late}");
}

/// Regression test: each small write counted with the 4 KiB that it takes on the disk, so the whole tree was sent.
#[test]
fn a_learner_that_lacks_little_is_not_sent_a_large_tree() {
    let mut ensemble = Ensemble::started(3, 0, "commitLogCount=1\nsnapCount=50\nautopurge.purgeInterval=0");
    let mut client = connect(&ensemble.addresses());
    create_nodes(&mut client, "/n", 60, &[7; 50_000]);
    let leader = ensemble.leader();
    let late = leader % 3 + 1;
    ensemble.await_all();
    ensemble.kill(late);
    let before = ensemble.log_text(late).len();
    let mut client = connect(&[ensemble.address(leader)]);
    for _ in 0..600 {
        set(&mut client, "/n0", b"small").unwrap();
    }
    ensemble.start(late, &CORRAL);
    ensemble.await_serving(late);
    assert!(ensemble.log_text(leader).contains("is synchronized from the log"), "{}", ensemble.log_text(leader));
    let log_text = ensemble.log_text(late).split_off(before);
    assert!(!log_text.contains("receiving a snapshot of"), "{log_text}");
}

#[test]
fn a_learner_reconnects_and_is_sent_a_snapshot_if_its_leaders_log_is_damaged() {
    let (leader, late) = comes_back_after_long(|ensemble, leader| {
        let mut segments = segments(ensemble.dir(leader));
        assert!(segments.len() > 3, "{segments:?}");
        segments.truncate(segments.len() - 2);
        for path in segments.iter() {
            overwrite(path, 4096, &[0; 64]);
        }
    });
    assert!(leader.contains("cannot be synchronized from the log"), "{leader}");
    assert!(late.contains("receiving a snapshot of"), "{leader}\n{late}");
    assert!(leader.contains("SNAP of"), "{leader}\n{late}");
}

/// With this setting, a leader keeps its role while its followers or the whole machine are paused.
const STABLE_LEADER: &str = "syncLimit=120";

/// The others restart, so the common prefix ends with a segment, which their leader must read for its checksum.
#[test]
fn a_deposed_leader_rejoins_a_later_epoch_without_a_snapshot() {
    // A member that joins last gets a snapshot of the empty tree, and any range of its log is larger than that.
    let mut ensemble = Ensemble::started(3, 0, &format!("{STABLE_LEADER}\ncommitLogCount=1\nsnapshotSizeFactor=0"));
    let deposed = ensemble.leader();
    let others = [deposed % 3 + 1, (deposed + 1) % 3 + 1];
    let mut client = connect(&[ensemble.address(deposed)]);
    create(&mut client, "/before", b"").unwrap();
    for id in 1..=3 {
        ensemble.await_log(id, "the cluster id is");
    }

    for id in others {
        ensemble.pause(id);
    }
    let earlier = ensemble.log_text(deposed).len();
    std::thread::scope(|scope| {
        scope.spawn(|| create(&mut client, "/never", b"").expect_err("no quorum has the write"));
        eventually("the write is in the leader's log", || is_logged(ensemble.dir(deposed), b"/never").then_some(()));
        ensemble.pause(deposed);
        for id in others {
            ensemble.kill(id);
            ensemble.start(id, &CORRAL);
        }
        ensemble.await_serving(others[0]);
        let mut later = connect(&[ensemble.address(others[0])]);
        for path in ["/a", "/b", "/after"] {
            create(&mut later, path, b"").unwrap();
        }
        ensemble.resume(deposed);
    });

    eventually("it follows", || (ensemble.await_serving(deposed) == "follower").then_some(()));
    let log = &ensemble.log_text(deposed)[earlier..];
    assert!(log.contains("the log was truncated to") && !log.contains("receiving a snapshot"), "{log}");
    for _ in 0..2 {
        let tree = dump(ensemble.address(deposed));
        assert_eq!(["/before", "/never", "/after"].map(|path| tree.contains_key(path)), [true, false, true]);
        ensemble.restart(deposed, &CORRAL);
    }
}

/// The power fails while a leader writes a txn that no other member has. Whatever part of it reached the disk,
/// this txn disappears, and no other.
#[test]
fn a_torn_write_that_no_other_member_has_disappears_and_no_other() {
    let all = |len: u64| (0, vec![0; len as usize]);
    let second_half = |len: u64| (len / 2, vec![0xa5; (len - len / 2) as usize]);
    let first_block = |_| (0, vec![0xa5; 4096]);
    let ways: [&dyn Fn(u64) -> (u64, Vec<u8>); 3] = [&all, &second_half, &first_block];
    for lost in ways {
        let mut ensemble = Ensemble::started(3, 0, STABLE_LEADER);
        let writers = Writers::start(&ensemble.addresses(), 3);
        writers.await_more(200);
        let promised = writers.finish();
        let leader = ensemble.leader();
        let mut client = connect(&[ensemble.address(leader)]);
        let mut fillers = (0..).map(|number| format!("/filling-{number:05}"));
        let (segment, before) = eventually("the segment has room for the write", || {
            // The followers can commit a write before the leader has logged it.
            let path = fillers.next().unwrap();
            create(&mut client, &path, b"").unwrap();
            wait_until("the leader has logged all writes", || is_logged(ensemble.dir(leader), path.as_bytes()));

            let (segment, end) = ensemble.end_of_log(leader);
            (end + 100_000 < segment.metadata().unwrap().len()).then_some((segment, end))
        });
        for id in (1..=3).filter(|id| *id != leader) {
            ensemble.pause(id);
        }
        let after = std::thread::scope(|scope| {
            scope.spawn(|| create(&mut client, "/never", &[7; 30_000]).expect_err("no quorum has the write"));
            eventually("the write is in the leader's log", || {
                let (at, after) = ensemble.end_of_log(leader);
                (at == segment && after > before + 30_000).then_some(after)
            });
            ensemble.kill_members(1..=3);
            ensemble.end_of_log(leader).1
        });
        let (from, left) = lost(after - before);
        overwrite(&segment, before + from, &left);
        assert_eq!(ensemble.end_of_log(leader), (segment, before), "the log must end before the torn write");
        ensemble.start_all(&CORRAL);
        ensemble.check(&promised);
        assert!((1..=3).all(|id| !dump(ensemble.address(id)).contains_key("/never")), "the torn write must be gone");
        if left.iter().any(|byte| *byte != 0) {
            let noticed = format!("the log ends at offset {before} of");
            assert!(ensemble.log_text(leader).contains(&noticed), "{}", ensemble.log_text(leader));
        }
    }
}

/// Sessions belong to the ensemble, not to the member that opened them.
#[test]
fn a_session_moves_between_servers_and_ends_everywhere() {
    let ensemble = Ensemble::started(3, 0, STABLE_LEADER);
    let leader = ensemble.leader();
    let here = leader % 3 + 1;
    let there = (leader + 1) % 3 + 1;
    let at =
        |id: usize, session: Session| BlockingClient::connect(ensemble.address(id), session, corral_testkit::WAIT_MAX);
    let mut client = at(here, Session::new(Duration::from_secs(4))).unwrap();
    let ephemeral = CreateRequest { path: "/mine", data: None, acl: AclList::OPEN, flags: 1 };
    client.request(&Request::Create(ephemeral)).unwrap();
    // Continue the session on another member. That member must have applied everything that the client has
    // seen; otherwise it refuses, and the client tries again.
    let session = client.session();
    let mut moved = eventually("the session moves", || at(there, session).ok());
    assert_eq!(moved.session().id, session.id);
    moved.request(&Request::SetData(SetDataRequest { path: "/mine", data: Some(b"moved"), version: 0 })).unwrap();
    // The old connection no longer speaks for the session.
    let late = SetDataRequest { path: "/mine", data: Some(b"late"), version: -1 };
    let refused = client.request(&Request::SetData(late)).unwrap_err();
    assert_eq!(refused.code(), None, "the old connection must end: {refused}");
    // Move the session to the leader, too.
    let session = moved.session();
    let mut moved = eventually("the session moves", || at(leader, session).ok());
    let mut watcher = connect(&[ensemble.address(here)]);
    let exists = Request::Exists(PathWatch { path: "/mine", watch: true });
    watcher.request(&Request::Sync(Some("/"))).unwrap();
    assert!(matches!(watcher.request(&exists), Ok(Response::Stat(_))));
    moved.request(&Request::SetData(SetDataRequest { path: "/mine", data: None, version: 1 })).unwrap();
    assert_eq!(watcher.wait_event().unwrap(), Some((EventType::NodeDataChanged, "/mine".to_owned())));
    watcher.request(&exists).unwrap();
    // The client is silent now. Its session expires, and its node is deleted.
    let session = moved.session();
    drop(moved);
    assert_eq!(watcher.wait_event().unwrap(), Some((EventType::NodeDeleted, "/mine".to_owned())));
    let gone = at(there, session).expect_err("the session has expired");
    assert!(gone.to_string().contains("expired"), "{gone}");
    // Closing a session deletes its nodes at once.
    let mut client = at(here, Session::new(Duration::from_secs(4))).unwrap();
    client.request(&Request::Create(ephemeral)).unwrap();
    client.close().unwrap();
    watcher.request(&Request::Sync(Some("/"))).unwrap();
    assert_eq!(watcher.request(&exists).unwrap_err().code(), Some(ErrorCode::NoNode));
}

/// After a `sync`, a client reads on any member what was acknowledged to another client before.
#[test]
fn a_read_after_a_sync_sees_writes_acknowledged_elsewhere() {
    let ensemble = Ensemble::started(3, 0, "");
    let mut clients: Vec<BlockingClient> = ensemble.addresses().iter().map(|address| connect(&[*address])).collect();
    create(&mut clients[0], "/n", b"").unwrap();
    for turn in 0..300 {
        let text = turn.to_string();
        let set = SetDataRequest { path: "/n", data: Some(text.as_bytes()), version: turn };
        clients[turn as usize % 3].request(&Request::SetData(set)).unwrap();
        let reader = &mut clients[(turn as usize + 1) % 3];
        reader.request(&Request::Sync(Some("/n"))).unwrap();
        assert_eq!(get(reader, "/n").as_deref(), Some(text.as_bytes()));
    }
}
