//! The driver: performs the effects of a session's two machines. The force machine finds the thunks that have to run
//! ([`event_loop`]), and the offloader gives them and the session's commands a place ([`board`], [`executors`]).
//!
//! The driver does not decide what runs when or where.

mod board;
mod event_loop;
mod executors;
mod gate;
mod kept;
mod link;
mod neighbours;
mod notes;
mod own_runs;
mod restore;
mod run_failures;
mod second_keys;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use mesh_events::Events;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::graph::FailureCause;
use mesh_protocol::name::{OutputRef, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::relocation::{Relocation, SecondKey};
use mesh_protocol::sched::force::{ForceError, ForcePolicy};
pub use mesh_protocol::sched::kept_outputs::OutputPolicy;
use mesh_protocol::sched::offload::{OffloadPolicy, Offloader, OwnPart, Reach, WorkId};
use mesh_protocol::thunk::{OutputObject, Thunk};
use mesh_sandbox::Engine;
use mesh_store::Store;
use mesh_store::privacy::Cleared;
use tokio::sync::{mpsc, oneshot, watch};

pub use self::board::{Board, Place};
use self::event_loop::DriverLoop;
pub use self::restore::{find_result, restore_outputs};
pub use self::run_failures::RunFailures;
pub use self::second_keys::has_result_by_key;
use crate::leasing::Leasing;
use crate::leasing::client::BuildSession;
pub use crate::leasing::client::Load;

/// Maximum number of queued requests. Further senders wait.
const REQUESTS_MAX: usize = 1024;

type Answer = Result<OutputObject, ForceError>;

/// Part of a build that other members run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Offload {
    /// Thunks for which this machine has no slot.
    Overflow,
    /// All thunks that they can run.
    All,
    /// All thunks, because this machine cannot run any. A program that fails there has failed.
    Only,
}

impl From<Offload> for OwnPart {
    fn from(offload: Offload) -> Self {
        match offload {
            Offload::Overflow => Self::Cores,
            Offload::All => Self::Returns,
            Offload::Only => Self::UnisolatedReturns,
        }
    }
}

/// Everything that a new driver needs.
pub struct DriverParts {
    /// Store of the thunks and their results.
    pub store: Store,
    /// Receiver of the events.
    pub events: Events,
    /// Number of attempts, and reaction to failures.
    pub policy: ForcePolicy,
    /// Number of this machine's cores that thunks may use at first.
    pub slots: u32,
    /// Connection to the node, which leases work to members, including this one.
    pub node: Option<BuildSession>,
    /// Engine for the thunks that come back, and for all if there is no node.
    pub engine: Option<Arc<dyn Engine>>,
    /// Part of this machine in the thunks, while there is a node.
    pub own_part: OwnPart,
    /// Places at which commands may run.
    pub commands: OffloadPolicy,
    /// True if no other member may learn of the engine's results.
    pub is_private: bool,
}

impl DriverParts {
    /// Returns parts without a node and an engine.
    pub fn new(store: Store, events: Events, policy: ForcePolicy, slots: u32) -> Self {
        Self {
            store,
            events,
            policy,
            slots,
            node: None,
            engine: None,
            own_part: OwnPart::Nothing,
            commands: OffloadPolicy { jobs: 1, reach: Reach::Here, has_own_cores: true },
            is_private: false,
        }
    }

    /// Makes the driver a part of the node in this process.
    pub fn within(self, leasing: &Leasing) -> Self {
        let node = Some(leasing.client().without_repeats());
        Self { node, own_part: OwnPart::CoresOfNode, ..self }
    }
}

enum DriverRequest {
    Offer(Cleared<WorkId>, Arc<Thunk>, OutputRef, oneshot::Sender<Answer>),
    Add(ThunkName, Arc<Thunk>),
    Relocate(ThunkName, Arc<Relocation>),
    SecondKey(ThunkName, Box<SecondKey>),
    FetchNote(Cleared<ThunkName>, oneshot::Sender<()>),
    FileNote(ThunkName, (ThunkName, ValueName)),
    Reopen(ThunkName),
    Demand(OutputRef, oneshot::Sender<Answer>),
    AskFirst(PeerId),
    Audience(Box<Audience>),
    Prefetch(ThunkName),
    Slots(u32),
    Outputs(OutputPolicy),
    Abandon(ThunkName),
    Cancel(Arc<str>),
}

/// Handle on a driver. Dropping the last one stops its runs.
#[derive(Clone)]
pub struct Driver {
    requests: mpsc::Sender<DriverRequest>,
    board: Arc<Board>,
    load: watch::Receiver<Load>,
    has_leasing: bool,
}

