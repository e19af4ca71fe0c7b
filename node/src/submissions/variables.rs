//! Variables of the commands of a job. They are on the disk of its owner only, and in the memory of its keepers.
//!
//! ```text
//!   owner's file ──▶ owner's node ──fetched by──▶ keepers ──query of a leased thunk──▶ its sandbox
//! ```
//!
//! A keeper that has restarted fetches them again from the others. On the stream, one frame has the id of the job, and
//! one the answer.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::in_place::in_place;
use mesh_protocol::codec::{Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::submission::SubmissionId;
use mesh_sandbox::query::has_queries;
use mesh_store::files;
use serde::{Deserialize, Serialize};

use super::{SubmissionError, Submissions, SubmissionsParts, read_submission};
use crate::leasing::Environments;
use crate::net::identity::{Replace, write_private};
use crate::net::{BoxStream, Service};

/// Reason why a node cannot continue a job whose variables no member has sent.
pub(super) const MISSING: &str =
    "it waits for its variables, which only its owner keeps across a restart";

/// Variables of a job, as its owner saves them.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobVariables {
    /// Environment with which the owner finishes the job. It is never sent.
    pub own: mesh_protocol::disclosure::Environment,
    /// Encoded environments of its commands.
    pub commands: Environments,
}

impl Message for JobVariables {
    const FORMAT: Format =
        Format { magic: *b"\x89MJOBVR\x01", bytes_max: limits::SUBMISSION_BYTES };
}

impl JobVariables {
    /// Saves the variables of a job before it is submitted. `jobs` is the node's directory of jobs.
    pub fn write(&self, jobs: &Path, id: SubmissionId) -> Result<(), SubmissionError> {
        let path = path_of(jobs, id);
        write_private(&path, &self.encode()?, Replace::Always)
            .map_err(|error| SubmissionError::File(path, error))
    }

    /// Reads the variables of an own job, if it has any.
    pub fn read(jobs: &Path, id: SubmissionId) -> Result<Option<Self>, SubmissionError> {
        let path = path_of(jobs, id);
        match files::read(&path, Self::FORMAT.bytes_max) {
            Ok(bytes) => {
                Self::decode(&bytes).map(Some).map_err(|it| SubmissionError::Damaged(path, it))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(SubmissionError::File(path, error)),
        }
    }
}

/// Returns the file of a job's variables. It is beside `jobs`, in which every file is a job.
pub(super) fn path_of(jobs: &Path, id: SubmissionId) -> PathBuf {
    jobs.with_extension("variables").join(id.0.to_string())
}

/// Removes the variables of a job from the memory and the disk.
pub(super) fn remove(parts: &SubmissionsParts, id: SubmissionId) {
    parts.leasing.queries.release(id);
    // Only own jobs with variables have a file.
    let _ = std::fs::remove_file(path_of(&parts.directory, id));
}

impl Submissions {
    /// Returns true if the commands of a job ask for their variables. Either all of them do, or none.
    pub(super) fn needs_variables(&self, id: SubmissionId) -> Result<bool, SubmissionError> {
        in_place(|| {
            let submission = read_submission(&self.parts.store, id)?;
            let Some((first, _)) = submission.targets.first() else { return Ok(false) };
            let thunk = self.parts.store.read_thunk(first.thunk)?;
            Ok(!submission.continuation.is_empty() && has_queries(&thunk))
        })
    }

    /// Returns the variables of a job from this machine, or from the first of these members that sends them.
    pub(super) async fn find_variables(
        &self,
        id: SubmissionId,
        members: &[PeerId],
    ) -> Result<Arc<Environments>, SubmissionError> {
        if let Some(own) = in_place(|| JobVariables::read(&self.parts.directory, id))? {
            return Ok(Arc::new(own.commands));
        }
        for member in members.iter().filter(|it| **it != self.parts.swarm.own()) {
            match self.fetch_variables(*member, id).await {
                Ok(found) => return Ok(Arc::new(found)),
                Err(error) => {
                    tracing::debug!(%member, %error, "cannot fetch the variables of a job")
                }
            }
        }
        Err(SubmissionError::Refused(MISSING))
    }

    async fn fetch_variables(&self, member: PeerId, id: SubmissionId) -> io::Result<Environments> {
        let opened = self.parts.network.open(member, Service::Variables).await;
        let mut stream = opened.map_err(io::Error::other)?;
        frame::send(&mut stream, id.0.to_string().as_bytes(), limits::LINK_PATIENCE).await?;
        let answer =
            frame::read(&mut stream, limits::SUBMISSION_BYTES, limits::LINK_PATIENCE).await?;
        let answer = JobVariables::decode(&answer.unwrap_or_default());
        Ok(answer.map_err(io::Error::other)?.commands)
    }

    /// Serves the stream of a member that asks for the variables of a job.
    pub(crate) fn serve_variables(&self, peer: PeerId, mut stream: BoxStream) {
        let Some(slot) = self.served_streams.acquire(peer) else { return };
        let submissions = self.clone();
        tokio::spawn(async move {
            if let Err(error) = submissions.send_variables(peer, &mut stream).await {
                tracing::debug!(%peer, %error, "cannot send the variables of a job");
            }
            drop(slot);
        });
    }

    async fn send_variables(&self, peer: PeerId, stream: &mut BoxStream) -> io::Result<()> {
        let name = frame::read(stream, limits::KEEPER_MESSAGE_BYTES, limits::LINK_PATIENCE).await?;
        let name = String::from_utf8_lossy(&name.unwrap_or_default()).parse::<ValueName>();
        let id = SubmissionId(name.map_err(io::Error::other)?);
        let is_asked = self.candidates.lock().contains_key(&(id, peer));
        let is_keeper = self
            .list()
            .iter()
            .any(|it| it.saved.id == id && it.saved.group.keepers.contains(&peer));
        let held = self.parts.leasing.queries.held(id).filter(|_| is_asked || is_keeper);
        let held = held.ok_or_else(|| io::Error::other("it does not keep such a job"))?;
        let answer = JobVariables { commands: (*held).clone(), ..JobVariables::default() };
        frame::send(stream, &answer.encode().map_err(io::Error::other)?, limits::LINK_PATIENCE)
            .await
    }
}
