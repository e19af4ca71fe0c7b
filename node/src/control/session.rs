//! Sessions: the connection of a build to the node of its home, for the duration of the build.
//!
//! Goals: the build keeps its own force machine and store, and only messages between a driver and
//! the leasing task use the socket; a suspended or killed build delays neither the node nor other
//! builds; a build notices immediately that its node is gone. Non-goals: sending objects (both ends
//! use the same store), and continuing a build after either end has died.
//!
//! ```text
//!   build                                   node
//!     | Request::Build                 -->   |
//!     | <--                     Reply::Done  |
//!     | Ready …, Stop, Slots           -->   |
//!     | <--   Started, Tried, Ended, …       |
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_protocol::codec::{self, CodecError, Format, Message};
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::force::{Failure, FailureClass, RunId};
use mesh_protocol::sched::kept_outputs::OutputPolicy;
use mesh_protocol::sched::level::Level;
use mesh_protocol::thunk::{OutputObject, Thunk};
use mesh_protocol::time::Span;
use mesh_protocol::wire::claim::KeptOutputs;
use mesh_sandbox::Outcome;
use mesh_store::privacy::Cleared;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};

use super::opening::connect;
use super::{AskError, Request, format};
use crate::driver::Load;
use crate::leasing::client::{BuildSession, LeasingEvent, LeasingRequest, LeasingSender};
use crate::leasing::{LeaseUpdate, Leasing};

/// Format of messages of builds: little more than one thunk.
pub(super) const TO_NODE: Format = format(*b"\x89MBUILD", limits::THUNK_BYTES + 4096);

/// Format of messages of nodes: the outputs of one thunk, or the reason for its failure.
pub(super) const TO_BUILD: Format = format(*b"\x89MPROGR", 2 * limits::REDUCTION_BYTES);

/// Either end may be silent for any time, because the socket reports that it is gone.
const NO_LIMIT: Span = Span::MAX;

