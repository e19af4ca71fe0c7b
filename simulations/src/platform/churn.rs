//! Availability of hosts: outages, and times at which owners use their hosts.

use std::sync::Arc;

use super::{HostId, Profile};
use crate::kernel::{Distribution, RandomStream, SimDuration, SimTime};

/// End of an outage that never ends: later than any horizon.
pub(super) const NEVER: SimTime = SimTime::from_ns(u64::MAX / 2);

/// Model of the outages of a group's hosts. A host loses its running tasks when it goes down and
/// keeps its disk. The hosts from which users submit never go down.
#[derive(Clone, Debug)]
pub enum Churn {
    /// Alternating renewal process: every host is up at the start for a time drawn from `up`, then
    /// down for a time drawn from `down`, and so on. The process starts outside its stationary
    /// state, since all hosts are up at the start; [`Self::Steady`] starts inside it.
    Random {
        /// Seconds from the end of an outage to the next. The literature fits exponential and
        /// Weibull distributions.
        up: Distribution,
        /// Duration of an outage, in seconds.
        down: Distribution,
    },
    /// The same process, as if it had run forever before the start. At any time, a host is up with
    /// probability mean(`up`) / (mean(`up`) + mean(`down`)).
    Steady {
        /// Seconds from the end of an outage to the next.
        up: Distribution,
        /// Duration of an outage, in seconds.
        down: Distribution,
    },
    /// Recorded outages. Host n of the group follows node n of the trace, modulo the number of
    /// nodes.
    Trace(Arc<OutageTrace>),
    /// State profile of SimGrid: all hosts of the group are down while its value is 0.
    Profile(Arc<Profile>),
}

/// Returns the share of the time that a host is down in the long run.
pub(crate) fn down_share(up: &Distribution, down: &Distribution) -> f64 {
    // This form is also right if one of the means is 0 or infinite.
    1.0 / (1.0 + up.mean() / down.mean())
}

/// Recorded outages.
#[derive(Debug, Default)]
pub struct OutageTrace {
    /// Outages of each node as (start, end), in order and disjoint.
    pub nodes: Vec<Vec<(SimTime, SimTime)>>,
}

/// Generator of the outages of one host.
#[derive(Debug)]
pub(crate) struct HostOutages<'a> {
    churn: &'a Churn,
    rng: RandomStream,
    node: usize,
    next: usize,
}

/// Reason why a host is unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OutageKind {
    /// The host is down: [`HostGroup::churn`](super::HostGroup::churn).
    HostDown,
    /// The owner uses the host: [`HostGroup::owner`](super::HostGroup::owner).
    OwnerActive,
}

/// Period in which a host is unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    /// Host.
    pub host: HostId,
    /// Reason.
    pub kind: OutageKind,
    /// Start.
    pub started: SimTime,
    /// End.
    pub finished: SimTime,
}

impl<'a> HostOutages<'a> {
    /// Creates the generator for host `within` of its group.
    pub(crate) fn new(churn: &'a Churn, rng: RandomStream, within: u32) -> Self {
        let node = match churn {
            Churn::Random { .. } | Churn::Steady { .. } | Churn::Profile(_) => 0,
            Churn::Trace(outages) => within as usize % outages.nodes.len().max(1),
        };
        Self { churn, rng, node, next: 0 }
    }

    /// Returns start and end of the next outage of a host that is up at `now`, or `None` if it
    /// stays up.
    pub(crate) fn next(&mut self, now: SimTime) -> Option<(SimTime, SimTime)> {
        let after = |up_s, down_s| {
            let gone = now + SimDuration::from_seconds(up_s);
            Some((gone, gone + SimDuration::from_seconds(down_s)))
        };
        let rng = &mut self.rng;
        match self.churn {
            Churn::Steady { up, down } if self.next == 0 => {
                self.next = 1;
                if rng.unit() < down_share(up, down) {
                    after(0.0, down.residual(rng))
                } else {
                    after(up.residual(rng), down.sample(rng))
                }
            }
            Churn::Random { up, down } | Churn::Steady { up, down } => {
                after(up.sample(rng), down.sample(rng))
            }
            Churn::Trace(outages) => {
                let absence = outages.nodes.get(self.node)?.get(self.next).copied();
                self.next += 1;
                absence
            }
            Churn::Profile(profile) => {
                let at = |seconds| (SimTime::from_seconds(seconds)).min(NEVER).max(now);
                profile.outage(&mut self.next).map(|(gone, back)| (at(gone), at(back)))
            }
        }
    }
}
