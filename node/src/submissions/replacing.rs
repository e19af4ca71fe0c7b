//! Replaces the keepers of one job, as its [`Succession`] decides, and spreads the news.

use std::collections::BTreeSet;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::{Lineup, Replica, Role, Status, Succession};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::submission::{Charter, KeeperNews, KeeperRequest, ThunkCounts};
use tokio::task::JoinSet;

use super::recruiting::Recruited;
use super::{SavedSubmission, Submissions};
use crate::net::membership::now_s;

/// State of the replacement of one job's keepers.
pub(super) struct Replacing {
    pub(super) succession: Succession,
    /// Members that receive news with the next heartbeat.
    pub(super) audience: BTreeSet<PeerId>,
    /// At most one search for keepers. Replacing the set stops it.
    search: JoinSet<Recruited>,
    next_search: Time,
    /// Time between searches, which grows while members refuse.
    pause: Span,
}

impl Replacing {
    pub(super) fn new(now: Time) -> Self {
        Self {
            succession: Succession::new(now),
            audience: BTreeSet::new(),
            search: JoinSet::new(),
            next_search: now,
            pause: limits::LEADER_LEASE,
        }
    }

    /// Watches the keepers, once per heartbeat. Returns a new lineup if they change.
    pub(super) async fn check(
        &mut self,
        now: Time,
        submissions: &Submissions,
        (saved, charter): (&SavedSubmission, &Charter),
        replica: &Replica,
    ) -> Option<Lineup> {
        let is_waiting = replica.status().role == Role::Candidate && saved.vote.committed.is_none();
        self.succession.check(now, replica, is_waiting && submissions.is_among_members().await);
        let recruited = self.search.try_join_next().and_then(Result::ok);
        if let Some(Recruited { members, refusals }) = &recruited {
            tracing::debug!(job = %saved.id, ?members, ?refusals, "searched for keepers");
            self.pause = match members.is_empty() && !refusals.is_empty() {
                true => self.pause.saturating_mul(2).min(limits::KEEPER_SEARCH_PAUSE),
                false => limits::LEADER_LEASE,
            };
            self.next_search = now + self.pause;
        }
        let recruits = recruited.as_ref().map(|it| &it.members[..]);
        if let Some(keepers) = self.succession.propose(now, replica, recruits) {
            return Some(charter.lineup.followed_by(keepers));
        }
        let wanted = self.succession.vacancies(now, replica).len();
        if wanted == 0 {
            self.search = JoinSet::new();
        } else if self.search.is_empty() && now >= self.next_search {
            let mut members = submissions.possible_keepers(saved.id).await;
            members.retain(|member| {
                member.peer != charter.owner
                    && charter.admits(member.peer)
                    && !charter.lineup.keepers.contains(&member.peer)
                    && !replica.absent().contains(&member.peer)
            });
            let life = Span::from_s(saved.expires_s.saturating_sub(now_s()));
            let (submissions, id) = (submissions.clone(), saved.id);
            let request = KeeperRequest::Keep(id, charter.clone(), life);
            self.search
                .spawn(async move { submissions.recruit(id, members, wanted, request).await });
        }
        None
    }

    /// Sends news to the audience. Answering only once per heartbeat keeps two members from answering each other
    /// without pause.
    pub(super) fn spread(
        &mut self,
        submissions: &Submissions,
        (saved, charter): (&SavedSubmission, &Charter),
        status: Status,
        counts: ThunkCounts,
    ) {
        let news = KeeperNews { lineup: charter.lineup.clone(), status, counts };
        for peer in std::mem::take(&mut self.audience) {
            submissions.links.send(peer, KeeperRequest::News(saved.id, news.clone()));
        }
    }
}
