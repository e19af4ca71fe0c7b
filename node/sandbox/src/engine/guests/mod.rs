//! Jobs of other members, which give way to the owner of the machine.
//!
//! Guests have a launcher of their own, and stay in its session. The kernel divides a core between sessions
//! (sched(7), "The autogroup feature") and control groups first, and only then between their processes:
//!
//! | competitor of a guest | what makes the guest give way |
//! |---|---|
//! | a process of the same control group | `SCHED_IDLE` |
//! | another session | nice 19 for the autogroup of the launcher |
//! | another control group, or any process if the guest has created a session | a thread that stops the guest: see [`cores`] |
//!
//! An ordinary user cannot change the weight of a login against that of a service, and may change only ten autogroups
//! in a second. The last row therefore cannot be left to the kernel.

mod cores;
mod processes;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::Errno;

use self::cores::{CoreMeter, CoreUse, Crowding, Guest};

/// Time between two measurements of the cores while guests run: 25 ticks of `/proc/stat`.
const MEASURE_EVERY: Duration = Duration::from_millis(250);

/// The running guests of an engine.
#[derive(Default)]
pub(super) struct Guests {
    state: Mutex<State>,
    /// Signals the first job, and the end of the engine.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    is_frozen: bool,
    is_closed: bool,
    next_id: u64,
    jobs: BTreeMap<u64, Job>,
    crowding: Crowding,
}

struct Job {
    /// Wakes the thread that supervises the job.
    wake: Arc<OwnedFd>,
    /// Process descriptor of its init process, once that exists.
    init: Option<Arc<OwnedFd>>,
}

impl Job {
    fn wake(&self) {
        // Fails only if the counter is full, and then the thread wakes as well.
        let _ = rustix::io::write(&self.wake, &1_u64.to_ne_bytes());
    }
}

impl Guests {
    /// Stops all guests, including those that start later, or lets them continue.
    pub(super) fn freeze(&self, is_frozen: bool) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_frozen, is_frozen) != is_frozen {
            state.jobs.values().for_each(Job::wake);
        }
    }

    /// Adds a job until the result is dropped.
    pub(super) fn admit(self: &Arc<Self>) -> Result<GuestJob, Errno> {
        // Readable at once, so that a job that starts while guests are frozen stops.
        let wake = Arc::new(eventfd(1, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.jobs.insert(id, Job { wake: Arc::clone(&wake), init: None });
        if state.jobs.len() == 1 {
            self.changed.notify_one();
        }
        Ok(GuestJob { guests: Arc::clone(self), id, wake })
    }

    /// Ends [`Guests::watch`].
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Makes the jobs of a launcher give way to other processes, until [`Guests::close`].
    pub(super) fn watch(&self, launcher: u32) {
        let has_idle_weight = processes::lower_autogroup(launcher);
        while self.wait_for_jobs() {
            // systemd enables the controller when the first unit needs it, which may be at any time.
            let has_weight = !has_idle_weight || processes::is_in_weighted_group();
            let (mut meter, mut measured) = (CoreMeter::new(), Instant::now());
            loop {
                std::thread::sleep(MEASURE_EVERY);
                let passed = std::mem::replace(&mut measured, Instant::now()).elapsed();
                if !self.apply(&meter.measure(), passed, launcher, has_weight) {
                    break;
                }
            }
        }
    }

    /// Returns false if the engine has ended.
    fn wait_for_jobs(&self) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.jobs.is_empty() && !state.is_closed);
        !state.is_closed
    }

    /// Applies a measurement. Returns false if there are no jobs.
    fn apply(&self, cores: &[CoreUse], passed: Duration, launcher: u32, has_weight: bool) -> bool {
        let inits: Vec<(u64, Arc<OwnedFd>)> = {
            let state = self.state.lock();
            if state.jobs.is_empty() || state.is_closed {
                return false;
            }
            let is_needed = !state.is_frozen && cores.iter().any(CoreUse::is_crowded);
            let jobs = state.jobs.iter().filter(|_| is_needed);
            jobs.filter_map(|(id, job)| Some((*id, job.init.clone()?))).collect()
        };
        // Without the lock, because this reads many files.
        let mut guests: BTreeMap<u64, Guest> = processes::find(&inits, launcher);
        let mut state = self.state.lock();
        guests.retain(|id, _| state.jobs.contains_key(id));
        guests.values_mut().for_each(|guest| guest.has_weight |= has_weight);
        for id in state.crowding.update(passed, cores, &guests) {
            state.jobs.get(&id).into_iter().for_each(Job::wake);
        }
        true
    }
}

/// One running guest. Its descriptor is readable when [`GuestJob::must_stop`] may have changed.
pub(super) struct GuestJob {
    guests: Arc<Guests>,
    id: u64,
    wake: Arc<OwnedFd>,
}

impl GuestJob {
    /// Sets the process descriptor of its init process.
    pub(super) fn set_init(&self, init: Option<Arc<OwnedFd>>) {
        if let Some(job) = self.guests.state.lock().jobs.get_mut(&self.id) {
            job.init = init;
        }
    }

    /// Returns true if its processes must not run now.
    pub(super) fn must_stop(&self) -> bool {
        // Fails if the counter is zero already.
        let _ = rustix::io::read(&self.wake, &mut [0; 8]);
        let state = self.guests.state.lock();
        state.is_frozen || state.crowding.is_stopped(self.id)
    }

    /// Returns the time that it has lost to the owner's processes since the last call, while it was not stopped.
    pub(super) fn take_lost_time(&self) -> Duration {
        self.guests.state.lock().crowding.take_lost_time(self.id)
    }
}

impl AsFd for GuestJob {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }
}

impl Drop for GuestJob {
    fn drop(&mut self) {
        let mut state = self.guests.state.lock();
        state.jobs.remove(&self.id);
        state.crowding.remove(self.id);
    }
}
