//! Messages between a node and the commands of its owner, over a Unix socket in the node's home.
//!
//! Each connection has one request and one reply. Frames are a length (u32 LE) and a canonical
//! encoding, and are checked against limits before memory is allocated. Only the owner of the home
//! can connect.
//!
//! A node outlives the command that started it, so a command may find a node of another version.
//! All messages on the socket, including those of builds, have one version number, [`VERSION`]. A
//! node that receives another one answers in its own version, which the command reports as
//! [`AskError::Version`].

mod answerer;
mod find;
#[cfg(test)]
mod message_tests;
mod notice;
mod opening;
mod serve;
mod session;
mod shutdown;
mod subscription;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, CodecError, Format};
use mesh_protocol::disclosure::{Audience, Readers};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::credit::Ledger;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{MeshId, Roles, Ticket, TicketId};
use mesh_protocol::wire::cache_use::CacheUse;
use mesh_protocol::wire::copies::RunMark;
use mesh_protocol::wire::records::RecordKey;
use mesh_protocol::wire::submission::SubmissionId;
use mesh_store::files;
use mesh_store::privacy::Cleared;
use mesh_store::{Store, StoreError};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::cache::{CopyCounts, SharedResult};
pub use crate::leasing::client::BuildSession;
use crate::leasing::{OwnCommands, Withdrawal};
use crate::net::membership::Membership;
pub use crate::net::membership::TicketInfo;
pub use crate::net::swarm::{MemberDetails, MemberInfo, MembershipDetails, Presence, RevokedBy};
pub use crate::status::{LeaseCounts, NodeStatus, PeerStatus, RecordCounts, RunCounts};
use crate::submissions::{SubmissionInfo, UploadInfo};
pub use answerer::Answerer;
pub use notice::{EndReason, NodeNotice, ServeError};
pub use serve::{ServeOptions, serve, with_home_locked};
pub use session::open_session;
pub use shutdown::{Lifetime, take_last_warning};
pub use subscription::Subscription;

/// Version of the messages. Must be raised whenever one changes, which a test of their bytes
/// detects.
const VERSION: u8 = 12;

/// Format of requests. The largest one is a list of names.
const REQUEST: Format = format(*b"\x89MASK\0\0", 64 * 1024);

/// Format of replies. The largest one has all members with their addresses.
const REPLY: Format = format(
    *b"\x89MREPLY",
    (limits::MEMBERS_KEPT * (limits::ADDRESSES * limits::ADDRESS_BYTES + 512)) as u64,
);

/// Returns the format of one kind of message.
const fn format(kind: [u8; 7], bytes_max: u64) -> Format {
    let [a, b, c, d, e, f, g] = kind;
    Format { magic: [a, b, c, d, e, f, g, VERSION], bytes_max }
}

/// Maximum time that a node takes to answer.
const PATIENCE: Span = Span::from_s(10);

