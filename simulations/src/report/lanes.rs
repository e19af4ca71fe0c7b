//! Assignment of tasks to the cores of their hosts. Records do not contain the core, and any free
//! one fits.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::kernel::SimTime;
use crate::simulation::TaskRecord;

/// Cores of a host or of a platform, over time.
pub(super) struct Lanes {
    /// End of each free range, by its start.
    free: BTreeMap<u32, u32>,
    /// End of each occupied range, by the time at which it becomes free and its start.
    busy: BTreeMap<(SimTime, u32), u32>,
}

impl Lanes {
    pub(super) fn new() -> Self {
        Self { free: BTreeMap::from([(0, u32::MAX)]), busy: BTreeMap::new() }
    }

    /// Occupies the lowest free lanes for a period. Periods must come in the order of their starts.
    pub(super) fn occupy(
        &mut self,
        (from, to): (SimTime, SimTime),
        mut cores: u32,
    ) -> Vec<Range<u32>> {
        while let Some(entry) = self.busy.first_entry().filter(|entry| entry.key().0 <= from) {
            let ((_, start), end) = entry.remove_entry();
            self.free.insert(start, end);
        }
        let mut taken = Vec::new();
        while cores > 0
            && let Some((start, mut end)) = self.free.pop_first()
        {
            while let Some(further) = self.free.remove(&end) {
                end = further;
            }
            let used = end.min(start.saturating_add(cores));
            self.free.extend((used < end).then_some((used, end)));
            self.busy.insert((to.max(from), start), used);
            taken.push(start..used);
            cores -= used - start;
        }
        taken
    }
}

/// Calls `visit` with the position of each record and its lanes on its host, which count from 0.
pub(super) fn assign(
    records: &[TaskRecord],
    cores: impl Fn(usize) -> u32,
    mut visit: impl FnMut(usize, Vec<Range<u32>>),
) {
    let mut order: Vec<usize> = (0..records.len()).collect();
    order.sort_by_key(|&at| (records[at].host, records[at].started, at));
    for of_host in order.chunk_by(|a, b| records[*a].host == records[*b].host) {
        let mut lanes = Lanes::new();
        for &at in of_host {
            visit(at, lanes.occupy((records[at].started, records[at].finished), cores(at)));
        }
    }
}

/// Returns a row for each task on its host, from 0. Tasks in one row do not overlap.
pub(super) fn lanes(records: &[TaskRecord]) -> Vec<u32> {
    let mut rows = vec![0; records.len()];
    assign(records, |_| 1, |at, lanes| rows[at] = lanes[0].start);
    rows
}

#[cfg(test)]
impl TaskRecord {
    /// Creates the record of an execution between two times, in seconds.
    pub(super) fn span(host: u32, from: f64, to: f64) -> Self {
        let at = SimTime::from_seconds;
        Self {
            host: crate::platform::HostId(host),
            started: at(from),
            finished: at(to),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_of_a_row_do_not_overlap() {
        let record = TaskRecord::span;
        let records = [
            record(1, 0.0, 4.0),
            record(0, 0.0, 2.0),
            record(1, 1.0, 2.0),
            record(1, 2.0, 3.0),
            record(1, 2.5, 5.0),
            record(1, 4.0, 5.0),
        ];
        assert_eq!(lanes(&records), [0, 0, 1, 1, 2, 0]);
    }

    #[test]
    fn a_wide_task_fills_the_gaps_between_others() {
        let records = [(0.0, 1.0), (0.0, 9.0), (0.0, 1.0), (0.0, 1.0), (1.0, 2.0)]
            .map(|(from, to)| TaskRecord::span(0, from, to));
        let mut last = Vec::new();
        assign(&records, |at| [2, 1, 1, 1, 5][at], |_, lanes| last = lanes);
        assert_eq!(last, [0..2, 3..6]);
    }
}
