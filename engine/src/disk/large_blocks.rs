//! Tells the C library's allocator to give each large block of memory a mapping of its own.
//!
//! The kernel lets such a block grow without a copy. glibc does this by itself only until a large block is freed: then it raises
//! its threshold, up to 32 MiB (mallopt(3)). After one long reply, the nodes or the watches would be copied whenever their table
//! grows, and writes would wait for up to 90 ms.
//!
//! **Not here**: the memory of direct writes ([`super::aligned`]).

/// Call it before the tree is restored. musl has a fixed threshold.
pub fn map_large_blocks() {
    #[cfg(target_env = "gnu")]
    {
        /// Just above the size of a request and of a batch of the log, which come and go all the time. Smaller tables leave
        /// holes in the heap as they grow.
        const LARGE: libc::c_int = 1280 << 10;
        // SAFETY: the calls refer to no memory, and take the allocator's lock.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE);
            // So much free memory stays. Buffers that come and go would otherwise be cleared by the kernel each time.
            libc::mallopt(libc::M_TRIM_THRESHOLD, 32 << 20);
        }
    }
}
