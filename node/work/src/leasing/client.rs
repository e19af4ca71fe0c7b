//! Messages and channels between a driver and the leasing task of its node.

use std::sync::Arc;

pub use mesh_events::{LeaseTimes, LeaseUpdate};
use mesh_protocol::graph::Outputs;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::force::{Failure, RunId};
use mesh_protocol::sched::kept_outputs::OutputPolicy;
use mesh_protocol::sched::level::Level;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::claim::KeptOutputs;
use mesh_sandbox::Outcome;
use mesh_store::privacy::Cleared;
use tokio::sync::{mpsc, watch};

use super::LeasingMessage;

/// Maximum number of queued messages for a driver. A driver always receives, so this only absorbs
/// bursts.
const EVENTS_MAX: usize = 1024;

/// Number of cores that thunks use, and that they could use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Thunks that run.
    pub running: u32,
    /// Thunks that are ready and wait for a slot.
    pub wanted: u32,
}

/// Identifies a driver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ClientId(pub(super) u64);

/// Message from a driver, which numbers its own runs.
pub enum LeasingRequest {
    /// Runs a thunk.
    Ready {
        /// Number of the run.
        run: RunId,
        /// Name of the thunk.
        name: Cleared<ThunkName>,
        /// The thunk.
        thunk: Arc<Thunk>,
        /// Its place in the graph.
        level: Level,
    },
    /// Updates the levels of runs.
    Levels(Vec<(RunId, Level)>),
    /// Stops a run. There is no reply.
    Stop(RunId),
    /// Sets the number of this machine's cores that the driver's thunks may use.
    Slots(u32),
    /// Leases the thunks of all builds to this member first, while the driver exists.
    Prefer(PeerId),
    /// Asks other members for the result of a thunk, beginning with this one. There is a reply only if one knows it, or
    /// for the key of a note.
    LookUp(Cleared<ThunkName>, Option<PeerId>),
    /// The same, and then for the result that a second key stands for. A reply for that has the name of the key; the thunk
    /// then waits until the driver stops it, or looks it up again.
    LookUpEither(Cleared<ThunkName>, ThunkName),
    /// Sets the work that will become thunks when there are workers, and the slots that run it meanwhile.
    Backlog(Backlog),
    /// Sets the way in which outputs reach this machine. From now on, the driver receives events about kept ones.
    Outputs(OutputPolicy),
    /// Fetches kept outputs.
    Bring(Vec<ValueName>),
    /// Says that a thunk starts whose result other members may keep.
    Share(Cleared<ThunkName>),
    /// The driver ended.
    Leave,
}

/// Message to a driver.
pub enum LeasingEvent {
    /// An attempt started on this member; `None` is this machine.
    Started(ThunkName, Option<PeerId>),
    /// An attempt ended.
    Tried(ThunkName, Result<Outcome, String>),
    /// The only reply to [`LeasingRequest::Ready`].
    Ended(RunId, Result<Outputs, Failure>),
    /// Something happened to a thunk of the driver.
    Update(LeaseUpdate),
    /// Another member knew the result, which is now in the store; the member that ran the thunk.
    Learned(ThunkName, Outputs, Option<PeerId>),
    /// The next result lacks these outputs, which a worker keeps.
    Kept(KeptOutputs),
    /// Kept outputs, perhaps of another driver, are in the store now.
    Arrived(Vec<ValueName>),
    /// Kept outputs, perhaps of another driver, are on no machine any more.
    Lost(Vec<ValueName>),
    /// The look-up of this key has ended. Without an earlier [`Self::Learned`], it has found nothing.
    LookedUp(ThunkName),
}

/// A driver's connection to its node, which drops the build when this is dropped.
pub struct BuildSession {
    /// Messages of the node.
    pub events: mpsc::Receiver<LeasingEvent>,
    /// Way to the node.
    pub requests: LeasingSender,
    /// Load of this machine by own builds.
    pub load: watch::Receiver<Load>,
    /// True if the task knows the members that may get the driver's results, and so serves its shared keys.
    pub can_share: bool,
}

