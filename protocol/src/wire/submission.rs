//! Submitted jobs, and the messages between the members that keep them.
//!
//! ```text
//!   owner ── Copy ─▶ member      which fetches the graph, and answers     ┐ each on a stream
//!   owner ── Keep ─▶ keeper      which saves the job, and answers         ┘ of its own
//!   keeper ◀─ Status, Finished, Unknown ─▶ keeper or owner                  may be lost
//! ```
//!
//! The replies show progress, and any member that has the job can ask a further one to keep it.
//!
//! Goal: the job continues without its owner, and has one result ([`crate::sched::failover`]). Non-goal: keepers
//! that lie. Like any worker, a keeper can return a wrong result.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::keepers::{Lineup, Status, Steadiness};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::name::{OutputRef, ThunkName, ValueName};
use crate::peer::PeerId;
use crate::thunk::Isolation;
use crate::time::Span;

/// Name of the tree with a job's [`Submission`] and the thunks of its targets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SubmissionId(pub ValueName);

/// Formats the first bytes of the hash in hexadecimal, for people.
impl std::fmt::Display for SubmissionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.digest().sha256[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The work of a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Submission {
    /// Description for people, in one line.
    pub title: String,
    /// Time of submission, in microseconds since 1970. It distinguishes jobs that are otherwise equal.
    pub submitted_us: u64,
    /// Time after which the job and its result are dropped.
    pub life: Span,
    /// Outputs to force, each with its place on the owner's machine.
    pub targets: Vec<(OutputRef, Destination)>,
    /// Description of what the owner does with the outputs. Keepers do not read it.
    pub continuation: Vec<u8>,
}

/// Use of an output on the owner's machine. Paths are absolute.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Destination {
    /// The name of the value is printed.
    Name,
    /// The output replaces this placeholder.
    Placeholder(String),
    /// The output of a command goes to this path.
    Path {
        /// The path.
        path: String,
        /// True if the job fails without the output.
        required: bool,
    },
    /// The output is not used: only the streams of its command are.
    Nowhere,
}

impl Destination {
    /// Returns true if the job fails without the output.
    pub fn is_required(&self) -> bool {
        !matches!(self, Self::Nowhere | Self::Path { required: false, .. })
    }
}

impl Message for Submission {
    const FORMAT: Format =
        Format { magic: *b"\x89MSUBMT\x02", bytes_max: limits::SUBMISSION_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let is_line = self.title.chars().count() <= limits::SUBMISSION_TITLE_CHARS
            && !self.title.contains(char::is_control);
        codec::require(is_line, "the title of a job must be one short line")?;
        codec::require(self.life <= limits::SUBMISSION_LIFE, "a job expires within 30 days")
    }
}

/// Number of thunks that the leader of a job has found to be necessary, and their state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ThunkCounts {
    /// Thunks that have run, or whose result was known.
    pub finished: u32,
    /// All others.
    pub left: u32,
}

/// Message between the members that have a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeeperNote {
    /// State of the sender. Only a leader's counts matter.
    Status(Status, ThunkCounts),
    /// The leader has the result of this thunk, which the other keepers should copy.
    Finished(ThunkName),
    /// The sender does not have the job. If it is the owner, the job is cancelled.
    Unknown,
}

/// The owner's rules for the keepers of a job, and the keepers at present.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Charter {
    /// Member that submitted the job.
    pub owner: PeerId,
    /// Weakest isolation that the owner accepts.
    pub isolation: Isolation,
    /// The only members besides the owner that may keep the job, if the owner does not trust all.
    pub eligible: Option<BTreeSet<PeerId>>,
    /// Latest known keepers.
    pub lineup: Lineup,
}

impl Charter {
    /// Returns true if the owner allows this member to keep the job.
    pub fn admits(&self, peer: PeerId) -> bool {
        peer == self.owner || self.eligible.as_ref().is_none_or(|it| it.contains(&peer))
    }
}

impl Message for Charter {
    const FORMAT: Format =
        Format { magic: *b"\x89MCHART\x01", bytes_max: limits::KEEPER_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let count = self.eligible.as_ref().map_or(0, BTreeSet::len);
        codec::require(count <= limits::KEEPER_CANDIDATES, "too many members are eligible")?;
        check_keepers(&self.lineup.keepers)
    }
}

/// State of a member that has a job, with the keepers that it knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeeperNews {
    /// Its keepers.
    pub lineup: Lineup,
    /// Its status.
    pub status: Status,
    /// Its counts, which matter only if it leads.
    pub counts: ThunkCounts,
}

/// Message to a member that may keep jobs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeeperRequest {
    /// Request for the member's [`Steadiness`].
    Describe,
    /// Request to fetch the job's graph with all inputs from the sender, who accepts no weaker isolation.
    Copy(SubmissionId, Isolation),
    /// Request to copy a job from the sender, and to save it for at most this time. A member without a seat in the lineup
    /// is on standby.
    Keep(SubmissionId, Charter, Span),
    /// News about a job, which has no reply and may be lost.
    News(SubmissionId, KeeperNews),
    /// A note about a job, which has no reply and may be lost.
    Note(SubmissionId, KeeperNote),
}

impl Message for KeeperRequest {
    const FORMAT: Format =
        Format { magic: *b"\x89MKPASK\x01", bytes_max: limits::KEEPER_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        match self {
            Self::Keep(_, charter, _) => charter.check(),
            Self::News(_, news) => check_keepers(&news.lineup.keepers),
            Self::Describe | Self::Copy(..) | Self::Note(..) => Ok(()),
        }
    }
}

/// Reply to a [`KeeperRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeeperReply {
    /// Answer to [`KeeperRequest::Describe`].
    Steadiness(Steadiness),
    /// The member is at work, and has received this number of bytes since its previous reply. Another reply follows
    /// within a heartbeat.
    Working(u64),
    /// The request is fulfilled.
    Done,
    /// The transfer broke for this reason. Another request resumes it.
    Interrupted(String),
    /// The member does not take the job, for this reason.
    Refused(String),
}

impl Message for KeeperReply {
    const FORMAT: Format =
        Format { magic: *b"\x89MKPANS\x01", bytes_max: limits::KEEPER_MESSAGE_BYTES };
}

/// Checks that these members can be the keepers of a job.
pub fn check_keepers(keepers: &[PeerId]) -> Result<(), CodecError> {
    let are_valid = (1..=limits::KEEPERS).contains(&keepers.len())
        && BTreeSet::from_iter(keepers).len() == keepers.len();
    codec::require(are_valid, "a job has one to three different keepers")
}
