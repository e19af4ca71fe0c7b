//! History: the work of steps and the speed of machines, as earlier runs show them.
//!
//! A run shows only the quotient of the two. A step that runs on several machines, and similar steps, tell them apart:
//!
//! ```text
//!   ln(run time) = ln(work of the step) - ln(speed of the machine) + noise
//! ```
//!
//! Each logarithm has a normal distribution, and each run is one update of a Kalman filter without covariances. The
//! less certain of the two terms therefore explains more of a surprise. A step that has never run has the
//! distribution of its [kind](Kind).
//!
//! A machine also *claims* a speed, from a short benchmark. That is known before the first run, and has less noise than
//! many runs of unequal steps, so it counts until the runs contradict it. If claims miss often, the benchmark does not
//! resemble this requester's work, and all of them count less.
//!
//! Goals: estimates survive edits of the inputs and restarts of the node; memory is bounded. Non-goal: exact times.
//! Every decision that uses an estimate has to end well if it is wrong.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::estimate::Kind;
use crate::thunk::Thunk;
use crate::time::Span;

/// Variance of the speed of a machine that has run nothing: two of three are within a factor of two.
const UNKNOWN_SPEED: f32 = 0.5;

/// Variance of a claimed speed: a benchmark differs from real work by about a tenth.
const CLAIMED_SPEED: f32 = 0.01;

/// Number of standard deviations by which the runs of a machine must differ from its claim.
const CONTRADICTION: f32 = 2.0;

/// Number of runs elsewhere, for each known machine, after which those of a machine no longer contradict its claim.
const RETRY_RUNS: u64 = 32;

/// Variance that a machine gains with each run, so that its estimate follows a change.
const SPEED_DRIFT: f32 = 0.002;

/// Variance that a step gains between two runs, because its inputs are edited.
const WORK_DRIFT: f32 = 0.01;

/// Variance between equal runs on one machine: a tenth of their time.
const NOISE: f32 = 0.01;

/// Variation of a run time that does not depend on its length, in seconds: a sandbox, and messages.
const JITTER_S: f32 = 0.02;

/// Variance of a kind before it has runs, and the number of runs that this assumption is worth.
const UNKNOWN_KIND: (f32, u32) = (1.0, 2);

/// Factor on the variance of a kind when a first run of a step judges a machine. The kind is estimated from the same
/// runs as the speeds, so their errors are not independent.
const KIND_DOUBT: f32 = 1.5;

/// Number of recent runs over which a kind, and the error of claims, is averaged.
const KIND_WINDOW: u32 = 16;

/// Smallest ratio of two speeds that matters, as a logarithm: a quarter.
const SPEED_MARGIN: f32 = 0.22;

/// Number of standard deviations by which two speeds must differ beyond that.
const SIGNIFICANCE: f32 = 1.5;

/// Ratio of the speeds of two neighbouring classes, as a logarithm: a half.
const CLASS_WIDTH: f32 = 0.4;

/// Bound of all logarithms and variances. A week has the logarithm 13.3.
const MAGNITUDE_MAX: f32 = 32.0;

/// Identifies a step across edits of its inputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    kind: Kind,
    /// Its output if that has a type, and its command otherwise. Flags change more often than the time of a compile.
    key: Kind,
    /// Its whole command.
    call: Kind,
}

impl Step {
    /// Returns the step of a thunk whose kind is `kind`.
    pub fn of(thunk: &Thunk, kind: Kind) -> Self {
        let (spec, program) = (thunk.spec(), Kind::of(thunk));
        let function = &spec.function;
        let call = program.with((function.working_directory.as_str(), &function.arguments));
        let key = Kind::typed_output(thunk).map_or(call, |path| program.with(path.as_str()));
        Self { kind, key, call }
    }
}

/// Normal distribution of a logarithm.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Belief {
    mean: f32,
    variance: f32,
}

impl Belief {
    /// Applies an observation that exceeds its prediction by `surprise`. `total` is the variance of that prediction.
    fn updated(self, surprise: f32, total: f32) -> Self {
        let gain = self.variance / total;
        let mean = (self.mean + gain * surprise).clamp(-MAGNITUDE_MAX, MAGNITUDE_MAX);
        Self { mean, variance: self.variance * (1.0 - gain) }
    }

