//! Limits the system calls of a job.
//!
//! Only calls that build steps need are allowed. A forbidden call fails with `EPERM`. An unknown one fails
//! with `ENOSYS`, so that libraries fall back to older calls. Calls of other architectures kill the process.
//! Those of x32 have numbers of their own, and are therefore unknown.
//!
//! There are three filters. The first two apply to the launcher and to jobs: one allows all known calls, and
//! one forbids some calls or arguments. The third applies only to jobs, and forbids the calls that only the
//! launcher needs. The kernel runs all three, the last one first, and keeps the first error: seccomp(2).

pub(super) mod syscalls;

use std::collections::BTreeMap;

use rustix::io::Errno;
use seccompiler::SeccompCmpArgLen::{Dword, Qword};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

use self::syscalls::{ALLOWED, FORBIDDEN, LAUNCHER_ONLY, architecture};
use super::ipc::{Step, StepError};

const NEW_NAMESPACES: libc::c_int = libc::CLONE_NEWUSER
    | libc::CLONE_NEWNS
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWCGROUP;

/// Families of the sockets that a job can create. Others give access to the hypervisor (`AF_VSOCK`), the
/// kernel's ciphers (`AF_ALG`) or drivers.
const FAMILIES: [libc::c_int; 4] = [libc::AF_UNIX, libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];

/// Protocols that a job can use in the Internet families. A socket for another one would make the kernel load
/// the module of that protocol.
const PROTOCOLS: [libc::c_int; 5] =
    [0, libc::IPPROTO_ICMP, libc::IPPROTO_TCP, libc::IPPROTO_UDP, libc::IPPROTO_ICMPV6];

/// Values of personality(2) that only change what the process itself sees: the default, a query, the names of
/// older kernels and machines, and addresses that are not randomised (for sanitizers and debuggers).
const PERSONALITIES: [libc::c_int; 6] =
    [0, -1, PER_LINUX32, UNAME26, PER_LINUX32 | UNAME26, ADDR_NO_RANDOMIZE];

/// Calls that change the process that their first argument names.
const PROCESS_CHANGES: [libc::c_long; 5] = [
    libc::SYS_prlimit64,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
];

/// Process number of the job's init process, which belongs to mesh. It has the same user as the job.
const INIT: libc::c_int = 1;

/// Commands of fcntl(2) that change the inode, which other jobs and the store may share. While a file has a
/// lease, the node cannot open it for writing, or at all.
const INODE_COMMANDS: [libc::c_int; 3] = [libc::F_SETLEASE, libc::F_NOTIFY, F_SET_RW_HINT];

// linux/fcntl.h
const F_SET_RW_HINT: libc::c_int = 1036;

// linux/personality.h
const PER_LINUX32: libc::c_int = 0x8;
const UNAME26: libc::c_int = 0x2_0000;
const ADDR_NO_RANDOMIZE: libc::c_int = 0x4_0000;

/// Installs the filters that the launcher and all its children share, and sets `no_new_privs`.
///
/// They are installed once and not for each job, because the kernel runs a new filter for every system call
/// number, to find the calls that it always allows, and these filters are long.
pub(super) fn install_for_launcher() -> Result<(), seccompiler::Error> {
    seccompiler::apply_filter(&allow_filter()?)?;
    seccompiler::apply_filter(&deny_filter(deny_rules()?)?)
}

/// The additional filter of a job, ready to be installed.
pub(super) struct JobFilter(BpfProgram);

impl JobFilter {
    /// Compiles the filter. Each launcher does this once.
    pub(super) fn compile() -> Result<Self, StepError> {
        let program = job_rules().and_then(deny_filter).map_err(|_| Errno::INVAL);
        program.map(Self).step("compile the system call filter")
    }

    /// Installs the filter for this process and its children.
    pub(super) fn install(&self) -> Result<(), seccompiler::Error> {
        seccompiler::apply_filter(&self.0)
    }
}

type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// Matches calls with any arguments: a call without rules always matches.
fn unconditional(calls: &[libc::c_long]) -> impl Iterator<Item = (i64, Vec<SeccompRule>)> + '_ {
    calls.iter().map(|&call| (call, Vec::new()))
}

/// Returns a filter that allows all known calls with any arguments. [`deny_filter`] checks the arguments.
fn allow_filter() -> Result<BpfProgram, BackendError> {
    let known = ALLOWED.iter().chain([&architecture::ALLOWED, &LAUNCHER_ONLY]);
    let rules: Rules = known.flat_map(|calls| unconditional(calls)).collect();
    let missing = SeccompAction::Errno(Errno::NOSYS.raw_os_error() as u32);
    SeccompFilter::new(rules, missing, SeccompAction::Allow, architecture::TARGET)?.try_into()
}

