//! One row for each system call.

use super::CallKind::*;
use super::Group::*;
use super::Naming::{At, AtWithFlags, Descriptor, Path, Unfollowed};
use super::Unless::{Is, IsNoneOf, IsNull, IsOfDescriptor, IsOfDescriptorOrMarked};
use super::{BrokerCall as B, Description, FileCall as F, Flags, NETWORK, call};

/// Calls that are newer than the table of libc: `fchmodat2` is of Linux 6.6, `setxattrat` and `removexattrat` are of 6.13.
const SYS_FCHMODAT2: i64 = 452;
const SYS_SETXATTRAT: i64 = 463;
const SYS_REMOVEXATTRAT: i64 = 466;

/// `F_SETLK`, `F_SETLKW`, and the same for open file descriptions (fcntl(2)).
const SET_LOCK: &[u32] = &[6, 7, 37, 38];

/// `PTRACE_ATTACH` and `PTRACE_SEIZE`.
const TRACE_OTHERS: &[u32] = &[16, 0x4206];

/// `FS_IOC_SETFLAGS` and `FS_IOC_FSSETXATTR`, which chattr(1) uses.
const SET_FLAGS: &[u32] = &[0x4008_6602, 0x401C_5820];

const MOUNTS: &str = "a mount";
const IPC: &str = "a call for System V or POSIX message queues, semaphores or shared memory";
const SYSTEM: &str = "a change of the system's settings";

/// Requests that set the modes of a terminal, or concern its size or its foreground group.
const TERMINAL_REQUESTS: &[u32] = &[
    libc::TCSETS as u32,
    libc::TCSETSW as u32,
    libc::TCSETSF as u32,
    libc::TCSETS2 as u32,
    libc::TCSETSW2 as u32,
    libc::TCSETSF2 as u32,
    libc::TIOCGWINSZ as u32,
    libc::TIOCGPGRP as u32,
    libc::TIOCSPGRP as u32,
];