/// Request to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Return all known members.
    Peers,
    /// Create a ticket.
    Invite {
        /// Roles of the new members.
        roles: Roles,
        /// Number of machines that it admits.
        uses: u32,
        /// Validity, in seconds.
        life_s: u64,
    },
    /// Revoke a member.
    Revoke(PeerId),
    /// Return the tickets that can still admit machines.
    Tickets,
    /// Invalidate a ticket.
    Withdraw(TicketId),
    /// Remove a member from the list until it returns.
    Forget(PeerId),
    /// Return the status of the node.
    Status,
    /// Stop running thunks for others for this time from now on. [`Span::ZERO`] resumes, and [`Span::MAX`] has no end.
    Pause(Span),
    /// Find the members that have an object. For a thunk, find its reduction too.
    Find(RecordKey),
    /// Find the result that a build of a project would get for a step. Only the readers of the project learn its name.
    FindStep(Cleared<ThunkName>, Box<Audience>),
    /// Fetch an object, or the reduction of a thunk with its outputs, from any member.
    Bring(RecordKey),
    /// Publish these objects, which a person added to the store. At most [`limits::STORED_NAMES`].
    Stored(Vec<Cleared<Digest>>),
    /// Run the thunks of a build with these workers. The connection continues as a [`BuildSession`].
    Build(Box<Audience>),
    /// Stop the node.
    Stop,
    /// Hand a job that is in the store to its keepers.
    Submit(Cleared<SubmissionId>),
    /// Return the jobs that the node owns or keeps.
    Submissions,
    /// Remove a job, and cancel it if the node owns it.
    RemoveSubmission(SubmissionId),
    /// Ask an ephemeral member that this node has admitted to end.
    Dismiss(PeerId),
    /// Forward the queries of a thunk. The connection continues as an [`Answerer`].
    Answer(ThunkName),
    /// Return the use of the cache by the team.
    CacheUse,
    /// Return the number of slots of the connected workers that a project admits.
    Width(Box<Audience>),
    /// Return the [`Details`] of the node and its members.
    Details,
    /// Redeem another ticket of the node's mesh, under a new name if there is one.
    Redeem(Box<Ticket>, Option<String>),
    /// Fetch the results that trusted members share under a name, in a project with these readers.
    FindResults(Cleared<ThunkName>, Readers),
    /// Fetch objects from any of these members. At most [`limits::STORED_NAMES`].
    FetchFrom(Vec<PeerId>, Vec<Digest>),
    /// Return the node's [`Ledger`].
    Credit,
    /// Watch the pool. The connection continues as a [`Subscription`].
    Watch,
    /// Return the running [uploads](crate::submissions::UploadInfo) of a job.
    Uploads(SubmissionId),
    /// Have these members keep the results that the memo has under a name.
    ShareResults(Cleared<ThunkName>, Readers),
    /// Withdraw the results of these runs from all members. At most [`limits::STORED_NAMES`].
    WithdrawResults(Vec<RunMark>),
    /// Hand over the results that only this node has, within this time, because it is about to stop. Returns the
    /// [`CopyCounts`].
    HandOver(Span),
    /// Withdraw the results of a thunk that differ from the one in the memo, or all without one. The reply does not wait.
    WithdrawOtherResults(Cleared<ThunkName>),
    /// Count these commands among the work of this machine.
    Running(OwnCommands),
}

/// Reply of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The node and all other members that it knows.
    Peers(Peers),
    /// Status of the node.
    Status(Box<NodeStatus>),
    /// Locations of an object.
    Whereabouts(ObjectLocations),
    /// The new ticket, as text.
    Ticket(String),
    /// The tickets that can still admit machines.
    Tickets(Vec<TicketInfo>),
    /// The request succeeded.
    Done,
    /// The request failed for this reason.
    Failed(String),
    /// The request failed because the disk is full. The text names the file.
    Full(String),
    /// The job was submitted. These members refused it, each for the reason after its name.
    Submitted(Vec<String>),
    /// The jobs that the node owns or keeps.
    Submissions(Vec<SubmissionInfo>),
    /// Slots of the connected workers.
    Width(u32),
    /// Details of the node and its members.
    Details(Box<Details>),
    /// The work that the node has given and used.
    Credit(Ledger),
    /// The use of the cache by the team.
    CacheUse(CacheUse),
    /// The running uploads of a job.
    Uploads(Vec<UploadInfo>),
    /// The state of the copies afterwards.
    HandedOver(CopyCounts),
    /// True if the ticket was redeemed, false if it had nothing new; or the reason for the failure.
    Redeemed(Result<bool, String>),
    /// Shared results, which are now in the store, the latest first.
    Results(Vec<SharedResult>),
}

/// Locations of an object, and its reduction if it is a thunk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectLocations {
    /// True if this node has the object.
    pub is_here: bool,
    /// Other members that claim to have it, with their display names.
    pub providers: Vec<(PeerId, String)>,
    /// Reduction of the thunk, if one is known, and the member that published it.
    pub reduction: Option<(Box<Reduction>, PeerId)>,
}

impl ObjectLocations {
    /// Returns true if this node or another member has the object or the reduction.
    pub fn is_known(&self) -> bool {
        self.is_here || !self.providers.is_empty() || self.reduction.is_some()
    }
}

