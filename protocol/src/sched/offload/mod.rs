//! Decides whether the work of a session, thunks and commands, runs in its process or is offered, and which cores of this
//! machine the session lends to its node.
//!
//! [`lease`](super::lease) gives offered work of both kinds to workers and to the lent cores, and starts second copies.
//! Work comes back if it fails there, or if no worker takes it ([`posted`]).
//!
//! A thunk is offered at once. Offering a command costs a thunk with all its files, so it runs here while a core is free.
//! It also comes back if its result would be another one here:
//!
//! ```text
//!   Submit ─▶ waiting ─Run─▶ here ─────────────────────────────▶ Ended
//!              ▲   └──Offer─▶ offered ◀─Stopped, Started─▶ running ─┘
//!              └────────────── Returned ◀┴──────────────────────┘
//! ```
//!
//! Goals: all slots of the mesh are busy as soon as commands prove long enough for the way, and no command waits for a
//! worker at the end while a core is free here.

mod posted;

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

pub use self::WorkId as CommandId;
use self::posted::{Kind, Posted};
pub use self::posted::{OwnPart, Recall};
use super::burst::Backlog;
use super::force::FailureClass;
use crate::time::{Span, Time};

/// Time for which no command is offered after nobody has claimed one.
const PAUSE: Span = Span::from_s(20);

/// Mean time of a command that is worth the way to another member and back.
const TIME_MIN: Span = Span::from_ms(20);

/// Time after which the commands that run here count as long. A short one may need that much with cold caches.
const PROBE: Span = Span::from_ms(100);

/// Time between the end of a command on a worker and the arrival of the next one. More are offered to cover it.
const TURNAROUND: Span = Span::from_ms(250);

/// Minimum number of commands that are offered besides those for which there are slots.
const AHEAD_MIN: usize = 2;

/// Maximum number of offered commands. Each needs a connection to the node, and both have 1,024 descriptors by default.
const OFFERED_MAX: usize = 400;

/// Number of commands that may be refused besides one for each that was accepted.
const REFUSALS_MAX: u64 = 4;

/// Number of a command, or of a run of a thunk. The caller gives each one another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct WorkId(pub u64);

/// Part of the commands that other members may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// None.
    Here,
    /// Those for which this machine has no core.
    Overflow,
    /// All that they can run.
    All,
}

/// Limits of one series of commands.
#[derive(Clone, Copy, Debug)]
pub struct OffloadPolicy {
    /// Number of commands that run here before any is offered; at least 1.
    pub jobs: usize,
    /// Part of the commands that other members may run.
    pub reach: Reach,
    /// The caller has a core for each command, as a build has. No command waits, and more than `jobs` may run here.
    pub has_own_cores: bool,
}

/// Places at which work may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// Here or on another member.
    Anywhere,
    /// Only here.
    Here,
    /// Only here, on the core of its caller. It says nothing about the other commands.
    Apart,
    /// Anywhere, as a thunk. Without a node, the caller submits no more than it has cores.
    Thunk {
        /// It needs devices, which this machine may not have.
        has_devices: bool,
    },
}

/// Way in which a command has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// It ran for this time.
    Ran(Span),
    /// An earlier result was repeated, or its caller has given up.
    NotRun,
}

/// Way in which an offered command has come back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Return {
    /// It cannot be sent, or its result does not hold here.
    Refused,
    /// The mesh has no result: the command failed, was withdrawn, or was never started.
    NoResult,
}

/// Input of an [`Offloader`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Input {
    /// There is new work.
    Submit(WorkId, Need),
    /// Workers have these slots.
    Slots(usize),
    /// A worker has received offered work.
    Sent(WorkId),
    /// A worker has started it.
    Started(WorkId),
    /// That worker has failed, and another one may start it.
    Stopped(WorkId),
    /// An offered command has come back.
    Returned(WorkId, Return),
    /// A command is over.
    Ended(WorkId, Ending),
    /// No more commands may run elsewhere: there is no node, or two have written to the same file.
    KeepHere,
    /// Only time has passed.
    Tick,
    /// True if the caller has no further command for now.
    Last(bool),
    /// No more commands start.
    Halt,
    /// Thunks may use this number of this machine's cores.
    Cores(u32),
    /// The node has the thunk of an offered command.
    Posted(WorkId),
    /// An attempt has ended, and its complete output is known.
    Tried(WorkId),
    /// The node has given up.
    Failed(WorkId, FailureClass),
    /// The inputs of a recalled thunk are on this machine.
    Fetched(WorkId),
    /// A thunk, or that of a command, has a result or was stopped.
    Settled(WorkId),
    /// There is no node, or no longer. The machine forgets all thunks.
    Alone,
}

