//! The descriptor at which the calls of one command arrive, and the end of these calls.
//!
//! Since Linux 6.11, the wait for a call returns when the last process with the filter exits. Older kernels differ in
//! two ways. The wait blocks forever (seccomp_unotify(2), BUGS), so that poll(2) has to precede it. And a process counts
//! until it is reaped, which the first process of some containers never does, so that `/proc` has to tell whether only
//! zombies remain.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use crate::notify::{self, Call};
use crate::process::remaining::{Remaining, Ticks};

/// Interval between searches for remaining processes.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Number of consecutive searches in which all remaining processes sleep, after which they count as left running.
const IDLE_LOOKS: u32 = 5;

/// Processor time that remaining processes may use to end.
const CPU_TIME_MAX: Ticks = 10;

/// Maximum time to wait for remaining processes that neither sleep nor get a processor.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// A listener's descriptor, shared by the thread that answers and the one that waits for the command.
#[derive(Debug)]
pub struct Channel {
    pub(super) descriptor: OwnedFd,
    /// Start of the command.
    pub(super) since: Ticks,
    /// Ends the poll(2) of an old kernel. Locked while a call is received there: of two processes that both saw the call,
    /// one would block.
    wake: Option<(OwnedFd, Mutex<()>)>,
    is_stopped: AtomicBool,
    /// The thread that answers has nothing to do.
    is_waiting: AtomicBool,
}

impl Channel {
    pub(super) fn new(descriptor: OwnedFd, since: Ticks) -> io::Result<Self> {
        let wake = match notify::reports_exits() {
            true => None,
            false => Some((eventfd(0, EventfdFlags::CLOEXEC)?, Mutex::new(()))),
        };
        let (is_stopped, is_waiting) = (AtomicBool::new(false), AtomicBool::new(false));
        Ok(Self { descriptor, since, wake, is_stopped, is_waiting })
    }

    /// Waits for a call. Returns `None` if no process is left, and after [`Self::stop`].
    pub(super) fn receive(&self) -> io::Result<Option<Call>> {
        self.is_waiting.store(true, Ordering::Relaxed);
        let mut call = None;
        while call.is_none() && !self.is_stopped() {
            call = match &self.wake {
                None => notify::receive(&self.descriptor)?,
                Some((wake, receiving)) => {
                    let mut polled =
                        [&self.descriptor, wake].map(|it| PollFd::new(it, PollFlags::IN));
                    rustix::io::retry_on_intr(|| poll(&mut polled, None))?;
                    let _receiving = receiving.lock();
                    match polled[0].revents().contains(PollFlags::IN) && !self.is_stopped() {
                        true => notify::receive(&self.descriptor)?,
                        false => None,
                    }
                }
            };
            let is_over = || match self.wake {
                None => notify::is_abandoned(&self.descriptor),
                Some(_) => Ok(self.is_unused()),
            };
            if call.is_none() && is_over()? {
                break;
            }
        }
        self.is_waiting.store(false, Ordering::Relaxed);
        Ok(call)
    }

    /// Makes this process stop answering. On a new kernel, it may still receive one call, which it lets continue.
    pub fn stop(&self) {
        let _receiving = self.wake.as_ref().map(|(_, receiving)| receiving.lock());
        self.is_stopped.store(true, Ordering::SeqCst);
        if let Some((wake, _)) = &self.wake {
            // The counter cannot overflow.
            let _ = rustix::io::write(wake, &1_u64.to_ne_bytes());
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// Returns true if the kernel knows that no process is left.
    pub fn is_unused(&self) -> bool {
        notify::is_unused(&self.descriptor)
    }

    /// Returns the result of the thread that answers, or `None` if the command, which has ended, left programs running.
    ///
    /// Programs that are about to end do not count. Their state and their processor time decide that, so that the load
    /// of the machine does not.
    pub fn finish<T>(&self, result: &mpsc::Receiver<T>) -> Option<T> {
        let (begin, mut first_cpu_time, mut idle_looks) = (Instant::now(), None, 0);
        loop {
            match result.recv_timeout(LOOK_EVERY) {
                Err(RecvTimeoutError::Timeout) if self.is_unused() => return result.recv().ok(),
                Err(RecvTimeoutError::Timeout) => {}
                ended => return ended.ok(),
            }
            let remaining = Remaining::find(self.since);
            if remaining.is_none() && self.wake.is_some() {
                self.stop();
                return result.recv().ok();
            }
            let Remaining { is_busy, cpu_time, .. } = remaining.unwrap_or_default();
            idle_looks = if is_busy || self.has_call() { 0 } else { idle_looks + 1 };
            let used = cpu_time.saturating_sub(*first_cpu_time.get_or_insert(cpu_time));
            if idle_looks >= IDLE_LOOKS || used > CPU_TIME_MAX || begin.elapsed() > PATIENCE {
                return self.is_unused().then(|| result.recv().ok()).flatten();
            }
        }
    }

    /// Returns true if a process sleeps only because it waits for our answer.
    fn has_call(&self) -> bool {
        let mut polled = [PollFd::new(&self.descriptor, PollFlags::IN)];
        !self.is_waiting.load(Ordering::Relaxed)
            || poll(&mut polled, Some(&Timespec::default())).is_ok_and(|count| count > 0)
    }

    /// Stops once only zombies remain, if the kernel does not report that. Blocks until then.
    pub(super) fn stop_at_zombies(&self) {
        const INTERVAL: Duration = Duration::from_millis(500);
        if self.wake.is_none() {
            return;
        }
        while let Some(remaining) = Remaining::find(self.since) {
            std::thread::sleep(INTERVAL);
            while remaining.persists() {
                std::thread::sleep(INTERVAL);
            }
        }
        self.stop();
    }
}
