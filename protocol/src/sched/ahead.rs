//! Decides whether a build may run ahead of its steps.
//!
//! A call that is answered before its step has run lets the build find further steps. If that step
//! fails, the build is rolled back, and repeats everything that it did itself. The machine keeps an
//! account of both: the time that a rollback would repeat, and the time that running ahead saves. A
//! call waits while the first outweighs the second.
//!
//! Waiting beside free slots counts like time saved, because it shows what running ahead is worth.
//! The build therefore resumes once waiting has cost as much as a rollback is expected to (the
//! break-even rule for ski rental: Karlin, Manasse, Rudolph and Sleator, Algorithmica 1988).

use crate::time::{Span, Time};

/// A rollback is expected in one of this many builds.
const BUILDS_PER_ROLLBACK: u64 = 4;

/// Time after the first call during which calls wait, so that a quick error needs no rollback.
const CAUTION: Span = Span::from_ms(100);

/// Factor by which each rollback lengthens that time. One error often comes with others.
const CAUTION_GROWTH: u64 = 4;

/// Number of rollbacks after which all calls wait.
const ROLLBACKS_MAX: u32 = 3;

/// State of a build at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Activity {
    /// The build does more than wait for steps.
    pub is_working: bool,
    /// Number of unfinished steps.
    pub steps: u32,
    /// Number of slots for steps, on all machines.
    pub slots: u32,
    /// Number of steps that the build would run at once by itself.
    pub jobs: u32,
}

impl Activity {
    /// Returns the seconds that running ahead saves in each second, or would save.
    fn worth(self) -> u64 {
        // Even a single slot works while the build prepares the next step.
        let slots = self.slots.max(2);
        let has_free_slots = (1..slots).contains(&self.steps);
        self.steps.min(slots).saturating_sub(self.jobs).max(has_free_slots.into()).into()
    }
}

/// The account of one build, through all its passes.
#[derive(Clone, Debug)]
pub struct Ahead {
    updated: Time,
    activity: Activity,
    /// Time for which the build has worked.
    repeated: Span,
    /// Time that running ahead has saved in this pass, or would have saved.
    saved: Span,
    first_call: Option<Time>,
    rollbacks: u32,
}

impl Ahead {
    /// Opens the account of a build that starts now.
    pub fn new(now: Time, activity: Activity) -> Self {
        let (repeated, saved) = (Span::ZERO, Span::ZERO);
        Self { updated: now, activity, repeated, saved, first_call: None, rollbacks: 0 }
    }

    /// Returns the present state of the build.
    pub fn activity(&self) -> Activity {
        self.activity
    }

    /// Records the state of the build from now on.
    pub fn update(&mut self, now: Time, activity: Activity) {
        assert!(now >= self.updated, "time does not go back");
        let passed = now - self.updated;
        if self.activity.is_working {
            self.repeated += passed;
        }
        self.saved += passed.saturating_mul(self.activity.worth());
        (self.updated, self.activity) = (now, activity);
    }

    /// Returns the time after which a waiting call should ask again; zero if it may be answered early.
    pub fn patience(&mut self, now: Time) -> Span {
        self.update(now, self.activity);
        let waited = now - *self.first_call.get_or_insert(now);
        let caution = CAUTION.saturating_mul(CAUTION_GROWTH.saturating_pow(self.rollbacks));
        let expected_loss = self.repeated / BUILDS_PER_ROLLBACK;
        let debt = expected_loss.checked_sub(self.saved + CAUTION);
        debt.max(caution.checked_sub(waited)).unwrap_or(Span::ZERO)
    }

    /// Records that no rollback will repeat the work so far.
    pub fn checkpoint(&mut self, now: Time) {
        self.update(now, self.activity);
        (self.repeated, self.saved) = (Span::ZERO, Span::ZERO);
    }

    /// Records a rollback. Returns true if the next pass may run ahead again.
    pub fn roll_back(&mut self, now: Time) -> bool {
        self.update(now, self.activity);
        (self.saved, self.first_call) = (Span::ZERO, None);
        self.rollbacks = self.rollbacks.saturating_add(1);
        self.rollbacks < ROLLBACKS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    const WORKING: Activity = Activity { is_working: true, steps: 0, slots: 64, jobs: 1 };
    const WAITING: Activity = Activity { is_working: false, steps: 1, ..WORKING };

    fn at(ms: u64) -> Time {
        Time::ZERO + Span::from_ms(ms)
    }

    /// Returns the account of a build whose first call comes after this much work.
    fn after_work(ms: u64, then: Activity) -> Ahead {
        let mut ahead = Ahead::new(Time::ZERO, WORKING);
        ahead.update(at(ms), then);
        ahead
    }

    #[test]
    fn a_short_generator_costs_only_the_first_caution() {
        let mut ahead = after_work(300, WAITING);
        assert_eq!(ahead.patience(at(300)), CAUTION);
        assert_eq!(ahead.patience(at(400)), Span::ZERO);
    }

    #[test]
    fn a_build_resumes_when_waiting_has_cost_as_much_as_a_rollback_would() {
        let mut ahead = after_work(60_000, WAITING);
        assert_eq!(ahead.patience(at(60_000)), Span::from_ms(14_900));
        assert_eq!(ahead.patience(at(74_900)), Span::ZERO);
    }

    #[test]
    fn work_before_a_checkpoint_delays_no_call() {
        let mut ahead = after_work(60_000, WAITING);
        ahead.checkpoint(at(60_000));
        assert_eq!(ahead.patience(at(60_000)), CAUTION);
    }

    #[test]
    fn a_build_that_fills_its_slots_by_itself_risks_no_long_work() {
        let mut ahead = after_work(60_000, Activity { steps: 2, slots: 2, jobs: 2, ..WAITING });
        ahead.patience(at(60_000));
        assert_eq!(ahead.patience(at(3_600_000)), Span::from_ms(14_900));
    }

    #[test]
    fn time_saved_on_many_slots_pays_for_later_work() {
        let mut ahead = after_work(0, Activity { steps: 200, ..WAITING });
        ahead.patience(at(0));
        ahead.update(at(10_000), WORKING);
        assert_eq!(ahead.patience(at(2_000_000)), Span::ZERO);
        assert!(ahead.patience(at(3_000_000)) > Span::ZERO);
    }

    #[test]
    fn each_rollback_makes_a_build_more_cautious() {
        let mut ahead = after_work(0, WAITING);
        for caution_ms in [400, 1600] {
            assert!(ahead.roll_back(at(0)));
            assert_eq!(ahead.patience(at(0)), Span::from_ms(caution_ms));
        }
        assert!(!ahead.roll_back(at(0)));
    }

    /// A serial build alternates between work and calls whose steps never end.
    #[test]
    fn waiting_beside_free_slots_is_bounded_by_the_work_of_the_build() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let (mut ahead, mut now) = (Ahead::new(Time::ZERO, WORKING), Time::ZERO);
            let (mut worked, mut waited) = (Span::ZERO, Span::ZERO);
            for steps in 1..WORKING.slots {
                let longest = Span::from_ms(1 << random.below(20));
                let work = random.span_below(longest);
                (now, worked) = (now + work, worked + work);
                ahead.update(now, Activity { steps, ..WAITING });
                let patience = ahead.patience(now);
                (now, waited) = (now + patience, waited + patience);
                assert_eq!(ahead.patience(now), Span::ZERO, "seed {seed}");
                ahead.update(now, Activity { steps, ..WORKING });
            }
            assert!(waited <= worked / BUILDS_PER_ROLLBACK + CAUTION, "seed {seed}");
        }
    }
}
