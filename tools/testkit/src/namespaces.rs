//! Network and mount namespaces for one test. They need root.
//!
//! Only the calling thread moves, so tests in one process stay apart. The threads and processes that it starts
//! afterwards inherit the namespace, and the kernel removes it with the last of them. Use `/proc/thread-self`, not
//! `/proc/self`, to look at it.

use crate::{external, succeed};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Moves the test to a network of its own, which has only the loopback interface and forwards packets. A second call
/// does nothing.
pub fn isolate_network() {
    static ORIGINAL: OnceLock<PathBuf> = OnceLock::new();
    if leave(&ORIGINAL, "net", libc::CLONE_NEWNET) {
        succeed(external("ip").args(["link", "set", "lo", "up"]));
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("/proc/sys is writable");
    }
}

/// Makes the test's later mounts invisible to all others. A second call does nothing.
pub fn isolate_mounts() {
    static ORIGINAL: OnceLock<PathBuf> = OnceLock::new();
    if leave(&ORIGINAL, "mnt", libc::CLONE_NEWNS) {
        succeed(external("mount").args(["--make-rprivate", "/"]));
    }
}

/// A directory that is mounted read-only over itself until this is dropped, as a config map is in Kubernetes.
pub struct ReadOnlyMount(PathBuf);

impl ReadOnlyMount {
    /// Mounts `dir` in the test's [own namespace](isolate_mounts).
    pub fn new(dir: &Path) -> ReadOnlyMount {
        isolate_mounts();
        succeed(external("mount").args(["--bind", "-o", "ro"]).args([dir, dir]));
        ReadOnlyMount(dir.to_owned())
    }
}

impl Drop for ReadOnlyMount {
    fn drop(&mut self) {
        let _ = external("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Moves this thread to a new namespace and returns true, unless it has already left the `original` one.
#[expect(unsafe_code, reason = "the standard library has no unshare")]
fn leave(original: &OnceLock<PathBuf>, kind: &str, flag: i32) -> bool {
    let current = std::fs::read_link(format!("/proc/thread-self/ns/{kind}")).expect("/proc is mounted");
    if *original.get_or_init(|| current.clone()) != current {
        return false;
    }
    // SAFETY: the call touches no memory, and neither flag unshares the table of file descriptors.
    let result = unsafe { libc::unshare(flag) };
    assert!(result == 0, "this test needs root to create a namespace: {}", std::io::Error::last_os_error());
    true
}