    fn widened(self, variance: f32) -> Self {
        Self { variance: (self.variance + variance).min(MAGNITUDE_MAX), ..self }
    }

    fn is_valid(self) -> bool {
        self.mean.abs() <= MAGNITUDE_MAX && (0.0..=MAGNITUDE_MAX).contains(&self.variance)
    }
}

/// Speed of one core of a machine, relative to the others.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Speed(Belief);

impl Default for Speed {
    fn default() -> Self {
        Self(Belief { mean: 0.0, variance: UNKNOWN_SPEED })
    }
}

impl Speed {
    /// Values that [`Speed::permille`] returns.
    pub const PERMILLE: RangeInclusive<u32> = 10..=100_000;

    /// Returns the speed in a machine's [capabilities](crate::wire::claim::Capabilities::with_speed).
    pub(crate) fn claimed(permille: u32) -> Self {
        let bounded = permille.clamp(*Self::PERMILLE.start(), *Self::PERMILLE.end());
        let mean = libm::logf(bounded as f32 / 1000.0);
        Self(Belief { mean, variance: CLAIMED_SPEED })
    }

    /// Returns a speed that is about this much higher.
    pub(crate) fn raised(self, percent: i32) -> Self {
        Self(Belief { mean: self.0.mean + percent as f32 / 100.0, ..self.0 })
    }

    /// Returns this speed, at most with the most likely value of the other one.
    pub(crate) fn min(self, other: Self) -> Self {
        Self(Belief { mean: self.0.mean.min(other.0.mean), ..self.0 })
    }

    /// Returns the most likely speed, in thousandths.
    pub fn permille(self) -> u64 {
        let (least, most) = Self::PERMILLE.into_inner();
        (libm::expf(self.0.mean) * 1000.0).round().clamp(least as f32, most as f32) as u64
    }

    /// Returns true if the difference matters, and chance does not explain it.
    pub fn exceeds(self, other: Self) -> bool {
        let doubt = libm::sqrtf(self.0.variance + other.0.variance);
        self.0.mean - other.0.mean > SPEED_MARGIN + SIGNIFICANCE * doubt
    }

    /// Returns true if the speed may be much lower than the other one.
    pub fn may_trail(self, other: Self) -> bool {
        let doubt = libm::sqrtf(self.0.variance + other.0.variance);
        other.0.mean - self.0.mean + doubt > CLASS_WIDTH
    }

    /// Returns a rank that machines of about the same speed share. It is zero for an unknown machine.
    pub fn class(self) -> i32 {
        let certain = (self.0.mean.abs() - libm::sqrtf(self.0.variance)).max(0.0);
        (certain.copysign(self.0.mean) / CLASS_WIDTH).round() as i32
    }

    /// Returns a number that sorts like the most likely speed.
    pub(crate) fn order(self) -> i32 {
        let magnitude = self.0.mean.abs().to_bits() as i32;
        if self.0.mean < 0.0 { -magnitude } else { magnitude }
    }

    /// Returns the estimate after a run of `work` whose time has the logarithm `observed`.
    fn after(self, work: Work, observed: f32) -> Self {
        let surprise = work.belief.mean - self.0.mean - observed;
        let doubt = if work.is_exact { 1.0 } else { KIND_DOUBT };
        let total = doubt * work.belief.variance + self.0.variance + noise_of(observed);
        // Kinds have long tails: a first run far beyond the others is a long step rather than a slow machine.
        let total =
            if work.is_exact { total } else { total.max((surprise / CONTRADICTION).powi(2)) };
        Self(self.0.updated(surprise, total).widened(SPEED_DRIFT))
    }
}

/// Expected work of a step.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Work {
    belief: Belief,
    /// True if the same command has run before. Otherwise, the estimate is that of similar steps.
    pub is_exact: bool,
}

impl Work {
    /// Returns the work of a step of an unknown kind.
    pub(crate) fn guess(time: Span) -> Self {
        let belief = Belief { mean: logarithm(time), variance: UNKNOWN_KIND.0 };
        Self { belief, is_exact: false }
    }

