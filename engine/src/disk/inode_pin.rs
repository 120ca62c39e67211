//! Keeps an inode number from being reused, for the simulated disk, which knows its files by these numbers.
//!
//! A simulation can have more files than the usual limit of 1,024 descriptors. So a file is pinned by a mapping, which
//! outlives its descriptor (mmap(2)).
//!
//! **Invariant**: the mapped memory is never accessed.

use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use std::fs::File;
use std::ptr;

pub(super) enum InodePin {
    /// A directory cannot be mapped.
    Directory {
        _open: File,
    },
    File {
        address: usize,
    },
}

impl InodePin {
    pub(super) fn new(file: File, is_dir: bool) -> InodePin {
        if is_dir {
            return InodePin::Directory { _open: file };
        }

        // SAFETY: the kernel chooses an unused address.
        let mapping = unsafe { mmap(ptr::null_mut(), 1, ProtFlags::empty(), MapFlags::PRIVATE, &file, 0) };
        InodePin::File { address: mapping.expect("a regular file can be mapped").expose_provenance() }
    }
}

impl Drop for InodePin {
    fn drop(&mut self) {
        if let InodePin::File { address } = *self {
            // SAFETY: this value owns the mapping, and nothing refers to it.
            unsafe { munmap(ptr::with_exposed_provenance_mut(address), 1) }.expect("it is mapped");
        }
    }
}
