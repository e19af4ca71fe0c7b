//! Bursts: starts temporary workers while a requester has more work than its members can take, and stops them.
//!
//! Goals: a worker starts only if work is expected to be left when it arrives; never more workers than allowed; all
//! stop when the queue is dry or the budget is spent; a target that fails is not asked forever, and a busy one not
//! before the time that it names. Non-goals: knowing how
//! a worker is started, and placing thunks (workers claim like any member).
//!
//! ```text
//!            it pays             first lease            queue dry, budget spent
//!   (none) ----------> Starting -------------> Working -------------------------> Stopping
//!      ^                  | ended: back off       | ended; no result: back off       | ended
//!      '------------------'-----------------------'----------------------------------'
//! ```
//!
//! The machine has no deadlines: its driver reports the backlog every [`POLL_INTERVAL`].

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::time::{Span, Time};

/// Interval at which the driver reports the backlog.
pub const POLL_INTERVAL: Span = Span::from_ms(100);

/// Expected time from the decision to stop a worker to its end.
const STOP_TIME: Span = Span::from_s(1);

/// Number of attempts in a row whose workers all end without a result, after which the burst gives up.
const ATTEMPTS_MAX: u32 = 3;

/// Unfinished work of a requester.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Backlog {
    /// Number of thunks that are ready or running.
    pub thunks: u64,
    /// Estimated mean run time.
    pub run_time: Span,
    /// Number of cores of the requester and its members.
    pub slots: u32,
}

impl Backlog {
    /// Returns the work and the slots of both.
    pub fn and(self, other: Self) -> Self {
        let thunks = self.thunks.saturating_add(other.thunks);
        let work =
            self.run_time.saturating_mul(self.thunks) + other.run_time.saturating_mul(other.thunks);
        Self {
            thunks,
            run_time: work / thunks.max(1),
            slots: self.slots.saturating_add(other.slots),
        }
    }
}

/// Limits and costs of a burst.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BurstPolicy {
    /// Maximum number of workers at the same time.
    pub workers_max: u32,
    /// Number of cores of each worker.
    pub slots: u32,
    /// Expected time from a start to the first lease, until it has been measured.
    pub start_time: Span,
    /// Time for which a worker waits for more work before it ends.
    pub idle_time: Span,
    /// True if workers cost money. They then start only if they will work for half of their life.
    pub is_priced: bool,
    /// Maximum total of the workers' lifetimes, multiplied by their cores.
    pub core_time_max: Option<Span>,
    /// Interval after which that budget is there again; `None` if the burst ends with it.
    pub budget_period: Option<Span>,
}

/// Identifies a worker. Workers that start together have consecutive numbers.
pub type WorkerId = u64;

/// Input of the state machine.
#[derive(Clone, Copy, Debug)]
pub enum Input {
    /// The current backlog, without the slots of this burst's workers.
    Backlog(Backlog),
    /// A worker has received a lease.
    Working(WorkerId),
    /// A worker has returned a result.
    Delivered(WorkerId),
    /// A worker has ended, or could not be started.
    Ended(WorkerId),
    /// The target is busy, and has turned a worker away. It asks for no other start during this time.
    Deferred(WorkerId, Span),
    /// The user ends the burst.
    Interrupt,
}

/// Effect for the driver to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Start these workers. Answer with [`Input::Ended`] or [`Input::Deferred`] for each.
    Start(std::ops::Range<WorkerId>),
    /// Ask a worker to end, or cancel its start.
    Stop(WorkerId),
}

/// Reason why a burst starts no more workers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BurstEnd {
    /// The user ended it.
    Interrupted,
    /// The budget is spent.
    BudgetSpent,
    /// The workers of several attempts ended without a result.
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Starting(Time),
    Working { has_delivered: bool },
    Stopping,
}

impl Stage {
    /// Returns true if the end of the worker would count as a failure.
    fn is_unproven(self) -> bool {
        matches!(self, Self::Starting(_) | Self::Working { has_delivered: false })
    }
}

