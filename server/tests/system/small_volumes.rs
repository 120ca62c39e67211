//! A server that purges keeps taking writes on a volume that its usual retention would fill.

use corral_engine::snapshot;
use corral_testkit::image::Image;
use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::{Server, create, get, set, temp_dir, wait_until};

/// Regression: three snapshot intervals did not fit, and writes blocked for good.
#[test]
fn snapshots_are_taken_early_and_fewer_are_retained() {
    isolate_mounts();
    let image = Image::new("ext4", 64);
    image.fill(14 << 20);
    let settings = ["snapSizeLimitInKb=1000000", "snapshot.compression=none"];
    let server = Server::start(image.path(), &settings);
    let mut client = server.client();
    (0..20).for_each(|n| create(&mut client, &format!("/n{n}"), &[0; 100_000]).unwrap());
    (0..=255).for_each(|n| set(&mut client, "/n0", &[n; 200_000]).unwrap());
    let log = server.log_text();
    assert!(log.contains("taking a snapshot early") && log.contains("disk space is short"), "{log}");
    server.kill();
    assert_eq!(get(&mut Server::start(image.path(), &settings).client(), "/n0"), Some(vec![255; 200_000]));
    assert!(Server::start(image.path(), &["preAllocSize=4096"]).log_text().contains("so writes may block"));
}

/// Regression: purging followed only a successful snapshot.
#[test]
fn a_full_snapshot_volume_is_purged_at_startup() {
    isolate_mounts();
    let (image, log) = (Image::new("ext4", 64), temp_dir());
    let log_dir = format!("dataLogDir={}", log.path().display());
    let count = || snapshot::list(&image.path().join("corral-snapshots")).unwrap().len();
    let server = Server::start(image.path(), &[&log_dir, "snapCount=4", "autopurge.purgeInterval=0"]);
    let mut client = server.client();
    wait_until("there are many snapshots", || set(&mut client, "/", b"").is_ok() && count() > 6);
    server.kill();
    image.fill(0);
    let _server = Server::start(image.path(), &[&log_dir]);
    wait_until("the old ones are purged", || count() == 3);
}
