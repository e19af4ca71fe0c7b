//! Takes the report of this node.

use mesh_protocol::limits;
use mesh_protocol::sched::credit::Tally;
use mesh_protocol::wire::activity::{Claim, Contribution, Report};
use mesh_protocol::wire::admission::Roles;
use tokio::time::Instant;

use crate::net::membership::now_s;
use crate::node::Node;

/// Source of this node's reports.
#[derive(Default)]
pub(super) struct OwnReport {
    /// Time of the last sample, and the bytes received and sent until then.
    last: Option<(Instant, [u64; 2])>,
}

impl OwnReport {
    pub(super) async fn sample(&mut self, node: &Node) -> Report {
        let (own, status) = (node.swarm().own(), node.leasing().status().await);
        let served = status.serving.iter().map(|(peer, _, cores)| (*peer, *cores));
        let busy =
            [(own, status.cores.0)].into_iter().chain(served).filter(|(_, cores)| *cores > 0);
        let workers =
            status.workers.iter().map(|&(peer, _, cores, slots)| (peer, Claim { slots, cores }));
        let can_work = node.swarm().roles(own).is_some_and(Roles::can_work);
        let [received_per_s, sent_per_s] = self.rates(node);
        let total = node.leasing().credit().total();
        Report {
            slots: if can_work { status.slots.1 } else { 0 },
            // Without its details, which would tell colleagues what the owner is doing.
            rest: node.owner().reason().filter(|_| can_work).map(|it| it.to_string()),
            busy: busy.take(limits::ACTIVITY_PEERS).collect(),
            workers: workers.take(limits::ACTIVITY_PEERS).collect(),
            waiting: status.waiting,
            received_per_s,
            sent_per_s,
            credit: contribution(&total.given, &total.used),
        }
    }

    /// Returns the bytes per second that the node has received and sent since the last call.
    fn rates(&mut self, node: &Node) -> [u64; 2] {
        let totals = node.transfers().traffic().iter().fold([0, 0], |[received, sent], (_, it)| {
            [received + it.all_received_bytes(), sent + it.all_sent_bytes()]
        });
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