/// State machine of one burst.
#[derive(Debug)]
pub struct Burst {
    policy: BurstPolicy,
    workers: BTreeMap<WorkerId, Stage>,
    next_worker: WorkerId,
    /// Core time of all workers up to `counted_until`.
    core_time: Span,
    counted_until: Time,
    /// Start of the current period of the budget, and the core time before it.
    period: (Time, Span),
    is_budget_spent: bool,
    /// Last times at which there was work, and at which there was none.
    last_work: Time,
    last_dry: Time,
    failed_attempts: u32,
    /// Number of attempts in a row that the target has deferred.
    deferred_attempts: u32,
    /// Workers before this one belong to attempts that have been counted as failed or deferred.
    first_untried: WorkerId,
    backoff_until: Time,
    end: Option<BurstEnd>,
}

impl Burst {
    /// Returns a machine without workers, whose time begins at zero.
    pub fn new(policy: BurstPolicy) -> Self {
        let burst = Self {
            policy,
            period: (Time::ZERO, Span::ZERO),
            is_budget_spent: false,
            workers: BTreeMap::new(),
            next_worker: 0,
            core_time: Span::ZERO,
            counted_until: Time::ZERO,
            last_work: Time::ZERO,
            last_dry: Time::ZERO,
            failed_attempts: 0,
            deferred_attempts: 0,
            first_untried: 0,
            backoff_until: Time::ZERO,
            end: None,
        };
        Self { is_budget_spent: !burst.has_reserve(), ..burst }
    }

    /// Returns true if the budget of the current period pays for no more work.
    pub fn is_budget_spent(&self) -> bool {
        self.is_budget_spent
    }

    /// Returns the number of workers that were started so far.
    pub fn started(&self) -> u64 {
        self.next_worker
    }

    /// Returns the total of the workers' lifetimes, multiplied by their cores.
    pub fn core_time(&self) -> Span {
        self.core_time
    }

    /// Returns the reason for the end of the burst, once all workers have ended.
    pub fn end(&self) -> Option<BurstEnd> {
        self.end.filter(|_| self.workers.is_empty())
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        let passed = now - std::mem::replace(&mut self.counted_until, now);
        self.core_time += passed.saturating_mul(self.cores(self.workers.len()));
        match input {
            Input::Backlog(backlog) => self.on_backlog(now, backlog, effects),
            Input::Working(worker) => self.on_working(now, worker, false),
            Input::Delivered(worker) => self.on_working(now, worker, true),
            Input::Ended(worker) => self.on_ended(now, worker),
            Input::Deferred(worker, delay) => self.on_deferred(now, worker, delay),
            Input::Interrupt => drop(self.end.get_or_insert(BurstEnd::Interrupted)),
        }
        if self.end.is_some() {
            self.stop_all(effects);
        }
        debug_assert!(self.workers.len() <= self.policy.workers_max as usize);
    }

    fn on_backlog(&mut self, now: Time, backlog: Backlog, effects: &mut Vec<Effect>) {
        if self.policy.budget_period.is_some_and(|period| now - self.period.0 >= period) {
            (self.period, self.is_budget_spent) = ((now, self.core_time), false);
        }
        self.is_budget_spent |= !self.has_reserve();
        if self.is_budget_spent {
            self.end =
                self.end.or(self.policy.budget_period.is_none().then_some(BurstEnd::BudgetSpent));
            return self.stop_all(effects);
        }
        if backlog.thunks == 0 {
            self.last_dry = now;
            if now - self.last_work >= self.policy.idle_time {
                (self.failed_attempts, self.deferred_attempts) = (0, 0);
                self.stop_all(effects);
            }
            return;
        }
        self.last_work = now;
        // Members have not claimed before they have received the offer.
        let is_early = now - self.last_dry < limits::OFFER_INTERVAL;
        // Overlapping attempts would never leave the burst without workers.
        let is_last_attempt = self.failed_attempts >= ATTEMPTS_MAX
            && self.workers.values().all(|it| it.is_unproven())
            && !self.workers.is_empty();
        if is_early || is_last_attempt || now < self.backoff_until || self.end.is_some() {
            return;
        }
        let room = self.policy.workers_max as usize - self.workers.len();
        let count = (1..=room).take_while(|more| self.pays(backlog, *more)).count();
        let new = self.next_worker..self.next_worker + count as u64;
        self.next_worker = new.end;
        self.workers.extend(new.clone().map(|worker| (worker, Stage::Starting(now))));
        effects.extend((count > 0).then_some(Effect::Start(new)));
    }

