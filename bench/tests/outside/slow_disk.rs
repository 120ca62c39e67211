//! A disk of known behaviour: ext4 on a loop device, whose blocks nbdkit keeps in memory and writes one request at a time, each after a
//! delay. Further filters of nbdkit limit its rate or pause it.
//!
//! It needs the mount namespace of [`crate::image::with_own_mounts`].

use crate::{poll, temp_dir};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// A mounted file system on a slow disk.
pub(crate) struct SlowDisk {
    at: PathBuf,
    servers: Vec<Child>,
    dir: TempDir,
}

/// What this machine lacks for a [`SlowDisk`]. `refused` says why this program has no mounts of its own.
pub(crate) fn missing(refused: Option<&String>) -> Option<String> {
    let lacks = |program: &&str| Command::new(program).arg("--version").output().is_err();
    let no_fuse = || (!Path::new("/dev/fuse").exists()).then(|| "needs /dev/fuse".to_owned());
    let program = || ["nbdkit", "nbdfuse"].into_iter().find(lacks).map(|program| format!("needs {program}"));
    refused.cloned().or_else(program).or_else(no_fuse)
}

impl SlowDisk {
    /// A disk of 2 GiB that takes `write_ms` for each write request. `filters` are nbdkit's, each with its `key=value` parameters.
    pub(crate) fn new(write_ms: u64, filters: &[(&str, &[String])]) -> SlowDisk {
        let dir = temp_dir();
        let mut disk = SlowDisk { at: dir.path().join("mounted"), servers: Vec::new(), dir };
        let (fuse, file) = (disk.dir.path().join("fuse"), disk.dir.path().join("fuse/disk"));
        [&fuse, &disk.at].into_iter().for_each(|dir| fs::create_dir(dir).expect("the build directory is writable"));

        let mut nbdkit = Command::new("nbdkit");
        nbdkit.args(["--exit-with-parent", "--threads=1", "-U", "socket", "-P", "nbdkit.pid"]);
        nbdkit.args(filters.iter().map(|(name, _)| format!("--filter={name}")));
        nbdkit.args(["--filter=delay", "memory", "2G", &format!("delay-write={write_ms}ms")]);
        disk.serve(nbdkit.args(filters.iter().flat_map(|(_, parameters)| *parameters)), "nbdkit.pid");
        let mut nbdfuse = Command::new("nbdfuse");
        disk.serve(nbdfuse.args(["-P", "nbdfuse.pid"]).arg(&file).args(["--unix", "socket"]), "nbdfuse.pid");

        let format = ["-q", "-J", "size=4", "-E", "nodiscard,lazy_journal_init=1", "-T", "largefile4"];
        run(Command::new("mkfs.ext4").args(format).arg(&file));
        let device = run(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(&file));
        run(Command::new("mount").args(["-o", "noinit_itable", &device]).arg(&disk.at));
        // The kernel detaches the device when it is unmounted.
        run(Command::new("losetup").args(["--detach", &device]));
        disk
    }

    pub(crate) fn path(&self) -> &Path {
        &self.at
    }

    /// Starts a server, and waits until it has written its `pid_file`.
    fn serve(&mut self, command: &mut Command, pid_file: &str) {
        let started = command.current_dir(self.dir.path()).stdout(Stdio::null()).spawn();
        self.servers.push(started.expect("the program is installed"));
        let is_ready = || self.dir.path().join(pid_file).exists();
        assert!(
            poll(Duration::from_secs(60), Duration::from_millis(10), is_ready),
            "{command:?} does not become ready"
        );
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The first attempt waits for the last writes. A failed test may have left files open.
        let (plain, lazy): (&[&str], &[&str]) = (&[], &["--lazy"]);
        for (options, at) in [(plain, &self.at), (lazy, &self.at), (lazy, &self.dir.path().join("fuse"))] {
            let _ = Command::new("umount").args(options).arg(at).output();
        }
        for server in self.servers.iter_mut().rev() {
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
