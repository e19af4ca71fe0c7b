//! Carries out the decisions of [`crate::slots`] about tokens, slots of the driver, and commands.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_node::driver::{Driver, Load};
use mesh_watch::process::ancestors::{ancestors, job_of};
use mesh_watch::process::state::{cpu_time_of, is_memory_scarce};
use tokio::sync::{mpsc, oneshot, watch};

use super::idle_jobs::IdleJobs;
use super::jobserver::{Jobserver, Slot};
use super::pace::Pace;
use super::{Pid, Slots, THUNK_SLOTS_MIN};

/// Maximum number of queued events. Senders of more have to wait.
const EVENTS_MAX: usize = 1024;

/// Time between two looks at the workers, and at the commands for which others wait.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum SlotEvent {
    Command(Pid, oneshot::Sender<()>),
    Gone(Pid),
    Waits(Pid),
    Waited(Pid),
    Remote(u32),
    Ended,
}

/// A handle on the task that manages one build's slots.
#[derive(Clone, Debug)]
pub(crate) struct SlotManager {
    events: mpsc::Sender<SlotEvent>,
    load: watch::Receiver<Load>,
    /// No node runs, so that commands never take turns.
    is_alone: bool,
    /// Value of [`Slots::fills_mesh`] at the start.
    pub(crate) fills_mesh: bool,
}

impl SlotManager {
    /// Starts the task on the current tokio runtime. It ends with its last handle. `remote` returns the number of slots
    /// of other members, and may block.
    pub(crate) fn start(
        driver: Driver,
        jobserver: Jobserver,
        slots: Slots,
        pace: Pace,
        remote: Option<fn() -> u32>,
    ) -> Self {
        let (events, inbox) = mpsc::channel(EVENTS_MAX);
        if let Some(remote) = remote {
            tokio::spawn(follow_workers(remote, events.downgrade()));
        }
        let task = SlotTask {
            load: driver.load(),
            driver,
            pipe: jobserver,
            tokens: Vec::new(),
            slots,
            held: BTreeMap::new(),
            given: None,
            idle_jobs: IdleJobs::default(),
            pace,
        };
        let (load, fills_mesh) = (task.load.clone(), task.slots.fills_mesh());
        tokio::spawn(task.serve(inbox));
        Self { events, load, is_alone: remote.is_none(), fills_mesh }
    }

    /// Reports that an unmodelled command is about to start. It counts from now on, until
    /// [`SlotManager::process_ended`]. It may start when the receiver gets an answer or is closed.
    pub(crate) async fn request_start(&self, pid: Pid) -> oneshot::Receiver<()> {
        let (go, may_go) = oneshot::channel();
        let _ = self.events.send(SlotEvent::Command(pid, go)).await;
        may_go
    }

    /// Does the same if the command may certainly start now. Returns false otherwise, and has no effect then.
    pub(crate) fn try_start(&self, pid: Pid) -> bool {
        let has_room = self.is_alone && self.load.borrow().running <= THUNK_SLOTS_MIN;
        has_room && self.events.try_send(SlotEvent::Command(pid, oneshot::channel().0)).is_ok()
    }

    /// Reports that a process has ended, or became a program that is not counted.
    pub(crate) async fn process_ended(&self, pid: Pid) {
        let _ = self.events.send(SlotEvent::Gone(pid)).await;
    }

    /// Does the same from a thread that may block.
    pub(crate) fn process_ended_blocking(&self, pid: Pid) {
        let _ = self.events.blocking_send(SlotEvent::Gone(pid));
    }

    /// Reports that a process waits for a thunk.
    pub(crate) async fn begin_wait(&self, pid: Pid) {
        let _ = self.events.send(SlotEvent::Waits(pid)).await;
    }

    /// Reports that a process no longer waits.
    pub(crate) async fn end_wait(&self, pid: Pid) {
        let _ = self.events.send(SlotEvent::Waited(pid)).await;
    }

