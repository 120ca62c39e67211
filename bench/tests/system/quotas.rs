//! Runs the commands that judge a disk in a cgroup with a CPU quota.

use corral_testkit::bench::outcome;
use corral_testkit::{built, temp_dir};
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn a_throttled_run_names_the_quota_and_gives_no_verdict() {
    let (root, file, quota) = if Path::new("/sys/fs/cgroup/cpu/cpu.cfs_quota_us").exists() {
        ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us", "5000")
    } else {
        ("/sys/fs/cgroup", "cpu.max", "5000 100000")
    };
    let dir = temp_dir();
    let group = Path::new(root).join(format!("corral-test-{}", std::process::id()));
    fs::create_dir(&group).unwrap();
    fs::write(group.join(file), quota).unwrap();
    let outputs = [
        "probe --for etcd --quick .",
        "load --duration 1s --warmup 0 --keys 10 -o preAllocSize=1024 -o log.measure=false",
        "disks --load 4x8 --rounds 1 --log-io pwrite --log-sync dsync -o preAllocSize=1024 -o log.measure=false --no-html",
    ]
    .map(|arguments| {
        let script = format!("echo $$ >{}/cgroup.procs && exec \"$0\" {arguments} --json -", group.display());
        Command::new("sh").args(["-c", &script]).arg(built("corral-bench")).current_dir(dir.path()).output().unwrap()
    });
    fs::remove_dir(group).unwrap();
    for (output, expected) in outputs.iter().zip([2, 3, 0]) {
        let (code, report, text) = outcome(output);
        assert!(code == Some(expected), "{text}");
        assert!(text.contains("CPU quota of 0.05 cores"), "{text}");
        assert!(report["fits"].is_null(), "{text}");
        assert!(report["advice"].is_null(), "{text}");
    }
}
