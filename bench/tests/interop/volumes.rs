//! Checks that the benchmark notices a live ZooKeeper server on its volume.

use corral_testkit::bench::{bench, text};
use corral_testkit::image::Image;
use corral_testkit::zookeeper::{Release, Standalone};

const WARNING: &str = "WARNING: a live server uses the volume of ";

#[test]
fn zookeeper_is_found_on_its_volume_only() {
    let image = Image::new("ext4", 64);
    let other = Image::new("ext4", 64);
    // The configuration and the output of the server are on the other volume, and do not count as its data.
    let data = format!("dataDir={}", image.path().join("data").display());
    let server = Standalone::start(Release::V3_9, &other.path().join("zoo"), &data, &[]);
    let [beside, elsewhere] = [&image, &other]
        .map(|volume| text(&bench("load -o preAllocSize=65536 --dir").arg(volume.path()).output().unwrap().stderr));
    assert!(beside.contains(WARNING), "{beside}");
    assert!(beside.contains(&format!("ZooKeeper (pid {})", server.process.id())), "{beside}");
    assert!(!elsewhere.contains(WARNING), "{elsewhere}");
    assert!(elsewhere.contains("reserved for other programs"), "{elsewhere}");
}
