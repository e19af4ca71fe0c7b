//! The pool as a user watches it: whose work runs on which member, from the [reports](Report) of members.
//!
//! Goals: each busy core counts once, although both of its ends report it; members that send no reports appear
//! through those of their requesters; a requester keeps its colour while the user watches. Non-goal: one consistent
//! moment. Reports have different ages.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use crate::peer::PeerId;
use crate::wire::activity::Report;

/// Number of requesters that keep their marks without having work: one for each letter.
const MARKS_KEPT: usize = 26;

/// Use of one member's cores.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Occupancy {
    /// Number of cores that are busy or offered.
    pub slots: u32,
    /// Number of busy cores by requester.
    pub busy: BTreeMap<PeerId, u32>,
}

impl Occupancy {
    /// Returns the number of busy cores.
    pub fn busy_cores(&self) -> u32 {
        self.busy.values().copied().fold(0, u32::saturating_add)
    }
}

/// Returns the occupancy of each member that has sent a report, or that a report names as a worker.
pub fn occupancies(reports: &BTreeMap<PeerId, Report>) -> BTreeMap<PeerId, Occupancy> {
    let mut all: BTreeMap<PeerId, Occupancy> = BTreeMap::new();
    for (member, report) in reports {
        all.insert(*member, Occupancy { slots: report.slots, busy: report.busy.clone() });
        for (worker, claim) in report.workers.iter().filter(|(it, _)| !reports.contains_key(it)) {
            let occupancy = all.entry(*worker).or_default();
            occupancy.slots = occupancy.slots.saturating_add(claim.slots);
            occupancy.busy.insert(*member, claim.cores.min(claim.slots));
        }
    }
    for occupancy in all.values_mut() {
        occupancy.busy.retain(|_, cores| *cores > 0);
        // The owner's own builds also use cores that others do not get.
        occupancy.slots = occupancy.slots.max(occupancy.busy_cores());
    }
    all
}

/// Small numbers for requesters, from which displays derive letters and colours.
#[derive(Debug)]
pub struct Marks(Vec<PeerId>);

impl Marks {
    /// Returns marks in which this machine has the number 0.
    pub fn new(own: PeerId) -> Self {
        Self(vec![own])
    }

    /// Returns a different number for each of the requesters that have work now.
    pub fn assign(&mut self, active: &[PeerId]) -> BTreeMap<PeerId, usize> {
        let mut marks = BTreeMap::new();
        for peer in active {
            let known = self.0.iter().position(|it| it == peer);
            let unused = || {
                let is_full = self.0.len() >= MARKS_KEPT;
                (1..self.0.len()).find(|at| is_full && !active.contains(&self.0[*at]))
            };
            let mark = known.or_else(unused).unwrap_or(self.0.len());
            match self.0.get_mut(mark) {
                Some(holder) => *holder = *peer,
                None => self.0.push(*peer),
            }
            marks.insert(*peer, mark);
        }
        debug_assert!(marks.iter().all(|(peer, mark)| self.0[*mark] == *peer), "a mark is shared");
        marks
    }
}
