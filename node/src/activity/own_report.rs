//! Takes the report of this node.

use mesh_protocol::limits;
use mesh_protocol::sched::credit::Tally;
use mesh_protocol::wire::activity::{Claim, Contribution, Report};
use mesh_protocol::wire::admission::Roles;
use tokio::time::Instant;

use crate::net::membership::now_s;
use crate::node::Node;
use crate::status::NodeStatus;

/// Source of this node's reports.
#[derive(Default)]
pub(super) struct OwnReport {
    /// Time of the last sample, and the bytes received and sent until then.
    last: Option<(Instant, [u64; 2])>,
}

impl OwnReport {
    pub(super) async fn sample(&mut self, node: &Node) -> Report {
        let status = NodeStatus::of(node).await;
        let peers = || status.peers.iter().filter_map(|it| Some((it.peer?, it)));
        let served = peers().filter_map(|(peer, it)| Some((peer, it.served?.1)));
        let busy = [(status.own, status.own_cores)]
            .into_iter()
            .chain(served)
            .filter(|(_, cores)| *cores > 0);
        let workers = peers()
            .filter_map(|(peer, it)| Some((peer, Claim { slots: it.slots, cores: it.works?.1 })));
        let can_work = node.swarm().roles(status.own).is_some_and(Roles::can_work);
        let [received_per_s, sent_per_s] = self.rates([status.traffic[0], status.traffic[1]]);
        let total = node.leasing().credit().total();
        Report {
            slots: if can_work { status.given } else { 0 },
            // Without its details, which would tell colleagues what the owner is doing.
            rest: status.held.filter(|_| can_work).map(|it| it.to_string()),
            busy: busy.take(limits::ACTIVITY_PEERS).collect(),
            workers: workers.take(limits::ACTIVITY_PEERS).collect(),
            waiting: status.waiting,
            received_per_s,
            sent_per_s,
            credit: contribution(&total.given, &total.used),
        }
    }

    /// Returns the bytes per second that the node has received and sent since the last call.
    fn rates(&mut self, totals: [u64; 2]) -> [u64; 2] {
        let Some((since, before)) = self.last.replace((Instant::now(), totals)) else {
            return [0, 0];
        };
        let seconds = since.elapsed().as_secs_f64();
        [0, 1].map(|way| (totals[way].saturating_sub(before[way]) as f64 / seconds) as u64)
    }
}

/// Returns the contribution of a member that has given and used this work.
pub(super) fn contribution(given: &Tally, used: &Tally) -> Contribution {
    // The average decays all the time, and an idle member's report should not change.
    let hour_s = now_s() / 3600 * 3600;
    Contribution { given: given.core_time, given_daily: given.daily(hour_s), used: used.core_time }
}
