//! Calls that set up signals or send them.

use std::time::Duration;

use super::shield::bit_of;
use crate::Pid;
use crate::notify::{Call, memory};

/// Signals that a thread causes itself, so that they never arrive while its call waits for the listener.
const SYNCHRONOUS: &[i32] = &[
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGPIPE,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
    libc::SIGXFSZ,
];

/// Effect of a handler on a call that its signal interrupts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// There is no handler.
    None,
    Restarts,
    /// The call fails with `EINTR`.
    Interrupts,
}

/// Meaning of a call for signals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SignalCall {
    /// Sets the action of a signal.
    Handle(i32, Action),
    /// Starts a timer that sends this signal after this time at the earliest, or stops it.
    Timer(i32, Option<Duration>),
    /// Creates a POSIX timer with this signal.
    CreateTimer(i32),
    /// Starts or stops one of them.
    SetTimer(Option<Duration>),
    /// Sends a signal to a thread or process, or else to a group.
    Send(i32, Option<Pid>),
    /// Attaches to a thread as its debugger.
    Debug(Pid),
    /// Executes a program, which begins without handlers.
    Execute,
}

impl SignalCall {
    /// Decodes a call of this architecture.
    pub(super) fn of(call: &Call) -> Option<Self> {
        let [first, second, third, ..] = call.arguments;
        let send = |signal: u64, whom: u64| {
            let whom = Pid::try_from(whom as i32).ok().filter(|pid| *pid > 0);
            (bit_of(signal as i32) != 0).then_some(Self::Send(signal as i32, whom))
        };
        let word =
            |at: u64| memory::read(call.pid, second.wrapping_add(at)).map(u64::from_ne_bytes);
        match call.number {
            // The kernel refuses the handler, which a script tries that traps all signals.
            libc::SYS_rt_sigaction if matches!(first as i32, libc::SIGKILL | libc::SIGSTOP) => None,
            libc::SYS_rt_sigaction if second != 0 && !SYNCHRONOUS.contains(&(first as i32)) => {
                // The kernel's `struct sigaction` begins with the handler and the flags.
                let action = match word(0)? > libc::SIG_IGN as u64 {
                    false => Action::None,
                    true if word(8)? & libc::SA_RESTART as u64 != 0 => Action::Restarts,
                    true => Action::Interrupts,
                };
                Some(Self::Handle(first as i32, action))
            }
            #[cfg(target_arch = "x86_64")]
            libc::SYS_alarm => {
                let delay = Duration::from_secs((first as u32).into());
                Some(Self::Timer(libc::SIGALRM, Some(delay).filter(|it| !it.is_zero())))
            }
            libc::SYS_setitimer => {
                let delay = delay_at(call.pid, second, Duration::from_micros)?;
                // Several threads use processor time faster than the clock runs.
                let at_once = delay.map(|_| Duration::ZERO);
                Some(match first as i32 {
                    libc::ITIMER_REAL => Self::Timer(libc::SIGALRM, delay),
                    libc::ITIMER_VIRTUAL => Self::Timer(libc::SIGVTALRM, at_once),
                    _ => Self::Timer(libc::SIGPROF, at_once),
                })
            }
            libc::SYS_timer_create if second == 0 => Some(Self::CreateTimer(libc::SIGALRM)),
            libc::SYS_timer_create => {
                // `struct sigevent` has a value, the signal, and the kind of notification.
                let (signal, kind) = word(8).map(|both| (both as i32, (both >> 32) as i32))?;
                (kind != libc::SIGEV_NONE).then_some(Self::CreateTimer(signal))
            }
            libc::SYS_timer_settime => {
                let delay = delay_at(call.pid, third, Duration::from_nanos)?;
                let is_absolute = second as i32 & libc::TIMER_ABSTIME != 0;
                Some(Self::SetTimer(delay.map(|it| if is_absolute { Duration::ZERO } else { it })))
            }
            libc::SYS_kill | libc::SYS_tkill | libc::SYS_rt_sigqueueinfo => send(second, first),
            libc::SYS_tgkill | libc::SYS_rt_tgsigqueueinfo => send(third, second),
            libc::SYS_ptrace => Some(Self::Debug(second as Pid)),
            libc::SYS_execve | libc::SYS_execveat => Some(Self::Execute),
            _ => None,
        }
    }
}

/// Reads the first delay of a `struct itimerval` or `struct itimerspec`, where it follows the interval. A timer that is
/// stopped has none.
fn delay_at(pid: Pid, address: u64, fraction: fn(u64) -> Duration) -> Option<Option<Duration>> {
    let word = |at: u64| {
        let bytes = memory::read(pid, address.wrapping_add(at))?;
        Some(u64::from_ne_bytes(bytes).min(u32::MAX.into()))
    };
    let delay = Duration::from_secs(word(16)?) + fraction(word(24)?);
    Some(Some(delay).filter(|it| !it.is_zero()))
}
