//! Runs the study of the guide on a loop device, from an empty drive to the page.

use corral_testkit::bench::{bench, outcome};
use corral_testkit::disks::list;
use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::{external, succeed, temp_dir};
use std::fs::{self, File};

const GUIDE: &str = include_str!("../../../docs/benchmarking.md");

#[test]
fn one_drive_is_compared_with_itself() {
    isolate_mounts();
    let dir = temp_dir();
    let image = dir.path().join("drive");
    File::create(&image).unwrap().set_len(3 << 30).unwrap();
    let block = |start: &str| GUIDE.split("```").find_map(|block| block.strip_prefix(start)).unwrap();

    // `mount` makes a loop device for a file.
    let matrix = block("toml\n").replace("/dev/nvme1n1", "drive").replace("/mnt/spare", "spare");
    fs::write(dir.path().join("study.toml"), matrix).unwrap();
    let options = block("sh\nsudo corral-bench disks ").lines().next().unwrap();
    let mut study = bench(&format!("disks {options} --json - --rounds 1 --duration 300ms --p99 1us"));
    let (code, report, text) = outcome(&study.current_dir(dir.path()).output().unwrap());

    assert_eq!(code, Some(1), "{text}");
    assert!(
        text.contains("FAILED: no configuration holds 5,000 writes/s with a p99 below 1 µs; the best p99 is "),
        "{text}"
    );
    let systems = Vec::from_iter(list(&report, "places").iter().map(|place| &place["storage"]["file_system"]));
    assert_eq!(systems, ["ext4", "ext4", "xfs"]);
    assert!(text.lines().any(|line| line.contains("  ext4-discard  ") && line.contains("  discard  ")), "{text}");
    assert!(fs::read_to_string(dir.path().join("study.html")).unwrap().contains("p99 limit: 1 µs"));
    assert_eq!(succeed(external("losetup").arg("--associated").arg(image)), "", "the drive is still mounted");
}

#[test]
fn a_teardown_that_leaves_its_mount_ends_the_run() {
    isolate_mounts();
    let dir = temp_dir();
    let matrix =
        "configuration = [{ name = 'a', dir = 'm', setup = 'mkdir m; mount -t tmpfs a m', teardown = 'true' }]";
    fs::write(dir.path().join("a.toml"), matrix).unwrap();
    let output = bench("disks --matrix a.toml --no-html").current_dir(dir.path()).output().unwrap();
    succeed(external("umount").arg(dir.path().join("m")));

    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("did not restore the mounts at m:"), "{output:?}");
}
