//! Returns freed memory to the system.

use std::time::Duration;

/// Interval between two returns. One takes microseconds if nothing was freed.
const INTERVAL: Duration = Duration::from_secs(10);

/// Runs for ever. The allocator of glibc keeps what is freed in the middle of its heap, so a node that
/// has once sent a toolchain to a hundred members would stay three times as large as before.
pub(crate) async fn return_freed_memory() {
    loop {
        tokio::time::sleep(INTERVAL).await;
        #[cfg(target_env = "gnu")]
        #[allow(unsafe_code)]
        // SAFETY: malloc_trim(3) takes the allocator's locks, and calls madvise(2) on free pages only.
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
