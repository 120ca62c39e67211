//! Runs the commands of `docs/containers.md` with podman and Docker Compose, and starts ZooKeeper on the volumes that
//! they leave.

use super::runtime::{Runtime, image};
use super::volumes::connect;
use corral_net::client::Session;
use corral_testkit::pages::parse;
use corral_testkit::sandbox::isolated;
use corral_testkit::zookeeper::Release;
use corral_testkit::{WAIT_MAX, built, get, succeed, temp_dir, workspace};
use std::path::Path;

#[test]
fn the_image_is_built_run_and_reverted() {
    let dir = temp_dir();
    let (_, blocks) = parse(Path::new("docs/containers.md"));
    let commands: Vec<_> = blocks.iter().filter(|(language, _)| language == "sh").map(|(_, text)| text).collect();
    assert_eq!(commands.len(), 2, "guide.sh must run every block of commands");
    let mut script = isolated(&["timeout", "300", "bash"]);
    script.arg(workspace().join("server/tests/interop/containers/guide.sh")).arg(workspace());
    succeed(script.arg(image("root")).arg(built("corral-cli")).args(commands).current_dir(dir.path()));

    let runtime = Runtime::new(1);
    let volumes = dir.path().join("store/volumes");
    let config = format!("dataDir={0}/data/_data\ndataLogDir={0}/log/_data\nclientPort=2181", volumes.display());
    let _zookeeper = runtime.start_zookeeper(1, Release::V3_9, &config);
    let mut client = connect(runtime.address(1, 2181), Session::new(WAIT_MAX));
    assert!(get(&mut client, "/run").is_some());
    assert!(get(&mut client, "/run/compose").is_some());
}