pub(super) const CALLS: &[Description] = &[
    // Opens.
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_open)
        .names(Path)
        .watch(Opens, Open(Flags::Argument(1)))
        .broker(B::File(F::Open)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_creat).names(Path).watch(Opens, Open(Flags::Create)).broker(B::File(F::Create)),
    call(libc::SYS_openat)
        .names(At)
        .watch(Opens, Open(Flags::Argument(2)))
        .broker(B::File(F::Open)),
    call(libc::SYS_openat2)
        .names(At)
        .watch(Opens, Open(Flags::Structure(2)))
        .broker(B::File(F::Other)),
    // Executions, and changes of the root.
    call(libc::SYS_execve).names(Path).watch(Executions, Execute(1)).broker(B::File(F::Other)),
    call(libc::SYS_execveat).names(At).watch(Executions, Execute(2)),
    call(libc::SYS_chroot).watch(Executions, Root),
    call(libc::SYS_pivot_root).watch(Executions, Root),
    call(libc::SYS_setns).watch(Executions, Root),
    // Metadata, and changes of files.
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_stat).names(Path).watch(Changes, Stat).broker(B::File(F::Stat)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_lstat).names(Unfollowed).watch(Changes, Stat).broker(B::File(F::Stat)),
    call(libc::SYS_newfstatat)
        .names(AtWithFlags(3))
        .watch(Changes, Stat)
        .unless(IsOfDescriptorOrMarked(3))
        .broker(B::File(F::Stat)),
    call(libc::SYS_statx)
        .names(AtWithFlags(2))
        .watch(Changes, Stat)
        .unless(IsOfDescriptor(2))
        .broker(B::File(F::Stat)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_rename).names(Path).watch(Changes, Move),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_link).names(Path).watch(Changes, Link),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_unlink).names(Path).watch(Changes, Remove(None)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_mkdir).names(Path).watch(Changes, Make),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_rmdir).names(Path).watch(Changes, RemoveDirectory),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_symlink).names(Path).watch(Changes, MakeLink),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_mknod).names(Path).watch(Changes, Make),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_chmod).names(Path).watch(Changes, Attributes).broker(B::File(F::SetMode)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_chown).names(Path).watch(Changes, Owner).broker(B::File(F::SetOwner)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_lchown).names(Unfollowed).watch(Changes, Owner).broker(B::File(F::SetOwner)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_utime).names(Path).watch(Changes, Attributes),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_utimes).names(Path).watch(Changes, Attributes),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_futimesat).names(At).watch(Changes, Attributes),
    call(libc::SYS_renameat).names(At).watch(Changes, Move),
    call(libc::SYS_renameat2).names(At).watch(Changes, MoveWithFlags(4)),
    call(libc::SYS_linkat).names(At).watch(Changes, Link).broker(B::File(F::Other)),
    call(libc::SYS_unlinkat).names(At).watch(Changes, Remove(Some(2))),
    call(libc::SYS_mkdirat).names(At).watch(Changes, Make),
    call(libc::SYS_symlinkat).names(At).watch(Changes, MakeLink),
    call(libc::SYS_mknodat).names(At).watch(Changes, Make),
    call(libc::SYS_truncate).names(Path).watch(Changes, Truncate).broker(B::File(F::Other)),
    call(libc::SYS_fchmod).names(Descriptor).watch(Changes, Attributes),
    call(libc::SYS_fchmodat).names(At).watch(Changes, Attributes).broker(B::File(F::SetMode)),
    call(SYS_FCHMODAT2).names(AtWithFlags(3)).watch(Changes, Attributes),
    call(libc::SYS_utimensat)
        .names(AtWithFlags(3))
        .watch(Changes, Attributes)
        .broker(B::File(F::Other)),
    call(libc::SYS_fchown).names(Descriptor).watch(Changes, Owner).broker(B::File(F::SetOwner)),
    call(libc::SYS_fchownat)
        .names(AtWithFlags(4))
        .watch(Changes, Owner)
        .broker(B::File(F::SetOwner)),
    call(libc::SYS_setxattr).names(Path).watch(Changes, Owner),
    call(libc::SYS_lsetxattr).names(Unfollowed).watch(Changes, Owner),
    call(libc::SYS_fsetxattr).names(Descriptor).watch(Changes, Owner),
    call(libc::SYS_removexattr).names(Path).watch(Changes, Owner),
    call(libc::SYS_lremovexattr).names(Unfollowed).watch(Changes, Owner),
    call(libc::SYS_fremovexattr).names(Descriptor).watch(Changes, Owner),
    call(SYS_SETXATTRAT).names(AtWithFlags(2)).watch(Changes, Owner),
    call(SYS_REMOVEXATTRAT).names(AtWithFlags(2)).watch(Changes, Owner),
    // Sockets.
    call(libc::SYS_bind).watch(Changes, Bind).broker(B::Bind),
    call(libc::SYS_connect).watch(Changes, Connect),
    call(libc::SYS_socket)
        .watch(Contacts, Final(NETWORK))
        .unless(Is(0, libc::AF_UNIX as u32))
        .broker(B::Socket),
    call(libc::SYS_sendto).watch(Changes, Send).unless(IsNull(4)).uses(&[0]),
    // Signals and timers. Even without a signal, kill(2) tells a command whether a process runs.
    call(libc::SYS_kill).watch(Contacts, Affect(0)).unless(Is(1, 0)).watch(Locks, Affect(0)),
    call(libc::SYS_tkill).watch(Changes, Affect(0)),
    call(libc::SYS_tgkill).watch(Changes, Affect(1)),
    call(libc::SYS_rt_sigqueueinfo).watch(Changes, Affect(0)),
    call(libc::SYS_rt_tgsigqueueinfo).watch(Changes, Affect(1)),
    call(libc::SYS_pidfd_send_signal).watch(Changes, Final("a signal to a process")),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_alarm).watch(Changes, Signal),
    call(libc::SYS_setitimer).watch(Changes, Signal),
    call(libc::SYS_timer_create).watch(Changes, Signal),
    call(libc::SYS_timer_settime).watch(Changes, Signal),
    // Only calls about other processes matter; 0 is the caller.
    call(libc::SYS_setpriority).watch(Changes, Affect(1)).unless(Is(1, 0)),
    call(libc::SYS_ioprio_set).watch(Changes, Affect(1)).unless(Is(1, 0)),
    call(libc::SYS_prlimit64).watch(Changes, Affect(0)).unless(Is(0, 0)),
    call(libc::SYS_sched_setaffinity).watch(Changes, Affect(0)).unless(Is(0, 0)),
    call(libc::SYS_sched_setscheduler).watch(Changes, Affect(0)).unless(Is(0, 0)),
    call(libc::SYS_sched_setparam).watch(Changes, Affect(0)).unless(Is(0, 0)),
    call(libc::SYS_sched_setattr).watch(Changes, Affect(0)).unless(Is(0, 0)),
    call(libc::SYS_ptrace).watch(Changes, Affect(1)).unless(IsNoneOf(0, TRACE_OTHERS)),
    call(libc::SYS_process_vm_writev).watch(Changes, Affect(0)),
    // Devices, mounts and the state of the system.
    call(libc::SYS_ioctl)
        .names(Descriptor)
        .watch(Changes, Owner)
        .unless(IsNoneOf(1, SET_FLAGS))
        .watch(Terminals, Terminal)
        .unless(IsNoneOf(1, TERMINAL_REQUESTS))
        .broker(B::Control),
    call(libc::SYS_mount).watch(Executions, Final(MOUNTS)),
    call(libc::SYS_umount2).watch(Executions, Final(MOUNTS)),
    call(libc::SYS_move_mount).watch(Executions, Final(MOUNTS)),
    call(libc::SYS_fsconfig).watch(Changes, Final(MOUNTS)),
    call(libc::SYS_mount_setattr).watch(Changes, Final(MOUNTS)),
    call(libc::SYS_io_uring_setup).watch(Changes, Ring),
    call(libc::SYS_io_uring_enter).watch(Changes, Ring).unless(Is(1, 0)),
    call(libc::SYS_open_by_handle_at).watch(Changes, Final("an open by handle")),
    call(libc::SYS_msgget).watch(Changes, Final(IPC)).broker(B::Ipc),
    call(libc::SYS_semget).watch(Changes, Final(IPC)).broker(B::Ipc),
    call(libc::SYS_shmget).watch(Changes, Final(IPC)).broker(B::Ipc),
    call(libc::SYS_mq_open).watch(Changes, Final(IPC)).broker(B::Ipc),
    call(libc::SYS_mq_unlink).watch(Changes, Final(IPC)).broker(B::Ipc),
    call(libc::SYS_add_key).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_keyctl).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_bpf).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_sethostname).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_setdomainname).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_settimeofday).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_clock_settime).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_init_module).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_finit_module).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_delete_module).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_swapon).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_swapoff).watch(Changes, Final(SYSTEM)),
    call(libc::SYS_reboot).watch(Changes, Final(SYSTEM)),
    // Other things on which a result depends.
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_access).names(Path).watch(Reads, Stat).broker(B::File(F::Access)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_readlink).names(Path).watch(Reads, Stat).broker(B::File(F::ReadLink)),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_getdents).watch(Reads, List(0)),
    call(libc::SYS_faccessat).names(At).watch(Reads, Stat).broker(B::File(F::Access)),
    call(libc::SYS_faccessat2).names(AtWithFlags(3)).watch(Reads, Stat).broker(B::File(F::Access)),
    call(libc::SYS_readlinkat).names(At).watch(Reads, Stat).broker(B::File(F::ReadLink)),
    call(libc::SYS_getdents64).watch(Reads, List(0)),
    call(libc::SYS_chdir).names(Path).watch(Reads, Stat).broker(B::File(F::Other)),
    call(libc::SYS_getrandom).watch(Reads, Random),
    call(libc::SYS_rt_sigaction).watch(Reads, Signal).unless(IsNull(1)),
    call(libc::SYS_fstat).names(Descriptor).watch(Answers, Stat).broker(B::File(F::Stat)),
    // The user and the working directory.
    call(libc::SYS_getcwd).watch(Identity, Locate),
    call(libc::SYS_getuid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_geteuid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_getgid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_getegid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_setuid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_setgid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_setreuid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_setregid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_setresuid).watch(Identity, Identify).broker(B::Identity),
    call(libc::SYS_setresgid).watch(Identity, Identify).broker(B::Identity),
    // Uses of open files.
    call(libc::SYS_flock).watch(Locks, Lock),
    call(libc::SYS_fcntl).watch(Locks, Lock).unless(IsNoneOf(1, SET_LOCK)).uses(&[0]),
    call(libc::SYS_read).watch(Input, Use).unless(IsNoneOf(0, &[0])).uses(&[0]),
    call(libc::SYS_readv).uses(&[0]),
    call(libc::SYS_pread64).uses(&[0]),
    call(libc::SYS_preadv).uses(&[0]),
    call(libc::SYS_preadv2).uses(&[0]),
    call(libc::SYS_tee).uses(&[0]),
    call(libc::SYS_recvfrom).uses(&[0]),
    call(libc::SYS_recvmsg).uses(&[0]),
    call(libc::SYS_write).uses(&[0]),
    call(libc::SYS_writev).uses(&[0]),
    call(libc::SYS_pwrite64).uses(&[0]),
    call(libc::SYS_pwritev).uses(&[0]),
    call(libc::SYS_sendmsg).uses(&[0]),
    call(libc::SYS_ftruncate).uses(&[0]),
    call(libc::SYS_dup).uses(&[0]),
    call(libc::SYS_dup3).uses(&[0]),
    #[cfg(target_arch = "x86_64")]
    call(libc::SYS_dup2).uses(&[0]),
    call(libc::SYS_sendfile).uses(&[0, 1]),
    call(libc::SYS_splice).uses(&[0, 2]),
    call(libc::SYS_copy_file_range).uses(&[0, 2]),
    call(libc::SYS_mmap).uses(&[4]),
    // Calls that only the broker answers.
    call(libc::SYS_getxattr).names(Path).broker(B::File(F::Attribute)),
    call(libc::SYS_getresuid).broker(B::Identity),
    call(libc::SYS_getresgid).broker(B::Identity),
    call(libc::SYS_uname).broker(B::HostName),
    call(libc::SYS_seccomp).broker(B::Seccomp),
    call(libc::SYS_msgctl).broker(B::Ipc),
    call(libc::SYS_msgrcv).broker(B::Ipc),
    call(libc::SYS_msgsnd).broker(B::Ipc),
    call(libc::SYS_semctl).broker(B::Ipc),
    call(libc::SYS_semop).broker(B::Ipc),
    call(libc::SYS_semtimedop).broker(B::Ipc),
    call(libc::SYS_shmat).broker(B::Ipc),
    call(libc::SYS_shmctl).broker(B::Ipc),
];
