//! Submitted jobs: graphs that the mesh forces while their owner is away.
//!
//! Goals: once a submission has succeeded, every keeper has the graph and its inputs on its disk; a job and its
//! result are safe from garbage collection until the owner has them or they expire; the jobs of others use only the
//! cores that this machine shares. Non-goal: deciding who forces a job ([`mesh_protocol::sched::failover`] does).
//!
//! ```text
//!   submit ─▶ objects: copied to the keepers ─▶ saved: a file for each job
//!   links: streams to other members ◀─▶ event_loop: a task for each job ─▶ forcing: a driver
//! ```

mod event_loop;
mod forcing;
mod links;
mod objects;
mod saved;
mod variables;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::codec::CodecError;
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::{Group, Vote};
use mesh_protocol::sched::force::ForceError;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{KeeperMessage, KeeperNote, SubmissionId, ThunkCounts};
use mesh_store::{Store, StoreError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use self::links::Links;
pub use self::objects::{SubmissionFailure, SubmissionResult, put_submission, read_submission};
pub use self::saved::{SavedSubmission, remove_jobs_of_others};
pub use self::variables::JobVariables;
use crate::in_place::in_place;
use crate::leasing::{Environments, Leasing};
use crate::net::membership::now_s;
use crate::net::served_streams::ServedStreams;
use crate::net::swarm::SwarmHandle;
use crate::net::{BoxStream, Network};
use crate::owner::SharingController;
use crate::transfer::{FetchError, Transfers};

/// Directory of the jobs in a home.
pub const DIRECTORY: &str = "jobs";

/// Error of a submitted job on this node.
#[derive(Debug, Error)]
pub enum SubmissionError {
    /// The node does not take the job, for this reason.
    #[error("{0}")]
    Refused(&'static str),
    /// As a leader, the node would let thunks run with less than this isolation.
    #[error("its engine or its --min-isolation is weaker than `{0}`")]
    Isolation(Isolation),
    /// A keeper, with this name, copied the job but did not start it.
    #[error("{0} did not take the job: {1}")]
    Keeper(String, String),
    /// An object of the job is malformed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// An object of the job cannot be fetched.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// This leader cannot force the graph.
    #[error(transparent)]
    Force(#[from] ForceError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The file of a job cannot be decoded.
    #[error("{0}: {1}; restore this file, or remove it to give up its job")]
    Damaged(PathBuf, CodecError),
    /// A file with the state of jobs cannot be used.
    #[error("{0}: {1}")]
    File(PathBuf, #[source] io::Error),
}

/// State of a job, as this node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SubmissionInfo {
    /// The part that is on the disk.
    pub saved: SavedSubmission,
    /// Keeper that forces the job, if this node has recently heard from one.
    pub leader: Option<PeerId>,
    /// True if the job cannot end, because a majority of its keepers has dropped it.
    pub is_lost: bool,
    /// Last known progress.
    pub counts: ThunkCounts,
    /// Reason why this node could not fetch or save the result.
    pub problem: Option<String>,
}

/// Components of [`Submissions`].
pub(crate) struct SubmissionsParts {
    /// Directory with a file for each job.
    pub(crate) directory: PathBuf,
    pub(crate) store: Store,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) swarm: SwarmHandle,
    pub(crate) transfers: Transfers,
    pub(crate) leasing: Leasing,
    pub(crate) sharing: SharingController,
    /// Isolation of this node's own engine.
    pub(crate) isolation: Isolation,
    /// Weakest isolation of the members to which this node sends thunks.
    pub(crate) min_isolation: Isolation,
    /// True if the node verifies every result of other members.
    pub(crate) checks_all: bool,
}

/// Handle for the jobs that a node owns or keeps; clones share them.
#[derive(Clone)]
pub(crate) struct Submissions {
    parts: Arc<SubmissionsParts>,
    links: Links,
    served_streams: ServedStreams,
    /// Members that are being asked to keep a job, and whether they have fetched its variables.
    candidates: Arc<Mutex<BTreeMap<(SubmissionId, PeerId), bool>>>,
    /// `None` once the node is stopping.
    jobs: Arc<Mutex<Option<Jobs>>>,
}

type Jobs = BTreeMap<SubmissionId, JobHandle>;

/// Handle on the task of a job. Dropping it ends the task.
struct JobHandle {
    inbox: mpsc::Sender<(PeerId, KeeperNote)>,
    info: watch::Receiver<SubmissionInfo>,
}

impl Submissions {
    /// Continues the saved jobs on the current tokio runtime.
    pub(crate) fn start(parts: SubmissionsParts) -> Result<Self, SubmissionError> {
        let saved = saved::load_all(&parts)?;
        let submissions = Self {
            links: Links::new(Arc::clone(&parts.network)),
            parts: Arc::new(parts),
            served_streams: ServedStreams::new(
                limits::SUBMISSIONS_PER_OWNER,
                limits::CONNECTIONS as usize,
            ),
            candidates: Arc::default(),
            jobs: Arc::default(),
        };
        let mut jobs = submissions.jobs.lock();
        *jobs = Some(
            saved.into_iter().map(|it| (it.id, event_loop::spawn(&submissions, it))).collect(),
        );
        drop(jobs);
        Ok(submissions)
    }

    /// Stops all work on jobs, so that the end of this node does not look like their failure.
    pub(crate) fn stop(&self) {
        *self.jobs.lock() = None;
    }

    /// Returns all jobs.
    pub(crate) fn list(&self) -> Vec<SubmissionInfo> {
        self.jobs
            .lock()
            .iter()
            .flat_map(Jobs::values)
            .map(|job| job.info.borrow().clone())
            .collect()
    }

    /// Returns true if a job has not ended, or its owner has yet to fetch the result.
    pub(crate) fn is_needed(&self) -> bool {
        let own = self.parts.swarm.own();
        self.list()
            .iter()
            .any(|job| job.saved.vote.committed.is_none() || job.saved.group.owner != own)
    }

    /// Hands a job of [`put_submission`] to its keepers. Returns the members that refused it, with their reasons.
    pub(crate) async fn submit(&self, id: SubmissionId) -> Result<Vec<String>, SubmissionError> {
        let submitted = self.hand_over(id).await;
        self.candidates.lock().retain(|(job, _), _| *job != id);
        if submitted.is_err() && self.list().iter().all(|job| job.saved.id != id) {
            variables::remove(&self.parts, id);
        }
        submitted
    }

    async fn hand_over(&self, id: SubmissionId) -> Result<Vec<String>, SubmissionError> {
        let own = self.parts.swarm.own();
        self.check_owner(&mut self.jobs.lock(), own)?;
        self.copy(own, id).await?;
        if self.needs_variables(id)? {
            self.parts.leasing.queries.hold(id, self.find_variables(id, &[]).await?);
        }
        let (others, refusals) = self.find_keepers(id).await;
        let group = Group::choose(own, &others);
        self.keep(id, group.clone())?;
        for peer in group.others(own) {
            let request = KeeperMessage(id, KeeperNote::Keep(group.keepers.clone()));
            if let Err(reason) = self.links.ask(peer, request).await {
                self.remove(id).await;
                return Err(SubmissionError::Keeper(self.name_of(peer), reason));
            }
        }
        Ok(refusals)
    }

    /// Removes a job from this node, and from its keepers if this node is the owner.
    pub(crate) async fn remove(&self, id: SubmissionId) {
        let job = self
            .jobs
            .lock()
            .as_ref()
            .and_then(|jobs| jobs.get(&id))
            .map(|job| (job.inbox.clone(), job.info.borrow().saved.group.owner));
        if let Some((inbox, owner)) = job
            && inbox.send((owner, KeeperNote::Unknown)).await.is_ok()
        {
            inbox.closed().await;
        }
    }

    /// Serves a member's stream.
    pub(crate) fn serve(&self, peer: PeerId, mut stream: BoxStream) {
        let Some(slot) = self.served_streams.acquire(peer) else { return };
        let submissions = self.clone();
        tokio::spawn(async move {
            if let Err(error) = submissions.read_messages(peer, &mut stream).await {
                submissions.parts.transfers.record_stream_error(peer, &error);
            }
            drop(slot);
        });
    }

    async fn read_messages(&self, peer: PeerId, stream: &mut BoxStream) -> io::Result<()> {
        while let Some(KeeperMessage(id, note)) = links::read(stream).await? {
            let done = match note {
                KeeperNote::Copy(least)
                    if least > self.parts.isolation.min(self.parts.min_isolation) =>
                {
                    Err(SubmissionError::Isolation(least))
                }
                KeeperNote::Copy(_) => self.accept(peer, id).await.map(drop),
                // No object is fetched again, but the job may never have been copied.
                KeeperNote::Keep(keepers) => self.accept(peer, id).await.and_then(|variables| {
                    self.keep(id, Group { owner: peer, keepers })?;
                    variables.into_iter().for_each(|it| self.parts.leasing.queries.hold(id, it));
                    Ok(())
                }),
                note => {
                    self.deliver(peer, id, note);
                    continue;
                }
            };
            let answer = KeeperNote::Answer(done.map_err(|error| error.to_string()));
            links::write(stream, &KeeperMessage(id, answer)).await?;
        }
        Ok(())
    }

    fn deliver(&self, peer: PeerId, id: SubmissionId, note: KeeperNote) {
        match self.jobs.lock().as_ref().map(|jobs| jobs.get(&id)) {
            // Messages may be lost.
            Some(Some(job)) => drop(job.inbox.try_send((peer, note))),
            Some(None) if matches!(note, KeeperNote::Status(..)) => {
                self.links.send(peer, KeeperMessage(id, KeeperNote::Unknown));
            }
            _ => {}
        }
    }

    /// Copies a job to connected members until enough have it. Returns those, and the refusals of the others.
    async fn find_keepers(&self, id: SubmissionId) -> (Vec<PeerId>, Vec<String>) {
        let mut members = self.parts.swarm.peers().await;
        members.retain(|member| member.is_connected && member.roles.include(Roles::MEMBER));
        // Spreads jobs over the members.
        members.sort_by_cached_key(|it| ValueName::of(&[it.peer.0, id.0.digest().sha256].concat()));
        let (mut keepers, mut refusals, mut asked) = (Vec::new(), Vec::new(), JoinSet::new());
        // This node cannot verify the work that another one leads.
        if let Some(proven) = self.parts.leasing.trusted().await {
            let reason = match self.parts.checks_all {
                true => "--check 100 lets only this node lead its jobs",
                false => "it has not yet passed the checks of this node",
            };
            let unproven =
                members.extract_if(.., |it| self.parts.checks_all || !proven.contains(&it.peer));
            refusals.extend(unproven.map(|it| format!("{}: {reason}", it.name)));
        }
        let lacks_variables = |peer| {
            self.parts.leasing.queries.held(id).is_some()
                && self.candidates.lock().get(&(id, peer)) != Some(&true)
        };
        let deadline = tokio::time::Instant::now() + limits::FETCH_TIMEOUT.into();
        loop {
            while keepers.len() + asked.len() < limits::KEEPERS
                && let Some(member) = members.pop()
            {
                let (links, request) = (
                    self.links.clone(),
                    KeeperMessage(id, KeeperNote::Copy(self.parts.min_isolation)),
                );
                self.candidates.lock().insert((id, member.peer), false);
                asked.spawn(async move { (links.ask(member.peer, request).await, member) });
            }
            match tokio::time::timeout_at(deadline, asked.join_next()).await {
                Ok(Some(Ok((Ok(()), member)))) if lacks_variables(member.peer) => refusals.push(
                    format!("{}: its mesh is too old to keep variables off its disk", member.name),
                ),
                Ok(Some(Ok((Ok(()), member)))) => keepers.push(member.peer),
                Ok(Some(Ok((Err(reason), member)))) => {
                    refusals.push(format!("{}: {reason}", member.name))
                }
                _ => return (keepers, refusals),
            }
        }
    }

    /// Copies another member's job, if this node can keep it. Returns its variables, if it has any.
    async fn accept(
        &self,
        owner: PeerId,
        id: SubmissionId,
    ) -> Result<Option<Arc<Environments>>, SubmissionError> {
        let SubmissionsParts { swarm, store, sharing, .. } = &*self.parts;
        require(swarm.has_roles(swarm.own(), Roles::MEMBER), "its role does not allow it")?;
        require(!swarm.is_ephemeral(), "it is ephemeral")?;
        require(sharing.reason().is_none(), "it does not share at the moment")?;
        self.check_owner(&mut self.jobs.lock(), owner)?;
        self.copy(owner, id).await?;
        let jobs = self.list();
        let roots = jobs.iter().flat_map(|job| job.saved.pins()).chain([id.0.digest()]).collect();
        let bytes = in_place(|| store.reachable_bytes(roots))?;
        require(bytes <= store.quota_bytes() / 2, "jobs would take more than half of its store")?;
        match self.needs_variables(id)? {
            true => self.find_variables(id, &[owner]).await.map(Some),
            false => Ok(None),
        }
    }

    async fn copy(&self, owner: PeerId, id: SubmissionId) -> Result<(), SubmissionError> {
        let fetch = objects::fetch_graph(&self.parts, owner, id);
        let fetched = tokio::time::timeout(limits::FETCH_TIMEOUT.into(), fetch).await;
        fetched.unwrap_or(Err(SubmissionError::Refused("the inputs did not arrive in time")))
    }

    /// Returns the jobs, if this member may add one.
    fn check_owner<'a>(
        &self,
        jobs: &'a mut Option<Jobs>,
        owner: PeerId,
    ) -> Result<&'a mut Jobs, SubmissionError> {
        let jobs = jobs.as_mut().ok_or(SubmissionError::Refused("the node is stopping"))?;
        let may_submit = self.parts.swarm.has_roles(owner, Roles::SUBMITTER);
        require(may_submit, "a member with the role `worker` cannot submit jobs")?;
        let owned =
            jobs.values().filter(|job| job.info.borrow().saved.group.owner == owner).count();
        let has_room = jobs.len() < limits::SUBMISSIONS && owned < limits::SUBMISSIONS_PER_OWNER;
        require(
            has_room,
            "the node has too many jobs; `mesh result` and `mesh cancel` remove them",
        )?;
        Ok(jobs)
    }

    /// Saves a job whose graph is in the store, and starts its task.
    fn keep(&self, id: SubmissionId, group: Group) -> Result<(), SubmissionError> {
        in_place(|| {
            let submission = read_submission(&self.parts.store, id)?;
            // This takes long, and must not delay the heartbeats of other jobs.
            self.parts.store.flush()?;
            let mut jobs = self.jobs.lock();
            let jobs = self.check_owner(&mut jobs, group.owner)?;
            require(!jobs.contains_key(&id), "the job exists already")?;
            let saved = SavedSubmission {
                id,
                title: submission.title,
                submitted_us: submission.submitted_us,
                expires_s: now_s() + submission.life.s(),
                group,
                vote: Vote::default(),
            };
            saved.write(&self.parts).inspect_err(|_| saved.remove(&self.parts))?;
            jobs.insert(id, event_loop::spawn(self, saved));
            Ok(())
        })
    }

    fn name_of(&self, peer: PeerId) -> String {
        self.parts.swarm.name_of(peer).unwrap_or_else(|| peer.to_string())
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), SubmissionError> {
    holds.then_some(()).ok_or(SubmissionError::Refused(otherwise))
}
