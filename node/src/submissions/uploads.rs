//! Asks a member to copy or keep a job, again and again until it has answered or the upload has stalled.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::Upload;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{KeeperReply, KeeperRequest, SubmissionId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Submissions, heartbeats, links};
use crate::net::{NetworkError, Service};

/// State of the upload of a job to one member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadInfo {
    /// Name of the member.
    pub member: String,
    /// Bytes of objects that it has received from this node since the upload began.
    pub bytes: u64,
    /// True if the upload has been interrupted, and has yet to resume.
    pub is_interrupted: bool,
}

/// A member that is being asked to keep a job.
#[derive(Default)]
pub(super) struct Candidate {
    upload: Upload,
    /// Reason for the last interruption.
    reason: Option<String>,
}

pub(super) type Candidates = Arc<Mutex<BTreeMap<(SubmissionId, PeerId), Candidate>>>;

enum AttemptError {
    Interrupted(String),
    Refused(String),
}

impl From<io::Error> for AttemptError {
    fn from(error: io::Error) -> Self {
        Self::Interrupted(error.to_string())
    }
}

impl From<NetworkError> for AttemptError {
    fn from(error: NetworkError) -> Self {
        Self::Interrupted(error.to_string())
    }
}

/// A running request. The member is a [`Candidate`] until this is dropped.
struct Asking<'a> {
    submissions: &'a Submissions,
    id: SubmissionId,
    peer: PeerId,
}

impl Submissions {
    /// Returns the running uploads of a job.
    pub(crate) fn uploads(&self, id: SubmissionId) -> Vec<UploadInfo> {
        let candidates = self.candidates.lock();
        let of_job = candidates.iter().filter(|((job, _), _)| *job == id);
        let info = |((_, peer), Candidate { upload, .. }): (&(_, PeerId), &Candidate)| UploadInfo {
            member: self.name_of(*peer),
            bytes: upload.bytes(),
            is_interrupted: upload.is_interrupted(),
        };
        of_job.map(info).collect()
    }

    /// Sends a request to copy or keep a job, and returns the reason if it was not fulfilled.
    pub(super) async fn ask(
        &self,
        peer: PeerId,
        id: SubmissionId,
        request: &KeeperRequest,
    ) -> Result<(), String> {
        self.candidates.lock().insert((id, peer), Candidate::default());
        let asking = Asking { submissions: self, id, peer };
        let answer = tokio::select! {
            answer = asking.repeat(request) => answer,
            reason = asking.stall() => Err(reason),
        };
        answer.map_err(|reason| reason.replace(char::is_control, " "))
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.submissions.candidates.lock().remove(&(self.id, self.peer));
    }
}

impl Asking<'_> {
    fn with<T>(&self, change: impl FnOnce(&mut Candidate) -> T) -> T {
        change(self.submissions.candidates.lock().entry((self.id, self.peer)).or_default())
    }

    async fn repeat(&self, request: &KeeperRequest) -> Result<(), String> {
        loop {
            match self.attempt(request).await {
                Ok(()) => return Ok(()),
                Err(AttemptError::Interrupted(reason)) => {
                    tracing::debug!(job = %self.id, peer = %self.peer, reason, "an upload is interrupted");
                    self.with(|it| {
                        it.upload.interrupt();
                        it.reason = Some(reason);
                    });
                }
                Err(AttemptError::Refused(reason)) => return Err(reason),
            }
            tokio::time::sleep(limits::KEEPER_HEARTBEAT.into()).await;
        }
    }

    /// Waits until the upload has failed, and returns the reason.
    async fn stall(&self) -> String {
        let mut heartbeats = heartbeats();
        loop {
            heartbeats.tick().await;
            let is_deserted = self.with(|it| it.upload.is_interrupted()) && {
                let mut members = self.submissions.parts.swarm.peers().await;
                members.retain(|it| it.is_connected && it.roles.include(Roles::MEMBER));
                !members.is_empty() && members.iter().all(|it| it.peer != self.peer)
            };
            if self.with(|it| it.upload.has_failed_after_heartbeat(is_deserted)) {
                let reason = self.with(|it| it.reason.take()).map(|reason| format!(": {reason}"));
                return format!("the upload has stalled{}", reason.unwrap_or_default());
            }
        }
    }

    async fn attempt(&self, request: &KeeperRequest) -> Result<(), AttemptError> {
        let mut stream =
            self.submissions.parts.network.open(self.peer, Service::Submissions).await?;
        links::write(&mut stream, request).await?;
        loop {
            match links::read(&mut stream, limits::LINK_PATIENCE).await? {
                Some(KeeperReply::Working(bytes)) => self.with(|it| it.upload.advance(bytes)),
                Some(KeeperReply::Done) => return Ok(()),
                Some(KeeperReply::Refused(reason)) => return Err(AttemptError::Refused(reason)),
                Some(KeeperReply::Interrupted(it)) => return Err(AttemptError::Interrupted(it)),
                Some(KeeperReply::Steadiness(_)) | None => return Err(unanswered()),
            }
        }
    }
}

fn unanswered() -> AttemptError {
    AttemptError::Interrupted("it did not answer".to_owned())
}
