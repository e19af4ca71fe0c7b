//! A mount namespace for the build, in which some files replace others.
//!
//! Goal: only the build and its child processes see other files at some paths. The namespace
//! disappears with its last process, even after `kill -9`, and leaves nothing behind.
//!
//! Root needs only the mount namespace. Other users also need a user namespace, in which their own
//! ids stay the same, and files of others belong to `nobody` (user_namespaces(7)).
#![allow(unsafe_code)] // unshare(2), which changes the calling process.

use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::thread::UnshareFlags;

/// Files and the paths at which they appear. Prepared before the fork, because only system calls
/// may follow it.
#[derive(Debug)]
pub struct Mounts {
    /// Lines of the maps for user and group, if this user needs a user namespace.
    maps: Option<(String, String)>,
    /// Sources and targets, in the order of the mounts.
    binds: Vec<(CString, CString)>,
}

impl Mounts {
    /// Prepares mounts of each first path over the second. Both have to exist.
    pub fn new(binds: &[(&Path, &Path)]) -> io::Result<Self> {
        let text = |path: &Path| CString::new(path.as_os_str().as_bytes());
        let binds = binds.iter().map(|(source, target)| Ok((text(source)?, text(target)?)));
        let binds = binds.collect::<io::Result<_>>()?;
        let user = rustix::process::geteuid();
        let line = |id: u32| format!("{id} {id} 1");
        let group = rustix::process::getegid();
        let maps = (!user.is_root()).then(|| (line(user.as_raw()), line(group.as_raw())));
        Ok(Self { maps, binds })
    }

    /// Moves this process, which must have only one thread, into a new namespace with these mounts.
    ///
    /// May run between fork and exec, so it must not allocate or lock.
    pub fn enter(&self) -> io::Result<()> {
        let spaces = match self.maps {
            Some(_) => UnshareFlags::NEWNS | UnshareFlags::NEWUSER,
            None => UnshareFlags::NEWNS,
        };
        // SAFETY: no file descriptors are unshared.
        unsafe { rustix::thread::unshare_unsafe(spaces) }?;
        if let Some((user, group)) = &self.maps {
            // The kernel requires this before it accepts the map of groups. Otherwise, a process
            // could leave a group whose members may not access a file.
            write(c"/proc/self/setgroups", "deny")?;
            write(c"/proc/self/uid_map", user)?;
            write(c"/proc/self/gid_map", group)?;
        }
        // Later mounts of the system appear here. Mounts made here appear nowhere else.
        mount_change(c"/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        for (source, target) in &self.binds {
            mount_bind(source.as_c_str(), target.as_c_str())?;
        }
        Ok(())
    }

    /// Returns true if the system allows these mounts. Tries them in a child process that does
    /// nothing else.
    pub fn are_possible(self: &std::sync::Arc<Self>) -> bool {
        let mounts = std::sync::Arc::clone(self);
        let mut command = Command::new("/proc/self/exe");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: only system calls between fork and exec, which is never reached.
        unsafe {
            command.pre_exec(move || {
                mounts.enter()?;
                libc::_exit(0)
            });
        }
        // `spawn` reports a failed mount. A child that exited by itself has succeeded.
        command.spawn().and_then(|mut child| child.wait()).is_ok_and(|status| status.success())
    }
}

fn write(path: &CStr, text: &str) -> io::Result<()> {
    let file = rustix::fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
    // These files accept their content only in one piece.
    rustix::io::write(&file, text.as_bytes())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_mount_over_a_missing_file_is_not_possible() {
        let place = tempfile::tempdir().unwrap();
        let (file, missing) = (place.path().join("file"), place.path().join("missing"));
        std::fs::write(&file, "1").unwrap();
        let mounts = Arc::new(Mounts::new(&[(&file, &missing)]).unwrap());
        assert!(!mounts.are_possible());
    }

    #[test]
    fn tried_mounts_do_not_affect_this_process() {
        let place = tempfile::tempdir().unwrap();
        let (file, other) = (place.path().join("file"), place.path().join("other"));
        std::fs::write(&file, "1").unwrap();
        std::fs::write(&other, "2").unwrap();
        let mounts = Arc::new(Mounts::new(&[(&file, &other)]).unwrap());
        mounts.are_possible();
        assert_eq!(std::fs::read_to_string(&other).unwrap(), "2");
        std::fs::remove_file(&other).unwrap();
    }
}
