//! Times, extended attributes and access control lists of files.

use std::io;
use std::path::Path;

use mesh_store::times::StatTime;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use rustix::io::Errno;

use crate::model::uncacheable::Uncacheable;

/// Checks that the permissions of a new entry do not come from its directory (acl(5), "default ACL").
pub(crate) fn check_directory_of(path: &Path) -> Result<(), Uncacheable> {
    let directory = path.parent().unwrap_or(path);
    match rustix::fs::getxattr(directory, "system.posix_acl_default", &mut [0; 0][..]) {
        Ok(_) => Err(Uncacheable::DefaultAcl(directory.into())),
        Err(_) => Ok(()),
    }
}

/// Returns true if a file has attributes that are not repeated, such as an access control list.
pub(crate) fn has_attributes(path: &Path) -> bool {
    let mut names = [0; 1024];
    match rustix::fs::llistxattr(path, &mut names) {
        Ok(0) => false,
        Ok(length) => {
            // The system sets this one by itself.
            let mut names =
                names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
            names.any(|name| name != b"security.selinux")
        }
        Err(Errno::RANGE) => true,
        Err(_) => false,
    }
}

/// Sets the times of a file, or of a link itself.
pub(crate) fn set_time(path: &Path, (tv_sec, tv_nsec): StatTime) -> io::Result<()> {
    let time = Timespec { tv_sec, tv_nsec };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
