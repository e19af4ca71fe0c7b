//! Returns freed memory to the system.
//!
//! The allocator of glibc keeps what is freed in the middle of a heap, and up to 64 MiB at the end
//! of each thread's heap. A node that has once sent a toolchain to a hundred members would stay
//! three times as large as before.

use std::time::Duration;

/// Interval between two returns. One takes microseconds if nothing was freed.
const INTERVAL: Duration = Duration::from_secs(10);

/// Size from which a block is mapped by itself, and of free space that may end a heap, in bytes. The
/// buffers of transfers are smaller, and are reused.
const LARGE_BYTES: libc::c_int = 2 * 1024 * 1024;

/// Number of heaps that all threads share. Few of them allocate at the same time.
const HEAPS: libc::c_int = 2;

/// Tunes the allocator, and then returns its free pages at intervals until the runtime ends.
#[allow(unsafe_code)]
pub async fn return_freed_memory() {
    // SAFETY: mallopt(3) only sets numbers, under the allocator's lock.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, HEAPS);
        libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, LARGE_BYTES);
    }
    loop {
        tokio::time::sleep(INTERVAL).await;
        // SAFETY: malloc_trim(3) takes the allocator's locks, and calls madvise(2) on free pages only.
        unsafe { libc::malloc_trim(0) };
    }
}
