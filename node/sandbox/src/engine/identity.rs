//! The user and the host name of jobs, and the way in which a process gives up root.

use rustix::fs::{Gid, Uid};
use rustix::io::Errno;

use super::ipc::{Step, StepError};

/// User and group of a job, as the job sees them.
pub(super) const JOB_ID: u32 = 1000;

/// User and group `nobody` of the host, which the launcher of root becomes.
pub(super) const NOBODY: u32 = 65534;

/// Host name that jobs see.
pub(super) const HOST_NAME: &[u8] = b"mesh";

/// Takes this user and group for good.
pub(super) fn become_user(id: u32) -> Result<(), StepError> {
    let (user, group) = (Uid::from_raw(id), Gid::from_raw(id));
    rustix::thread::set_thread_groups(&[]).step("drop supplementary groups")?;
    rustix::thread::set_thread_res_gid(group, group, group).step(format!("become group {id}"))?;
    rustix::thread::set_thread_res_uid(user, user, user).step(format!("become user {id}"))?;
    // Secure bits can keep capabilities across the change.
    drop_capabilities().step("drop capabilities")
}

pub(super) fn drop_capabilities() -> Result<(), Errno> {
    let none = rustix::thread::CapabilitySet::empty();
    let sets =
        rustix::thread::CapabilitySets { effective: none, permitted: none, inheritable: none };
    rustix::thread::set_capabilities(None, sets)
}
