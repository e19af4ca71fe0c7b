//! A driver's connection to the leasing task of its node.

use std::collections::VecDeque;

use super::Load;
use crate::leasing::client::{BuildSession, LeasingEvent, LeasingRequest};

pub(super) struct NodeLink {
    client: BuildSession,
    /// Messages for the leasing task, until its channel has space. The task may be waiting for this driver, so the
    /// driver must not wait for the task.
    outbox: VecDeque<LeasingRequest>,
    /// Number of cores that the node was last given.
    lent: Option<u32>,
}

/// News of the node.
#[expect(clippy::large_enum_variant, reason = "most news are messages")]
pub(super) enum FromNode {
    Message(LeasingEvent),
    Load(Load),
    Ended,
}

impl NodeLink {
    pub(super) fn new(client: BuildSession) -> Self {
        Self { client, outbox: VecDeque::new(), lent: None }
    }

    pub(super) fn send(&mut self, request: LeasingRequest) {
        let request = match request {
            LeasingRequest::LookUpEither(name, _) if !self.client.can_share => {
                LeasingRequest::LookUp(name, None)
            }
            other => other,
        };
        if self.client.can_share || !matches!(request, LeasingRequest::Share(_)) {
            self.outbox.push_back(request);
        }
    }

    pub(super) fn knows_second_keys(&self) -> bool {
        self.client.can_share
    }

    pub(super) fn lend(&mut self, cores: u32) {
        if self.lent.replace(cores) != Some(cores) {
            self.send(LeasingRequest::Slots(cores));
        }
    }

    /// Sends messages until the node has news. Cancel-safe.
    pub(super) async fn next(&mut self) -> FromNode {
        let BuildSession { events, requests, load, .. } = &mut self.client;
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    Some(event) => return FromNode::Message(event),
                    None => break,
                },
                Ok(()) = load.changed() => return FromNode::Load(*load.borrow_and_update()),
                permit = requests.reserve(), if !self.outbox.is_empty() => {
                    match permit.zip(self.outbox.pop_front()) {
                        Some((permit, message)) => permit.send(message),
                        None => break,
                    }
                }
            }
        }
        // A runtime that shuts down closes the channels too, but it resumes no task.
        tokio::task::yield_now().await;
        FromNode::Ended
    }
}
