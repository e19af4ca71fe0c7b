//! Idle priority for guests that the kernel does not give it to. Such a guest is stopped while it shares a busy core
//! with the owner and has no other core to go to. It continues when one of its cores has idle time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::proc::CoreTicks;

/// Share of a core from which the owner counts as using it, in thousandths.
const OWNER_PERMILLE: u32 = 200;

/// Idle share from which a core has room for a guest, in thousandths.
const SPARE_PERMILLE: u32 = 250;

/// Time after which the guest that has been stopped longest continues anyway, so that it takes turns with others. If
/// it is stopped again by the next measurement, the owner loses about 1 % of one core.
const TURN: Duration = Duration::from_secs(15);

/// Use of one core between two measurements, in thousandths.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct CoreUse {
    /// Time in user mode at normal priority. That of guests counts as `nice`.
    owner: u32,
    idle: u32,
}

impl CoreUse {
    /// Returns true if the owner uses the core, and may have had to wait for it.
    pub(super) fn is_crowded(&self) -> bool {
        self.owner >= OWNER_PERMILLE && !self.is_spare()
    }

    fn is_spare(&self) -> bool {
        self.idle >= SPARE_PERMILLE
    }
}

/// Ticks of each core: in user mode at normal priority, idle, and in all.
type Ticks = BTreeMap<usize, [u64; 3]>;

/// Measures the use of each core.
pub(super) struct CoreMeter(Ticks);

impl CoreMeter {
    pub(super) fn new() -> Self {
        Self(by_core(CoreTicks::read()))
    }

    /// Returns the use since the last call, by the number of the core.
    pub(super) fn measure(&mut self) -> Vec<CoreUse> {
        let before = std::mem::replace(self, Self::new());
        difference(&before.0, &self.0)
    }
}

fn by_core(lines: Vec<CoreTicks>) -> Ticks {
    lines.into_iter().filter_map(|it| Some((it.core?, [it.user, it.idle, it.all]))).collect()
}

fn difference(before: &Ticks, after: &Ticks) -> Vec<CoreUse> {
    let core = |number| {
        let (before, after) = (before.get(&number)?, after.get(&number)?);
        let [owner, idle, all] = std::array::from_fn(|at| after[at].saturating_sub(before[at]));
        let permille = |part: u64| Some((part * 1000).checked_div(all)?.min(1000) as u32);
        Some(CoreUse { owner: permille(owner)?, idle: permille(idle)? })
    };
    let count = after.last_key_value().map_or(0, |(last, _)| last + 1);
    (0..count).map(|number| core(number).unwrap_or_default()).collect()
}

/// The threads of one job that run or wait for a core.
#[derive(Clone, Debug, Default)]
pub(super) struct Guest {
    /// True if the kernel gives the job more than idle priority.
    pub(super) has_weight: bool,
    /// The core of each thread, and the cores that it may use.
    pub(super) threads: Vec<(usize, BTreeSet<usize>)>,
}

/// Decides which guests are stopped. Has no side effects.
#[derive(Debug, Default)]
pub(super) struct Crowding {
    /// Stopped jobs, the longest stopped first, with the cores that they may use.
    stopped: Vec<(u64, BTreeSet<usize>)>,
    /// Time for which no stopped job has continued.
    waited: Duration,
    lost: BTreeMap<u64, Duration>,
}

impl Crowding {
    /// Applies a measurement of the last `passed`. Returns the jobs that have to stop or to continue.
    pub(super) fn update(
        &mut self,
        passed: Duration,
        cores: &[CoreUse],
        guests: &BTreeMap<u64, Guest>,
    ) -> Vec<u64> {
        let mut spare: BTreeSet<usize> =
            (0..cores.len()).filter(|core| cores[*core].is_spare()).collect();
        let mut stopping = Vec::new();
        for (id, guest) in guests {
            let crowded = guest.threads.iter().filter_map(|(core, allowed)| {
                Some((cores.get(*core).filter(|it| it.is_crowded())?.owner, allowed))
            });
            let cornered = crowded.filter(|(_, allowed)| allowed.is_disjoint(&spare));
            let Some((owner, allowed)) = cornered.max().filter(|_| !self.is_stopped(*id)) else {
                continue;
            };
            *self.lost.entry(*id).or_default() += passed * owner / 1000;
            if guest.has_weight {
                stopping.push((*id, allowed.clone()));
            }
        }
        self.waited = if self.stopped.is_empty() { Duration::ZERO } else { self.waited + passed };
        let mut has_turn = self.waited >= TURN;
        let mut changed = Vec::new();
        self.stopped.retain(|(id, allowed)| {
            let has_core = allowed.iter().any(|core| spare.remove(core));
            let continues = std::mem::take(&mut has_turn) || has_core;
            changed.extend(continues.then_some(*id));
            !continues
        });
        if !changed.is_empty() {
            self.waited = Duration::ZERO;
        }
        changed.extend(stopping.iter().map(|(id, _)| *id));
        self.stopped.extend(stopping);
        changed
    }