impl Driver {
    /// Starts the driver's loop on the current tokio runtime.
    pub fn open(parts: DriverParts) -> Self {
        let board =
            Arc::new(Board::new(Offloader::new(parts.commands).with_thunks(parts.own_part)));
        let has_leasing = parts.node.is_some();
        let event_loop = DriverLoop::new(parts, Arc::clone(&board));
        let load = event_loop.load.subscribe();
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        tokio::spawn(event_loop.serve(inbox));
        Self { requests, board, load, has_leasing }
    }

    /// Returns the places of the driver's work.
    pub fn board(&self) -> &Board {
        &self.board
    }

    /// Returns true if the driver was started with a node, so that other members may run its thunks.
    pub fn has_leasing(&self) -> bool {
        self.has_leasing
    }

    /// Returns a channel with the current load.
    pub fn load(&self) -> watch::Receiver<Load> {
        self.load.clone()
    }

    /// Adds a thunk that is not in the store.
    pub async fn add(&self, name: ThunkName, thunk: Arc<Thunk>) {
        self.send(DriverRequest::Add(name, thunk)).await;
    }

    /// Says that the path of a thunk's project probably does not matter. Call it before the first demand.
    pub async fn relocate(&self, name: ThunkName, relocation: Arc<Relocation>) {
        self.send(DriverRequest::Relocate(name, relocation)).await;
    }

    /// Says what cannot reach the outputs of a thunk. Call it before the first demand.
    pub async fn set_second_key(&self, name: ThunkName, key: SecondKey) {
        self.send(DriverRequest::SecondKey(name, Box::new(key))).await;
    }

    /// Copies the note with this key into the memo, if another member has it.
    pub async fn fetch_note(&self, key: Cleared<ThunkName>) {
        let (sender, ended) = oneshot::channel();
        self.send(DriverRequest::FetchNote(key, sender)).await;
        let _ = ended.await;
    }

    /// Files a stored note under a key, for all who may get the result of this step.
    pub async fn file_note(&self, step: ThunkName, key: ThunkName, note: ValueName) {
        self.send(DriverRequest::FileNote(step, (key, note))).await;
    }

    /// Says that an earlier result of a thunk may be outdated. Call it before the thunk is added again.
    pub async fn reopen(&self, name: ThunkName) {
        self.send(DriverRequest::Reopen(name)).await;
    }

    /// Reduces an output to a value.
    pub async fn demand(&self, output: OutputRef) -> Answer {
        self.ask(output.thunk, |sender| DriverRequest::Demand(output, sender)).await
    }

    /// Reduces the thunk of a command whose place is [elsewhere](Place::Elsewhere), and forgets it afterwards.
    pub async fn offer(
        &self,
        command: Cleared<WorkId>,
        thunk: Arc<Thunk>,
        output: OutputRef,
    ) -> Answer {
        self.ask(output.thunk, |sender| DriverRequest::Offer(command, thunk, output, sender)).await
    }

    /// Stops the thunk of an offered command, even if a worker runs it.
    pub async fn abandon(&self, thunk: ThunkName) {
        self.send(DriverRequest::Abandon(thunk)).await;
    }

    async fn ask(
        &self,
        thunk: ThunkName,
        request: impl FnOnce(oneshot::Sender<Answer>) -> DriverRequest,
    ) -> Answer {
        let (sender, answer) = oneshot::channel();
        self.send(request(sender)).await;
        let ended = |_| ForceError {
            reason: "the driver has ended".into(),
            path: vec![thunk],
            cause: FailureCause::Stopped,
        };
        answer.await.map_err(ended)?
    }

    /// Asks this member for results from now on, before searching the mesh. A search may find a member that has left, or
    /// the different result of another run.
    pub async fn ask_first(&self, member: PeerId) {
        self.send(DriverRequest::AskFirst(member)).await;
    }

    /// Copies the result of a thunk from other members into the memo, in the background.
    pub async fn prefetch(&self, thunk: ThunkName) {
        self.send(DriverRequest::Prefetch(thunk)).await;
    }

    /// Names the members to which the node leases, so that volunteers get no file of another project. Call it before the
    /// first demand.
    pub async fn set_audience(&self, audience: Audience) {
        self.send(DriverRequest::Audience(Box::new(audience))).await;
    }

    /// Sets the number of cores that may be in use.
    pub async fn set_slots(&self, slots: u32) {
        self.send(DriverRequest::Slots(slots)).await;
    }

    /// Sets the way in which the outputs of other members reach this machine. Call it before the first thunk is added.
    /// Whatever it is, a demand is answered when all outputs of its thunk are in the store.
    pub async fn set_output_policy(&self, policy: OutputPolicy) {
        self.send(DriverRequest::Outputs(policy)).await;
    }

    /// Stops all runs. Unfinished demands fail for this reason.
    pub async fn cancel(&self, reason: &str) {
        self.send(DriverRequest::Cancel(reason.into())).await;
    }

    async fn send(&self, request: DriverRequest) {
        // If the loop has ended, the reply's sender is dropped, which the caller notices.
        let _ = self.requests.send(request).await;
    }
}
