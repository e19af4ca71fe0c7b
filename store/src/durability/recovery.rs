//! Recovery after a power failure: checks objects that may not have reached the disk.
//!
//! The durable mark has the time up to which everything reached the disk. If it was written before
//! the machine was last started, all objects that changed since are hashed, and damaged ones go to
//! quarantine. Files that can be created on demand are removed. A reduction with a damaged object
//! is not returned then, because the object is missing. To be fast after an orderly restart, only
//! directories that changed since the mark are searched.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use crate::blob::{Blobs, CheckResult, FileForm};
use crate::durability::mark::DurableMark;
use crate::error::{Context, StoreError};
use crate::layout::{self, Layout};
use crate::notice::{Notice, Notices};
use crate::sys;

/// Checks the store, if the machine was restarted since the last durable write.
pub(crate) fn recover(
    layout: &Layout,
    blobs: &Blobs,
    mark: &DurableMark,
    notices: &Notices,
    boot_id: &str,
) -> Result<(), StoreError> {
    if is_current(mark, boot_id)? {
        return Ok(());
    }
    let _lock = mark.lock()?;
    // Another process may have recovered the store meanwhile.
    if is_current(mark, boot_id)? {
        return Ok(());
    }
    let begun = SystemTime::now();
    if let Some(last) = mark.read()? {
        let (checked, quarantined) = check_objects(layout, blobs, last.until)?;
        remove_copies(layout, blobs, last.until)?;
        if checked > 0 {
            notices.push(Notice::Recovered { checked, quarantined });
        }
    }
    // Objects that survived were read from the disk, so they are durable.
    mark.write(begun, boot_id)?;
    mark.sync()
}

/// Returns true if the mark was written since the machine was started, and not by a clock that was
/// ahead.
fn is_current(mark: &DurableMark, boot_id: &str) -> Result<bool, StoreError> {
    let last = mark.read()?;
    Ok(last.is_some_and(|last| {
        !boot_id.is_empty() && last.boot_id == boot_id && last.until <= SystemTime::now()
    }))
}

/// Returns true if the file changed after `until`, or has a time in the future because a clock was
/// wrong.
fn is_young(metadata: &fs::Metadata, until: SystemTime) -> bool {
    let changed = sys::change_time(metadata);
    changed >= until || changed > SystemTime::now()
}

fn check_objects(
    layout: &Layout,
    blobs: &Blobs,
    until: SystemTime,
) -> Result<(u64, u64), StoreError> {
    let (mut checked, mut quarantined) = (0, 0);
    for_each_object(&layout.path("blobs"), Some(until), &mut |prefix, path, metadata| {
        if !is_young(metadata, until) {
            return Ok(());
        }
        checked += 1;
        let rest = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let good = match layout::digest_of_entry(prefix, rest) {
            Some(digest) => blobs.check(FileForm::Blob, digest)? == CheckResult::Good,
            None => false,
        };
        quarantined += u64::from(!good);
        Ok(())
    })?;
    Ok((checked, quarantined))
}

fn remove_copies(layout: &Layout, blobs: &Blobs, until: SystemTime) -> Result<(), StoreError> {
    let mut removed = false;
    for_each_object(&layout.path("exec"), Some(until), &mut |_, path, metadata| {
        if is_young(metadata, until) {
            removed = true;
            sys::remove(path)?;
        }
        Ok(())
    })?;
    let trees = layout.path("trees");
    for entry in fs::read_dir(&trees).with_path("list", &trees)? {
        let metadata = entry.and_then(|entry| entry.metadata()).with_path("list", &trees)?;
        removed |= is_young(&metadata, until);
    }
    // Trees may have links to a removed twin, so all are removed.
    if removed { blobs.remove_trees() } else { Ok(()) }
}

/// Calls `take` for everything in a fan-out, with the two digits of the directory, the path and the
/// metadata. With `since`, skips directories that have not changed since then.
pub(crate) fn for_each_object(
    top: &Path,
    since: Option<SystemTime>,
    take: &mut dyn FnMut(&str, &Path, &fs::Metadata) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    for directory in fs::read_dir(top).with_path("list", top)? {
        let directory = directory.with_path("list", top)?.path();
        let metadata = fs::symlink_metadata(&directory).with_path("look at", &directory)?;
        if !metadata.is_dir() || since.is_some_and(|since| !is_young(&metadata, since)) {
            continue;
        }
        let name = directory.file_name().and_then(|name| name.to_str());
        let prefix = name.unwrap_or_default().to_owned();
        for entry in fs::read_dir(&directory).with_path("list", &directory)? {
            let path = entry.with_path("list", &directory)?.path();
            match fs::symlink_metadata(&path) {
                Ok(metadata) => take(&prefix, &path, &metadata)?,
                // The object was collected meanwhile.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(StoreError::io("look at", &path, error)),
            }
        }
    }
    Ok(())
}
