//! Decides which system calls the kernel may get from a job as they are.

use super::names::{MAPPED, PASSED};
use crate::engine::filter::syscalls::{self, DESCRIPTORS, SCHEDULING, TIME};

/// Calls that neither take nor return a path or a user, make no memory executable, and keep the process in its group.
#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
const HARMLESS: &[libc::c_long] = {
    use libc::*;
    &[
        // Open files.
        SYS_copy_file_range, SYS_dup2, SYS_epoll_create, SYS_epoll_wait, SYS_eventfd, SYS_fadvise64, SYS_fallocate,
        SYS_fchdir, SYS_fdatasync, SYS_fgetxattr, SYS_flistxattr, SYS_flock, SYS_fstatfs, SYS_fsync, SYS_ftruncate,
        SYS_getdents, SYS_getdents64, SYS_inotify_init, SYS_inotify_init1, SYS_inotify_rm_watch, SYS_lseek, SYS_pipe,
        SYS_poll, SYS_readahead, SYS_select, SYS_sync, SYS_sync_file_range, SYS_syncfs, SYS_umask,
        // Sockets, all of which have connections.
        SYS_accept, SYS_accept4, SYS_getsockopt, SYS_listen, SYS_recvfrom, SYS_recvmmsg, SYS_recvmsg, SYS_sendmmsg,
        SYS_sendmsg, SYS_sendto, SYS_setsockopt, SYS_shutdown,
        // Memory.
        SYS_brk, SYS_madvise, SYS_membarrier, SYS_memfd_create, SYS_mincore, SYS_mlock, SYS_mlock2, SYS_mlockall,
        SYS_mremap, SYS_msync, SYS_munlock, SYS_munlockall, SYS_munmap, syscalls::MSEAL,
        // Processes and threads. A sandbox lacks `clone3`, but glibc makes that call where no detour is safe.
        SYS_arch_prctl, SYS_capget, SYS_capset, SYS_clone, SYS_clone3, SYS_exit, SYS_exit_group, SYS_fork, SYS_futex,
        SYS_futex_waitv, SYS_get_robust_list, SYS_getpgid, SYS_getpgrp, SYS_getpid, SYS_getppid, SYS_getrlimit,
        SYS_getrusage, SYS_getsid, SYS_gettid, SYS_pidfd_open, SYS_prlimit64, SYS_restart_syscall, SYS_rseq,
        SYS_set_robust_list, SYS_set_tid_address, SYS_setrlimit, SYS_vfork, SYS_wait4, SYS_waitid,
        // Signals.
        SYS_alarm, SYS_pause, SYS_pidfd_send_signal, SYS_rt_sigaction, SYS_rt_sigpending, SYS_rt_sigprocmask,
        SYS_rt_sigqueueinfo, SYS_rt_sigreturn, SYS_rt_sigsuspend, SYS_rt_sigtimedwait, SYS_rt_tgsigqueueinfo,
        SYS_sigaltstack, SYS_signalfd, SYS_signalfd4, SYS_tgkill, SYS_tkill,
        // What a sandbox shows of the machine too.
        SYS_getrandom, SYS_sysinfo, SYS_time,
    ]
};
#[cfg(not(target_arch = "x86_64"))]
const HARMLESS: &[libc::c_long] = &[];

/// Returns the byte of a call in the table of the mapper.
pub(super) fn treatment_of(number: u32) -> u8 {
    let is_in = |lists: &[&[libc::c_long]]| lists.iter().any(|it| it.contains(&number.into()));
    if is_in(&[HARMLESS, DESCRIPTORS, SCHEDULING, TIME]) {
        PASSED
    } else if is_in(syscalls::ALLOWED) || is_in(&[syscalls::architecture::ALLOWED]) {
        MAPPED
    } else if is_in(&[
        syscalls::FORBIDDEN,
        syscalls::architecture::FORBIDDEN,
        syscalls::LAUNCHER_ONLY,
    ]) {
        libc::EPERM as u8
    } else {
        libc::ENOSYS as u8
    }
}