fn deny_filter(rules: Rules) -> Result<BpfProgram, BackendError> {
    let fail = SeccompAction::Errno(Errno::PERM.raw_os_error() as u32);
    SeccompFilter::new(rules, SeccompAction::Allow, fail, architecture::TARGET)?.try_into()
}

fn deny_rules() -> Result<Rules, BackendError> {
    let mut rules: Rules =
        unconditional(FORBIDDEN).chain(unconditional(architecture::FORBIDDEN)).collect();
    let injections = [libc::TIOCSTI, libc::TIOCLINUX];
    let injection = |request| rule([is(1, request as libc::c_int)?]);
    rules.insert(libc::SYS_ioctl, injections.into_iter().map(injection).collect::<Result<_, _>>()?);
    rules.insert(libc::SYS_personality, vec![rule(none_of(0, &PERSONALITIES)?)?]);
    rules.insert(libc::SYS_socketpair, vec![rule(none_of(0, &[libc::AF_UNIX])?)?]);
    rules.insert(libc::SYS_socket, sockets()?);
    Ok(rules)
}

/// Forbids sockets of other families and protocols. In the netlink family, only `NETLINK_ROUTE` is allowed,
/// with which programs list addresses.
fn sockets() -> Result<Vec<SeccompRule>, BackendError> {
    let mut netlink = none_of(2, &[libc::NETLINK_ROUTE])?;
    netlink.push(is(0, libc::AF_NETLINK)?);
    let mut rules = vec![rule(none_of(0, &FAMILIES)?)?, rule(netlink)?];
    for family in [libc::AF_INET, libc::AF_INET6] {
        let mut protocol = none_of(2, &PROTOCOLS)?;
        protocol.push(is(0, family)?);
        rules.push(rule(protocol)?);
    }
    Ok(rules)
}

fn job_rules() -> Result<Rules, BackendError> {
    let mut denied: Rules = unconditional(LAUNCHER_ONLY).collect();
    for call in PROCESS_CHANGES {
        denied.insert(call, vec![rule([is(0, INIT)?])?]);
    }
    let commands = INODE_COMMANDS.map(|command| rule([is(1, command)?]));
    denied.insert(libc::SYS_fcntl, commands.into_iter().collect::<Result<_, _>>()?);
    denied.insert(libc::SYS_clone, namespace_rules()?);
    // `clone3` is in no list, and therefore fails with `ENOSYS`: its flags are in memory, which a filter
    // cannot read. Libraries then use `clone`.
    Ok(denied)
}

/// Returns one rule per flag, so that a call is denied if any of the flags is set.
fn namespace_rules() -> Result<Vec<SeccompRule>, BackendError> {
    let flags = (0..32).map(|bit| 1_u64 << bit).filter(|flag| NEW_NAMESPACES as u64 & flag != 0);
    flags
        .map(|flag| {
            let set = SeccompCmpOp::MaskedEq(flag);
            rule([SeccompCondition::new(0, Qword, set, flag)?])
        })
        .collect()
}

/// Matches if all conditions do.
fn rule(conditions: impl Into<Vec<SeccompCondition>>) -> Result<SeccompRule, BackendError> {
    SeccompRule::new(conditions.into())
}

fn is(argument: u8, value: libc::c_int) -> Result<SeccompCondition, BackendError> {
    SeccompCondition::new(argument, Dword, SeccompCmpOp::Eq, u64::from(value as u32))
}

fn none_of(argument: u8, values: &[libc::c_int]) -> Result<Vec<SeccompCondition>, BackendError> {
    let other = |value: &libc::c_int| {
        SeccompCondition::new(argument, Dword, SeccompCmpOp::Ne, u64::from(*value as u32))
    };
    values.iter().map(other).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_call_is_listed_twice() {
        let all = ALLOWED.iter().chain([
            &architecture::ALLOWED,
            &LAUNCHER_ONLY,
            &FORBIDDEN,
            &architecture::FORBIDDEN,
        ]);
        let mut seen = std::collections::BTreeSet::new();
        for call in all.flat_map(|calls| calls.iter()) {
            assert!(seen.insert(call), "{call} is listed twice");
        }
        assert!(!seen.contains(&libc::SYS_clone3));
    }

    #[test]
    fn the_filters_compile() {
        allow_filter().unwrap();
        deny_filter(deny_rules().unwrap()).unwrap();
        JobFilter::compile().unwrap();
    }
}
