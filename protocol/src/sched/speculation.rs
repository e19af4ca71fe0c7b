//! Speculation: decides which runs get a second copy on an idle slot, so that one slow machine does
//! not delay a build. The first copy to end counts.
//!
//! | name | runs that get a copy |
//! |---|---|
//! | `none` | none |
//! | `ours` | runs that starve, that another machine would finish sooner, or that take longer than usual ([`Stragglers`], the default) |
//! | `late` | the run with the most time left, among the slowest quarter; never on slow machines ([`Late`]) |
//! | `clone` | all runs of small batches, at once ([`Clones`]) |
//!
//! The lease machine applies the same rules to all policies: copies use only slots without ready
//! thunks, the copies of a thunk run on different machines, and a lease that has not started after
//! [`limits::START_TIMEOUT`] is late in any case. A thunk has at most two copies. Under `ours` it
//! gets another one when the newest has run [`limits::LEASE_COPY_PATIENCE`] times as long as the
//! others had before it.

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::sched::estimate::RunTimeStats;
use crate::time::Span;

/// Progress of one copy of a thunk. From it, a policy decides whether the thunk needs another copy.
#[derive(Clone, Copy, Debug)]
pub struct RunProgress {
    /// Time since the run started; `None` if the claimant has not reported its start.
    pub ran: Option<Span>,
    /// Run times of thunks of the same [kind](super::estimate::Kind).
    pub run_times: RunTimeStats,
    /// Relative speed of the machine, in thousandths.
    pub speed_permille: u64,
}

impl RunProgress {
    /// Returns an upper bound of the run's progress rate, in thousandths of the usual rate of its
    /// kind. Commands do not report progress. So a run on a slow machine is as slow as the machine,
    /// and a run that exceeds its usual time is slower than usual by at least that factor.
    pub fn rate_permille(&self) -> u64 {
        let ran = self.ran.unwrap_or_default();
        self.speed_permille.min(self.run_times.mean.permille_of(ran))
    }

    /// Returns the estimated time until the run ends, for the usual run time on such a machine. A
    /// run that has exceeded it is expected to continue for as long as it is overdue.
    pub fn time_left(&self) -> Span {
        let usual = self.run_times.mean.saturating_mul(1000) / self.speed_permille.max(1);
        usual.abs_diff(self.ran.unwrap_or_default())
    }
}

/// State of all runs of one requester.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Overview {
    /// Number of thunks in the current batch, including finished ones. A batch begins when a thunk
    /// becomes ready after there was nothing to run for [`limits::BATCH_PAUSE`].
    pub batch_thunks: u64,
    /// Number of cores that claimants would use at once.
    pub slots: u32,
    /// Number of thunks with a second copy.
    pub copies: u32,
    /// First quartile of the progress rates ([`RunProgress::rate_permille`]) of the batch's
    /// thunks, including finished ones.
    pub slow_rate_permille: u64,
    /// First quartile of the machines' speeds.
    pub slow_machine_permille: u64,
}

/// Decides which runs get a second copy.
pub trait Speculation: Send {
    /// Returns the urgency of a copy, the highest first; `None` if the run needs none. It is a
    /// duration, such as the time by which the run is overdue.
    fn urgency(&self, run: &RunProgress, all: &Overview) -> Option<Span>;

    /// Returns the time for which a run that has started stays late, or not late, if nothing
    /// happens. The lease machine does not examine it again before.
    fn steady_for(&self, run: &RunProgress) -> Span {
        let _ = run;
        Span::ZERO
    }

    /// Returns false if the policy reads neither speeds nor anything of the [`Overview`] but the size
    /// of the batch. The lease machine then leaves these at their defaults: they cost a lookup per run.
    fn compares_runs(&self) -> bool {
        true
    }

    /// Returns true if copies follow the progress that workers report and the speeds of machines, and share a budget.
    fn follows_progress(&self) -> bool {
        false
    }

    /// Returns the maximum number of thunks with copies at the same time.
    fn copies_max(&self, all: &Overview) -> u32 {
        let _ = all;
        u32::MAX
    }

    /// Returns the maximum number of copies of one thunk.
    fn copies_of_one(&self) -> usize {
        2
    }

    /// Returns true if a copy may run on a machine of this speed.
    fn takes(&self, speed_permille: u64, all: &Overview) -> bool {
        let _ = (speed_permille, all);
        true
    }

    /// Returns true if a batch of this many thunks must be checked after every lease. Other batches
    /// are checked a few times a second.
    fn is_eager(&self, batch_thunks: u64) -> bool {
        let _ = batch_thunks;
        false
    }
}

