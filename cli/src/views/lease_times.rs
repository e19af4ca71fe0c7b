//! Conversion of times that workers report to the clock of this process.
//!
//! A worker's clock runs at the same rate as ours, with an unknown offset. A lease arrives at the worker
//! after the node granted it, and ends there before the node receives its receipt. Each lease therefore
//! bounds the offset, and all leases of a member together bound it closely. The node of this machine has a
//! clock of its own too. Its offset follows from the report that arrived with the least delay.

use mesh_node::leasing::LeaseTimes;
use mesh_protocol::time::Span;
use mesh_protocol::wire::claim::Timeline;

/// Times of a completed lease, in microseconds. The type is wide enough for any value that a worker reports.
#[derive(Debug)]
pub(super) struct Lease {
    /// Arrival of the report, by our clock.
    reported: i128,
    /// Grant of the lease, by the node's clock, as the next two.
    granted: i128,
    received: i128,
    settled: i128,
    /// Times by the worker's clock.
    timeline: Timeline,
}

/// Offsets between clocks, in microseconds.
#[derive(Clone, Copy)]
pub(super) struct Clocks {
    /// Lead of the node's clock over ours.
    node: i128,
    /// Lead of the worker's clock over the node's, or `None` if its leases contradict each other.
    worker: Option<i128>,
}

/// Stages of a lease, in microseconds by our clock.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LeaseTimings {
    pub(super) granted: u64,
    pub(super) arrived: u64,
    pub(super) fetched: u64,
    pub(super) started: u64,
    pub(super) ended: u64,
    pub(super) settled: u64,
}

impl Lease {
    /// Creates a lease. `reported` is the time at which its report arrived, in microseconds by our clock.
    pub(super) fn new(reported: u64, times: LeaseTimes) -> Self {
        Self {
            reported: reported.into(),
            granted: times.granted.us().into(),
            received: times.received.us().into(),
            settled: times.settled.us().into(),
            timeline: times.timeline,
        }
    }

    /// Returns the earliest and the latest time at which the lease can have arrived at the worker.
    fn bounds(&self) -> (i128, i128) {
        (self.granted, self.received - i128::from(self.timeline.ended.us()))
    }

    /// Returns the stages of the lease by our clock.
    pub(super) fn times(&self, clocks: Clocks) -> LeaseTimings {
        let (first, last) = self.bounds();
        let reported = clocks.worker.map(|ahead| i128::from(self.timeline.arrived.us()) - ahead);
        // An impossible time is replaced by the middle of the possible ones.
        let arrived = reported
            .filter(|arrived| (first..=last).contains(arrived))
            .unwrap_or((first + last) / 2);
        let at = |time: i128| u64::try_from((time - clocks.node).max(0)).unwrap_or(u64::MAX);
        let after = |span: Span| at(arrived + i128::from(span.us()));
        LeaseTimings {
            granted: at(self.granted),
            arrived: at(arrived),
            fetched: after(self.timeline.fetched),
            started: after(self.timeline.started),
            ended: after(self.timeline.ended),
            settled: at(self.settled),
        }
    }
}

/// Returns the lead of the node's clock over ours, assuming that the fastest report took no time.
pub(super) fn node<'a>(leases: impl Iterator<Item = &'a Lease>) -> i128 {
    leases.map(|lease| lease.settled - lease.reported).max().unwrap_or(0)
}

impl Clocks {
    /// Computes the offsets from all leases of a member, as the middle of the possible range.
    pub(super) fn new<'a>(node: i128, leases: impl Iterator<Item = &'a Lease>) -> Self {
        let bounds = leases.map(|lease| {
            let (arrived, (first, last)) =
                (i128::from(lease.timeline.arrived.us()), lease.bounds());
            (arrived - last, arrived - first)
        });
        let bounds = bounds.reduce(|(a, b), (c, d)| (a.max(c), b.min(d)));
        let bounds = bounds.filter(|(least, most)| least <= most);
        Self { node, worker: bounds.map(|(least, most)| (least + most) / 2) }
    }
}

#[cfg(test)]
mod tests {
    use mesh_protocol::time::Time;

    use super::*;

    /// Lead of the node's clock over ours.
    const NODE: u64 = 1_000_000;

    /// Returns a lease that took `there` and `back` on the way, and ran for 10 in between.
    fn lease(granted: u64, there: u64, back: u64, clock: u64) -> Lease {
        let timeline = Timeline {
            arrived: Time::from_us(clock.saturating_add(granted + there)),
            fetched: Span::ZERO,
            started: Span::from_us(1),
            ended: Span::from_us(11),
        };
        let received = granted + there + 11 + back;
        let times = LeaseTimes {
            granted: Time::from_us(NODE + granted),
            received: Time::from_us(NODE + received),
            settled: Time::from_us(NODE + received + 5),
            timeline,
        };
        // Some reports arrive late.
        Lease::new(received + 5 + back - 2, times)
    }

    fn clocks(leases: &[Lease]) -> Clocks {
        Clocks::new(node(leases.iter()), leases.iter())
    }

    #[test]
    fn the_fastest_messages_determine_the_offset_of_clocks() {
        let leases = [lease(100, 40, 2, 9000), lease(200, 2, 70, 9000), lease(300, 30, 30, 9000)];
        let clocks = clocks(&leases);
        let arrived: Vec<_> = leases.iter().map(|lease| lease.times(clocks).arrived).collect();
        assert_eq!(
            arrived,
            [140, 202, 330],
            "two leases determine the offset up to 2 in each direction"
        );
        let times = leases[0].times(clocks);
        let expected = LeaseTimings {
            granted: 100,
            arrived: 140,
            fetched: 140,
            started: 141,
            ended: 151,
            settled: 158,
        };
        assert_eq!(times, expected);
    }

    #[test]
    fn a_single_lease_arrives_in_the_middle_of_the_possible_times() {
        let only = [lease(100, 42, 2, 7)];
        assert_eq!(only[0].times(clocks(&only)).arrived, 122);
    }

    #[test]
    fn an_impossible_time_of_a_worker_is_ignored() {
        let leases = [lease(100, 2, 2, 50), lease(200, 2, 2, u64::MAX)];
        assert_eq!(leases[1].times(clocks(&leases)).arrived, 202);
    }
}