/// Maximum number of messages in one write.
const BURST: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToNode {
    Ready { run: u64, name: Cleared<ThunkName>, thunk: Vec<u8>, level: Level },
    Levels(Vec<(u64, Level)>),
    Stop(u64),
    Slots(u32),
    LookUp(Cleared<ThunkName>),
    Prefer(PeerId),
    Backlog(Backlog),
    Outputs(OutputPolicy),
    Bring(Vec<ValueName>),
    Share(Cleared<ThunkName>),
    LookUpEither(Cleared<ThunkName>, ThunkName),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToBuild {
    Started(ThunkName, Option<PeerId>),
    Tried(ThunkName, Result<Outcome, String>),
    Ended(u64, Result<BTreeMap<Tag, OutputObject>, (FailureClass, String)>),
    Update(LeaseUpdate),
    /// Number of thunks of own builds that run here, and of those that wait for a slot.
    Load(u32, u32),
    Learned(ThunkName, BTreeMap<Tag, OutputObject>, Option<PeerId>),
    Kept(KeptOutputs),
    Arrived(Vec<ValueName>),
    Lost(Vec<ValueName>),
    /// Only for the look-up of a key.
    LookedUp(ThunkName),
}

/// Opens a session with the node of a home; `None` if none is running. Must be called in a tokio runtime.
pub async fn open_session(
    home: &Path,
    audience: &Audience,
) -> Result<Option<BuildSession>, AskError> {
    let request = Request::Build(Box::new(audience.clone()));
    let Some(stream) = connect(home, &request).await? else { return Ok(None) };
    let (read, write) = stream.into_split();
    let (event_sender, events) = mpsc::channel(BURST);
    let (request_sender, requests) = mpsc::channel(BURST);
    let (load_sender, load) = watch::channel(Load::default());
    tokio::spawn(async move {
        if let Err(error) = receive_from_node(read, event_sender, load_sender).await {
            tracing::warn!(%error, "cannot read the messages of the node");
        }
    });
    tokio::spawn(send_to_node(write, requests));
    let requests = LeasingSender::Remote(request_sender);
    Ok(Some(BuildSession { events, requests, load, can_share: true }))
}

/// Passes the node's events to the driver. Ends when the node is gone, which closes the driver's
/// channel.
async fn receive_from_node(
    mut read: OwnedReadHalf,
    events: mpsc::Sender<LeasingEvent>,
    load: watch::Sender<Load>,
) -> io::Result<()> {
    while let Some(bytes) = frame::read(&mut read, TO_BUILD.bytes_max, NO_LIMIT).await? {
        let event = match super::parse(TO_BUILD, &bytes)? {
            ToBuild::Load(running, wanted) => {
                load.send_replace(Load { running, wanted });
                continue;
            }
            ToBuild::Started(name, at) => LeasingEvent::Started(name, at),
            ToBuild::Tried(name, end) => LeasingEvent::Tried(name, end),
            ToBuild::Ended(run, end) => LeasingEvent::Ended(
                RunId(run),
                end.map(Arc::new)
                    .map_err(|(class, reason)| Failure { class, reason: reason.into() }),
            ),
            ToBuild::Update(update) => LeasingEvent::Update(update),
            ToBuild::Kept(kept) => LeasingEvent::Kept(kept),
            ToBuild::Arrived(names) => LeasingEvent::Arrived(names),
            ToBuild::LookedUp(key) => LeasingEvent::LookedUp(key),
            ToBuild::Lost(names) => LeasingEvent::Lost(names),
            ToBuild::Learned(name, outputs, by) => {
                LeasingEvent::Learned(name, Arc::new(outputs), by)
            }
        };
        if events.send(event).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Sends the driver's requests to the node. Ends when either is gone.
async fn send_to_node(mut write: OwnedWriteHalf, mut requests: mpsc::Receiver<LeasingRequest>) {
    let mut burst = Vec::new();
    while requests.recv_many(&mut burst, BURST).await > 0 {
        let mut buffer = Vec::new();
        for request in burst.drain(..) {
            match encode_for_node(request) {
                Ok(bytes) => frame::append(&mut buffer, &bytes),
                // Closing the socket is the only way to report this to the node.
                Err(error) => return tracing::warn!(%error, "cannot send a step to the node"),
            }
        }
        if frame::write(&mut write, &buffer, NO_LIMIT).await.is_err() {
            return;
        }
    }
}

fn encode_for_node(request: LeasingRequest) -> Result<Vec<u8>, CodecError> {
    let message = match request {
        LeasingRequest::Ready { run, name, thunk, level } => {
            let (_, thunk) =
                thunk.encode().map_err(|error| CodecError::Malformed(error.to_string()))?;
            ToNode::Ready { run: run.0, name, thunk, level }
        }
        LeasingRequest::Levels(levels) => {
            ToNode::Levels(levels.into_iter().map(|(run, level)| (run.0, level)).collect())
        }
        LeasingRequest::Stop(run) => ToNode::Stop(run.0),
        LeasingRequest::Slots(slots) => ToNode::Slots(slots),
        // Only keepers of jobs name a member, and their drivers are part of the node.
        LeasingRequest::LookUp(name, _) => ToNode::LookUp(name),
        LeasingRequest::LookUpEither(name, key) => ToNode::LookUpEither(name, key),
        LeasingRequest::Prefer(peer) => ToNode::Prefer(peer),
        LeasingRequest::Backlog(backlog) => ToNode::Backlog(backlog),
        LeasingRequest::Outputs(policy) => ToNode::Outputs(policy),
        LeasingRequest::Bring(names) => ToNode::Bring(names),
        LeasingRequest::Share(name) => ToNode::Share(name),
        // Closing the socket has the same effect.
        LeasingRequest::Leave => ToNode::Slots(0),
    };
    codec::encode(TO_NODE, &message)
}

/// Serves the node's end of a session, until the build ends.
pub(super) async fn serve(
    stream: UnixStream,
    leasing: &Leasing,
    audience: Option<Audience>,
) -> io::Result<()> {
    let BuildSession { events, requests, load, .. } = match audience {
        Some(audience) => leasing.client_for(audience).await,
        None => leasing.client(),
    };
    let (read, write) = stream.into_split();
    tokio::select! {
        ended = receive_from_build(read, requests) => ended,
        ended = send_to_build(write, events, load) => ended,
    }
}

async fn receive_from_build(
    mut read: OwnedReadHalf,
    mut requests: LeasingSender,
) -> io::Result<()> {
    while let Some(bytes) = frame::read(&mut read, TO_NODE.bytes_max, NO_LIMIT).await? {
        let message = super::parse(TO_NODE, &bytes)?;
        let request = match message {
            ToNode::Ready { run, name, thunk, level } => {
                if ThunkName::of(&thunk) != *name {
                    return Err(io::Error::other("the name of a step does not match its content"));
                }
                let thunk = Arc::new(Thunk::decode(&thunk).map_err(io::Error::other)?);
                LeasingRequest::Ready { run: RunId(run), name, thunk, level }
            }
            ToNode::Levels(levels) => LeasingRequest::Levels(
                levels.into_iter().map(|(run, level)| (RunId(run), level)).collect(),
            ),
            ToNode::Stop(run) => LeasingRequest::Stop(RunId(run)),
            ToNode::Slots(slots) => LeasingRequest::Slots(slots),
            ToNode::LookUp(name) => LeasingRequest::LookUp(name, None),
            ToNode::LookUpEither(name, key) => LeasingRequest::LookUpEither(name, key),
            ToNode::Prefer(peer) => LeasingRequest::Prefer(peer),
            ToNode::Backlog(backlog) => LeasingRequest::Backlog(backlog),
            ToNode::Outputs(policy) => LeasingRequest::Outputs(policy),
            ToNode::Bring(names) => LeasingRequest::Bring(names),
            ToNode::Share(name) => LeasingRequest::Share(name),
        };
        let Some(permit) = requests.reserve().await else { return Ok(()) };
        permit.send(request);
    }
    Ok(())
}

/// Sends the leasing task's events to the build. Receives them even while the build does not read,
/// so that the task never waits for a build.
async fn send_to_build(
    mut write: OwnedWriteHalf,
    mut events: mpsc::Receiver<LeasingEvent>,
    mut load: watch::Receiver<Load>,
) -> io::Result<()> {
    let mut queue: VecDeque<LeasingEvent> = VecDeque::new();
    let mut new_load = Some(*load.borrow_and_update());
    let (mut buffer, mut written) = (Vec::new(), 0);
    loop {
        if written == buffer.len() {
            (buffer, written) = (next_burst(&mut queue, new_load.take())?, 0);
        }
        tokio::select! {
            event = events.recv() => match event {
                Some(event) if queue.len() < limits::SESSION_QUEUE => queue.push_back(event),
                Some(_) => return Err(io::Error::other("the build does not read")),
                None => return Ok(()),
            },
            changed = load.changed() => match changed {
                Ok(()) => new_load = Some(*load.borrow_and_update()),
                Err(_) => return Ok(()),
            },
            sent = send_some(&mut write, &buffer[written..]), if written < buffer.len() => {
                written += sent?;
            }
        }
    }
}

fn next_burst(queue: &mut VecDeque<LeasingEvent>, load: Option<Load>) -> io::Result<Vec<u8>> {
    let mut buffer = Vec::new();
    let load = load.map(|load| ToBuild::Load(load.running, load.wanted));
    let burst = queue.len().min(BURST);
    for message in queue.drain(..burst).map(ToBuild::from).chain(load) {
        frame::append(&mut buffer, &codec::encode(TO_BUILD, &message).map_err(io::Error::other)?);
    }
    Ok(buffer)
}

/// Writes as many bytes as possible, and returns their number. Cancel-safe.
async fn send_some(write: &mut OwnedWriteHalf, bytes: &[u8]) -> io::Result<usize> {
    use tokio::io::AsyncWriteExt;
    match write.write(bytes).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        sent => Ok(sent),
    }
}

impl From<LeasingEvent> for ToBuild {
    fn from(event: LeasingEvent) -> Self {
        match event {
            LeasingEvent::Started(name, at) => Self::Started(name, at),
            LeasingEvent::Tried(name, end) => Self::Tried(name, end),
            LeasingEvent::Ended(run, end) => Self::Ended(
                run.0,
                end.map(|outputs| (*outputs).clone())
                    .map_err(|Failure { class, reason }| (class, reason.to_string())),
            ),
            LeasingEvent::Update(update) => Self::Update(update),
            LeasingEvent::Kept(kept) => Self::Kept(kept),
            LeasingEvent::Arrived(names) => Self::Arrived(names),
            LeasingEvent::LookedUp(key) => Self::LookedUp(key),
            LeasingEvent::Lost(names) => Self::Lost(names),
            LeasingEvent::Learned(name, outputs, by) => Self::Learned(name, (*outputs).clone(), by),
        }
    }
}
