//! Runs the commands on a small volume that a live server uses.
//!
//! **Not here**: the size of the reserve (`src/terminal/volume.rs`).

use crate::image::Image;
use crate::trials::{Test, test};
use crate::{poll, temp_dir};
use corral_engine::disk::filesystem::free_bytes;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const WARNING: &str = "WARNING: a live server uses the volume of ";

/// The tests of this module. `refused` says why this program has no mounts of its own.
pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    let no_zookeeper = || zookeeper_jars().is_none().then(|| "needs CORRAL_TEST_ZOOKEEPER_JARS".to_owned());
    vec![
        test("a_load_ends_with_a_report_before_the_volume_is_full", refused.cloned(), load_ends_early),
        test("commands_warn_and_leave_nothing_after_a_hangup", refused.cloned(), hangup),
        test("what_would_fill_the_volume_is_refused", refused.cloned(), refusals),
        test("zookeeper_is_found_on_its_volume_only", refused.cloned().or_else(no_zookeeper), zookeeper),
    ]
}

fn zookeeper_jars() -> Option<PathBuf> {
    std::env::var_os("CORRAL_TEST_ZOOKEEPER_JARS").map(PathBuf::from)
}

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
    command.current_dir(env!("CARGO_TARGET_TMPDIR")).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Waits for the end. Returns the exit code and standard error.
fn end(child: Child) -> (Option<i32>, String) {
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn wait_until(holds: impl FnMut() -> bool) {
    assert!(poll(Duration::from_secs(120), Duration::from_millis(5), holds), "timed out");
}

fn load_ends_early() {
    let (live, out) = (LiveServer::on_volume_of(128), temp_dir());
    let json = out.path().join("report.json");
    // Without purging, the log grows for as long as the load runs.
    let arguments = "load --dir DIR -o autopurge.purgeInterval=0 --warmup 0 --duration 100s --connections 4 --keys 10 \
                     --value-size 50000 --json";
    let (before, mut least) = (live.free(), u64::MAX);
    let mut run = bench(arguments, &live.dir).arg(&json).spawn().unwrap();
    wait_until(|| {
        least = least.min(live.free());
        run.try_wait().unwrap().is_some()
    });
    let (code, stderr) = end(run);
    assert!(least > before / 5 && live.scratch_dirs().is_empty(), "{least} of {before} bytes were left\n{stderr}");
    assert!(code == Some(3) && stderr.contains("NOT VALID: the run was stopped early because the volume"), "{stderr}");
    let report: Value = serde_json::from_slice(&fs::read(json).unwrap()).unwrap();
    assert!(report["problems"][0]["kind"] == "space" && report["ops"].as_u64() > Some(0), "{report:#}");
    assert!(report["warnings"].to_string().contains("a live server"), "{report:#}");
}

fn hangup() {
    let live = LiveServer::on_volume_of(1024);
    for arguments in ["probe DIR", "probe --for etcd DIR", "doctor DIR", "disks DIR --no-html", "load --dir DIR"] {
        let run = bench(arguments, &live.dir).spawn().unwrap();
        wait_until(|| !live.scratch_dirs().is_empty());
        kill_process(Pid::from_child(&run), Signal::HUP).unwrap();
        let (code, stderr) = end(run);
        assert!(code.is_some() && stderr.matches(WARNING).count() == 1, "{arguments}: {code:?} {stderr}");
        assert_eq!(live.scratch_dirs(), BTreeSet::new(), "{arguments}");
    }
}

fn refusals() {
    let live = LiveServer::on_volume_of(1024);
    let out = temp_dir();
    let mut witness = bench("powercut --listen 127.0.0.1:0 --notes", &live.dir);
    let mut witness = witness.arg(out.path().join("notes")).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(witness.stdout.take().unwrap()).read_line(&mut line).unwrap();
    // Each of the two directories alone would fit.
    let (second, address) = (live.dir.parent().unwrap(), line.trim_end().rsplit(' ').next().unwrap());
    let mut powercut = bench(&format!("powercut --witness {address} --size 400 DIR"), &live.dir);
    let powercut = end(powercut.arg(second).spawn().unwrap());
    witness.kill().and_then(|()| witness.wait()).unwrap();
    let run = |arguments| end(bench(arguments, &live.dir).spawn().unwrap());
    let filler = "disks DIR --no-html --noise filler --log-io pwrite --log-sync dsync --rounds 1";
    for ((code, stderr), why) in [
        (run("load --dir DIR -o preAllocSize=300000"), "the run needs 878 MiB, but the volume of "),
        (powercut, "the run needs 800 MiB, but the volume of "),
        (run(filler), "--noise filler would fill the volume of "),
    ] {
        assert!(code != Some(0) && stderr.contains(WARNING) && stderr.contains(why), "{why}: {stderr}");
    }
}

fn zookeeper() {
    let (image, other) = (Image::new("ext4", 64), Image::new("ext4", 64));
    let (config, data) = (other.path().join("zoo.cfg"), image.path().join("data"));
    let settings = "clientPort=0\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\ntickTime=2000";
    fs::write(&config, format!("{settings}\ndataDir={}\n", data.display())).unwrap();
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp"]).arg(zookeeper_jars().unwrap().join("*"));
    java.arg("org.apache.zookeeper.server.ZooKeeperServerMain").arg(&config);
    let mut server = java.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_until(|| data.join("version-2").exists() || server.try_wait().unwrap().is_some());
    let [beside, elsewhere] =
        [&image, &other].map(|it| end(bench("load --dir DIR -o preAllocSize=65536", it.path()).spawn().unwrap()).1);
    server.kill().and_then(|()| server.wait()).unwrap();
    assert!(beside.contains(WARNING) && beside.contains(&format!("ZooKeeper (pid {})", server.id())), "{beside}");
    assert!(!elsewhere.contains(WARNING) && elsewhere.contains("reserved for other programs"), "{elsewhere}");
}
