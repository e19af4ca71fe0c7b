//! Lays out the root of a job. Owners take the place of mounts: the job's user owns what is writable in a sandbox, and
//! root owns the rest.

use std::fs;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::user::JobUser;
use crate::engine::entries;
use crate::engine::ipc::{EntrySpec, SandboxSpec, Step, StepError};
use crate::engine::merged::{COPY_BYTES_MAX, Item, Merged, PARENT, Unprotected};

pub(super) fn path_of(user: &JobUser) -> String {
    format!("{PARENT}/{}", user.id)
}

/// Creates the root of a job, and returns its path and what only the broker protects in it.
pub(super) fn lay_out(
    spec: &SandboxSpec,
    small_files: BorrowedFd<'_>,
    user: &JobUser,
) -> Result<(String, Unprotected), StepError> {
    let merged = Merged::of(spec).step("read the trees")?;
    let root = path_of(user);
    let full = |path: &Path| format!("{root}/{}", path.display());
    let mut unprotected = Vec::new();
    for (path, item) in &merged.items {
        let (mut is_owned, full) = (merged.is_writable(path), full(path));
        match item {
            Item::New(entry) => {
                is_owned |= matches!(entry, EntrySpec::Directory { mode } if !is_read_only_for_others(*mode));
                entries::create(&full, entry, small_files, ".")?;
            }
            Item::Linked(source) => {
                let found = fs::metadata(source).step_at("read", &full)?;
                let is_shared = is_read_only_for_others(found.permissions().mode());
                let is_copied = !is_shared || is_owned && found.len() <= COPY_BYTES_MAX;
                is_owned |= !is_shared;
                // A file may have too many links.
                if !is_copied && fs::hard_link(source, &full).is_ok() {
                    continue;
                }
                let (mode, path) = (found.permissions().mode(), source.display().to_string());
                entries::create(&full, &EntrySpec::Stored { mode, path }, small_files, ".")?;
            }
        }
        if is_owned {
            unprotected.extend((!merged.is_writable(path)).then_some(path));
            std::os::unix::fs::lchown(&full, Some(user.id), Some(user.id))
                .step_at("set the owner of", &full)?;
        }
    }
    // Only now, because creating an entry changes the time of its directory.
    for (path, _) in merged.items.iter().filter(|(_, item)| item.is_directory()) {
        entries::set_time(&full(path))?;
    }
    let places = |path: &PathBuf| (full(path).into(), Path::new("/").join(path));
    let unprotected = Unprotected::of(unprotected.into_iter().map(places));
    Ok((root, unprotected))
}

/// Returns true if a job can use a file of root as its owner could, except that it cannot change it.
fn is_read_only_for_others(mode: u32) -> bool {
    mode & 0o007 == mode >> 6 & 0o005
}