/// Request of an [`Offloader`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Run it in this process. Answer with [`Input::Ended`] for a command, and with [`Input::Settled`] for a thunk.
    Run(WorkId),
    /// Offer it. Answer in the same way, or with [`Input::Returned`] for a command and [`Input::Failed`] for a thunk.
    Offer(WorkId),
    /// Take the offer back, unless a worker has started the command meanwhile.
    Withdraw(WorkId),
    /// It will not run. The machine has forgotten it.
    Drop(WorkId),
    /// Take a thunk from the node, and answer with [`Input::Fetched`].
    Recall(WorkId, Recall),
    /// Take a thunk, or that of a command, from the node. Its run has failed.
    Fail(WorkId, Recall),
}

#[derive(Clone, Copy, Debug, Default)]
struct Offered {
    is_running: bool,
    was_started: bool,
    is_withdrawn: bool,
}

/// The places of the work that has not ended. One per session.
#[derive(Clone, Debug)]
pub struct Offloader {
    policy: OffloadPolicy,
    now: Time,
    waiting: VecDeque<(WorkId, Need)>,
    /// Commands that run here, with their starts.
    here: BTreeMap<WorkId, Time>,
    offered: BTreeMap<WorkId, Offered>,
    slots: usize,
    /// Numbers of the commands that other members ran, and of those that had to run here after all.
    accepted: u64,
    refused: u64,
    is_mixed: bool,
    /// Number and total time of the commands that ran here; with [`Reach::All`], of all.
    timed: (u64, Span),
    paused_until: Option<Time>,
    is_last: bool,
    is_halted: bool,
    posted: Posted,
    is_alone: bool,
}

impl Offloader {
    /// Creates a machine that knows no workers yet.
    pub fn new(policy: OffloadPolicy) -> Self {
        assert!(policy.jobs > 0, "a command that comes back needs a core");
        Self {
            policy,
            now: Time::ZERO,
            waiting: VecDeque::new(),
            here: BTreeMap::new(),
            offered: BTreeMap::new(),
            slots: 0,
            accepted: 0,
            refused: 0,
            is_mixed: false,
            timed: (0, Span::ZERO),
            paused_until: None,
            is_last: false,
            is_halted: false,
            posted: Posted::default(),
            is_alone: false,
        }
    }

    /// Gives this machine a part in the thunks.
    pub fn with_thunks(self, part: OwnPart) -> Self {
        Self { posted: Posted::new(part), ..self }
    }

    /// Says that the commands have little in common, like the actions of a build. One that comes back then says nothing
    /// about the others, which are still offered.
    pub fn set_mixed(&mut self) {
        self.is_mixed = true;
    }

