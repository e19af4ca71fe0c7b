//! The system calls that the broker answers.

use mesh_watch::notify::{JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, jump, restart, statement};

/// Use of a file. Further arguments follow those that name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(target_arch = "x86_64"), allow(dead_code, reason = "older calls are missing"))]
pub(super) enum FileCall {
    Open,
    /// creat(2).
    Create,
    Stat,
    Access,
    ReadLink,
    /// getxattr(2).
    Attribute,
    SetMode,
    SetOwner,
    /// A call that only the caller itself can make.
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CallKind {
    File(FileCall),
    Identity,
    HostName,
    Socket,
    Bind,
    /// ioctl(2).
    Control,
    Seccomp,
    /// Objects that all processes of a container share, and that outlive them.
    Ipc,
}

use CallKind::{Bind, Control, File, HostName, Identity, Ipc, Seccomp, Socket};
use FileCall::{Access, Attribute, Open, Other, ReadLink, SetMode, SetOwner, Stat};

const CALLS: &[(i64, CallKind)] = &[
    (libc::SYS_openat, File(Open)),
    (libc::SYS_newfstatat, File(Stat)),
    (libc::SYS_statx, File(Stat)),
    (libc::SYS_fstat, File(Stat)),
    (libc::SYS_faccessat, File(Access)),
    (libc::SYS_faccessat2, File(Access)),
    (libc::SYS_readlinkat, File(ReadLink)),
    (libc::SYS_getxattr, File(Attribute)),
    (libc::SYS_fchmodat, File(SetMode)),
    (libc::SYS_fchownat, File(SetOwner)),
    (libc::SYS_fchown, File(SetOwner)),
    (libc::SYS_openat2, File(Other)),
    (libc::SYS_linkat, File(Other)),
    (libc::SYS_utimensat, File(Other)),
    (libc::SYS_truncate, File(Other)),
    (libc::SYS_execve, File(Other)),
    (libc::SYS_chdir, File(Other)),
    (libc::SYS_getuid, Identity),
    (libc::SYS_geteuid, Identity),
    (libc::SYS_getresuid, Identity),
    (libc::SYS_getgid, Identity),
    (libc::SYS_getegid, Identity),
    (libc::SYS_getresgid, Identity),
    (libc::SYS_setuid, Identity),
    (libc::SYS_setreuid, Identity),
    (libc::SYS_setresuid, Identity),
    (libc::SYS_setgid, Identity),
    (libc::SYS_setregid, Identity),
    (libc::SYS_setresgid, Identity),
    (libc::SYS_uname, HostName),
    (libc::SYS_socket, Socket),
    (libc::SYS_bind, Bind),
    (libc::SYS_ioctl, Control),
    (libc::SYS_seccomp, Seccomp),
    (libc::SYS_mq_open, Ipc),
    (libc::SYS_mq_unlink, Ipc),
    (libc::SYS_msgctl, Ipc),
    (libc::SYS_msgget, Ipc),
    (libc::SYS_msgrcv, Ipc),
    (libc::SYS_msgsnd, Ipc),
    (libc::SYS_semctl, Ipc),
    (libc::SYS_semget, Ipc),
    (libc::SYS_semop, Ipc),
    (libc::SYS_semtimedop, Ipc),
    (libc::SYS_shmat, Ipc),
    (libc::SYS_shmctl, Ipc),
    (libc::SYS_shmget, Ipc),
];

/// Calls that newer architectures lack.
#[cfg(target_arch = "x86_64")]
const OLD_CALLS: &[(i64, CallKind)] = &[
    (libc::SYS_open, File(Open)),
    (libc::SYS_creat, File(FileCall::Create)),
    (libc::SYS_stat, File(Stat)),
    (libc::SYS_lstat, File(Stat)),
    (libc::SYS_access, File(Access)),
    (libc::SYS_readlink, File(ReadLink)),
    (libc::SYS_chmod, File(SetMode)),
    (libc::SYS_chown, File(SetOwner)),
    (libc::SYS_lchown, File(SetOwner)),
];
#[cfg(not(target_arch = "x86_64"))]
const OLD_CALLS: &[(i64, CallKind)] = &[];

pub(super) fn kind_of(number: i64) -> Option<CallKind> {
    OLD_CALLS.iter().chain(CALLS).find(|(known, _)| *known == number).map(|(_, kind)| *kind)
}

/// Returns a filter that reports these calls and the `proxied` ones. Another filter kills other architectures.
pub(super) fn filter(proxied: impl Iterator<Item = i64>) -> Vec<libc::sock_filter> {
    let mut program = vec![statement(LOAD, NUMBER_AT)];
    program.extend(restart::filter());
    for number in OLD_CALLS.iter().chain(CALLS).map(|(number, _)| *number).chain(proxied) {
        program.push(jump(JUMP_EQUAL, number as u32, 0, 1));
        program.push(statement(RETURN, libc::SECCOMP_RET_USER_NOTIF));
    }
    program.push(statement(RETURN, libc::SECCOMP_RET_ALLOW));
    program
}

#[cfg(test)]
mod tests {
    use mesh_watch::notify::Call;

    use super::*;

    #[test]
    fn each_call_about_a_file_names_it() {
        for (number, _) in OLD_CALLS.iter().chain(CALLS).filter(|(_, kind)| matches!(kind, File(_)))
        {
            let call = Call { id: 0, pid: 0, architecture: 0, number: *number, arguments: [0; 6] };
            assert!(call.file().is_some(), "call {number}");
        }
    }
}
