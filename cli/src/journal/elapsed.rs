//! Divides the elapsed time of a session into parts. Each moment belongs to the first [`Part`] that was in progress, so
//! that the parts add up to the whole.

use std::ops::{Add, Range};
use std::time::Instant;

use mesh_protocol::time::Span;
use serde::{Deserialize, Serialize};

/// Number of periods at which the past is settled, so that a long session needs no more memory.
const PERIODS_MAX: usize = 8192;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Part {
    Runs,
    Abandoned,
    Transfers,
    Planning,
    Waiting,
}

/// The parts of the elapsed time. docs/reference/report.md describes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Parts<T = Span> {
    pub(crate) runs: T,
    pub(crate) abandoned: T,
    pub(crate) transfers: T,
    pub(crate) planning: T,
    pub(crate) waiting: T,
    pub(crate) scripts: T,
}

impl<T> Parts<T> {
    fn of([runs, abandoned, transfers, planning, waiting, scripts]: [T; 6]) -> Self {
        Self { runs, abandoned, transfers, planning, waiting, scripts }
    }

    fn all(self) -> [T; 6] {
        [self.runs, self.abandoned, self.transfers, self.planning, self.waiting, self.scripts]
    }
}

impl Parts {
    /// Returns the parts in milliseconds, rounded so that they still add up.
    pub(crate) fn in_ms(self) -> Parts<u64> {
        let mut sum = Span::ZERO;
        Parts::of(self.all().map(|part| {
            let before = sum.ms();
            sum += part;
            sum.ms() - before
        }))
    }
}

impl Add for Parts<u64> {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self::of(std::array::from_fn(|at| self.all()[at].saturating_add(other.all()[at])))
    }
}

pub(super) struct Elapsed {
    began: Instant,
    /// Time up to which `totals` are final.
    settled: Span,
    totals: [Span; 6],
    periods: Vec<(Part, Range<Span>)>,
}

impl Elapsed {
    pub(super) fn new(began: Instant) -> Self {
        Self { began, settled: Span::ZERO, totals: Default::default(), periods: Vec::new() }
    }

    pub(super) fn add(&mut self, part: Part, period: Range<Instant>) {
        let [start, end] = [period.start, period.end].map(|at| self.offset(at));
        match self.periods.last_mut() {
            _ if start >= end => {}
            Some((last, known)) if *last == part && known.end == start => known.end = end,
            _ => self.periods.push((part, start..end)),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.periods.len() >= PERIODS_MAX
    }

    /// Assigns all time until now, and returns the totals.
    pub(super) fn settle(&mut self, now: Instant) -> Parts {
        let now = self.offset(now);
        let edges =
            self.periods.drain(..).flat_map(|(part, it)| [(it.start, part, 1), (it.end, part, -1)]);
        let mut edges = Vec::from_iter(edges.filter(|(at, ..)| *at < now));
        edges.sort_unstable();
        let mut open = [0; 5];
        for (at, part, change) in edges.into_iter().chain([(now, Part::Runs, 0)]) {
            self.totals[open.iter().position(|count| *count > 0).unwrap_or(open.len())] +=
                at - self.settled;
            self.settled = at;
            open[part as usize] += change;
        }
        debug_assert_eq!(self.totals.into_iter().sum::<Span>(), now);
        Parts::of(self.totals)
    }

    fn offset(&self, at: Instant) -> Span {
        Span::from(at.saturating_duration_since(self.began)).max(self.settled)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_protocol::random::Random;

    use super::*;

    #[test]
    fn each_moment_belongs_to_the_first_part_in_progress() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let parts = [Part::Runs, Part::Abandoned, Part::Transfers, Part::Planning, Part::Waiting];
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut elapsed = Elapsed::new(began);
            let mut moments = [parts.len(); 100];
            for _ in 0..random.below(12) {
                let [part, start, length] = [5, 100, 40].map(|bound| random.below(bound));
                elapsed.add(parts[part as usize], at(start)..at(start + length));
                let covered = moments.iter_mut().skip(start as usize).take(length as usize);
                covered.for_each(|it| *it = (*it).min(part as usize));
            }
            let expected =
                std::array::from_fn(|part| moments.iter().filter(|it| **it == part).count() as u64);
            assert_eq!(elapsed.settle(at(100)).in_ms(), Parts::of(expected), "seed {seed}");
        }
    }
}