    /// Returns the work of a run that has ended.
    pub(crate) fn measured(took: Span, speed: Speed) -> Self {
        let belief = Belief { mean: logarithm(took) + speed.0.mean, variance: speed.0.variance };
        Self { belief, is_exact: true }
    }

    /// Returns the median run time on a machine.
    pub fn time_at(self, speed: Speed) -> Span {
        span_of(self.belief.mean - speed.0.mean)
    }

    /// Returns the run time on a machine that is exceeded once in forty runs.
    pub fn bound_at(self, speed: Speed) -> Span {
        let doubt = libm::sqrtf(self.belief.variance + speed.0.variance + NOISE);
        span_of(self.belief.mean - speed.0.mean + 2.0 * doubt)
    }

    /// Returns the work of a run that has lasted for `ran` on a machine, and has not ended. A run that is overdue is
    /// expected to last as much longer as it is overdue.
    pub fn after(self, ran: Span, speed: Speed) -> Self {
        let expected = self.time_at(speed);
        // The longer half of the runs of a kind lasts much longer than its median.
        let least = if self.is_exact { ran + (ran - expected) } else { ran + ran };
        let mean = self.belief.mean.max(logarithm(least) + speed.0.mean);
        Self { belief: Belief { mean, ..self.belief }, ..self }
    }
}

fn logarithm(time: Span) -> f32 {
    libm::logf(time.clamp(Span::from_ms(1), limits::RUN_TIME_MAX).us() as f32 / 1e6)
}

/// Returns the variance between equal runs whose time has this logarithm.
fn noise_of(logarithm: f32) -> f32 {
    (NOISE + (JITTER_S / libm::expf(logarithm)).powi(2)).min(MAGNITUDE_MAX)
}

fn span_of(logarithm: f32) -> Span {
    Span::from_us((libm::expf(logarithm) * 1e6) as u64).min(limits::RUN_TIME_MAX)
}

/// A map that forgets the half of its entries that were written least recently, when it exceeds `MAX`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Recent<K: Ord, V, const MAX: usize>(BTreeMap<K, (u64, V)>);

impl<K: Ord, V, const MAX: usize> Default for Recent<K, V, MAX> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, V: Copy, const MAX: usize> Recent<K, V, MAX> {
    fn get(&self, key: &K) -> Option<V> {
        self.0.get(key).map(|(_, value)| *value)
    }

    fn insert(&mut self, key: K, value: V, time: u64) {
        self.0.insert(key, (time, value));
        if self.0.len() > MAX {
            let mut times = Vec::from_iter(self.0.values().map(|(time, _)| *time));
            let median = *times.select_nth_unstable(MAX / 2).1;
            self.0.retain(|_, (time, _)| *time > median);
        }
    }

    fn is_valid(&self, is_valid: impl Fn(&V) -> bool) -> bool {
        self.0.len() <= MAX && self.0.values().all(|(_, value)| is_valid(value))
    }
}

/// Experience of one requester. A machine of `None` is its own.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Number of recorded runs.
    runs: u64,
    /// Work of each step, and the command with which it ran.
    steps: Recent<Kind, (Belief, Kind), { limits::STEPS_KEPT }>,
    /// Distribution of the work of each kind, and the number of runs that it stands for.
    kinds: Recent<Kind, (Belief, u32), { limits::KINDS_KEPT }>,
    machines: Recent<Option<PeerId>, Belief, { limits::SCORES_KEPT }>,
    /// Each claim repeats its speed, so these are not saved.
    #[serde(skip)]
    claims: Recent<Option<PeerId>, Speed, { limits::SCORES_KEPT }>,
    /// Variance by which claims have lately missed the observed speeds, beyond what chance explains.
    #[serde(skip)]
    claims_error: f32,
}

impl Message for History {
    const FORMAT: Format = Format { magic: *b"\x89MTIMES\x01", bytes_max: limits::HISTORY_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let is_valid = self.runs < u64::MAX / 2
            && self.steps.is_valid(|(work, _)| work.is_valid())
            && self.kinds.is_valid(|(work, runs)| work.is_valid() && *runs <= KIND_WINDOW)
            && self.machines.is_valid(|speed| speed.is_valid());
        codec::require(is_valid, "an estimate is out of range")
    }
}

