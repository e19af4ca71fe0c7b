//! The index of releases up to 0.3.0, which the log replaces.

use crate::error::StoreError;
use crate::layout::Layout;
use crate::sys::{self, lock};

/// Removes it, unless a process has it open.
pub(super) fn remove_index(layout: &Layout) -> Result<(), StoreError> {
    let path = layout.path("index/sled");
    if !path.exists() {
        return Ok(());
    }
    let lock = sys::open_lock_file(&layout.path("index.lock"))?;
    if lock::try_keep_lock(&lock) {
        sys::remove(&layout.path("index/clean"))?;
        sys::remove(&path)?;
    }
    Ok(())
}
