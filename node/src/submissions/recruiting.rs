//! Finds the keepers of a job: the first ones for its owner, and later those that replace them.

use std::collections::BTreeSet;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::{Group, Lineup, Steadiness};
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{Charter, KeeperReply, KeeperRequest, SubmissionId};
use tokio::task::JoinSet;

use super::{SubmissionError, Submissions, links, variables};
use crate::net::Service;
use crate::net::swarm::MemberInfo;

/// Time in which a member has to describe itself. A slower one is asked last.
const DESCRIBE_PATIENCE: Span = Span::from_s(2);

/// Merit of a member as a keeper, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Merit {
    Silent,
    Described((bool, Option<u32>)),
}

/// Result of a search for keepers.
#[derive(Default)]
pub(super) struct Recruited {
    /// Members that have the job, the steadiest first.
    pub(super) members: Vec<PeerId>,
    /// Names of the members that did not take it, each with its reason.
    pub(super) refusals: Vec<String>,
}

/// Removes the variables of a job on drop, unless the job has been saved by then.
struct Unsaved(Submissions, SubmissionId);

impl Drop for Unsaved {
    fn drop(&mut self) {
        let Self(submissions, id) = self;
        // A node that is stopping does not know its jobs.
        if submissions.jobs.lock().as_ref().is_some_and(|jobs| !jobs.contains_key(id)) {
            variables::remove(&submissions.parts, *id);
        }
    }
}

impl Submissions {
    /// Hands a job of [`put_submission`](super::put_submission) to its keepers. Returns the members that refused it,
    /// with their reasons. Dropping the future during the upload leaves no job.
    pub(crate) async fn submit(&self, id: SubmissionId) -> Result<Vec<String>, SubmissionError> {
        let _unsaved = Unsaved(self.clone(), id);
        let (owner, isolation) = (self.parts.swarm.own(), self.parts.min_isolation);
        self.check_owner(&mut self.jobs.lock(), owner)?;
        super::objects::fetch_graph(&self.parts, owner, id).await?;
        if self.needs_variables(id)? {
            self.parts.leasing.queries.hold(id, self.find_variables(id, &[]).await?);
        }
        let (mut members, mut refusals) = (self.possible_keepers(id).await, Vec::new());
        // This node cannot verify the work that another one leads.
        let mut proven = self.parts.leasing.trusted().await;
        if let Some(proven) = &mut proven {
            let reason = match self.parts.checks_all {
                true => "--check 100 lets only this node lead its jobs",
                false => "it has not yet passed the checks of this node",
            };
            proven.retain(|_| !self.parts.checks_all);
            let unproven = members.extract_if(.., |it| !proven.contains(&it.peer));
            refusals.extend(unproven.map(|it| format!("{}: {reason}", it.name)));
        }
        let request = KeeperRequest::Copy(id, isolation);
        let mut recruited = self.recruit(id, members, limits::KEEPERS, request).await;
        refusals.append(&mut recruited.refusals);
        let group = Group::choose(owner, &recruited.members);
        let eligible = proven.map(|proven| {
            recruited.members.into_iter().chain(proven).take(limits::KEEPER_CANDIDATES).collect()
        });
        let lineup = Lineup { generation: 0, keepers: group.keepers.clone() };
        let charter = Charter { owner, isolation, eligible, lineup };
        self.keep(id, group.clone(), Some(charter.clone()), Span::MAX)?;
        // From here on, the job has to reach all keepers or none.
        let seating = tokio::spawn(self.clone().seat(id, group.others(owner), charter));
        seating.await.map_err(|_| SubmissionError::Refused("the node is stopping"))??;
        Ok(refusals)
    }

    async fn seat(
        self,
        id: SubmissionId,
        keepers: BTreeSet<PeerId>,
        charter: Charter,
    ) -> Result<(), SubmissionError> {
        let request = KeeperRequest::Keep(id, charter, Span::MAX);
        let (mut seated, mut failure) = (1, None);
        for peer in &keepers {
            match self.ask(*peer, id, &request).await {
                Ok(()) => seated += 1,
                Err(reason) => failure = Some(SubmissionError::Keeper(self.name_of(*peer), reason)),
            }
        }
        // The others replace one keeper that has failed since it copied the job.
        match failure.filter(|_| seated < limits::KEEPERS) {
            Some(failure) => {
                self.remove(id).await;
                Err(failure)
            }
            None => Ok(()),
        }
    }