impl History {
    /// Returns the number of runs that were ever recorded.
    pub fn runs(&self) -> u64 {
        self.runs
    }

    /// Returns the speed of a machine: mostly the one that it claims, unless its runs contradict that.
    pub fn speed(&self, machine: Option<PeerId>) -> Speed {
        let observed = self.observed(machine);
        let Some(Speed(claim)) = self.claims.get(&machine) else { return observed };
        let claim = claim.widened(self.claims_error);
        let (surprise, total) =
            (observed.0.mean - claim.mean, claim.variance + observed.0.variance);
        let is_credible = surprise.abs() <= CONTRADICTION * libm::sqrtf(total);
        if is_credible { Speed(claim.updated(surprise, total)) } else { observed }
    }

    /// Returns the speed of a machine as its runs show it. A claim is only where the estimate starts.
    pub(crate) fn observed(&self, machine: Option<PeerId>) -> Speed {
        let start = || {
            let mean = self.claims.get(&machine).map_or(0.0, |claim| claim.0.mean);
            Belief { mean, variance: UNKNOWN_SPEED }
        };
        // A machine that seems slow gets no run that could show otherwise, so its claim gets another chance.
        let patience = RETRY_RUNS * self.machines.0.len() as u64;
        let is_stale = |time: u64| {
            self.runs.saturating_sub(time) > patience && self.claims.get(&machine).is_some()
        };
        let known = self.machines.0.get(&machine).filter(|(time, _)| !is_stale(*time));
        Speed(known.map_or_else(start, |(_, speed)| *speed))
    }

    /// Records the speed that a machine claims, if it claims any.
    pub(crate) fn record_claim(&mut self, machine: Option<PeerId>, claim: Option<Speed>) {
        match claim {
            Some(claim) => self.claims.insert(machine, claim, self.runs),
            None => drop(self.claims.0.remove(&machine)),
        }
    }

    /// Returns the fastest other machine; among equals, the one that has worked last.
    pub fn fastest(&self) -> Option<PeerId> {
        let others = self.machines.0.iter().filter(|(machine, _)| machine.is_some());
        *others.max_by_key(|(_, (time, speed))| (Speed(*speed).class(), *time))?.0
    }

    /// Returns the work of a step if it has run before, with any flags.
    pub fn remembered(&self, step: Step) -> Option<Work> {
        let (belief, call) = self.steps.get(&step.key)?;
        Some(Work { belief: belief.widened(WORK_DRIFT), is_exact: call == step.call })
    }

    /// Returns the work of a typical step of the same kind.
    pub fn typical(&self, step: Step) -> Option<Work> {
        self.kinds.get(&step.kind).map(|(belief, _)| Work { belief, is_exact: false })
    }

    /// Returns the best estimate of a step's work; `None` if nothing like it has run.
    pub fn work(&self, step: Step) -> Option<Work> {
        self.remembered(step).or_else(|| self.typical(step))
    }

    /// Records a successful run.
    pub fn record(&mut self, step: Step, machine: Option<PeerId>, took: Span) {
        self.runs += 1;
        let observed = logarithm(took);
        let noise = noise_of(observed);
        let (believed, mut learnt) = (self.speed(machine), self.observed(machine));
        let (is_claimed, mut speed) = (believed != learnt, believed.0);
        let exact = self.remembered(step).filter(|it| it.is_exact);
        let work = match exact.or_else(|| self.typical(step)) {
            Some(work) => {
                let surprise = observed - (work.belief.mean - speed.mean);
                let total = work.belief.variance + speed.variance + noise;
                learnt = learnt.after(work, observed);
                // Works are measured by the claims, so that the two scales of speeds do not drift apart.
                speed = if is_claimed { speed } else { learnt.0 };
                work.belief.updated(surprise, total)
            }
            None => {
                let mean = (observed + speed.mean).clamp(-MAGNITUDE_MAX, MAGNITUDE_MAX);
                Belief { mean, variance: speed.variance }.widened(noise)
            }
        };
        if let Some(Speed(claim)) = self.claims.get(&machine) {
            let chance = CONTRADICTION.powi(2) * (learnt.0.variance + claim.variance);
            let error = ((learnt.0.mean - claim.mean).powi(2) - chance).max(0.0);
            self.claims_error += (error - self.claims_error) / KIND_WINDOW as f32;
        }
        self.machines.insert(machine, learnt.0, self.runs);
        self.steps.insert(step.key, (work, step.call), self.runs);
        self.record_kind(step.kind, (observed + speed.mean).clamp(-MAGNITUDE_MAX, MAGNITUDE_MAX));
        debug_assert!(work.is_valid() && speed.is_valid());
    }