    /// Returns true if the last one of `more` additional workers is worth its start.
    fn pays(&self, backlog: Backlog, more: usize) -> bool {
        let BurstPolicy { start_time, idle_time, is_priced, .. } = self.policy;
        let count = |is: fn(&Stage) -> bool| self.workers.values().filter(|it| is(it)).count();
        let slots = |workers| u64::from(backlog.slots) + self.cores(workers);
        let workers = count(|stage| *stage != Stage::Stopping) + more;
        if !self.can_afford(self.shortest_life().saturating_mul(self.cores(workers))) {
            return false;
        }
        // Without any slot, the work would wait forever.
        if slots(workers - 1) == 0 {
            return true;
        }
        let run_time = backlog.run_time.max(Span::from_ms(1));
        let done =
            start_time.saturating_mul(slots(count(|stage| matches!(stage, Stage::Working { .. }))));
        let left = backlog.thunks.saturating_sub(done.us() / run_time.us());
        let busy = run_time.saturating_mul(left) / slots(workers);
        let overhead = if is_priced { start_time + idle_time } else { start_time / 4 };
        left > slots(workers - 1) && busy >= overhead
    }

    fn on_working(&mut self, now: Time, worker: WorkerId, has_delivered: bool) {
        let Some(stage) = self.workers.get_mut(&worker).filter(|stage| stage.is_unproven()) else {
            return;
        };
        if let Stage::Starting(since) = std::mem::replace(stage, Stage::Working { has_delivered }) {
            self.policy.start_time = (self.policy.start_time + (now - since)) / 2;
        }
        if has_delivered {
            (self.failed_attempts, self.deferred_attempts) = (0, 0);
        }
    }

    fn on_ended(&mut self, now: Time, worker: WorkerId) {
        if !self.workers.remove(&worker).is_some_and(Stage::is_unproven) {
            return;
        }
        if worker >= self.first_untried {
            self.first_untried = self.next_worker;
            self.back_off(now + backoff(self.failed_attempts));
            self.failed_attempts += 1;
        }
        // A target that runs some workers is only at its limit.
        if self.failed_attempts >= ATTEMPTS_MAX && self.workers.is_empty() {
            self.end.get_or_insert(BurstEnd::Failed);
        }
    }

    /// Waits as after a failure, or longer if the target asks for it. A busy target never ends the burst.
    fn on_deferred(&mut self, now: Time, worker: WorkerId, delay: Span) {
        if self.workers.remove(&worker).is_none() {
            return;
        }
        self.back_off(now + delay);
        if worker >= self.first_untried {
            self.first_untried = self.next_worker;
            self.back_off(now + backoff(self.deferred_attempts));
            self.deferred_attempts = self.deferred_attempts.saturating_add(1);
        }
    }

    fn back_off(&mut self, until: Time) {
        self.backoff_until = self.backoff_until.max(until);
    }

    fn stop_all(&mut self, effects: &mut Vec<Effect>) {
        for (worker, stage) in &mut self.workers {
            if std::mem::replace(stage, Stage::Stopping) != Stage::Stopping {
                effects.push(Effect::Stop(*worker));
            }
        }
    }

    /// Returns the life of a worker that works for as long as it takes to start.
    fn shortest_life(&self) -> Span {
        self.policy.start_time.max(STOP_TIME).saturating_mul(2)
    }

    /// Returns true if the budget pays for stopping the workers, or for a new one if there are none.
    fn has_reserve(&self) -> bool {
        self.can_afford(match self.workers.len() {
            0 => self.shortest_life().saturating_mul(self.cores(1)),
            count => STOP_TIME.saturating_mul(self.cores(count)),
        })
    }

    fn can_afford(&self, core_time: Span) -> bool {
        self.policy
            .core_time_max
            .is_none_or(|max| self.core_time - self.period.1 + core_time <= max)
    }

    fn cores(&self, workers: usize) -> u64 {
        workers as u64 * u64::from(self.policy.slots)
    }
}

/// Returns the time to wait after an attempt that follows this many like it.
fn backoff(attempts: u32) -> Span {
    limits::BACKOFF_MIN.saturating_mul(1 << attempts.min(20)).min(limits::BACKOFF_MAX)
}