    /// Returns the connected members whose role allows them to keep a job, in an order that depends on the job.
    pub(super) async fn possible_keepers(&self, id: SubmissionId) -> Vec<MemberInfo> {
        let mut members = self.parts.swarm.peers().await;
        members.retain(|member| member.is_connected && member.roles.include(Roles::MEMBER));
        // Spreads jobs over the members.
        members.sort_by_cached_key(|it| ValueName::of(&[it.peer.0, id.0.digest().sha256].concat()));
        members
    }

    /// Sends a request to the steadiest of these members, until the wanted number has fulfilled it.
    pub(super) async fn recruit(
        &self,
        id: SubmissionId,
        members: Vec<MemberInfo>,
        wanted: usize,
        request: KeeperRequest,
    ) -> Recruited {
        let mut waiting = self.by_merit(members).await.into_iter().enumerate();
        let (mut taken, mut refusals, mut asked) = (BTreeSet::new(), Vec::new(), JoinSet::new());
        loop {
            while taken.len() + asked.len() < wanted
                && let Some((place, member)) = waiting.next()
            {
                let (submissions, request) = (self.clone(), request.clone());
                asked.spawn(async move {
                    (submissions.ask(member.peer, id, &request).await, place, member)
                });
            }
            match asked.join_next().await {
                Some(Ok((Ok(()), place, member))) => drop(taken.insert((place, member.peer))),
                Some(Ok((Err(why), _, member))) => refusals.push(format!("{}: {why}", member.name)),
                Some(Err(_)) | None => break,
            }
        }
        Recruited { members: taken.into_iter().map(|(_, peer)| peer).collect(), refusals }
    }

    /// Sorts members by their merit, the best first.
    async fn by_merit(&self, mut members: Vec<MemberInfo>) -> Vec<MemberInfo> {
        members.sort_by_key(|member| member.is_ephemeral);
        members.truncate(limits::KEEPER_CANDIDATES);
        let mut asked = JoinSet::new();
        for (place, member) in members.into_iter().enumerate() {
            let submissions = self.clone();
            asked.spawn(async move {
                let merit = submissions.merit_of(member.peer);
                let merit = tokio::time::timeout(DESCRIBE_PATIENCE.into(), merit).await;
                (merit.ok().flatten().unwrap_or(Merit::Silent), place, member)
            });
        }
        let mut described = asked.join_all().await;
        described.sort_by_key(|(merit, place, _)| (std::cmp::Reverse(*merit), *place));
        described.into_iter().map(|(.., member)| member).collect()
    }

    async fn merit_of(&self, peer: PeerId) -> Option<Merit> {
        let mut stream = self.parts.network.open(peer, Service::Submissions).await.ok()?;
        links::write(&mut stream, &KeeperRequest::Describe).await.ok()?;
        match links::read(&mut stream, DESCRIBE_PATIENCE).await.ok()?? {
            KeeperReply::Steadiness(steadiness) => Some(Merit::Described(steadiness.rank())),
            _ => None,
        }
    }

    /// Returns the evidence that this machine stays on.
    pub(super) fn steadiness(&self) -> Steadiness {
        mesh_node_cache::steadiness::since(self.started)
    }

    /// Returns true if this node is not cut off: it is connected to two lasting members, or to half of them. Most
    /// members of an office are switched off at night.
    pub(super) async fn is_among_members(&self) -> bool {
        let mut members = self.parts.swarm.peers().await;
        members.retain(|member| !member.is_ephemeral && member.roles != Roles::VOLUNTEER);
        let connected = members.iter().filter(|member| member.is_connected).count();
        connected >= 2 || connected == 1 && members.len() <= 2
    }
}