    /// Records a run that says nothing about its machine, if nothing better is known about its step. The longest steps
    /// are the likeliest to be disturbed, and the most important to remember.
    pub(crate) fn record_disturbed(&mut self, step: Step, machine: Option<PeerId>, took: Span) {
        if self.remembered(step).is_none() {
            let Belief { mean, variance } = Work::measured(took, self.speed(machine)).belief;
            let work = Belief { mean: mean.clamp(-MAGNITUDE_MAX, MAGNITUDE_MAX), variance };
            self.steps.insert(step.key, (work.widened(UNKNOWN_KIND.0), step.kind), self.runs);
        }
    }

    /// Records that another copy has ended first, while this one had lasted for `ran`. Otherwise, the machines whose runs
    /// are always overtaken would never prove slow. The work of the step is left to the copy that has measured it.
    pub fn record_unfinished(&mut self, step: Step, machine: Option<PeerId>, ran: Span) {
        let speed = self.observed(machine);
        if let Some(work) = self.work(step).filter(|work| work.time_at(speed) < ran) {
            self.runs += 1;
            let observed = logarithm(work.after(ran, speed).time_at(speed));
            self.machines.insert(machine, speed.after(work, observed).0, self.runs);
        }
    }

    fn record_kind(&mut self, kind: Kind, work: f32) {
        let (variance, assumed) = UNKNOWN_KIND;
        let (known, runs) = self.kinds.get(&kind).unwrap_or((Belief { mean: work, variance }, 0));
        let (distance, runs) = (work - known.mean, (runs + 1).min(KIND_WINDOW));
        let spread = (distance * distance).min(MAGNITUDE_MAX);
        let belief = Belief {
            mean: known.mean + distance / runs as f32,
            variance: known.variance + (spread - known.variance) / (runs + assumed) as f32,
        };
        self.kinds.insert(kind, (belief, runs), self.runs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    fn step(number: u64) -> Step {
        let kind = Kind::new("/cc", Some("a.o"));
        Step { kind, key: kind.with(number), call: kind.with((number, "-O2")) }
    }

    fn machine(number: u64) -> Option<PeerId> {
        Some(PeerId([number as u8; 32]))
    }

    /// Returns the history of builds of 200 steps of 0.1 to 6.4 s, on random machines of these speeds.
    fn after_builds(seed: u64, builds: usize, speeds: &[u64]) -> (History, Vec<Span>) {
        let mut random = Random::new(seed);
        let works = Vec::from_iter((0..200).map(|_| Span::from_ms(100 << random.below(7))));
        let mut history = History::default();
        for (number, work) in (0..builds).flat_map(|_| (0..).zip(&works)) {
            let at = random.below(speeds.len() as u64);
            let took = work.saturating_mul(900 + random.below(200)) / (1000 * speeds[at as usize]);
            history.record(step(number), machine(at), took);
        }
        (history, works)
    }

    #[test]
    fn a_few_builds_tell_slow_machines_from_long_steps() {
        for seed in 0..20 {
            let (history, works) = after_builds(seed, 3, &[1, 1, 2, 4]);
            let [slow, same, double, fast] = [0, 1, 2, 3].map(|it| history.speed(machine(it)));
            assert!(fast.exceeds(slow) && double.exceeds(slow) && fast.exceeds(double), "{seed}");
            assert!(!slow.exceeds(same) && !same.exceeds(slow), "{seed}");
            assert!(fast.class() > double.class() && double.class() > slow.class(), "{seed}");
            let is_close = |(number, work): &(u64, &Span)| {
                let expected = history.work(step(*number)).unwrap().time_at(slow);
                (667..1500).contains(&expected.permille_of(**work))
            };
            assert!((0..).zip(&works).filter(is_close).count() >= 190, "{seed}");
        }
    }

    #[test]
    fn unequal_steps_rarely_make_an_equal_machine_look_slow() {
        let mut mistakes = 0;
        for seed in 0..20 {
            let (history, _) = after_builds(seed, 1, &[1; 8]);
            let speeds = Vec::from_iter((0..8).map(|it| history.speed(machine(it))));
            mistakes +=
                speeds.iter().flat_map(|a| speeds.iter().filter(|b| a.exceeds(**b))).count();
        }
        assert!(mistakes * 100 <= 20 * 8 * 7, "{mistakes} pairs, more than one in a hundred");
    }

    #[test]
    fn other_flags_keep_the_order_of_steps_and_blame_no_machine() {
        let (mut history, _) = after_builds(1, 3, &[1, 1]);
        let changed = Step { call: step(0).kind, ..step(0) };
        let [before, after] = [step(0), changed].map(|it| history.remembered(it).unwrap());
        assert_eq!((before.is_exact, after.is_exact), (true, false));
        assert_eq!(before.time_at(Speed::default()), after.time_at(Speed::default()));
        history.record(changed, machine(0), Span::from_s(60));
        assert!(!history.speed(machine(1)).exceeds(history.speed(machine(0))));
    }

    #[test]
    fn a_machine_whose_runs_never_end_first_proves_slow() {
        let mut history = History::default();
        for number in 0..8 {
            history.record(step(number), None, Span::from_s(1));
            history.record_unfinished(step(number), machine(1), Span::from_s(2));
            history.record_unfinished(step(number), machine(2), Span::from_ms(500));
        }
        assert!(history.speed(None).exceeds(history.speed(machine(1))));
        assert_eq!(history.speed(machine(2)), Speed::default());
    }

    #[test]
    fn claims_count_less_for_all_machines_if_those_of_some_are_wrong() {
        let weight_of_claim = |speeds: [u64; 4]| {
            let mut history = History::default();
            (0..4).for_each(|it| history.record_claim(machine(it), Some(Speed::claimed(1100))));
            for (number, at) in (0..40).flat_map(|number| (0..4).map(move |at| (number, at))) {
                history.record(step(number), machine(at), Span::from_s(12) / speeds[at as usize]);
            }
            history.record_claim(machine(4), Some(Speed::claimed(1100)));
            1.0 / history.speed(machine(4)).0.variance
        };
        assert!(weight_of_claim([1, 1, 1, 1]) > 5.0 * weight_of_claim([1, 2, 3, 4]));
    }

    #[test]
    fn a_machine_that_seemed_slow_gets_its_claim_back_after_many_runs_elsewhere() {
        let mut history = History::default();
        (0..2).for_each(|it| history.record_claim(machine(it), Some(Speed::claimed(1100))));
        for number in 0..8 {
            history.record(step(number), machine(0), Span::from_s(1));
            history.record(step(number), machine(1), Span::from_s(8));
        }
        assert!(history.speed(machine(0)).exceeds(history.speed(machine(1))));
        (0..=2 * RETRY_RUNS).for_each(|_| history.record(step(0), machine(0), Span::from_s(1)));
        assert_eq!(history.speed(machine(1)).permille(), 1100);
    }

    #[test]
    fn any_times_leave_a_bounded_history_that_can_be_saved() {
        let (mut history, mut random) = (History::default(), Random::new(3));
        for number in 0..limits::STEPS_KEPT as u64 + 10 {
            let took = Span::from_us(random.bits() >> random.below(64));
            history.record(step(number), machine(random.below(256)), took);
            if number + 1 == limits::STEPS_KEPT as u64 {
                assert_eq!(History::decode(&history.encode().unwrap()).unwrap(), history);
            }
        }
        assert!(history.remembered(step(0)).is_none());
        assert!(history.remembered(step(limits::STEPS_KEPT as u64)).is_some());
        history.machines.insert(None, Belief { mean: f32::NAN, variance: 0.0 }, 0);
        let bytes = codec::encode(History::FORMAT, &history).unwrap();
        assert!(History::decode(&bytes).is_err());
    }
}
