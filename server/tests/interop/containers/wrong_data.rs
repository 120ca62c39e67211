//! The entry point serves the data on the user's volumes, or says why it cannot.

use super::entry_point::spec;
use super::runtime::{Runtime, Spec, give, words};
use super::volumes::connect;
use corral_net::client::Session;
use corral_testkit::zookeeper::Release;
use corral_testkit::{WAIT_MAX, create};
use std::os::unix::fs::PermissionsExt;

/// Runs a new container, and creates a node. Returns true if it existed already, and the container's output.
fn finds_node(runtime: &Runtime, spec: &Spec) -> (bool, String) {
    let container = runtime.start(spec);
    let result = create(&mut connect(runtime.address(1, 2181), Session::new(WAIT_MAX)), "/kept", b"");
    let exists =
        result.inspect_err(|error| assert_eq!(error.code(), Some(corral_proto::ErrorCode::NodeExists))).is_err();
    (exists, container.stop())
}

#[track_caller]
fn assert_refused(runtime: &Runtime, spec: &Spec, reason: &str) {
    let (code, output) = runtime.run(spec);
    assert!(code == 3, "{output}");
    assert!(output.contains(reason), "{output}");
}

/// Regression: anonymous volumes of the image took the log, or hid the claim.
#[test]
fn writes_outlive_a_container_with_one_volume() {
    let runtime = Runtime::new(1);
    for (volume, variables) in [
        ("/data", ""),
        ("/data", "ZOO_MY_ID=1"),
        ("/var/lib/zookeeper", "ZOO_DATA_DIR=/var/lib/zookeeper/data ZOO_DATA_LOG_DIR=/var/lib/zookeeper/log"),
        ("/var/lib/zookeeper/data", "ZOOKEEPER_CLIENT_PORT=2181"),
    ] {
        let spec = spec(&runtime, volume, variables);
        assert_eq!([(); 2].map(|()| finds_node(&runtime, &spec).0), [false, true], "{variables}");
        runtime.delete_volumes();
    }
}

#[test]
fn a_server_does_not_start_empty_in_front_of_a_volume_with_data() {
    let runtime = Runtime::new(1);
    let mut right = spec(&runtime, "/claim", "ZOO_DATA_DIR=/claim/zk");
    finds_node(&runtime, &right);
    for variables in ["", "ZOO_DATA_DIR=/claim", "ZOO_DATA_DIR=/claim/other"] {
        assert_refused(&runtime, &spec(&runtime, "/claim", variables), "a mounted volume has data in /claim/zk");
    }
    let direct =
        Spec { command: words("corral-server -o dataDir=/data -o clientPort=2181"), ..spec(&runtime, "/claim", "") };
    assert_refused(&runtime, &direct, "a mounted volume has data in /claim/zk");
    let (has_node, output) = finds_node(&runtime, &spec(&runtime, "/claim", "CORRAL_START_EMPTY=true"));
    assert!(!has_node, "{output}");
    assert!(output.contains("/log: dataLogDir is on an anonymous volume"), "{output}");
    assert!(output.contains("/claim/zk: this volume has data that the server does not use"), "{output}");
    assert!(finds_node(&runtime, &right).0);
    right.mounts.push((runtime.anonymous_volume(), "/claim/zk".into()));
    assert_refused(&runtime, &right, "an anonymous volume at /claim/zk hides");
}

/// Regression: a pod that had lost its server lines accepted writes beside its ensemble.
#[test]
fn a_members_data_runs_standalone_only_on_request() {
    let runtime = Runtime::new(1);
    let with = |variables| spec(&runtime, "/data", &format!("ZOO_DATA_LOG_DIR=/data {variables}"));
    let data = runtime.volume("data");
    std::fs::write(data.join("myid"), "1").unwrap();
    let lines = "initLimit=5\nsyncLimit=2\nstandaloneEnabled=false\nserver.1=localhost:2888:3888;2181";
    let zookeeper = runtime.start_zookeeper(1, Release::V3_9, &format!("dataDir={}\n{lines}", data.display()));
    create(&mut connect(runtime.address(1, 2181), Session::new(WAIT_MAX)), "/kept", b"").unwrap();
    drop(zookeeper);
    give(&data, with("").uid);
    for accepted in ["ZOO_STANDALONE_ENABLED=false", "ZOO_CFG_EXTRA=datadir.allowStandalone=true"] {
        assert_refused(&runtime, &with(""), "this is the data of an ensemble's member");
        assert!(finds_node(&runtime, &with(accepted)).0);
    }
}

/// Regression: the member led alone, and its history replaced that of the others when it returned.
#[test]
fn a_member_that_has_lost_its_server_lines_leads_alone_only_on_request() {
    let runtime = Runtime::new(3);
    let lines = [1, 2, 3].map(|id| format!("server.{id}={}:3888;2181", runtime.address(id, 2888))).join(" ");
    let member = |id: usize, extra: &str| {
        let variables = format!("ZOO_MY_ID={id} ZOO_STANDALONE_ENABLED=false");
        let mounts = vec![(runtime.volume(&format!("data-{id}")), "/data".into())];
        let mut spec = Spec { host: id, mounts, ..spec(&runtime, "", &variables) };
        spec.variables.push(extra.into());
        spec
    };
    let members = [1, 2, 3].map(|id| runtime.start(&member(id, &format!("ZOO_SERVERS={lines}"))));
    create(&mut connect(runtime.address(1, 2181), Session::new(WAIT_MAX)), "/kept", b"").unwrap();
    for member in members {
        member.stop();
    }
    assert_refused(&runtime, &member(1, "ZOO_SERVERS="), "with the voters 1, 2, 3, but the configuration has 1,");
    for accepted in ["CORRAL_DROP_VOTERS=true", "ZOO_SERVERS="] {
        assert!(finds_node(&runtime, &member(1, accepted)).0);
    }
}

#[test]
fn data_is_not_overlooked_behind_permissions_or_among_many_files() {
    let runtime = Runtime::new(1);
    let spec = spec(&runtime, "/claim", "");
    let claim = runtime.volume("claim");
    std::fs::create_dir_all(claim.join("zk/version-2")).unwrap();
    std::fs::write(claim.join("zk/version-2/snapshot.0"), "").unwrap();
    for name in 0..5000 {
        std::fs::write(claim.join(name.to_string()), "").unwrap();
    }

    std::fs::set_permissions(claim.join("zk/version-2"), PermissionsExt::from_mode(0o700)).unwrap();
    assert_refused(&runtime, &spec, "has data in /claim/zk");

    // Nothing suggests any more that this volume is related to the server.
    std::fs::set_permissions(claim.join("zk"), PermissionsExt::from_mode(0o700)).unwrap();
    let (_, output) = finds_node(&runtime, &spec);
    assert!(output.contains("/claim/zk cannot be searched"), "{output}");
}

#[test]
fn the_mount_points_of_confluents_anonymous_volumes_are_not_taken_for_a_new_server() {
    let runtime = Runtime::new(1);
    let spec = spec(&runtime, "/var/lib/zookeeper", "ZOOKEEPER_CLIENT_PORT=2181");
    let volume = &spec.mounts[0].0;
    for dir in ["data", "log"].iter() {
        std::fs::create_dir(volume.join(dir)).unwrap();
    }
    give(volume, spec.uid);
    let (code, output) = runtime.run(&spec);
    assert!(code == 2, "{output}");
    assert!(output.contains("has kept data in anonymous volumes"), "{output}");
    std::fs::write(volume.join(".from-corral-image"), "").unwrap();
    assert!(!finds_node(&runtime, &spec).0);
}
