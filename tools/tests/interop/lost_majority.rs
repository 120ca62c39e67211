//! Applications with the recipes of kazoo and Curator go through the loss of committed writes: `corral-tool ensemble
//! recover` on the observers after the loss of all voters, and a full restore.

use corral_proto::Request;
use corral_testkit::applications::{Application, Library, items};
use corral_testkit::backups::back_up;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::output::run;
use corral_testkit::{built, connect, eventually, signal, temp_dir, wait_until};
use std::process::Command;

const VOTERS: [usize; 3] = [1, 2, 3];
const OBSERVERS: [usize; 2] = [4, 5];
const SIGTERM: i32 = 15;
const APPLICATIONS: [(Library, &str); 2] = [(Library::Kazoo, "/kazoo"), (Library::Curator, "/curator")];

#[test]
fn holders_of_lost_locks_lose_their_sessions_and_queues_keep_their_order() {
    let mut ensemble = Ensemble::started(5, 2, "");
    let servers = [1, 4].map(|id| ensemble.address(id));

    let mut holders = APPLICATIONS.map(|(library, path)| Application::start(library, &servers, path));
    for holder in &mut holders {
        holder.put(&items(0..15));
        assert_eq!(holder.drain(), items(0..15));
        holder.put(&items(15..20));
    }

    // The observers know the sessions and the queues, but not the locks.
    for id in OBSERVERS {
        connect(&[ensemble.address(id)]).request(&Request::Sync(Some("/"))).unwrap();
        signal(ensemble.pid(id), SIGTERM);
        eventually("the observer exits", || ensemble.try_wait(id));
    }
    for holder in &mut holders {
        assert!(holder.try_acquire());
        assert_eq!(holder.lost_sessions(), 0);
    }

    ensemble.kill_all();
    for id in OBSERVERS {
        let mut recover = Command::new(built("corral-tool"));
        recover.args(["ensemble", "recover", "--survivors", "4,5", "--apply", "--config"]).arg(ensemble.config(id));
        run(&mut recover).expect_success();
    }
    ensemble.start_members(OBSERVERS, &CORRAL);
    ensemble.await_all();

    for ((library, path), mut holder) in APPLICATIONS.into_iter().zip(holders) {
        wait_until(&format!("{library:?} learns that its session is lost"), || holder.lost_sessions() == 1);

        let start = || Application::start(library, &servers[1..], path);
        let mut successor = start();
        successor.try_acquire();
        wait_until("the lock has a holder", || holder.holds_lock() || successor.holds_lock());
        assert!(!start().try_acquire(), "{library:?}");
        assert_ne!(holder.holds_lock(), successor.holds_lock(), "{library:?}");

        holder.put(&items(20..30));
        assert_eq!(successor.drain(), items(15..30), "{library:?}");
    }
}

#[test]
fn a_lock_has_one_holder_after_a_restore_and_every_client_recovers() {
    for restarts in [false, true] {
        let mut ensemble = Ensemble::started(3, 0, "maxSessionTimeout=60000");
        let start = |(library, path)| Application::start(library, &ensemble.addresses(), path);

        // The backup has the sessions of the holders, but not those of their rivals. All have seen later writes.
        let mut holders = APPLICATIONS.map(start);
        for holder in &mut holders {
            assert!(holder.try_acquire());
            holder.put(&items(0..5));
        }
        let backup = temp_dir();
        back_up(ensemble.dir(1), backup.path()).expect_success();
        let mut rivals = APPLICATIONS.map(start);
        for application in holders.iter_mut().chain(&mut rivals) {
            application.put(&items(5..20));
        }

        ensemble.kill_all();
        for id in VOTERS {
            ensemble.restore(id, backup.path());
        }
        ensemble.start_all(&CORRAL);
        if restarts {
            ensemble.kill_all();
            ensemble.start_all(&CORRAL);
        }

        for (holder, rival) in holders.iter_mut().zip(&mut rivals) {
            wait_until("both learn that their sessions are lost", || {
                holder.lost_sessions() > 0 && rival.lost_sessions() > 0
            });
            rival.try_acquire();
            wait_until("the lock has a holder", || holder.holds_lock() || rival.holds_lock());
            assert_ne!(holder.holds_lock(), rival.holds_lock());

            holder.put(&items(20..25));
            assert_eq!(rival.drain(), [items(0..5), items(20..25)].concat());
        }
    }
}