    pub(super) fn is_stopped(&self, job: u64) -> bool {
        self.stopped.iter().any(|(id, _)| *id == job)
    }

    /// Returns the time for which a job has waited for the owner's processes, and resets it.
    pub(super) fn take_lost_time(&mut self, job: u64) -> Duration {
        self.lost.remove(&job).unwrap_or_default()
    }

    /// Removes a job that has ended.
    pub(super) fn remove(&mut self, job: u64) {
        self.stopped.retain(|(id, _)| *id != job);
        self.lost.remove(&job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(250);
    const SHARED: CoreUse = CoreUse { owner: 500, idle: 0 };
    const OWNED: CoreUse = CoreUse { owner: 1000, idle: 0 };
    const LENT: CoreUse = CoreUse { owner: 0, idle: 0 };
    const IDLE: CoreUse = CoreUse { owner: 0, idle: 1000 };

    /// Returns jobs with one thread each, on these cores.
    fn guests(cores: &[usize], allowed: &[usize], has_weight: bool) -> BTreeMap<u64, Guest> {
        let allowed = BTreeSet::from_iter(allowed.iter().copied());
        let guest = |core: &usize| Guest { has_weight, threads: vec![(*core, allowed.clone())] };
        (0..).zip(cores.iter().map(guest)).collect()
    }

    #[test]
    fn the_use_of_each_core_follows_from_two_readings() {
        let parse = |text| by_core(CoreTicks::parse(text));
        let before = parse("cpu  9 9 9 9 9\ncpu0 10 0 0 10 0 0 0 0 0 0\ncpu2 0 0 0 0 0\nintr 1\n");
        let after = parse("cpu0 20 10 0 10 0 0 0 0 7 0\ncpu2 0 0 0 15 5\n");
        assert_eq!(difference(&before, &after), [SHARED, CoreUse::default(), IDLE]);
    }

    #[test]
    fn only_the_guest_on_the_core_of_the_owner_stops() {
        let (mut crowding, guests) = (Crowding::default(), guests(&[0, 1], &[0, 1], true));
        assert_eq!(crowding.update(STEP, &[SHARED, LENT], &guests), [0]);
        assert!(crowding.update(STEP, &[OWNED, LENT], &guests).is_empty());
        assert!(crowding.is_stopped(0) && !crowding.is_stopped(1));
        assert_eq!(crowding.update(STEP, &[OWNED, IDLE], &BTreeMap::new()), [0]);
        assert!(!crowding.is_stopped(0));
    }

    #[test]
    fn an_idle_core_helps_only_a_guest_that_may_use_it() {
        let mut crowding = Crowding::default();
        assert!(crowding.update(STEP, &[SHARED, IDLE], &guests(&[0], &[0, 1], true)).is_empty());
        assert_eq!(crowding.update(STEP, &[SHARED, IDLE], &guests(&[0, 0], &[0], true)), [0, 1]);
        assert!(crowding.update(STEP, &[OWNED, IDLE], &BTreeMap::new()).is_empty());
        assert_eq!(crowding.update(STEP, &[IDLE, IDLE], &BTreeMap::new()), [0], "one for a core");
    }

    #[test]
    fn stopped_guests_take_turns() {
        let mut crowding = Crowding::default();
        crowding.update(STEP, &[SHARED], &guests(&[0, 0], &[0], true));
        assert_eq!(crowding.update(TURN, &[OWNED], &BTreeMap::new()), [0]);
        assert_eq!(crowding.update(STEP, &[SHARED], &guests(&[0], &[0], true)), [0]);
        assert_eq!(crowding.update(TURN, &[OWNED], &BTreeMap::new()), [1]);
    }

    #[test]
    fn a_guest_with_idle_priority_loses_time_and_is_not_stopped() {
        let mut crowding = Crowding::default();
        assert!(crowding.update(STEP, &[OWNED], &guests(&[0], &[0], false)).is_empty());
        assert_eq!(crowding.take_lost_time(0), STEP);
        assert_eq!(crowding.take_lost_time(0), Duration::ZERO);
    }
}
