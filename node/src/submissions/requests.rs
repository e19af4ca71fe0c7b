//! Serves the streams of members that ask this node to keep a job, or that keep one with it.

use std::io;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::in_place::in_place;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::Group;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{
    Charter, KeeperNote, KeeperReply, KeeperRequest, SubmissionId,
};

use super::{
    EXISTS, Mail, SubmissionError, Submissions, SubmissionsParts, heartbeats, links, objects,
    require,
};
use crate::leasing::Environments;
use crate::net::BoxStream;

/// Time after which a stream without messages is closed. Its sender closes it earlier, unless it is gone.
const IDLE: Span = limits::LINK_USED.saturating_mul(3);

impl Submissions {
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
        while let Some(bytes) = frame::read(stream, limits::KEEPER_MESSAGE_BYTES, IDLE).await? {
            self.on_request(peer, links::decode(&bytes)?, stream).await?;
        }
        Ok(())
    }

    async fn on_request(
        &self,
        peer: PeerId,
        request: KeeperRequest,
        stream: &mut BoxStream,
    ) -> io::Result<()> {
        let submissions = self.clone();
        match request {
            KeeperRequest::News(id, news) => {
                self.deliver(peer, id, Mail::News(news));
                Ok(())
            }
            KeeperRequest::Note(id, note) => {
                self.deliver(peer, id, Mail::Note(note));
                Ok(())
            }
            KeeperRequest::Describe => {
                let steadiness = in_place(|| self.steadiness());
                links::write(stream, &KeeperReply::Steadiness(steadiness)).await
            }
            KeeperRequest::Copy(id, least) => {
                let work = async move { submissions.copy(peer, id, least).await };
                self.report(peer, stream, work).await
            }
            KeeperRequest::Keep(id, charter, life) => {
                let work = async move { submissions.join(peer, id, charter, life).await };
                self.report(peer, stream, work).await
            }
        }
    }

    /// Does the work for a request, and sends its progress and its end. Stops it if the stream fails.
    async fn report(
        &self,
        peer: PeerId,
        stream: &mut BoxStream,
        work: impl Future<Output = Result<(), SubmissionError>> + Send + 'static,
    ) -> io::Result<()> {
        let received = || self.traffic_with(peer).received_bytes;
        let (mut reported, mut heartbeats) = (received(), heartbeats());
        // The work blocks while it flushes the disk, and so needs a task of its own.
        let mut task = tokio::task::JoinSet::new();
        task.spawn(work);
        let end = loop {
            let end = tokio::select! {
                end = task.join_next() => end,
                _ = heartbeats.tick() => None,
            };
            let before = std::mem::replace(&mut reported, received());
            links::write(stream, &KeeperReply::Working(reported - before)).await?;
            if let Some(end) = end {
                break end?;
            }
        };
        let reply = match end {
            Ok(()) => KeeperReply::Done,
            Err(SubmissionError::Fetch(error)) if error.is_interruption() => {
                KeeperReply::Interrupted(error.to_string())
            }
            Err(error @ SubmissionError::Refused(super::variables::MISSING)) => {
                KeeperReply::Interrupted(error.to_string())
            }
            Err(error) => KeeperReply::Refused(error.to_string()),
        };
        links::write(stream, &reply).await
    }

    fn deliver(&self, peer: PeerId, id: SubmissionId, mail: Mail) {
        match self.jobs.lock().as_ref().map(|jobs| jobs.get(&id)) {
            // Messages may be lost.
            Some(Some(job)) => drop(job.inbox.try_send((peer, mail))),
            Some(None) if matches!(mail, Mail::Note(KeeperNote::Status(..))) => {
                self.links.send(peer, KeeperRequest::Note(id, KeeperNote::Unknown));
            }
            _ => {}
        }
    }

    async fn copy(
        &self,
        owner: PeerId,
        id: SubmissionId,
        least: Isolation,
    ) -> Result<(), SubmissionError> {
        self.check_isolation(least)?;
        self.accept(owner, owner, id).await.map(drop)
    }

    /// Copies a job from a member that has it, and saves it. The request may be repeated.
    async fn join(
        &self,
        source: PeerId,
        id: SubmissionId,
        charter: Charter,
        life: Span,
    ) -> Result<(), SubmissionError> {
        require(self.may_speak_for(&charter, source), "the sender cannot keep the job itself")?;
        self.check_isolation(charter.isolation)?;
        let (owner, keepers) = (charter.owner, charter.lineup.keepers.clone());
        require(owner != self.parts.swarm.own(), "it is the owner of the job")?;
        let variables = self.accept(owner, source, id).await?;
        match self.keep(id, Group { owner, keepers }, Some(charter), life) {
            Ok(()) | Err(SubmissionError::Refused(EXISTS)) => {
                self.hold(id, variables);
                Ok(())
            }
            failed => failed,
        }
    }

    /// Returns true if a member is the owner of a job, or could be one of its keepers.
    pub(super) fn may_speak_for(&self, charter: &Charter, peer: PeerId) -> bool {
        peer == charter.owner
            || charter.admits(peer) && self.parts.swarm.has_roles(peer, Roles::MEMBER)
    }

    fn hold(&self, id: SubmissionId, variables: Option<Arc<Environments>>) {
        variables.into_iter().for_each(|it| self.parts.leasing.queries.hold(id, it));
    }

    fn check_isolation(&self, least: Isolation) -> Result<(), SubmissionError> {
        match least > self.parts.isolation.min(self.parts.min_isolation) {
            true => Err(SubmissionError::Isolation(least)),
            false => Ok(()),
        }
    }

    /// Copies another member's job from `source`, if this node can keep it. Returns its variables, if it has any.
    async fn accept(
        &self,
        owner: PeerId,
        source: PeerId,
        id: SubmissionId,
    ) -> Result<Option<Arc<Environments>>, SubmissionError> {
        let SubmissionsParts { swarm, store, sharing, .. } = &*self.parts;
        require(swarm.has_roles(swarm.own(), Roles::MEMBER), "its role does not allow it")?;
        require(!swarm.is_ephemeral(), "it is ephemeral")?;
        require(sharing.reason().is_none(), "it does not share at the moment")?;
        if self.list().iter().all(|job| job.saved.id != id) {
            self.check_owner(&mut self.jobs.lock(), owner)?;
        }
        objects::fetch_graph(&self.parts, source, id).await?;
        let jobs = self.list();
        let roots = jobs.iter().flat_map(|job| job.saved.pins()).chain([id.0.digest()]).collect();
        let bytes = in_place(|| store.closures().reachable_bytes(roots))?;
        require(bytes <= store.space().quota_bytes() / 2, objects::TOO_LARGE)?;
        match self.needs_variables(id)? {
            true => self.find_variables(id, &[source]).await.map(Some),
            false => Ok(None),
        }
    }
}
