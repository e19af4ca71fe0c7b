//! The two modification times of a placeholder.
//!
//! On the disk, a placeholder is decades older than its sources, so that a `make` outside of the build finds it out of
//! date. The `make` of the build, and the finished file, get the time at which the placeholder was written. The two differ
//! by a constant, so that a later `mesh force` needs no record of them.

use std::fs::File;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_interposer::mark::BACKDATED_BEFORE_S;

/// Difference between the two times. It maps the years 2024 to 2054 to times that `make` accepts without a warning, and
/// that are before [`BACKDATED_BEFORE_S`].
const SHIFT: Duration = Duration::from_secs(1_700_000_000);

/// Gives a new placeholder its time on the disk, if the clock and the file system allow that.
pub(super) fn backdate(file: &File) -> io::Result<()> {
    let written = file.metadata()?.modified()?;
    let Some(early) = written.checked_sub(SHIFT).filter(|early| is_backdated(*early)) else {
        return Ok(());
    };
    file.set_modified(early)?;
    // FAT has no times before 1980.
    if file.metadata()?.modified()? != early {
        file.set_modified(written)?;
    }
    Ok(())
}

/// Returns the time at which a placeholder was written, from its time on the disk.
pub(super) fn written_at(on_disk: SystemTime) -> SystemTime {
    if is_backdated(on_disk) { on_disk + SHIFT } else { on_disk }
}

fn is_backdated(time: SystemTime) -> bool {
    time.duration_since(UNIX_EPOCH)
        .is_ok_and(|age| (1..BACKDATED_BEFORE_S).contains(&age.as_secs()))
}