/// Channel from a driver to a leasing task.
pub enum LeasingSender {
    /// To the task in this process.
    Local(LocalSender),
    /// To the task in the process of the node. The receiver of this channel forwards the messages.
    Remote(mpsc::Sender<LeasingRequest>),
}

/// Channel to the leasing task of this process.
pub struct LocalSender {
    id: ClientId,
    /// Member whose job the driver leads, unless it is this one.
    guest: Option<PeerId>,
    /// True if the driver cannot repeat a thunk that fails.
    is_final: bool,
    inbox: mpsc::Sender<LeasingMessage>,
    /// Sender for the driver's events, until the first message passes it to the task.
    event_sender: Option<mpsc::Sender<LeasingEvent>>,
}

/// Permission to send one message.
pub struct SendPermit<'a>(Permit<'a>);

enum Permit<'a> {
    Local(ClientId, mpsc::Permit<'a, LeasingMessage>),
    Remote(mpsc::Permit<'a, LeasingRequest>),
}

impl BuildSession {
    pub(super) fn new(
        id: ClientId,
        guest: Option<PeerId>,
        inbox: mpsc::Sender<LeasingMessage>,
        load: watch::Receiver<Load>,
    ) -> Self {
        let (event_sender, events) = mpsc::channel(EVENTS_MAX);
        let event_sender = Some(event_sender);
        let requests =
            LeasingSender::Local(LocalSender { id, guest, is_final: false, inbox, event_sender });
        Self { events, requests, load, can_share: false }
    }

    /// Leases the thunks to this member first, whenever it has a free slot.
    pub fn preferring(self, peer: PeerId) -> Self {
        if let LeasingSender::Remote(requests) = &self.requests {
            // Cannot fail: the channel of a new session has room.
            let _ = requests.try_send(LeasingRequest::Prefer(peer));
        }
        self
    }

    /// Returns a function that reports work which will become thunks when there are workers. A report may be lost.
    pub fn backlog_reporter(&self) -> impl Fn(Backlog) + use<> {
        let requests = match &self.requests {
            LeasingSender::Remote(requests) => Some(requests.downgrade()),
            LeasingSender::Local(_) => None,
        };
        move |backlog| {
            if let Some(requests) = requests.as_ref().and_then(mpsc::WeakSender::upgrade) {
                let _ = requests.try_send(LeasingRequest::Backlog(backlog));
            }
        }
    }

    /// Says that the driver cannot repeat a thunk that fails, so that the node has to confirm the failure.
    pub(crate) fn without_repeats(mut self) -> Self {
        if let LeasingSender::Local(sender) = &mut self.requests {
            sender.is_final = true;
        }
        self
    }
}

impl LeasingSender {
    /// Waits for space in the channel. Returns `None` if the task has ended. Cancel-safe.
    pub async fn reserve(&mut self) -> Option<SendPermit<'_>> {
        match self {
            Self::Local(sender) => sender.reserve().await,
            Self::Remote(sender) => {
                sender.reserve().await.ok().map(|it| SendPermit(Permit::Remote(it)))
            }
        }
    }
}

impl LocalSender {
    async fn reserve(&mut self) -> Option<SendPermit<'_>> {
        if self.event_sender.is_some() {
            let permit = self.inbox.reserve().await.ok()?;
            if let Some(sender) = self.event_sender.take() {
                permit.send(LeasingMessage::Join(self.id, self.guest, self.is_final, sender));
            }
        }
        let permit = self.inbox.reserve().await.ok()?;
        Some(SendPermit(Permit::Local(self.id, permit)))
    }
}

impl SendPermit<'_> {
    /// Sends the message.
    pub fn send(self, message: LeasingRequest) {
        match self.0 {
            Permit::Local(id, permit) => permit.send(LeasingMessage::Client(id, message)),
            Permit::Remote(permit) => permit.send(message),
        }
    }
}

impl Drop for LocalSender {
    fn drop(&mut self) {
        // The task also notices a closed channel, but only when it sends the next message. Until
        // then, the driver's thunks would run in vain.
        let (id, inbox) = (self.id, self.inbox.clone());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                let _ = inbox.send(LeasingMessage::Client(id, LeasingRequest::Leave)).await;
            });
        }
    }
}
