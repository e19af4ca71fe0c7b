//! Translates system calls that change files into requests to the undo log, and finds those that a [`Guard`] refuses.

use std::path::PathBuf;

use mesh_watch::{Change, Notification, Pid, SystemCall};

use crate::undo::{CannotUndo, Guard, Intent, UndoLog};

/// Saves the old state before a change.
pub(super) type Save = Box<dyn Fn(&UndoLog) -> Result<(), CannotUndo> + Send>;

/// Returns the thread that makes a change, and true if that is the current one. The recorder repeats the changes of a
/// watched tool under the id of this process.
fn author(pid: Pid) -> (Pid, bool) {
    if pid == std::process::id() { (this_thread(), true) } else { (pid, false) }
}

/// Returns the id of the current thread.
pub(super) fn this_thread() -> Pid {
    rustix::thread::gettid().as_raw_nonzero().get().cast_unsigned()
}

/// Returns the request for an open that may write or create a file.
pub(super) fn before_open(pid: Pid, path: PathBuf, flags: u64) -> Save {
    let (by, is_own) = author(pid);
    let intent = if is_own { Intent::Output } else { Intent::Open(flags as i32) };
    Box::new(move |undo| {
        undo.change(by, (&path, true), intent.clone(), || undo.save_content(&path))
    })
}

/// Returns the request for any other change. `is_runner`: the process is `make` or `ninja` itself.
pub(super) fn before_change(pid: Pid, change: &Change, is_runner: bool) -> Save {
    let ((by, is_own), change) = (author(pid), change.clone());
    Box::new(move |undo| match &change {
        Change::Make(path) => {
            let intent = if is_own { Intent::Output } else { Intent::Make };
            undo.change(by, (path, false), intent, || undo.save_entry(path, None))
        }
        Change::Remove(path) => {
            undo.change(by, (path, false), Intent::Remove, || match is_runner {
                true => undo.save_target(path),
                false => undo.save_entry(path, None),
            })
        }
        Change::RemoveDirectory(path) => {
            undo.change(by, (path, false), Intent::Remove, || undo.save_directory(path))
        }
        Change::Move(from, to) | Change::MoveWithFlags(from, to) => {
            undo.change(by, (from, false), Intent::Move(to.clone()), || undo.save_move(from, to))
        }
        Change::Link(from, to) => {
            undo.change(by, (to, false), Intent::Link(from.clone()), || undo.save_link(from, to))
        }
        Change::Truncate(path) => {
            undo.change(by, (path, true), Intent::Truncate, || undo.save_content(path))
        }
        Change::Attributes(path, follow) => {
            let save = || undo.save_attributes(path, *follow);
            undo.change(by, (path, *follow), Intent::Attributes, save)
        }
        // A new owner or access control list changes the mode too.
        Change::Owner(path, follow) => {
            let save = || undo.check_owner_change(path, *follow);
            undo.change(by, (path, *follow), Intent::Attributes, save)
        }
    })
}

/// Returns true if the call would change the content or the name of a file that the guard protects.
pub(super) fn is_refused(guard: &Guard, call: &SystemCall) -> bool {
    match call {
        SystemCall::Open { path, flags } => {
            flags & (libc::O_ACCMODE | libc::O_TRUNC) as u64 != 0 && guard.refuses(path, true)
        }
        SystemCall::Change(Change::Truncate(path)) => guard.refuses(path, true),
        SystemCall::Change(Change::Make(path)) => !path.is_dir() && guard.refuses(path, false),
        SystemCall::Change(Change::Remove(path)) => guard.refuses(path, false),
        SystemCall::Change(Change::Move(from, to) | Change::MoveWithFlags(from, to)) => {
            guard.refuses(from, false) || guard.refuses(to, false)
        }
        _ => false,
    }
}

/// Returns true for a move that has to fail, because a directory has the new name. `mv FILE DIRECTORY` begins with it.
pub(super) fn only_probes_directory(notification: &Notification) -> bool {
    let SystemCall::Change(Change::MoveWithFlags(_, to)) = &notification.call else { return false };
    notification.raw.arguments[4] as u32 == libc::RENAME_NOREPLACE && to.is_dir()
}

/// Returns true for a system call that sets the times of a file.
pub(super) fn sets_times(number: i64) -> bool {
    #[cfg(target_arch = "x86_64")]
    if [libc::SYS_utime, libc::SYS_utimes, libc::SYS_futimesat].contains(&number) {
        return true;
    }
    number == libc::SYS_utimensat
}
