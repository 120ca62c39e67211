//! Reconfiguration of a member whose configuration directory is read-only.

use corral_testkit::ensemble::{CORRAL, Ensemble, TICK};
use corral_testkit::membership::{PARTICIPANT, add, reconfig};
use corral_testkit::namespaces::ReadOnlyMount;
use corral_testkit::{connect, eventually};
use std::fs;
use std::net::TcpStream;

#[test]
fn a_read_only_configuration_directory_is_left_alone() {
    let mut ensemble = Ensemble::reconfigurable(2);
    ensemble.set_for_member(1, &ensemble.line(1, PARTICIPANT));
    let dir = ensemble.config(1).with_file_name("");
    let original = ensemble.config_text(1);
    let _mounted = ReadOnlyMount::new(&dir);
    ensemble.start(1, &CORRAL);
    ensemble.start_joiners(1, &[(2, &CORRAL)]);
    let two = reconfig(&mut connect(&[ensemble.address(1)]), add(&ensemble.line(2, PARTICIPANT))).unwrap();
    let dynamic = ensemble.dir(1).join("membership/zoo.cfg.dynamic");
    eventually("the members are in the data directory", || {
        fs::read_to_string(&dynamic).ok().filter(|text| text.trim_end() == two.text)
    });
    assert_eq!(ensemble.config_text(1), original);

    // The file still says that member 1 is alone, and the server knows better.
    ensemble.kill_members([1, 2]);
    ensemble.start(1, &CORRAL);
    eventually("the member has started", || TcpStream::connect(ensemble.port(1, 3888)).ok());
    ensemble.assert_nobody_serves_for(TICK * 3);
    ensemble.start(2, &CORRAL);
    ensemble.assert_configuration(&two);
}
