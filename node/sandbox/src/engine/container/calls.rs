//! The system calls that the broker answers, with the positions of their arguments.

use mesh_watch::notify::{JUMP_EQUAL, LOAD, NUMBER_AT, RETURN, jump, restart, statement};

/// Way in which the first arguments of a call name a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(target_arch = "x86_64"), allow(dead_code, reason = "older calls are missing"))]
pub(super) enum Naming {
    Path,
    /// A path whose last link is not followed.
    Link,
    Descriptor,
    /// A directory and a path.
    At,
    /// The same with `AT_*` flags in this argument.
    AtWithFlags(usize),
}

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
    File(FileCall, Naming),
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
use Naming::{At, AtWithFlags, Descriptor, Path};

const CALLS: &[(i64, CallKind)] = &[
    (libc::SYS_openat, File(Open, At)),
    (libc::SYS_newfstatat, File(Stat, AtWithFlags(3))),
    (libc::SYS_statx, File(Stat, AtWithFlags(2))),
    (libc::SYS_fstat, File(Stat, Descriptor)),
    (libc::SYS_faccessat, File(Access, At)),
    (libc::SYS_faccessat2, File(Access, AtWithFlags(3))),
    (libc::SYS_readlinkat, File(ReadLink, At)),
    (libc::SYS_getxattr, File(Attribute, Path)),
    (libc::SYS_fchmodat, File(SetMode, At)),
    (libc::SYS_fchownat, File(SetOwner, AtWithFlags(4))),
    (libc::SYS_fchown, File(SetOwner, Descriptor)),
    (libc::SYS_openat2, File(Other, At)),
    (libc::SYS_linkat, File(Other, At)),
    (libc::SYS_utimensat, File(Other, AtWithFlags(3))),
    (libc::SYS_truncate, File(Other, Path)),
    (libc::SYS_execve, File(Other, Path)),
    (libc::SYS_chdir, File(Other, Path)),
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
    (libc::SYS_open, File(Open, Path)),
    (libc::SYS_creat, File(FileCall::Create, Path)),
    (libc::SYS_stat, File(Stat, Path)),
    (libc::SYS_lstat, File(Stat, Naming::Link)),
    (libc::SYS_access, File(Access, Path)),
    (libc::SYS_readlink, File(ReadLink, Path)),
    (libc::SYS_chmod, File(SetMode, Path)),
    (libc::SYS_chown, File(SetOwner, Path)),
    (libc::SYS_lchown, File(SetOwner, Naming::Link)),
];
#[cfg(not(target_arch = "x86_64"))]
const OLD_CALLS: &[(i64, CallKind)] = &[];

pub(super) fn kind_of(number: i64) -> Option<CallKind> {
    OLD_CALLS.iter().chain(CALLS).find(|(known, _)| *known == number).map(|(_, kind)| *kind)
}

/// Returns a filter that reports these calls and the `relayed` ones. Another filter kills other architectures.
pub(super) fn filter(relayed: impl Iterator<Item = i64>) -> Vec<libc::sock_filter> {
    let mut program = vec![statement(LOAD, NUMBER_AT)];
    program.extend(restart::filter());
    for number in OLD_CALLS.iter().chain(CALLS).map(|(number, _)| *number).chain(relayed) {
        program.push(jump(JUMP_EQUAL, number as u32, 0, 1));
        program.push(statement(RETURN, libc::SECCOMP_RET_USER_NOTIF));
    }
    program.push(statement(RETURN, libc::SECCOMP_RET_ALLOW));
    program
}
