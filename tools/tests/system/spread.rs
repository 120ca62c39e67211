//! Tests the rebalancing of clients by `corral-tool ensemble roll` and `spread`. The tunnel for `--admin-via` needs
//! bash.

use corral_net::client::four_letter_word;
use corral_testkit::load::Writer;
use corral_testkit::local_ensemble::{Kind, LocalEnsemble};
use corral_testkit::{StopGuard, WAIT_MAX, eventually, external};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The number of clients of a member; `None` while it does not serve.
fn clients_of(ensemble: &LocalEnsemble, id: u16) -> Option<usize> {
    let srvr = four_letter_word(ensemble.address(id), "srvr", WAIT_MAX).expect("the member answers");
    let count = srvr.lines().find_map(|line| line.strip_prefix("Connections: ")?.parse::<usize>().ok())?;
    // The connection that sends the query is one of them.
    Some(count - 1)
}

/// The number of clients of each member.
fn clients(ensemble: &LocalEnsemble) -> Vec<usize> {
    (1..=3).map(|id| clients_of(ensemble, id).expect("the member serves")).collect()
}

/// Each client writes all the time, and keeps its session.
#[expect(clippy::disallowed_methods, reason = "clients pause between their writes")]
#[test]
fn clients_are_spread_over_the_members_again() {
    const CLIENTS: usize = 30;
    const FEWEST: usize = CLIENTS / 3 / 2;
    let bash = external("bash");
    let ensemble = LocalEnsemble::start(Kind::Corral, &[]);
    let is_over = AtomicBool::new(false);
    // All have a session before the first member stops.
    let writers: [Writer; CLIENTS] = std::array::from_fn(|client| {
        let mut members = ensemble.addresses();
        members.rotate_left(client % 3);
        if client / 3 % 2 == 1 {
            members.swap(1, 2);
        }
        Writer::new(members)
    });
    let write = |client: usize, mut writer: Writer| {
        writer.create(&format!("/alive{client}"), 1);
        let session = writer.client.session().id;
        for number in 0.. {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            writer.create(&format!("/{client}-{number}"), 0);
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(writer.client.session().id, session);
    };
    let is_even = |clients: &[usize]| clients.iter().all(|count| *count >= FEWEST);
    std::thread::scope(|scope| {
        let _stop = StopGuard(&is_over);
        for (client, writer) in writers.into_iter().enumerate() {
            scope.spawn(move || write(client, writer));
        }
        let spread = |admin: [&str; 2]| ensemble.remote(&["spread"], &admin);
        let rolled = ensemble.tool(&["roll"]).unwrap();
        let after_roll = clients(&ensemble);
        assert!(is_even(&after_roll), "{rolled}{after_roll:?}");
        assert!(rolled.contains("  clients of 1, 2, 3: "), "{rolled}");
        assert!(rolled.contains(" before the restarts, "), "{rolled}");

        let left = ensemble.tool(&["roll", "--no-spread"]).unwrap();
        // A member that restarts quickly gets its clients back by itself, so this one stays down until they have moved.
        ensemble.tool(&["stop", "3"]).unwrap();
        eventually("the others have all clients", || {
            let moved = clients_of(&ensemble, 1)? + clients_of(&ensemble, 2)?;
            (moved == CLIENTS).then_some(())
        });
        ensemble.tool(&["start", "3"]).unwrap();
        let after_left = clients(&ensemble);
        assert!(!is_even(&after_left), "{left}{after_left:?}");
        assert!(!left.contains("clients of"), "{left}{after_left:?}");

        // No admin server is at that port.
        let refused = spread(["--admin-port", &ensemble.address(1).port().to_string()]).expect_success();
        assert!(refused.contains("the clients were not rebalanced, because member 127.0.0.1:"), "{refused}");
        assert!(refused.contains("--admin-via 'ssh -W localhost:"), "{refused}");

        let via = "-c 'exec 3<>/dev/tcp/{host}/$(({port} + 3000)) 4<&0; cat <&4 >&3 & exec cat <&3'";
        let over_command = spread(["--admin-via", &format!("{} {via}", bash.get_program().display())]).expect_success();
        let after_spread = clients(&ensemble);
        assert!(is_even(&after_spread), "{over_command}{after_spread:?}");
    });
}

/// Regression: every leader without clients was taken for one with `leaderServes=no`.
#[test]
fn a_leader_without_clients_gets_some_unless_it_refuses_them() {
    for (setting, is_unbalanced) in [("leaderServes=yes", true), ("leaderServes=no", false)] {
        let ensemble = LocalEnsemble::start(Kind::Corral, &["-o", setting]);
        let mut followers = ensemble.addresses();
        followers.retain(|address| four_letter_word(*address, "srvr", WAIT_MAX).unwrap().contains("Mode: follower"));
        let _clients: Vec<Writer> = (0..12).map(|client| Writer::new(vec![followers[client % 2]])).collect();

        // No admin server is at that port, so the tool reports its attempt and no client moves.
        let port = ensemble.address(1).port().to_string();
        let printed = ensemble.remote(&["spread"], &["--admin-port", &port]).expect_success();
        assert_eq!(printed.contains("were not rebalanced"), is_unbalanced, "{setting}: {printed}");
    }
}
