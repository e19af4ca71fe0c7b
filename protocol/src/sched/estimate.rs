//! Run times by [kind](Kind) of thunk.

use std::collections::BTreeMap;

use crate::limits;
pub use crate::thunk::Kind;
use crate::time::Span;

/// Moving averages of the run times of one kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RunTimeStats {
    /// Number of successful runs.
    pub runs: u64,
    /// Mean run time; recent runs have more weight.
    pub mean: Span,
    /// Mean deviation from it.
    pub deviation: Span,
}

impl RunTimeStats {
    fn record(&mut self, took: Span) {
        let towards = |from: Span, to: Span, share: u64| from - from / share + to / share;
        match self.runs {
            0 => (self.mean, self.deviation) = (took, took / 2),
            _ => {
                self.deviation = towards(self.deviation, self.mean.abs_diff(took), 4);
                self.mean = towards(self.mean, took, 8);
            }
        }
        self.runs += 1;
    }
}

/// Run times of all kinds, up to [`limits::KINDS_KEPT`]. Further kinds have none.
#[derive(Debug, Default)]
pub struct RunTimeTable(BTreeMap<Kind, RunTimeStats>);

impl RunTimeTable {
    /// Returns the run times of a kind.
    pub fn get(&self, kind: Kind) -> RunTimeStats {
        self.0.get(&kind).copied().unwrap_or_default()
    }

    /// Records one run of a kind.
    pub fn record(&mut self, kind: Kind, took: Span) {
        if let Some(times) = self.0.get_mut(&kind) {
            times.record(took);
        } else if self.0.len() < limits::KINDS_KEPT {
            self.0.entry(kind).or_default().record(took);
        }
    }

    /// Removes the run times of a kind.
    pub(crate) fn remove(&mut self, kind: Kind) {
        self.0.remove(&kind);
    }
}

/// Estimated run times for levels. Levels stay comparable, because all use the times of the last
/// [`Estimates::renew`].
///
/// A kind without runs counts as the longest known one, and as at least
/// [`limits::UNSEEN_RUN_TIME`]. So one thunk of it runs early, and its time is known from then on.
#[derive(Debug, Default)]
pub struct Estimates {
    seen: RunTimeTable,
    runs: u64,
    used: BTreeMap<Kind, Span>,
    used_runs: u64,
}

impl Estimates {
    /// Records the reported time of a run. Returns true if the estimates are outdated and should be
    /// renewed. That happens whenever the number of runs has doubled, so the number of renewals is
    /// logarithmic.
    pub fn record(&mut self, kind: Kind, took: Span) -> bool {
        self.seen.record(kind, took.min(limits::RUN_TIME_MAX));
        self.runs += 1;
        self.runs >= 2 * self.used_runs
    }

    /// Makes all recorded runs count from now on.
    pub fn renew(&mut self) {
        let seen = self.seen.0.iter();
        self.used = seen.map(|(kind, times)| (*kind, times.mean.max(Span::from_us(1)))).collect();
        self.used_runs = self.runs;
    }

    /// Returns the estimated time of a thunk. `None` stands for an unknown kind.
    pub fn estimate(&self, kind: Option<Kind>) -> Span {
        let known = kind.and_then(|kind| self.used.get(&kind).copied());
        known.unwrap_or_else(|| self.used.values().fold(limits::UNSEEN_RUN_TIME, |a, b| a.max(*b)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_kinds_count_as_long_and_estimates_change_only_when_renewed() {
        let [cc, ld] = ["/cc", "/ld"].map(|path| Kind::new(path, None));
        let mut estimates = Estimates::default();
        assert_eq!(estimates.estimate(Some(cc)), limits::UNSEEN_RUN_TIME);
        assert!(estimates.record(cc, Span::from_us(5)));
        assert_eq!(
            estimates.estimate(Some(cc)),
            limits::UNSEEN_RUN_TIME,
            "unchanged until renewed"
        );
        estimates.renew();
        assert_eq!(
            (estimates.estimate(Some(cc)), estimates.estimate(Some(ld))),
            (Span::from_us(5), limits::UNSEEN_RUN_TIME)
        );
        assert!(estimates.record(ld, limits::UNSEEN_RUN_TIME.saturating_mul(2)));
        estimates.renew();
        assert_eq!(
            estimates.estimate(None),
            limits::UNSEEN_RUN_TIME.saturating_mul(2),
            "as long as the longest kind"
        );
        let renewals = (2..1000).filter(|_| {
            let is_due = estimates.record(cc, Span::from_us(5));
            if is_due {
                estimates.renew();
            }
            is_due
        });
        assert_eq!(renewals.count(), 8, "4, 8, … 512");
    }

    #[test]
    fn outputs_of_one_type_are_of_one_kind() {
        let kind = |output| Kind::new("/cc", Some(output));
        assert_eq!(kind("a.o"), kind("b.cpp.o"));
        assert_ne!(kind("a.o"), Kind::new("/as", Some("a.o")));
        for linked in ["program", "libx.so", "libx.so.1"] {
            assert_ne!(kind(linked), kind("a.o"), "{linked}");
        }
        for untyped in ["part.001", "part.002", "test.parser"] {
            assert_eq!(kind(untyped), Kind::new("/cc", None), "{untyped}");
        }
    }

    #[test]
    fn an_impossible_run_time_is_capped() {
        let mut estimates = Estimates::default();
        let cc = Kind::new("/cc", None);
        estimates.record(cc, Span::MAX);
        estimates.renew();
        assert_eq!(estimates.estimate(Some(cc)), limits::RUN_TIME_MAX);
    }

    #[test]
    fn estimates_follow_recorded_times() {
        let mut kinds = RunTimeTable::default();
        let cc = Kind::new("/cc", None);
        assert_eq!(kinds.get(cc), RunTimeStats::default());
        for _ in 0..100 {
            kinds.record(cc, Span::from_s(1));
        }
        let steady = kinds.get(cc);
        assert!(
            steady.mean.abs_diff(Span::from_s(1)).us() < 100 && steady.deviation.us() < 100,
            "{steady:?}"
        );
        for _ in 0..100 {
            kinds.record(cc, Span::from_s(3));
        }
        assert!(kinds.get(cc).mean.abs_diff(Span::from_s(3)) < Span::from_ms(1));
    }

    #[test]
    fn the_number_of_kinds_is_bounded() {
        let mut kinds = RunTimeTable::default();
        for i in 0..2 * limits::KINDS_KEPT {
            kinds.record(Kind::new(&format!("/bin/{i}"), None), Span::from_us(1));
        }
        assert_eq!(kinds.0.len(), limits::KINDS_KEPT);
    }
}
