//! Asks workers for their slots before their first claim has told them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::peer::PeerId;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::followed::Followed;
use crate::net::Network;
use crate::net::swarm::MemberInfo;

/// Time for which an answer, or its absence, is remembered. Builds ask for the width again and again.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Newcomers(Mutex<BTreeMap<PeerId, (Instant, Option<u32>)>>);

impl Newcomers {
    /// Returns the slots of those that answer within a moment.
    pub(super) async fn slots(
        &self,
        network: &Arc<dyn Network>,
        mut members: Vec<MemberInfo>,
    ) -> BTreeMap<PeerId, u32> {
        let mut answers = self.0.lock().await;
        answers.retain(|_, (at, _)| at.elapsed() < ANSWER_AGE_MAX);
        members.retain(|it| !answers.contains_key(&it.peer));
        let mut followed = Followed::new(Arc::clone(network));
        followed.follow(&members).await;
        let reports = followed.reports();
        for MemberInfo { peer, .. } in members {
            // The report of a resting worker does not tell how many it will have.
            let slots = reports.get(&peer).map(|it| it.slots).filter(|it| *it > 0);
            answers.insert(peer, (Instant::now(), slots));
        }
        answers.iter().filter_map(|(peer, (_, slots))| Some((*peer, (*slots)?))).collect()
    }
}
