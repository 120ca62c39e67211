//! Runs `corral-bench doctor` on file systems with bad settings.

use corral_testkit::bench::{bench, outcome};
use corral_testkit::disks::{left_in, list};
use corral_testkit::image::Image;
use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::output::run;
use corral_testkit::{external, succeed, temp_dir};
use serde_json::Value;
use std::fs;

fn ids(report: &Value) -> Vec<&str> {
    list(report, "findings").iter().map(|one| one["id"].as_str().expect("an id")).collect()
}

#[test]
fn bad_mount_options_are_found() {
    let image = Image::new("ext4", 256);
    image.unmount();
    image.mount_with("loop,nobarrier,data=journal");
    let dir = temp_dir();
    let config = dir.path().join("zoo.cfg");
    fs::write(&config, format!("clientPort=2181\nforceSync=no\ndataDir={}\n", image.path().display())).unwrap();
    let json = dir.path().join("report.json");
    let table = run(bench("doctor --config").arg(&config).arg("--json").arg(&json)).expect_code(1).out;
    let report: Value = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
    let found = ids(&report);
    for id in ["no-barriers", "no-sync", "journaled-data", "loop-device"] {
        assert!(found.contains(&id), "{id} is not in {found:?}\n{table}");
        assert!(table.contains(id), "{id} is not in {found:?}\n{table}");
    }

    // The host's file system holds the image, and may add risks of its own.
    let findings = list(&report, "findings");
    let losses = findings.iter().filter(|finding| finding["severity"] == "loss").count();
    assert!(findings[..losses].iter().all(|finding| finding["severity"] == "loss"), "losses come first:\n{table}");
    for id in ["no-barriers", "no-sync"] {
        assert!(found[..losses].contains(&id), "{id} is a possible loss:\n{table}");
    }

    assert_eq!(report["log"]["journal"], "journal");
    assert_eq!(left_in(image.path()), ["lost+found"]);
}

/// Regression test: only the overlay itself was looked at.
#[test]
fn an_overlay_in_memory_is_found() {
    isolate_mounts();
    let memory = temp_dir();
    let path = |name: &str| format!("{}{name}", memory.path().display());
    succeed(external("mount").args(["-t", "tmpfs", "tmpfs", &path("")]));
    for name in ["/lower", "/upper", "/work", "/merged"].iter() {
        fs::create_dir(path(name)).unwrap();
    }
    let layers = format!("lowerdir={},upperdir={},workdir={}", path("/lower"), path("/upper"), path("/work"));
    succeed(external("mount").args(["-t", "overlay", "overlay", "-o", &layers, &path("/merged")]));
    let (code, report, stderr) = outcome(&bench("doctor --json -").arg(path("/merged")).output().unwrap());
    assert_eq!(code, Some(1), "{stderr}");
    assert!(["in-memory", "container-layer"].iter().all(|id| ids(&report).contains(id)), "{stderr}");
    for name in ["/merged", ""] {
        assert!(external("umount").args(["--lazy", &path(name)]).status().unwrap().success());
    }
}