impl Request {
    /// Returns the maximum time until the reply. Transfers end by themselves when they stall.
    fn patience(&self) -> Span {
        match self {
            Self::Bring(_) | Self::FetchFrom(..) | Self::Submit(_) | Self::HandOver(_) => Span::MAX,
            Self::Redeem(..) => PATIENCE.saturating_mul(3),
            _ => PATIENCE,
        }
    }
}

/// Details of a node and the members that it knows.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Details {
    /// Its certificate, its members, and all warnings.
    pub membership: MembershipDetails,
    /// Recent withdrawals of the results of volunteers. Each has a warning too.
    pub withdrawals: Vec<Withdrawal>,
    /// Withdrawals that follow unless a running trial excuses their volunteer.
    pub disputes: Vec<Withdrawal>,
    /// True if the node verifies results of trusted members.
    pub checks_results: bool,
    /// State of the results that members keep for each other.
    pub copies: CopyCounts,
}

impl Details {
    /// Returns the details that a home has while its node is not running.
    pub fn at_rest(membership: &Membership) -> Self {
        Self { membership: MembershipDetails::at_rest(membership), ..Self::default() }
    }
}

/// A node and the members that it knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Peers {
    /// Id of the mesh.
    pub mesh: MeshId,
    /// Id of the node.
    pub own: PeerId,
    /// Display name of the node.
    pub name: String,
    /// Addresses on which it listens; empty if it is not running.
    pub listening: Vec<String>,
    /// The other members.
    pub members: Vec<MemberInfo>,
}

impl Peers {
    /// Returns the members that a home knows while its node is not running.
    pub fn at_rest(membership: &Membership) -> Self {
        let members =
            membership.members().map(|(peer, member)| MemberInfo::disconnected(peer, member));
        Self {
            mesh: membership.mesh(),
            own: membership.own(),
            name: membership.name().to_owned(),
            listening: vec![],
            members: members.collect(),
        }
    }
}

/// Number of slots that a worker is assumed to have if it has not told them. Too many cost a few waiting processes, too few leave it idle.
const UNKNOWN_WORKER_SLOTS: u32 = 16;

impl Peers {
    /// Returns the slots of the available workers that a project admits. With each claim, a worker tells its cores.
    fn width(&self, known: &BTreeMap<PeerId, u32>, audience: &Audience) -> u32 {
        let each = self.members.iter().filter(|it| it.works_for(audience)).map(|it| {
            let cores = *known.get(&it.peer).unwrap_or(&UNKNOWN_WORKER_SLOTS);
            if it.roles == Roles::VOLUNTEER { cores.min(limits::VOLUNTEER_CORES) } else { cores }
        });
        each.fold(0, u32::saturating_add)
    }
}

/// Error of a request to a running node.
#[derive(Debug, Error)]
pub enum AskError {
    /// The node has another version of the messages.
    #[error("this machine's node runs another version of mesh")]
    Version,
    /// The node closed the connection without a reply.
    #[error("this machine's node did not answer: it is stopping, or has another version")]
    Silent,
    /// The socket failed, or the reply is invalid.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<CodecError> for AskError {
    fn from(error: CodecError) -> Self {
        match error {
            CodecError::Version(_) => Self::Version,
            other => Self::Io(io::Error::new(io::ErrorKind::InvalidData, other)),
        }
    }
}

/// Returns the path of the socket of a home's node.
fn socket(home: &Path) -> PathBuf {
    home.join("node.sock")
}

/// Sends a request to the node of a home, and returns its reply; `None` if no node is running.
pub fn ask(home: &Path, request: &Request) -> Result<Option<Reply>, AskError> {
    exchange(home, &frame(REQUEST, request)?, request.patience())
}

/// Withdraws what has these marks from all members, through the node of a home. Returns the reason if only this machine
/// knows of that for now.
pub fn withdraw(
    home: &Path,
    store: &Store,
    marks: &[RunMark],
) -> Result<Option<String>, StoreError> {
    let mut reason = None;
    for some in marks.chunks(limits::STORED_NAMES) {
        reason = match ask(home, &Request::WithdrawResults(some.to_vec())) {
            Ok(Some(Reply::Done)) => continue,
            Ok(Some(Reply::Failed(reason))) => Some(reason),
            _ => Some("they learn of it when a node runs here".to_owned()),
        };
        store.copies().withdraw(some)?;
    }
    Ok(reason)
}

