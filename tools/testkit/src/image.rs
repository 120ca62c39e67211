//! A small file system in an image file, mounted for a test. Tests fill it up, make it fail, or use a kind that
//! the build directory does not have.
//!
//! Mounting needs root. The test gets its own mount namespace, so no mount remains, even if the test
//! panics.
//!
//! **Not here**: the tests that use it.

use crate::namespaces::isolate_mounts;
use crate::{external, succeed, temp_dir};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

pub struct Image {
    file: PathBuf,
    at: PathBuf,
    _dir: TempDir,
}

impl Image {
    pub fn new(kind: &str, mib: u64) -> Image {
        isolate_mounts();
        let dir = temp_dir();
        let file = dir.path().join("image");
        let at = dir.path().join("mounted");
        File::create(&file).and_then(|file| file.set_len(mib << 20)).expect("a sparse file");
        fs::create_dir(&at).expect("the build directory is writable");
        // Reserve no blocks for root: when the disk is full, it must be full for every user.
        let reserve: &[&str] = if kind == "ext4" { &["-m", "0"] } else { &[] };
        succeed(external(&format!("mkfs.{kind}")).arg("-q").args(reserve).arg(&file));
        let image = Image { file, at, _dir: dir };
        image.mount();
        image
    }

    pub fn mount(&self) {
        self.mount_with("loop");
    }

    pub fn mount_with(&self, options: &str) {
        succeed(external("mount").args(["-o", options]).arg(&self.file).arg(&self.at));
    }

    /// Mounts the image on a loop device whose sectors have `bytes` bytes.
    pub fn mount_with_sectors(&self, bytes: u32) {
        let mut attach = external("losetup");
        attach.args(["--find", "--show", "--sector-size", &bytes.to_string()]).arg(&self.file);
        let device = succeed(&mut attach).trim().to_owned();
        succeed(external("mount").arg(&device).arg(&self.at));
        // The kernel detaches the device when it is unmounted.
        succeed(external("losetup").args(["--detach", &device]));
    }

    pub fn unmount(&self) {
        succeed(external("umount").arg(&self.at));
    }

    pub fn path(&self) -> &Path {
        &self.at
    }

    /// Uses up all free space except `rest` bytes. Returns the file that takes the space; delete it to free the
    /// space again.
    pub fn fill(&self, rest: u64) -> PathBuf {
        let ballast = self.at.join("ballast");
        let free = rustix::fs::statvfs(&self.at)
            .map(|system| system.f_bavail * system.f_frsize)
            .expect("the image is mounted");
        let file = File::create(&ballast).expect("the disk has room for a directory entry");
        let bytes = free.saturating_sub(rest);
        // Another writer may take some of the space in the meantime, so try a little less each time.
        let take = |bytes| rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes);
        let taken = (0..64).any(|less| take(bytes.saturating_sub(less * (16 << 10))).is_ok());
        assert!(taken, "the free space could be allocated");
        ballast
    }

    /// Blocks all writes to the file system until [`Image::thaw`].
    pub fn freeze(&self) {
        succeed(external("fsfreeze").arg("--freeze").arg(&self.at));
    }

    pub fn thaw(&self) {
        succeed(external("fsfreeze").arg("--unfreeze").arg(&self.at));
    }

    /// Loses everything that was not synced, and makes all later calls fail with EIO. This is the kernel's own
    /// shutdown of a file system (`FS_IOC_SHUTDOWN`), without a flush.
    #[expect(unsafe_code, reason = "no library has this call")]
    pub fn fail(&self) {
        const SHUTDOWN: libc::c_ulong = 0x8004_587d;
        const NO_LOG_FLUSH: u32 = 2;
        let root = File::open(&self.at).expect("the image is mounted");
        // SAFETY: the call reads the four bytes that it is given, and they outlive it.
        let failed = unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &NO_LOG_FLUSH) };
        assert_eq!(failed, 0, "{}", std::io::Error::last_os_error());
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // A failed test may have left the file system frozen, or files open in it.
        let _ = external("fsfreeze").arg("--unfreeze").arg(&self.at).output();
        let _ = external("umount").arg("--lazy").arg(&self.at).output();
    }
}
