//! Runs the commands that measure a floor while strace makes a single system call fail.

use corral_testkit::bench::outcome;
use corral_testkit::{built, external, temp_dir};
use std::fs;
use std::process::Output;

/// Runs the benchmark beside the directories `a` and `b`. The `nth` such call of its main thread fails with `error`.
fn run_with_fault(arguments: &str, call: &str, nth: u32, error: &str) -> Output {
    let dir = temp_dir();
    let disks = ["a", "b"].map(|name| dir.path().join(name));
    for disk in &disks {
        fs::create_dir(disk).unwrap();
    }

    let mut strace = external("strace");
    strace.args(["--output=trace", &format!("--trace={call}"), &format!("--inject={call}:error={error}:when={nth}")]);
    strace.arg(built("corral-bench")).args(arguments.split(' ')).args(["--json", "-"]);
    let output = strace.current_dir(dir.path()).output().unwrap();

    let trace = fs::read_to_string(dir.path().join("trace")).unwrap();
    assert!(trace.contains("(INJECTED)"), "{trace}");
    for disk in &disks {
        assert_eq!(fs::read_dir(disk).unwrap().count(), 0, "files are left in {}", disk.display());
    }
    output
}

#[track_caller]
fn assert_fails_with(output: &Output, message: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{stderr}");
    assert!(stderr.contains(message), "{stderr}");
    assert!(stderr.contains("(os error 5)); check the kernel log"), "{stderr}");
    assert!(output.stdout.is_empty(), "there is a report");
}

#[test]
fn a_failed_sync_ends_each_command_that_rates_a_disk() {
    for arguments in ["probe --quick a", "probe --quick a b", "doctor a", "predict a"] {
        let output = run_with_fault(arguments, "fdatasync", 20, "EIO");
        assert_fails_with(&output, "I/O failed in ");
    }
}

#[test]
fn an_io_error_in_the_final_rounds_ends_the_probe() {
    // After the probe's own directory, only the server's log creates one.
    let output = run_with_fault("probe --quick a", "/^mkdir", 3, "EIO");
    assert_fails_with(&output, "/a (the server's log: ");
}

#[test]
fn a_lack_of_space_skips_only_that_measurement() {
    let (code, report, text) = outcome(&run_with_fault("probe --quick a", "/^mkdir", 3, "ENOSPC"));
    assert_eq!(code, Some(0), "{text}");
    assert!(report["engine_p50_us"].is_null(), "{text}");
    assert!(report["floor"]["p50_us"].is_number(), "{text}");
}

#[test]
fn disks_warns_of_a_failed_floor() {
    // The fault hits the comparison of the write modes if there is one, and otherwise the floor itself.
    for compares_modes in [true, false] {
        let arguments =
            format!("disks a --load 1x1 --rounds 1 --duration 50ms --no-html -o log.measure={compares_modes}");
        let (_, report, text) = outcome(&run_with_fault(&arguments, "fdatasync", 10, "EIO"));

        assert!(report["places"][0]["floor"].is_null(), "{text}");
        assert!(report["warnings"].to_string().contains("the floor could not be measured: I/O failed in "), "{text}");
    }
}