/// Never starts a second copy.
#[derive(Debug, Default)]
pub struct NoSpeculation;

impl Speculation for NoSpeculation {
    fn urgency(&self, _: &RunProgress, _: &Overview) -> Option<Span> {
        None
    }

    fn steady_for(&self, _: &RunProgress) -> Span {
        Span::MAX
    }

    fn compares_runs(&self) -> bool {
        false
    }
}

/// A run is late when it takes longer than the mean plus four mean deviations, and longer than one
/// and a quarter times the mean (the estimate of TCP's retransmission timer, RFC 6298). The most
/// overdue run first. A run of a kind of which few have ended is late after
/// [`limits::UNSEEN_RUN_TIME`] at the earliest, so that a worker that never answers does not delay a
/// build forever. It may just be long, so its copy runs only as long as the budget allows.
#[derive(Debug, Default)]
pub struct Stragglers;

impl Stragglers {
    /// Returns the run time after which a run is late.
    fn late_after(run_times: &RunTimeStats) -> Span {
        let RunTimeStats { runs, mean, deviation } = *run_times;
        if runs < limits::KIND_RUNS_MIN {
            return mean.saturating_mul(4).max(limits::UNSEEN_RUN_TIME);
        }
        let usual = mean + deviation.saturating_mul(4);
        usual.max(mean + mean / 4).max(limits::LATE_RUN_TIME_MIN)
    }
}

impl Speculation for Stragglers {
    fn urgency(&self, run: &RunProgress, _: &Overview) -> Option<Span> {
        run.ran?.checked_sub(Self::late_after(&run.run_times))
    }

    fn steady_for(&self, run: &RunProgress) -> Span {
        let late_after = Self::late_after(&run.run_times);
        late_after.checked_sub(run.ran.unwrap_or_default()).unwrap_or(Span::MAX)
    }

    fn copies_of_one(&self) -> usize {
        limits::LEASE_COPIES
    }

    fn follows_progress(&self) -> bool {
        true
    }

    fn compares_runs(&self) -> bool {
        false
    }
}

/// LATE, "longest approximate time to end" (Zaharia, Konwinski, Joseph, Katz, Stoica: "Improving
/// MapReduce performance in heterogeneous environments", OSDI 2008). Of the runs that progress more
/// slowly than three quarters of the batch, it copies the one with the most time left, on a machine
/// that is not among the slowest quarter. Copies use at most a tenth of the slots at the same time.
///
/// The original policy asks tasks for their progress. Commands do not report it, so time left and
/// progress are estimates ([`RunProgress::time_left`], [`RunProgress::rate_permille`]), for kinds
/// with some finished runs.
#[derive(Debug, Default)]
pub struct Late;

impl Speculation for Late {
    fn urgency(&self, run: &RunProgress, all: &Overview) -> Option<Span> {
        let is_young = run.ran? < limits::LATE_RUN_TIME_MIN;
        let is_known = run.run_times.runs >= limits::KIND_RUNS_MIN;
        let is_slow = run.rate_permille() < all.slow_rate_permille;
        (is_known && is_slow && !is_young).then(|| run.time_left())
    }

    fn copies_max(&self, all: &Overview) -> u32 {
        (all.slots / limits::LATE_SLOTS_PER_COPY).max(1)
    }

    fn takes(&self, speed_permille: u64, all: &Overview) -> bool {
        speed_permille >= all.slow_machine_permille
    }
}

/// Starts every run of a batch with at most [`limits::CLONED_BATCH_MAX`] thunks twice, without
/// waiting for it to be late. A small batch ends with the slowest of its few runs, and nobody knows
/// which one that is until it is too late (Dolly: Ananthanarayanan, Ghodsi, Shenker, Stoica:
/// "Effective straggler mitigation: attack of the clones", NSDI 2013).
///
/// Dolly may spend 5 % of a cluster on clones, and starts as many per task as make a straggler
/// unlikely. This policy starts one clone of each run, and only on idle slots. The size of a batch
/// is the number of thunks known so far, so the first few runs of a large batch may be cloned while
/// slots are idle.
#[derive(Debug, Default)]
pub struct Clones;

impl Speculation for Clones {
    fn urgency(&self, run: &RunProgress, all: &Overview) -> Option<Span> {
        self.is_eager(all.batch_thunks).then(|| run.ran.unwrap_or_default())
    }

    fn is_eager(&self, batch_thunks: u64) -> bool {
        batch_thunks <= limits::CLONED_BATCH_MAX
    }
}

