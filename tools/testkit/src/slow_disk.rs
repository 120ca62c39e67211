//! A disk of known behaviour: ext4 on a loop device, whose blocks nbdkit keeps in memory and writes after a delay.
//! Further filters of nbdkit limit its rate or pause it.
//!
//! It needs root. The test gets its own mount namespace.

use crate::namespaces::isolate_mounts;
use crate::{Process, external, signal, succeed, temp_dir, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// nbdfuse sends its requests to its connections in turn, and each connection serves one at a time.
const DEFAULT_CONNECTIONS: usize = 4;
/// Every flush waits for the request on the first connection, which must be too rare to affect a p99. This number still
/// fits into the usual limit of 1,024 open files.
const PARALLEL_CONNECTIONS: usize = 900;

pub struct SlowDisk {
    at: PathBuf,
    servers: Vec<Process>,
    dir: TempDir,
}

#[derive(Clone, Copy)]
enum Journal {
    Internal,
    External,
}

impl SlowDisk {
    /// A disk of 2 GiB that takes `write_ms` for each write request. `filters` are nbdkit's, each with its `key=value`
    /// parameters.
    pub fn new(write_ms: u64, filters: &[(&str, &[String])]) -> SlowDisk {
        SlowDisk::mount(DEFAULT_CONNECTIONS, Journal::Internal, write_ms, filters)
    }

    /// A disk whose write requests take `write_ms` each, but do not wait for each other.
    ///
    /// Its journal is on another device, because a journal commit delays the writes to other files in two ways. The
    /// update of a modification time waits while the inode's block is written to the journal, and without FUA the block
    /// layer defers all flushes while the commit record is written.
    pub fn parallel(write_ms: u64) -> SlowDisk {
        SlowDisk::mount(PARALLEL_CONNECTIONS, Journal::External, write_ms, &[])
    }

    fn mount(connections: usize, journal: Journal, write_ms: u64, filters: &[(&str, &[String])]) -> SlowDisk {
        isolate_mounts();
        let dir = temp_dir();
        let mut disk = SlowDisk { at: dir.path().join("mounted"), servers: Vec::new(), dir };
        let fuse = disk.dir.path().join("fuse");
        let file = disk.dir.path().join("fuse/disk");
        for dir in [&fuse, &disk.at] {
            fs::create_dir(dir).expect("the build directory is writable");
        }

        let mut nbdkit = external("nbdkit");
        nbdkit.args(["--exit-with-parent", "--threads=1", "-U", "socket", "-P", "nbdkit.pid"]);
        nbdkit.args(filters.iter().map(|(name, _)| format!("--filter={name}")));
        nbdkit.args(["--filter=delay", "memory", "2G", &format!("delay-write={write_ms}ms")]);
        disk.serve(nbdkit.args(filters.iter().flat_map(|(_, parameters)| *parameters)), "nbdkit.pid");
        let mut nbdfuse = external("nbdfuse");
        nbdfuse.arg(format!("--connections={connections}"));
        disk.serve(nbdfuse.args(["-P", "nbdfuse.pid"]).arg(&file).args(["--unix", "socket"]), "nbdfuse.pid");

        let journal_device = match journal {
            Journal::Internal => None,
            Journal::External => Some(disk.attach_journal()),
        };
        let journal = journal_device.as_ref().map_or("size=4".to_owned(), |device| format!("device={device}"));
        let format = ["-q", "-J", &journal, "-E", "nodiscard,lazy_journal_init=1", "-T", "largefile4"];
        succeed(external("mkfs.ext4").args(format).arg(&file));
        let device = succeed(external("losetup").args(["--find", "--show", "--direct-io=on"]).arg(&file));
        succeed(external("mount").args(["-o", "noinit_itable", device.trim()]).arg(&disk.at));
        // The kernel detaches the devices when the file system is unmounted.
        succeed(external("losetup").args(["--detach", device.trim()]).args(journal_device));
        disk
    }

    /// Creates a journal on a loop device without delays, and returns the device.
    fn attach_journal(&self) -> String {
        let file = self.dir.path().join("journal");
        succeed(external("mke2fs").args(["-q", "-O", "journal_dev", "-b", "4096"]).arg(&file).arg("32M"));
        succeed(external("losetup").args(["--find", "--show"]).arg(&file)).trim().to_owned()
    }

    pub fn path(&self) -> &Path {
        &self.at
    }

    /// Calls `act` while the disk completes no request.
    pub fn frozen(&self, act: impl FnOnce()) {
        signal(self.servers[0].id(), libc::SIGSTOP);
        act();
        signal(self.servers[0].id(), libc::SIGCONT);
    }

    /// Starts a server, and waits until it has written its `pid_file`.
    fn serve(&mut self, command: &mut Command, pid_file: &str) {
        self.servers.push(Process::spawn(command.current_dir(self.dir.path()).stdout(Stdio::null())));
        wait_until(&format!("{command:?} is ready"), || self.dir.path().join(pid_file).exists());
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The first attempt waits for the last writes. A failed test may have left files open.
        let plain: &[&str] = &[];
        let lazy: &[&str] = &["--lazy"];
        for (options, at) in [(plain, &self.at), (lazy, &self.at), (lazy, &self.dir.path().join("fuse"))] {
            let _ = external("umount").args(options).arg(at).output();
        }
        for server in self.servers.drain(..).rev() {
            drop(server);
        }
    }
}
