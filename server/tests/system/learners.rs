//! Learners that cannot keep up, with real file systems that fill: they must not take the ensemble down, nor serve
//! stale data.

use corral_proto::peer::learner::{LearnerInfo, PROTOCOL};
use corral_proto::peer::{Packet, PacketKind};
use corral_proto::{Jute, ServerId, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::image::Image;
use corral_testkit::{connect, create_nodes, eventually, metric, set};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

#[test]
fn an_observer_whose_log_is_full_stops_serving() {
    observer_without_a_disk(true);
}

#[test]
fn an_observer_whose_disk_hangs_stops_serving() {
    observer_without_a_disk(false);
}

/// Regression: the leader kept its whole log for the learner until its disk was full, and so did the next leader.
#[test]
fn a_stalled_learner_does_not_fill_the_leaders_disk() {
    let image = Image::new("ext4", 64);
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("initLimit=4000\nsnapSizeLimitInKb=4096");
    ensemble.set_for_member(3, &format!("dataLogDir={}", image.path().display()));
    ensemble.start_each(&[&CORRAL; 3]);
    let leader = ensemble.address(3);
    let value = vec![7; 500_000];
    let mut client = connect(&[leader]);
    // More than the sockets' buffers take, so that the snapshot stays on its way.
    create_nodes(&mut client, "/n", 30, &value);
    let mut learner = TcpStream::connect(SocketAddr::new(leader.ip(), 2888)).unwrap();
    let info = LearnerInfo { sid: ServerId(200), protocol: PROTOCOL, config_version: 0 }.to_vec();
    learner.write_all(&Packet::with_data(PacketKind::ObserverInfo, Zxid::ZERO, &info).to_vec()).unwrap();
    learner.read_exact(&mut [0; 4]).unwrap();
    learner.write_all(&Packet::with_data(PacketKind::AckEpoch, Zxid::ZERO, &[0; 8]).to_vec()).unwrap();
    eventually("the learner is dropped", || {
        for _ in 0..5 {
            set(&mut client, "/n0", &value).unwrap();
        }
        ensemble.log_text(3).contains("server 200 is dropped: it is too slow to catch up").then_some(())
    });
    assert_eq!((metric(leader, "zk_log_learner_bytes"), metric(leader, "zk_log_segment_failures")), (0.0, 0.0));
    assert_eq!(ensemble.leader(), 3);
}

/// Regression: observers acknowledge nothing, so nobody noticed, and it served a frozen tree for days.
fn observer_without_a_disk(is_full: bool) {
    let image = Image::new("ext4", 32);
    let mut ensemble = Ensemble::new(4, 1);
    ensemble.set_for_member(4, &format!("dataLogDir={}", image.path().display()));
    ensemble.use_short_sync_limit();
    ensemble.start_all(&CORRAL);

    let ballast = is_full.then(|| image.fill(0));
    if !is_full {
        image.freeze();
    }
    eventually("the observer stops serving", || {
        let _ = set(&mut connect(&ensemble.addresses()[..3]), "/", &[7; 100_000]);
        ensemble.log_text(4).contains("more than syncLimit ticks behind the leader's: its log disk").then_some(())
    });
    assert_eq!(ensemble.mode(4), None);

    match ballast {
        Some(ballast) => std::fs::remove_file(ballast).unwrap(),
        None => image.thaw(),
    }
    assert_eq!(ensemble.await_serving(4), "observer");
}