    /// Reports that the build command has ended, so that thunks may use all slots.
    pub(crate) async fn command_ended(&self) {
        let _ = self.events.send(SlotEvent::Ended).await;
    }
}

/// Reports the slots of other members until the build has ended.
async fn follow_workers(remote: fn() -> u32, events: mpsc::WeakSender<SlotEvent>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(slots) = tokio::task::spawn_blocking(remote).await else { return };
        let Some(events) = events.upgrade() else { return };
        let _ = events.send(SlotEvent::Remote(slots)).await;
    }
}

struct SlotTask {
    driver: Driver,
    load: watch::Receiver<Load>,
    pipe: Jobserver,
    tokens: Vec<Slot>,
    slots: Slots,
    held: BTreeMap<Pid, oneshot::Sender<()>>,
    /// Number of slots that the driver received last.
    given: Option<u32>,
    idle_jobs: IdleJobs,
    pace: Pace,
}

impl SlotTask {
    async fn serve(mut self, mut inbox: mpsc::Receiver<SlotEvent>) {
        loop {
            let Ok(is_repaid) = self.pipe.set_loans(self.slots.loans_wanted()) else { return };
            self.settle().await;
            let wants_token = is_repaid && self.slots.tokens_wanted() > self.count();
            tokio::select! {
                event = inbox.recv() => match event {
                    Some(event) => self.on_event(event),
                    None => return,
                },
                changed = self.load.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                Ok(()) = self.pipe.readable(), if !is_repaid => {}
                ready = self.pipe.readable(), if wants_token => {
                    match ready.and_then(|()| self.pipe.try_take()) {
                        Ok(token) => self.tokens.extend(token),
                        Err(_) => return,
                    }
                }
            }
        }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.tokens.len()).unwrap_or(u32::MAX)
    }

    fn on_event(&mut self, event: SlotEvent) {
        match event {
            SlotEvent::Command(pid, go) => {
                self.held.insert(pid, go);
                let job = self.slots.is_wide().then(|| job_of(pid)).flatten();
                self.slots.set_memory_scarce(job.is_some() && is_memory_scarce());
                self.slots.command(pid, job, ancestors(pid));
            }
            SlotEvent::Gone(pid) => {
                self.held.remove(&pid);
                self.slots.remove_command(pid);
            }
            SlotEvent::Waits(pid) => self.slots.begin_wait(pid, ancestors(pid)),
            SlotEvent::Waited(pid) => self.slots.end_wait(pid),
            SlotEvent::Remote(slots) => {
                self.slots.set_remote(slots);
                self.review_jobs();
            }
            SlotEvent::Ended => self.slots.end(),
        }
    }

    /// Finds room for commands that wait for their turn. The jobs that have the slots may be waiting for them.
    fn review_jobs(&mut self) {
        let mut used = BTreeMap::<Pid, Duration>::new();
        if self.slots.has_held() {
            self.slots.set_memory_scarce(is_memory_scarce());
            for (job, command) in self.slots.working() {
                *used.entry(job).or_default() += cpu_time_of(command);
            }
        }
        for job in self.idle_jobs.observe(Instant::now(), used) {
            self.slots.excuse(job);
        }
    }

    /// Returns surplus tokens, updates the driver, and releases commands.
    async fn settle(&mut self) {
        let load = *self.load.borrow_and_update();
        self.slots.load(load.running, load.wanted);
        self.tokens.truncate(self.slots.tokens_wanted() as usize);
        self.slots.tokens(self.count(), self.pipe.free());
        let slots = self.slots.thunk_slots();
        if self.given != Some(slots) {
            self.given = Some(slots);
            self.driver.set_slots(slots).await;
        }
        while let Some(pid) = self.slots.release() {
            if let Some(go) = self.held.remove(&pid) {
                // The command may have been killed.
                let _ = go.send(());
            }
        }
        self.pace.change(|activity| {
            activity.is_working = self.slots.is_working();
            (activity.slots, activity.jobs) = self.slots.parallelism();
        });
    }
}