/// Returns the use of the cache by the team; `None` unless a node runs.
pub fn cache_use(home: &Path) -> Option<CacheUse> {
    match ask(home, &Request::CacheUse) {
        Ok(Some(Reply::CacheUse(totals))) => Some(totals),
        _ => None,
    }
}

fn exchange(home: &Path, request: &[u8], patience: Span) -> Result<Option<Reply>, AskError> {
    let Some(mut stream) = connect(home)? else { return Ok(None) };
    stream.set_read_timeout(Some((PATIENCE + patience).into()))?;
    stream.set_write_timeout(Some(PATIENCE.into()))?;
    stream.write_all(request)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => AskError::Silent,
        _ => error.into(),
    })?;
    let length = bounded(length, REPLY)?;
    let mut body = Vec::new();
    stream.take(length).read_to_end(&mut body)?;
    Ok(Some(codec::decode(REPLY, &body)?))
}

/// Connects to the node of a home; `None` if none is running.
fn connect(home: &Path) -> io::Result<Option<UnixStream>> {
    match UnixStream::connect(socket(home)) {
        Ok(stream) => Ok(Some(stream)),
        Err(error) if is_nobody(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Stops the node of a home, whatever its version. Returns false if none is running. The node first
/// finishes its jobs: see [`wait_for_end`].
pub fn stop(home: &Path) -> Result<bool, AskError> {
    match ask(home, &Request::Stop) {
        // A signal works for all versions.
        Err(AskError::Version | AskError::Silent) => {
            // Otherwise the node has ended meanwhile.
            if let Some(stream) = connect(home)? {
                kill_process(process_at_other_end(stream)?, Signal::TERM)
                    .map_err(io::Error::from)?;
            }
            Ok(true)
        }
        asked => Ok(asked?.is_some()),
    }
}

/// The process of a running node.
#[derive(Debug)]
pub struct NodeProcess(OwnedFd);

impl NodeProcess {
    /// Returns the process of a home's node; `None` if none is running, or if this process cannot
    /// see it, as in another PID namespace.
    pub fn of(home: &Path) -> Option<Self> {
        let pid = process_at_other_end(connect(home).ok()??).ok()?;
        pidfd_open(pid, PidfdFlags::empty()).ok().map(Self)
    }

    /// Waits until the process has ended, which is some time after it has released its home.
    pub fn wait(&self) -> io::Result<()> {
        let mut ended = [PollFd::new(&self.0, PollFlags::IN)];
        Ok(rustix::io::retry_on_intr(|| poll(&mut ended, None)).map(drop)?)
    }
}

/// Returns the process that listens at the other end.
fn process_at_other_end(stream: UnixStream) -> io::Result<Pid> {
    stream.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _here = runtime.enter();
    let pid = tokio::net::UnixStream::from_std(stream)?.peer_cred()?.pid();
    let foreign = || io::Error::other("the node runs in another PID namespace; stop it there");
    pid.and_then(Pid::from_raw).ok_or_else(foreign)
}

/// Returns true if the error means that no node is running.
fn is_nobody(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// Waits until no node is running in this home. A node that was asked to stop first finishes its
/// jobs.
pub fn wait_for_end(home: &Path) -> io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    // NFS grants an exclusive lock only on a file that is open for writing.
    match files::open(&home.join("node.lock"), options.read(true).write(true)) {
        Ok(lock) => lock.lock(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn frame<T: Serialize>(format: Format, value: &T) -> io::Result<Vec<u8>> {
    let body = codec::encode(format, value).map_err(io::Error::other)?;
    // Cannot fail: the format's limit fits into 32 bits.
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    Ok([&length.to_le_bytes(), body.as_slice()].concat())
}

fn bounded(length: [u8; 4], format: Format) -> io::Result<u64> {
    let length = u64::from(u32::from_le_bytes(length));
    match length <= format.bytes_max {
        true => Ok(length),
        false => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "a longer message than is allowed"))
        }
    }
}

fn parse<T: Serialize + DeserializeOwned>(format: Format, body: &[u8]) -> io::Result<T> {
    codec::decode(format, body).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