    /// Applies an input.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        match input {
            Input::Submit(id, need) => self.on_submit(id, need, effects),
            Input::Slots(slots) => {
                self.paused_until = self.paused_until.filter(|_| slots <= self.slots);
                self.slots = slots;
            }
            Input::Sent(id) => self.posted.on_sent(self.now, id),
            Input::Started(id) => {
                self.posted.on_started(self.now, id);
                self.offered.entry(id).and_modify(|it| {
                    *it = Offered { is_running: true, was_started: true, is_withdrawn: false }
                });
            }
            Input::Stopped(id) => {
                self.posted.on_stopped(self.now, id);
                self.offered.entry(id).and_modify(|it| it.is_running = false);
            }
            Input::Returned(id, way) => self.on_return(id, way),
            Input::Ended(id, ending) => self.on_end(id, ending),
            Input::KeepHere => self.policy.reach = Reach::Here,
            Input::Tick => self.posted.recall_overdue(self.now, effects),
            Input::Last(is_last) => self.is_last = is_last,
            Input::Halt => self.is_halted = true,
            Input::Cores(cores) => self.posted.set_cores(cores),
            Input::Posted(id) => self.on_posted(id, effects),
            Input::Tried(id) => self.posted.on_tried(self.now, id),
            Input::Failed(id, class) => self.posted.on_failed(id, class, effects),
            Input::Fetched(id) => self.posted.on_fetched(id),
            Input::Settled(id) => self.posted.on_settled(self.now, id),
            Input::Alone => {
                self.is_alone = true;
                self.policy.reach = Reach::Here;
                self.posted = Posted::default();
            }
        }
        self.posted.start_waiting(effects);
        self.start_waiting(effects);
    }

    /// Adds a thunk that the node must not get. It runs in this process after [`Input::Fetched`].
    pub fn withhold(&mut self, id: WorkId) {
        self.posted.withhold(id);
    }

    /// Returns the number of [withheld](Self::withhold) thunks that have yet to start.
    pub fn withheld_waiting(&self) -> usize {
        self.posted.withheld_waiting()
    }

    fn on_submit(&mut self, id: WorkId, need: Need, effects: &mut Vec<Effect>) {
        match need {
            Need::Thunk { has_devices } if !self.is_alone => {
                self.posted.post(self.now, id, Kind::Thunk { is_final: has_devices });
                effects.push(Effect::Offer(id));
            }
            Need::Thunk { .. } | Need::Apart => effects.push(Effect::Run(id)),
            Need::Anywhere | Need::Here => self.waiting.push_back((id, need)),
        }
    }

    fn on_posted(&mut self, id: WorkId, effects: &mut Vec<Effect>) {
        // It may have been withdrawn while its caller made the thunk.
        if self.is_alone || self.offered.get(&id).is_none_or(|it| it.is_withdrawn) {
            return effects.push(Effect::Withdraw(id));
        }
        self.posted.post(self.now, id, Kind::Command);
    }

    /// Returns the number of this machine's cores on which the node may run offered work. A series of commands lends
    /// those that are idle at its end, for second copies.
    pub fn lent_cores(&self) -> u32 {
        let running = self.offered.values().filter(|it| it.is_running).count();
        let spare = if self.policy.has_own_cores { 0 } else { self.spare_cores().min(running) };
        self.posted.lent_cores().saturating_add(u32::try_from(spare).unwrap_or(u32::MAX))
    }

    /// Returns true if the node may run thunks on this machine.
    pub fn lends_to_thunks(&self) -> bool {
        self.posted.lends_cores()
    }

    /// Returns the number of thunks that have come back, and run in this process.
    pub fn recalled_running(&self) -> usize {
        self.posted.running_here()
    }

    /// Returns the time at which an [`Input::Tick`] recalls work that no worker starts.
    pub fn recall_deadline(&self) -> Option<Time> {
        self.posted.deadline()
    }

    /// Returns the number of cores for which no further command will come.
    fn spare_cores(&self) -> usize {
        if !self.is_last || self.is_halted || self.policy.reach == Reach::All {
            return 0;
        }
        let coming = self.offered.values().filter(|it| it.is_withdrawn).count();
        self.policy.jobs.saturating_sub(self.here.len() + coming)
    }

    /// Returns the time at which an [`Input::Tick`] may make room.
    pub fn next_deadline(&self) -> Option<Time> {
        let is_probing = self.slots > 0 && self.policy.reach == Reach::Overflow && !self.are_long();
        let probed = self.here.values().max().filter(|_| is_probing).map(|start| *start + PROBE);
        probed.into_iter().chain(self.paused_until).min()
    }

    fn start_waiting(&mut self, effects: &mut Vec<Effect>) {
        self.paused_until = self.paused_until.filter(|until| *until > self.now);
        if self.is_halted {
            effects.extend(self.waiting.drain(..).map(|(id, _)| Effect::Drop(id)));
        }
        for (id, need) in std::mem::take(&mut self.waiting) {
            self.place(id, need, effects);
        }
        self.withdraw(effects);
        assert!(self.policy.has_own_cores || self.here.len() <= self.policy.jobs, "too many jobs");
        assert!(self.waiting.is_empty() || self.running() > 0, "a command waits for nothing");
    }

    /// Returns the number of commands that run here or are offered.
    pub fn running(&self) -> usize {
        self.here.len() + self.offered.len()
    }

    fn has_core(&self) -> bool {
        !self.offers_all() && self.here.len() < self.policy.jobs
    }

    /// Returns the number of commands that can run at the same time, if they prove long enough.
    pub fn width(&self) -> usize {
        match self.policy.reach {
            _ if !self.may_offer() => self.policy.jobs,
            Reach::All if self.slots > 0 => self.remote_width(),
            _ => self.policy.jobs + self.remote_width(),
        }
    }

    /// Returns true if another command would start at once.
    pub fn has_room(&self) -> bool {
        let is_crowded = self.waiting.len() >= self.width();
        (self.has_core() || self.has_room_elsewhere()) && !is_crowded && !self.is_halted
    }

    /// Returns true if there is no node, or no longer.
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Returns true if no more commands start.
    pub fn is_halted(&self) -> bool {
        self.is_halted
    }

    /// Returns true if the return of an offered command needs no explanation: it was asked back.
    pub fn is_expected_back(&self, id: WorkId) -> bool {
        self.is_halted || self.offered.get(&id).is_some_and(|it| it.is_withdrawn)
    }

    /// Returns the work for temporary workers, if the caller has `left` more commands.
    pub fn backlog(&self, left: usize) -> Backlog {
        let is_wanted = !self.is_halted && self.are_accepted() && self.are_long();
        let slots = if self.policy.reach == Reach::All { 0 } else { self.policy.jobs };
        Backlog {
            thunks: if is_wanted { left as u64 } else { 0 },
            run_time: self.run_time(),
            slots: u32::try_from(slots).unwrap_or(u32::MAX),
        }
    }

    fn on_end(&mut self, id: WorkId, ending: Ending) {
        self.waiting.retain(|(waiting, _)| *waiting != id);
        let (was_here, offered) = (self.here.remove(&id).is_some(), self.offered.remove(&id));
        let Ending::Ran(time) = ending else { return };
        self.accepted += u64::from(offered.is_some());
        if was_here || self.policy.reach == Reach::All {
            self.timed = (self.timed.0 + 1, self.timed.1 + time);
        }
    }

    fn on_return(&mut self, id: WorkId, way: Return) {
        let Some(offered) = self.offered.remove(&id) else { return };
        let is_unclaimed = way == Return::NoResult && !offered.was_started && !offered.is_withdrawn;
        // That says nothing about the command: a worker that joins later may run it.
        if is_unclaimed && self.offered.values().all(|it| !it.is_running) {
            self.paused_until = Some(self.now + PAUSE);
            return self.waiting.push_back((id, Need::Anywhere));
        }
        self.refused += u64::from(!offered.is_withdrawn && !self.is_mixed);
        self.waiting.push_back((id, Need::Here));
    }

    fn place(&mut self, id: WorkId, need: Need, effects: &mut Vec<Effect>) {
        let OffloadPolicy { jobs, has_own_cores, .. } = self.policy;
        let is_full = self.here.len() >= jobs;
        let may_leave = need == Need::Anywhere;
        let must_leave = may_leave && self.offers_all();
        if may_leave && (must_leave || is_full) && self.has_room_elsewhere()
            || must_leave && has_own_cores
        {
            self.offered.insert(id, Offered::default());
            effects.push(Effect::Offer(id));
        } else if !must_leave && !is_full || has_own_cores {
            self.here.insert(id, self.now);
            effects.push(Effect::Run(id));
        } else {
            self.waiting.push_back((id, need));
        }
    }

    /// Gives free cores the offered commands that no worker runs, the latest first, once no others will follow.
    fn withdraw(&mut self, effects: &mut Vec<Effect>) {
        let free = self.spare_cores();
        let idle =
            self.offered.iter_mut().rev().filter(|(_, it)| !it.is_running && !it.is_withdrawn);
        for (id, offered) in idle.take(free) {
            offered.is_withdrawn = true;
            effects.push(Effect::Withdraw(*id));
        }
    }

    fn are_accepted(&self) -> bool {
        self.policy.reach != Reach::Here && self.refused < REFUSALS_MAX + self.accepted
    }

    fn may_offer(&self) -> bool {
        let has_workers = self.slots > 0 || self.policy.reach == Reach::All;
        has_workers && self.are_accepted() && self.paused_until.is_none()
    }

    fn offers_all(&self) -> bool {
        self.policy.reach == Reach::All && self.may_offer()
    }

    fn has_room_elsewhere(&self) -> bool {
        if !self.may_offer() || !self.are_long() {
            return false;
        }
        let width = self.remote_width();
        let share = TURNAROUND.us() * width as u64 / self.run_time().max(TURNAROUND).us();
        // Until a command has ended, the time is a lower bound, and a worker should not get two of the first ones.
        let ahead = if self.accepted == 0 { AHEAD_MIN } else { AHEAD_MIN.max(share as usize) };
        self.offered.len() < OFFERED_MAX.min(width + ahead)
    }

    /// Returns the number of commands that workers can run. Some have not said how many slots they have.
    fn remote_width(&self) -> usize {
        let running = self.offered.values().filter(|it| it.is_running).count();
        let slots = self.slots;
        OFFERED_MAX.min(if running > slots { 2 * running } else { slots })
    }

    /// Returns true if commands are worth the way to another member.
    fn are_long(&self) -> bool {
        self.policy.reach == Reach::All || self.mean_time() > TIME_MIN || self.least_age() >= PROBE
    }

    fn run_time(&self) -> Span {
        self.mean_time().max(self.least_age())
    }

    fn mean_time(&self) -> Span {
        self.timed.1 / self.timed.0.max(1)
    }

    /// Returns the time for which all commands that run here have run.
    fn least_age(&self) -> Span {
        self.here.values().max().map_or(Span::ZERO, |start| self.now - *start)
    }
}

#[cfg(test)]
mod tests;
