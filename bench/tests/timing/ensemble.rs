//! Runs `corral-bench disks --ensemble` on three hosts, one of which has a slow disk.

use corral_testkit::slow_disk::SlowDisk;
use corral_testkit::ssh_hosts::{HOSTS, Lab};
use corral_testkit::succeed;
use std::fs;

#[test]
fn the_report_names_the_slow_disk() {
    let disk = SlowDisk::new(20, &[]);
    let lab = Lab::new(Some(disk.path()));
    let mut bench = lab.bench(HOSTS);
    bench.arg("--log-dir").arg(lab.path("disks/plain")).arg("--log-dir").arg(lab.awkward());
    let text = succeed(bench.args(["--load", "1x1", "--rounds", "2", "--duration", "300ms"]));
    let report = lab.report();
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("bench@zk2 has a slow disk in"), "{text}");
    assert!(words.contains("(/dev/loop"), "{text}");
    assert!(report["advice"]["cell"] == 0, "{text}");
    assert!(report["advice"]["alternatives"][0].is_null(), "{text}");
    let is_shared = |host: &str| report["warnings"].to_string().contains(&format!("{host}: the directories"));
    assert_eq!(["zk1", "zk2", "zk3"].map(is_shared), [true, false, true], "{text}");
    assert!(fs::read_to_string(lab.path("report.html")).unwrap().contains("zk2 has a slow disk in"));
    assert_eq!(report["tables"][0]["rows"].as_array().unwrap().len(), 2, "{text}");
    assert_eq!(report["cells"][1]["log_dirs"][0], lab.awkward().to_str().unwrap());
    for (at, host) in report["hosts"].as_array().unwrap().iter().enumerate() {
        assert_eq!(host["address"], lab.address(at + 1));
        assert!(host["environment"]["cores"].as_u64() > Some(0), "{host}");
        for cell in 0..2 {
            // Both the floor and the server's own measurement single out the disk.
            let times = [&host["places"][cell]["floor"]["p50_us"], &host["members"][cell]["device_p50_us"]];
            let is_slow = (at, cell) == (1, 1);
            assert_eq!(times.map(|us| us.as_f64().unwrap() >= 20_000.0), [is_slow; 2], "host {at}: {times:?}");
            assert_eq!(host["members"][cell]["leader_share"], if at == 0 { 1.0 } else { 0.0 });
        }
    }
    assert_eq!(lab.leftovers(), [""; 0]);
    assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 1, "only lost+found");
}
