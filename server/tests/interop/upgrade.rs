//! Rolling upgrades from the last release, and downgrades to it. `.ci/full upgrade` builds that release and runs these
//! tests.

use corral_net::client::{BlockingClient, Session};
use corral_proto::Zxid;
use corral_testkit::backups::assert_confirmed_backup_has;
use corral_testkit::ensemble::{CORRAL, Ensemble, PUBLIC_PASSWORDS};
use corral_testkit::load::Load;
use corral_testkit::membership::NO_CHANGE;
use corral_testkit::{WAIT_MAX, built, connect, create};
use std::path::PathBuf;

fn released() -> PathBuf {
    std::env::var_os("CORRAL_RELEASED_SERVER").expect("CORRAL_RELEASED_SERVER names the released corral-server").into()
}

#[test]
#[ignore = "needs the released server; part of `.ci/full upgrade`"]
fn members_are_upgraded_and_downgraded_under_load() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.corral = released();
    ensemble.grow(&[&CORRAL; 3], 3);
    let load = Load::start(&ensemble, &[1, 2, 3]);
    // The leader comes first, and then last.
    for first in [0, 1] {
        for program in [built("corral-server"), released()] {
            for id in 1..=3 {
                if program == released() {
                    ensemble.set_for_member(id, PUBLIC_PASSWORDS);
                    ensemble.restart(id, &CORRAL);
                    load.await_more(20);
                } else {
                    ensemble.unset(id, &[PUBLIC_PASSWORDS]);
                }
            }

            ensemble.corral = program;
            let leader = ensemble.leader();
            for id in (0..3).map(|step| (leader - 1 + first + step) % 3 + 1) {
                ensemble.kill(id);
                load.await_more(20);
                ensemble.start(id, &CORRAL);
                ensemble.await_all();
                ensemble.reconfigure(id, NO_CHANGE);
            }
        }
    }
    load.finish(&ensemble);
}

/// Regression: its floor from the trial counted, so a client that moved to it lost its session.
#[test]
#[ignore = "needs the released server; part of `.ci/full upgrade`"]
fn no_secret_is_used_while_a_member_is_back_on_the_last_release() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.start(3, &CORRAL);
    ensemble.start(1, &CORRAL);
    ensemble.corral = released();
    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    ensemble.restart(1, &CORRAL);
    ensemble.corral = built("corral-server");
    ensemble.restart(2, &CORRAL);

    let mut client = connect(&[ensemble.address(3)]);
    create(&mut client, "/node", b"").unwrap();
    let session = Session { last_zxid_seen: Zxid::ZERO, ..client.session() };
    BlockingClient::connect(ensemble.address(1), session, WAIT_MAX).unwrap();
}

/// The new server 1 must keep its id after the released leader that admitted it has gone.
#[test]
#[ignore = "needs the released server; part of `.ci/full upgrade`"]
fn a_disk_is_replaced_under_a_released_leader() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.corral = released();
    ensemble.start(3, &CORRAL);
    ensemble.corral = built("corral-server");
    ensemble.start_members([1, 2], &CORRAL);
    ensemble.await_all();
    ensemble.restart(2, &CORRAL);
    let load = Load::start(&ensemble, &[2]);
    ensemble.kill(1);
    ensemble.wipe(1);
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
    assert_eq!(ensemble.leader(), 3);
    ensemble.kill(3);
    load.await_more(20);
    load.finish(&ensemble);
}

#[test]
#[ignore = "needs the released server; part of `.ci/full upgrade`"]
fn a_backup_is_confirmed_under_a_released_leader_and_after_a_downgrade() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.corral = released();
    ensemble.start_members([3, 2], &CORRAL);
    ensemble.corral = built("corral-server");
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
    assert_ne!(ensemble.leader(), 1);
    create(&mut connect(&[ensemble.address(2)]), "/before", b"").unwrap();
    assert_confirmed_backup_has(ensemble.dir(1), "/before");

    ensemble.kill(1);
    ensemble.corral = released();
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
    assert_confirmed_backup_has(ensemble.dir(1), "/before");
}
