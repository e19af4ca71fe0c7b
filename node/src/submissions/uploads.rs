//! Asks a member to copy or keep a job, again and again until it has answered or the upload has stalled.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::Upload;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{
    KeeperMessage, KeeperNote, KeeperReply, KeeperRequest, SubmissionId,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{EXISTS, Submissions, heartbeats, links};
use crate::net::{NetworkError, Service};

/// Maximum number of requests to a member of release 0.2.0, which begins a large object anew each time.
const RELEASED_ATTEMPTS: u32 = 10;

/// Time without traffic after which such a member is asked again. It sends nothing while it works.
const RELEASED_SILENCE: Span = Span::from_s(15);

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
    pub(super) has_fetched_variables: bool,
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
        let mut released_attempts = 0;
        loop {
            match self.attempt(request, &mut released_attempts).await {
                Ok(()) => return Ok(()),
                Err(AttemptError::Interrupted(reason)) if released_attempts < RELEASED_ATTEMPTS => {
                    tracing::debug!(job = %self.id, peer = %self.peer, reason, "an upload is interrupted");
                    self.with(|it| {
                        it.upload.interrupt();
                        it.reason = Some(reason);
                    });
                }
                Err(AttemptError::Interrupted(reason) | AttemptError::Refused(reason)) => {
                    return Err(reason);
                }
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

    async fn attempt(
        &self,
        request: &KeeperRequest,
        released_attempts: &mut u32,
    ) -> Result<(), AttemptError> {
        let opened =
            self.submissions.parts.swarm.open_latest(self.peer, Service::Submissions).await;
        if let Err(NetworkError::Refused(..)) = opened {
            *released_attempts += 1;
            return self.attempt_released(request).await;
        }
        let mut stream = opened?;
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

    /// Asks a member of release 0.1.0 or 0.2.0, which takes jobs only from their owners.
    async fn attempt_released(&self, request: &KeeperRequest) -> Result<(), AttemptError> {
        let parts = &self.submissions.parts;
        let too_old = |to: &str| Err(AttemptError::Refused(format!("its mesh is too old to {to}")));
        let note = match request {
            KeeperRequest::Copy(_, isolation) => KeeperNote::Copy(*isolation),
            KeeperRequest::Keep(_, charter, _) if charter.lineup.keepers.contains(&self.peer) => {
                KeeperNote::Keep(charter.lineup.keepers.clone())
            }
            _ => return too_old("replace a keeper"),
        };
        let lacks_variables = |is_copy: bool| {
            is_copy
                && parts.leasing.queries.held(self.id).is_some()
                && !self.with(|it| it.has_fetched_variables)
        };
        let is_copy = matches!(note, KeeperNote::Copy(_));
        let mut stream = parts.network.open(self.peer, Service::Submissions).await?;
        links::write(&mut stream, &KeeperMessage(self.id, note)).await?;
        let answer = tokio::select! {
            answer = links::read(&mut stream, Span::MAX) => answer?,
            () = self.count_sent_bytes() => None,
        };
        let Some(KeeperMessage(_, KeeperNote::Answer(answer))) = answer else {
            return Err(unanswered());
        };
        match answer {
            Ok(()) if lacks_variables(is_copy) => too_old("keep variables off its disk"),
            // The answer to an earlier request was lost.
            Err(reason) if reason == EXISTS => Ok(()),
            Err(reason) if reason.starts_with("cannot fetch") => {
                Err(AttemptError::Interrupted(reason))
            }
            answer => answer.map_err(AttemptError::Refused),
        }
    }

    /// Counts the bytes that this node sends to the member, until there are none for a while.
    async fn count_sent_bytes(&self) {
        let sent = || self.submissions.traffic_with(self.peer).sent_bytes;
        let (mut counted, mut last) = (sent(), tokio::time::Instant::now());
        while last.elapsed() < Duration::from(RELEASED_SILENCE) {
            tokio::time::sleep(limits::KEEPER_HEARTBEAT.into()).await;
            let before = std::mem::replace(&mut counted, sent());
            if counted > before {
                last = tokio::time::Instant::now();
                self.with(|it| it.upload.advance(counted - before));
            }
        }
    }
}

fn unanswered() -> AttemptError {
    AttemptError::Interrupted("it did not answer".to_owned())
}
