//! Runs the commands on a small volume that a live server uses.
//!
//! **Not here**: the size of the reserve (`src/terminal/volume.rs`).

use corral_engine::disk::filesystem::free_bytes;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use corral_testkit::bench::finish;
use corral_testkit::image::Image;
use corral_testkit::{Process, WAIT_MAX, eventually_within, signal, succeed, temp_dir, temp_root, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const WARNING: &str = "WARNING: a live server uses the volume of ";

/// A running server on a volume of its own.
struct LiveServer {
    _server: Embedded,
    dir: PathBuf,
    _image: Image,
}

impl LiveServer {
    fn on_volume_of(mib: u64) -> LiveServer {
        let image = Image::new("ext4", mib);
        let dir = image.path().join("data");
        let options = EmbeddedOptions { dir: dir.clone(), settings: vec!["preAllocSize=1024".to_owned()] };
        LiveServer { _server: Embedded::start(&options).unwrap(), dir, _image: image }
    }

    fn free(&self) -> u64 {
        free_bytes(&self.dir).unwrap().unwrap()
    }

    fn scratch_dirs(&self) -> BTreeSet<OsString> {
        let names = fs::read_dir(&self.dir).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("corral-bench-")).collect()
    }
}

/// The command for the benchmark. In `arguments`, `DIR` stands for `dir`.
fn bench(arguments: &str, dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.args(arguments.split(' ').map(|word| if word == "DIR" { dir.as_os_str() } else { word.as_ref() }));
    command.current_dir(temp_root()).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Waits for the end. Returns the exit code and standard error.
fn end(child: Process) -> (Option<i32>, String) {
    let output = finish(child);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn a_load_ends_with_a_report_before_the_volume_is_full() {
    let live = LiveServer::on_volume_of(128);
    let out = temp_dir();
    let json = out.path().join("report.json");
    // Without purging, the log grows for as long as the load runs.
    let arguments = "load --dir DIR -o autopurge.purgeInterval=0 --warmup 0 --duration 100s --connections 4 --keys 10 \
                     --value-size 50000 --json";
    let before = live.free();
    let mut least = u64::MAX;
    let mut run = Process::spawn(bench(arguments, &live.dir).arg(&json));
    eventually_within(4 * WAIT_MAX, "the load ends", || {
        least = least.min(live.free());
        run.try_wait().unwrap()
    });
    let (code, stderr) = end(run);
    assert!(least > before / 5, "{least} of {before} bytes were left\n{stderr}");
    assert!(live.scratch_dirs().is_empty(), "{least} of {before} bytes were left\n{stderr}");
    assert!(code == Some(3), "{stderr}");
    assert!(stderr.contains("NOT VALID: the run was stopped early because the volume"), "{stderr}");
    let report: Value = serde_json::from_slice(&fs::read(json).unwrap()).unwrap();
    assert!(report["problems"][0]["kind"] == "space", "{report:#}");
    assert!(report["ops"].as_u64() > Some(0), "{report:#}");
    assert!(report["warnings"].to_string().contains("a live server"), "{report:#}");
}

#[test]
fn commands_warn_and_leave_nothing_after_a_hangup() {
    let live = LiveServer::on_volume_of(1024);
    for arguments in ["probe DIR", "probe --for etcd DIR", "doctor DIR", "disks DIR --no-html", "load --dir DIR"] {
        let run = Process::spawn(&mut bench(arguments, &live.dir));
        wait_until("the command has a directory", || !live.scratch_dirs().is_empty());
        signal(run.id(), libc::SIGHUP);
        let (code, stderr) = end(run);
        assert!(code.is_some(), "{arguments}: {code:?} {stderr}");
        assert!(stderr.matches(WARNING).count() == 1, "{arguments}: {code:?} {stderr}");
        assert_eq!(live.scratch_dirs(), BTreeSet::new(), "{arguments}");
    }
}

#[test]
fn what_would_fill_the_volume_is_refused() {
    let live = LiveServer::on_volume_of(1024);
    let out = temp_dir();
    let mut witness = bench("powercut --listen 127.0.0.1:0 --notes", &live.dir);
    let mut witness = Process::spawn(witness.arg(out.path().join("notes")).stdout(Stdio::piped()));
    let mut line = String::new();
    BufReader::new(witness.stdout.take().unwrap()).read_line(&mut line).unwrap();
    // Each of the two directories alone would fit.
    let second = live.dir.parent().unwrap();
    let address = line.trim_end().rsplit(' ').next().unwrap();
    let mut powercut = bench(&format!("powercut --witness {address} --size 400 DIR"), &live.dir);
    let powercut = end(Process::spawn(powercut.arg(second)));
    drop(witness);
    let run = |arguments| end(Process::spawn(&mut bench(arguments, &live.dir)));
    let filler = "disks DIR --no-html --noise filler --log-io pwrite --log-sync dsync --rounds 1";
    for ((code, stderr), why) in [
        (run("load --dir DIR -o preAllocSize=300000"), "the run needs 878 MiB, but the volume of "),
        (powercut, "the run needs 800 MiB, but the volume of "),
        (run(filler), "--noise filler would fill the volume of "),
    ] {
        assert!(code != Some(0), "{why}: {stderr}");
        assert!(stderr.contains(WARNING), "{why}: {stderr}");
        assert!(stderr.contains(why), "{why}: {stderr}");
    }
}

#[test]
fn a_disk_that_fills_up_is_a_scene() {
    let image = Image::new("ext4", 3072);
    let arguments = "disks --log-dir DIR --noise none,filler -v --log-io pwrite --log-sync dsync --rounds 1 --duration 200ms \
                     --load 1x1,4x8 --no-html";
    let table = succeed(bench(arguments, image.path()).stdout(Stdio::piped()));
    assert!(table.contains("\n1 client, on a disk that fills up\n"), "{table}");
}
