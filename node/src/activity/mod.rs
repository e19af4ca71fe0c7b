//! The activity of the pool, for `mesh top` and `mesh dashboard`.
//!
//! Goals: a node that nobody watches does nothing; any number of watchers cost scheduling two bounded lists a second;
//! a slow watcher skips snapshots, and nothing queues for it; commands stay on the machines that run them; a volunteer
//! neither sends nor receives a report. Non-goal: a history. Each snapshot replaces the last one.
//!
//! ```text
//!   leasing ──status──▶ sampler ──latest report────▶ members that follow this node
//!   followed members ──reports──▶ │ ──latest snapshot──▶ subscriptions of this home's commands
//! ```

mod own_report;
mod snapshot;

use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::pool::Marks;
use mesh_protocol::thunk::Thunk;
use tokio::sync::watch;

use self::own_report::OwnReport;
pub use self::snapshot::{CreditRow, MemberRow, Pool, RequesterRow, StepRow};
use crate::node::Node;
use crate::watchers::followed::Followed;

/// Function that returns a short text for a thunk.
pub type Describe = fn(ThunkName, &Thunk) -> String;

/// Samples a node while commands or members watch it, until the future is dropped.
pub(crate) async fn sample_on_demand(node: Node, describe: Describe) {
    let shared = &node.watchers().0;
    loop {
        shared.demand.notified().await;
        let (mut own, mut marks) = (OwnReport::default(), Marks::new(node.swarm().own()));
        let mut followed = Followed::new(Arc::clone(&shared.network));
        while shared.report.receiver_count() + shared.snapshot.receiver_count() > 0 {
            let report = own.sample(&node).await;
            publish(&shared.report, Some(report.clone()));
            let is_subscribed = shared.snapshot.receiver_count() > 0;
            let json = if is_subscribed {
                let pool = Pool::of(&node, report, (&mut followed, &mut marks), describe).await;
                serde_json::to_string(&pool).ok().map(Arc::from)
            } else {
                followed.follow(&[]).await;
                None
            };
            publish(&shared.snapshot, json);
            tokio::time::sleep(limits::ACTIVITY_SAMPLE.into()).await;
        }
        publish(&shared.report, None);
        publish(&shared.snapshot, None);
    }
}

/// Replaces the value of a channel, and wakes its receivers only if it has changed.
fn publish<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|known| std::mem::replace(known, value) != *known);
}
