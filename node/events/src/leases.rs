//! Reports of a node on its leases. Their encoding is part of the released messages between a command and its node.

use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::Timeline;
use serde::{Deserialize, Serialize};

/// Events of a build's thunks in the mesh, for reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeaseUpdate {
    /// A thunk succeeded.
    Ran {
        /// Name of the thunk.
        thunk: ThunkName,
        /// Member that ran it; `None` is this machine.
        at: Option<PeerId>,
        /// Run time.
        busy: Span,
        /// Times of the lease, if another member ran it.
        trip: Option<LeaseTimes>,
    },
    /// A lease ended without a result, and the thunk was requeued.
    PutBack {
        /// Name of the thunk.
        thunk: ThunkName,
        /// Member that had the lease; `None` is this machine.
        at: Option<PeerId>,
        /// Reason for people.
        reason: String,
    },
    /// A run was late, and a second copy started.
    Speculated(ThunkName),
    /// A copy was not needed, and ran for this long.
    Wasted(ThunkName, Span),
    /// A remote result was audited on this machine.
    Checked(ThunkName),
    /// Another member received a lease. It starts the thunk when it has the inputs.
    Leased(ThunkName, PeerId),
}

/// Times of a lease that another member ran, by the clock of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseTimes {
    /// The lease was granted.
    pub granted: Time,
    /// The receipt arrived.
    pub received: Time,
    /// The outputs were fetched.
    pub settled: Time,
    /// Times at the worker, as it reports them.
    pub timeline: Timeline,
}

impl LeaseTimes {
    /// Returns the time that the lease spent in transfers: on its way, fetching its inputs, and
    /// returning its receipt and outputs.
    pub fn transfer_time(&self) -> Span {
        (self.settled - self.granted) - (self.timeline.ended - self.timeline.fetched)
    }

    /// Clamps the times that a worker reports to the period between lease and receipt, because a
    /// worker may report anything.
    pub fn new([granted, received, settled]: [Time; 3], reported: Timeline) -> Self {
        let ended = reported.ended.min(received - granted);
        let started = reported.started.min(ended);
        let fetched = reported.fetched.min(started);
        let timeline = Timeline { fetched, started, ended, ..reported };
        Self { granted, received, settled, timeline }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workers_times_are_clamped_to_the_duration_of_its_lease() {
        let timeline = |fetched, started, ended| Timeline {
            arrived: Time::from_us(7),
            fetched: Span::from_us(fetched),
            started: Span::from_us(started),
            ended: Span::from_us(ended),
        };
        for (reported, accepted) in [
            (timeline(1, 2, 3), timeline(1, 2, 3)),
            (timeline(0, 0, 0), timeline(0, 0, 0)),
            (timeline(7, 6, 5), timeline(5, 5, 5)),
            (timeline(u64::MAX, 40, u64::MAX), timeline(40, 40, 100)),
        ] {
            let times = [200, 300, 309].map(Time::from_us);
            assert_eq!(LeaseTimes::new(times, reported).timeline, accepted);
        }
    }
}
