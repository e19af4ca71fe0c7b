//! The user of a job: that of a sandbox, whichever the worker has.

use super::calls::{Answer, Arguments, write};
use super::numbers::*;
use super::sys::{EINVAL, Failure, call};

/// User and group of each job, and owner of its files.
pub(super) const ID: u32 = 1000;

const EPERM: Failure = Failure::Errno(1);

/// `AT_UID`, `AT_EUID`, `AT_GID` and `AT_EGID` of getauxval(3).
const ID_TAGS: core::ops::RangeInclusive<usize> = 11..=14;
const CAPABILITY_VERSION: u32 = 0x2008_0522;

/// Gives a new program this user. Root regains its capabilities with each program, and would ignore permissions.
///
/// # Safety
///
/// The address is that of the auxiliary vector.
pub(super) unsafe fn assume(vector: usize) -> Result<(), Failure> {
    let (mut header, none) = ([CAPABILITY_VERSION, 0], [0_u32; 6]);
    let mut entry = core::ptr::with_exposed_provenance_mut::<[usize; 2]>(vector);
    // SAFETY: the vector ends with the tag 0. The arrays have the sizes of capset(2).
    unsafe {
        while let [tag @ (1..), value] = &mut *entry {
            if ID_TAGS.contains(tag) {
                *value = ID as usize;
            }
            entry = entry.add(1);
        }
        if call(GETEUID, &[])? == 0 {
            call(
                CAPSET,
                &[header.as_mut_ptr().expose_provenance(), none.as_ptr().expose_provenance()],
            )
            .map_err(|_| Failure::Unmapped("would have the capabilities of root"))?;
        }
    }
    Ok(())
}

/// Fails unless each id is that of the job, or means no change. A sandbox has no others.
pub(super) fn check(ids: &[usize]) -> Answer {
    ids.iter().all(|it| [ID, u32::MAX].contains(&(*it as u32))).then_some(0).ok_or(EINVAL)
}

/// Answers a call if it is about users or groups.
pub(super) unsafe fn answer(number: usize, [a, b, c, ..]: Arguments) -> Option<Answer> {
    Some(match number {
        GETUID | GETEUID | GETGID | GETEGID | SETFSUID | SETFSGID => Ok(ID as usize),
        GETRESUID | GETRESGID => {
            // SAFETY: the caller ensures that each address has room for an id.
            [a, b, c]
                .into_iter()
                .try_fold(0, |_, to| unsafe { write(to, 4, &ID.to_le_bytes()) }.map(|_| 0))
        }
        GETGROUPS => Ok(0),
        SETUID | SETGID => (a as u32 == ID).then_some(0).ok_or(EINVAL),
        SETREUID | SETREGID => check(&[a, b]),
        SETRESUID | SETRESGID => check(&[a, b, c]),
        SETGROUPS => Err(EPERM),
        _ => return None,
    })
}
