//! Submitted jobs: graphs that the mesh forces while their owner is away.
//!
//! Goals: once a submission has succeeded, every keeper has the graph and its inputs on its disk; a job and its
//! result are safe from garbage collection until the owner has them or they expire; the jobs of others use only the
//! cores that this machine shares. Non-goal: deciding who forces a job ([`mesh_protocol::sched::failover`] does).
//!
//! ```text
//!   recruiting ─▶ uploads ──network──▶ requests ─▶ objects: copied ─▶ saved: a file for each job
//!   links: streams to other members ◀─▶ event_loop: a task for each job ─┬─▶ forcing: a driver
//!                                                                        └─▶ replacing ─▶ recruiting
//! ```

mod event_loop;
mod forcing;
mod links;
mod objects;
mod recruiting;
mod replacing;
mod requests;
mod saved;
mod uploads;
mod variables;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_node_cache::TeamCache;
use mesh_node_net::in_place::in_place;
use mesh_protocol::codec::CodecError;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::{Group, Vote};
use mesh_protocol::sched::force::ForceError;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{Charter, KeeperNews, KeeperNote, SubmissionId, ThunkCounts};
use mesh_store::{Store, StoreError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use self::links::Links;
pub use self::objects::{SubmissionFailure, SubmissionResult, put_submission, read_submission};
pub use self::saved::{SavedSubmission, remove_jobs_of_others};
use self::uploads::Candidates;
pub use self::uploads::UploadInfo;
pub use self::variables::JobVariables;
use crate::leasing::Leasing;
use crate::net::Network;
use crate::net::membership::now_s;
use crate::net::served_streams::ServedStreams;
use crate::net::swarm::SwarmHandle;
use crate::owner::SharingController;
use crate::transfer::{FetchError, Traffic, Transfers};

/// Directory of the jobs in a home.
pub const DIRECTORY: &str = "jobs";

/// Reason for refusing a job that the node has.
const EXISTS: &str = "the job exists already";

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
    pub(crate) cache: TeamCache,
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
    /// Members that are being asked to keep a job.
    candidates: Candidates,
    started: Instant,
    /// `None` once the node is stopping.
    jobs: Arc<Mutex<Option<Jobs>>>,
}

type Jobs = BTreeMap<SubmissionId, JobHandle>;

/// Message for the task of a job.
enum Mail {
    Note(KeeperNote),
    News(KeeperNews),
}

/// Handle on the task of a job. Dropping it ends the task.
struct JobHandle {
    inbox: mpsc::Sender<(PeerId, Mail)>,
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
            started: Instant::now(),
            jobs: Arc::default(),
        };
        let mut jobs = submissions.jobs.lock();
        let spawn = |(saved, charter): (SavedSubmission, _)| {
            (saved.id, event_loop::spawn(&submissions, saved, charter))
        };
        *jobs = Some(saved.into_iter().map(spawn).collect());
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

    /// Removes a job from this node, and from its keepers if this node is the owner.
    pub(crate) async fn remove(&self, id: SubmissionId) {
        let job = self
            .jobs
            .lock()
            .as_ref()
            .and_then(|jobs| jobs.get(&id))
            .map(|job| (job.inbox.clone(), job.info.borrow().saved.group.owner));
        if let Some((inbox, owner)) = job
            && inbox.send((owner, Mail::Note(KeeperNote::Unknown))).await.is_ok()
        {
            inbox.closed().await;
        }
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

    /// Saves a job whose graph is in the store, for at most `life`, and starts its task. The keepers of a job
    /// without a charter are never replaced: its owner runs a release that would not find the new ones.
    fn keep(
        &self,
        id: SubmissionId,
        group: Group,
        charter: Option<Charter>,
        life: Span,
    ) -> Result<(), SubmissionError> {
        in_place(|| {
            let submission = read_submission(&self.parts.store, id)?;
            // This takes long, and must not delay the heartbeats of other jobs.
            self.parts.store.flush()?;
            let mut jobs = self.jobs.lock();
            require(jobs.as_ref().is_none_or(|jobs| !jobs.contains_key(&id)), EXISTS)?;
            let jobs = self.check_owner(&mut jobs, group.owner)?;
            let saved = SavedSubmission {
                id,
                title: submission.title,
                submitted_us: submission.submitted_us,
                expires_s: now_s() + submission.life.min(life).s(),
                group,
                vote: Vote::default(),
            };
            let written = charter.iter().try_for_each(|it| saved.write_charter(&self.parts, it));
            let written = written.and_then(|()| saved.write(&self.parts));
            written.inspect_err(|_| saved.remove(&self.parts))?;
            jobs.insert(id, event_loop::spawn(self, saved, charter));
            Ok(())
        })
    }

    fn traffic_with(&self, peer: PeerId) -> Traffic {
        let found = self.parts.transfers.traffic().into_iter().find(|(other, _)| *other == peer);
        found.map_or_default(|(_, traffic)| traffic)
    }

    fn name_of(&self, peer: PeerId) -> String {
        self.parts.swarm.name_of(peer).unwrap_or_else(|| peer.to_string())
    }
}

/// Returns a timer that ticks at once, and then after each heartbeat.
fn heartbeats() -> Interval {
    let mut heartbeats = tokio::time::interval(limits::KEEPER_HEARTBEAT.into());
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    heartbeats
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), SubmissionError> {
    holds.ok_or(SubmissionError::Refused(otherwise))
}
