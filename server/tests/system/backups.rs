//! Backs up every member in a loop, while links stall, members are cut off, and leaders die. Each backup that claims a
//! commit point must restore to a committed state with all writes that were acknowledged before it began.
//!
//! `CORRAL_ENSEMBLE_ROUNDS` sets the number of rounds.

use corral_net::client::{BlockingClient, Session};
use corral_proto::Zxid;
use corral_testkit::backups::{CAVEAT, back_up, restore};
use corral_testkit::ensemble::{CORRAL, Ensemble, rounds};
use corral_testkit::{StopGuard, connect, create, dump, eventually, poll, temp_dir, wait_until};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const MEMBERS: [usize; 4] = [1, 2, 3, 4];
const OBSERVER: usize = 4;
/// The writers give up on a member after this time, which leaves their write in its log.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum Outcome {
    /// The nodes that the backup restores, and its last transaction.
    Confirmed(BTreeSet<String>, Zxid),
    Unconfirmed,
    Failed,
}

#[derive(Default)]
struct Record {
    stop: AtomicBool,
    acknowledged: Mutex<Vec<String>>,
    outcomes: Mutex<Vec<(usize, Outcome)>>,
}

impl Record {
    /// Creates nodes through one member, which it never leaves.
    fn write(&self, id: usize, address: SocketAddr) {
        let mut paths = (0..).map(|number| format!("/w-{id}-{number}"));
        while !self.stop.load(Ordering::Relaxed) {
            let open = || BlockingClient::connect(address, Session::new(WRITE_TIMEOUT), WRITE_TIMEOUT).ok();
            let Some(mut client) = poll(WRITE_TIMEOUT, open) else { continue };
            for path in paths.by_ref() {
                if self.stop.load(Ordering::Relaxed) || create(&mut client, &path, b"").is_err() {
                    break;
                }
                self.acknowledged.lock().unwrap().push(path);
            }
        }
    }

    fn back_up(&self, id: usize, data_dir: &Path) {
        let dir = temp_dir();
        let backup = dir.path().join("backup");
        while !self.stop.load(Ordering::Relaxed) {
            let before = self.acknowledged.lock().unwrap().clone();
            let run = back_up(data_dir, &backup);

            let outcome = if run.err.contains(CAVEAT) {
                run.expect_exit(1);
                Outcome::Unconfirmed
            } else if run.code != Some(0) {
                assert!(run.err.contains("has confirmed no commit point within"), "{run:#?}");
                Outcome::Failed
            } else {
                let restored = restore(&backup, &[]);
                let missing = before.iter().find(|path| !restored.paths.contains(*path));
                assert_eq!(missing, None, "member {id}: {}", run.out);
                Outcome::Confirmed(written(restored.paths), restored.last)
            };
            self.outcomes.lock().unwrap().push((id, outcome));
        }
    }

    /// Waits for the next backup of a member that has such an outcome.
    fn await_backup(&self, id: usize, is_wanted: fn(&Outcome) -> bool) {
        let seen = self.outcomes.lock().unwrap().len();
        wait_until(&format!("a backup of member {id} has ended as expected"), || {
            self.outcomes.lock().unwrap()[seen..].iter().any(|(of, outcome)| *of == id && is_wanted(outcome))
        });
    }

    fn await_confirmed(&self, ids: &[usize]) {
        for id in ids {
            self.await_backup(*id, |outcome| matches!(outcome, Outcome::Confirmed(..)));
        }
    }
}

fn written(paths: impl IntoIterator<Item = String>) -> BTreeSet<String> {
    paths.into_iter().filter(|path| path.starts_with("/w-")).collect()
}

fn all_but(ids: &[usize]) -> Vec<usize> {
    MEMBERS.into_iter().filter(|id| !ids.contains(id)).collect()
}

/// Returns the member that was killed.
fn disturb(ensemble: &mut Ensemble, record: &Record) -> usize {
    let leader = ensemble.leader();
    let follower = all_but(&[leader, OBSERVER])[0];
    ensemble.network().drop_packets(&[leader], &[follower, OBSERVER]);
    record.await_confirmed(&all_but(&[follower, OBSERVER]));
    ensemble.network().heal();
    record.await_confirmed(&MEMBERS);

    let leader = ensemble.leader();
    ensemble.network().partition(&[leader], &all_but(&[leader]));
    record.await_backup(leader, |outcome| matches!(outcome, Outcome::Failed));
    record.await_confirmed(&all_but(&[leader]));
    ensemble.network().heal();
    record.await_confirmed(&MEMBERS);

    let leader = ensemble.leader();
    ensemble.kill(leader);
    record.await_confirmed(&all_but(&[leader]));
    ensemble.start(leader, &CORRAL);
    record.await_confirmed(&MEMBERS);
    leader
}

#[test]
fn a_backup_of_any_role_ends_at_a_commit_point_or_says_that_it_does_not() {
    let mut ensemble = Ensemble::with_cuttable_network_and_observers(4, 1);
    ensemble.start_all(&CORRAL);

    let record = Record::default();
    let mut killed = Vec::new();
    std::thread::scope(|scope| {
        let _stop = StopGuard(&record.stop);
        let record = &record;
        for id in MEMBERS {
            let address = ensemble.address(id);
            let data_dir = ensemble.dir(id).to_owned();
            scope.spawn(move || record.write(id, address));
            scope.spawn(move || record.back_up(id, &data_dir));
        }

        record.await_confirmed(&MEMBERS);
        for _ in 0..rounds(1) {
            killed.push(disturb(&mut ensemble, record));
        }
    });

    // No node is ever deleted, so the final tree shows the committed state at each zxid.
    let leader = ensemble.address(ensemble.leader());
    eventually("the last write commits", || create(&mut connect(&[leader]), "/end", b"").ok());
    let tree = dump(leader);
    for (id, outcome) in record.outcomes.into_inner().unwrap() {
        match outcome {
            Outcome::Confirmed(paths, last) => {
                let committed = tree.iter().filter(|(_, (_, stat))| stat.czxid <= last).map(|(path, _)| path.clone());
                assert!(paths == written(committed), "the backup of member {id} is not the state at {last}");
            }
            Outcome::Unconfirmed => assert!(killed.contains(&id), "member {id} was running, and was not asked"),
            Outcome::Failed => {}
        }
    }
}