/// Speculation policies by [name](super::policy_name).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SpeculationName {
    /// [`NoSpeculation`].
    None,
    /// [`Stragglers`].
    #[default]
    Ours,
    /// [`Late`].
    Late,
    /// [`Clones`].
    Clone,
}

impl SpeculationName {
    /// Returns the policy of this name.
    pub fn make(self) -> Box<dyn Speculation> {
        match self {
            Self::None => Box::new(NoSpeculation),
            Self::Ours => Box::new(Stragglers),
            Self::Late => Box::new(Late),
            Self::Clone => Box::new(Clones),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Span = Span::from_s(1);
    const MICROSECOND: Span = Span::from_us(1);

    fn run(ran: Span, run_times: RunTimeStats) -> RunProgress {
        RunProgress { ran: Some(ran), run_times, speed_permille: 1000 }
    }

    fn kind(runs: u64, mean: Span, deviation: Span) -> RunTimeStats {
        RunTimeStats { runs, mean, deviation }
    }

    #[test]
    fn a_run_is_late_far_beyond_the_usual_time_of_a_known_kind() {
        let after = |run_times| Stragglers::late_after(&run_times);
        assert_eq!(after(kind(4, MICROSECOND, MICROSECOND)), limits::UNSEEN_RUN_TIME);
        assert_eq!(
            after(kind(1, limits::UNSEEN_RUN_TIME, MICROSECOND)),
            limits::UNSEEN_RUN_TIME.saturating_mul(4)
        );
        assert_eq!(after(kind(5, Span::from_s(10), Span::ZERO)), Span::from_ms(12_500));
        assert_eq!(after(kind(5, Span::from_s(10), Span::from_s(5))), Span::from_s(30));
        assert_eq!(after(kind(5, Span::from_us(10), MICROSECOND)), SECOND);
        let all = Overview::default();
        let steady = kind(5, Span::from_s(10), Span::ZERO);
        assert_eq!(
            Stragglers.urgency(&run(Span::from_ms(12_500) - MICROSECOND, steady), &all),
            None
        );
        assert_eq!(
            Stragglers.urgency(&run(Span::from_s(17), steady), &all),
            Some(Span::from_ms(4_500))
        );
        assert_eq!(NoSpeculation.urgency(&run(Span::from_s(17), steady), &all), None);
    }

    #[test]
    fn late_copies_the_slow_run_with_the_most_time_left() {
        let all = Overview {
            slots: 40,
            slow_rate_permille: 900,
            slow_machine_permille: 700,
            ..Overview::default()
        };
        let usual = kind(5, Span::from_s(10), SECOND);
        let on =
            |speed_permille, ran| RunProgress { ran: Some(ran), run_times: usual, speed_permille };
        let urgency = |speed, ran| Late.urgency(&on(speed, ran), &all);
        // A slow machine needs 20 s for a thunk that usually takes 10 s, which is detected before
        // it is overdue.
        assert_eq!(urgency(500, Span::from_s(5)), Some(Span::from_s(15)));
        assert_eq!(urgency(500, SECOND - MICROSECOND), None);
        assert_eq!(urgency(900, Span::from_s(5)), None);
        // On a machine of usual speed, a run is detected when it is overdue.
        assert_eq!(urgency(1000, Span::from_s(11)), None);
        assert_eq!(urgency(1000, Span::from_s(14)), Some(Span::from_s(4)));
        let unknown = RunProgress {
            run_times: kind(4, Span::from_s(10), SECOND),
            ..on(500, Span::from_s(5))
        };
        assert_eq!(Late.urgency(&unknown, &all), None);
        assert_eq!(Late.urgency(&RunProgress { ran: None, ..on(500, Span::ZERO) }, &all), None);

        assert_eq!(Late.copies_max(&all), 4);
        assert_eq!(Late.copies_max(&Overview { slots: 3, ..all }), 1);
        assert!(Late.takes(700, &all) && !Late.takes(699, &all));
    }

    #[test]
    fn small_batches_are_cloned_at_once() {
        let all = |batch_thunks| Overview { batch_thunks, ..Overview::default() };
        let fresh = RunProgress { ran: None, ..run(Span::ZERO, RunTimeStats::default()) };
        assert_eq!(Clones.urgency(&fresh, &all(limits::CLONED_BATCH_MAX)), Some(Span::ZERO));
        assert_eq!(Clones.urgency(&fresh, &all(limits::CLONED_BATCH_MAX + 1)), None);
        assert!(Clones.is_eager(1) && !Clones.is_eager(limits::CLONED_BATCH_MAX + 1));
    }
}
