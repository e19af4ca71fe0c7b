//! Claims: a worker asks a requester for thunks, on a direct stream that the worker opens.
//!
//! Goals: a worker receives its next thunks before it has a free slot; either end may vanish
//! between any two messages, and the other one detects it within seconds; every receipt names its
//! lease, so that late and duplicate receipts are recognised. Non-goals: transferring inputs and
//! outputs, except small ones that save a round trip (transfer has its own streams), and trust: the
//! transport authenticates the stream, and the driver checks the signature of a reduction before a
//! state machine sees it.
//!
//! ```text
//!  worker                                   requester
//!    | Open: capabilities, window, holds  -->  |      once, first
//!    | <--  Lease … (as many as the window)    |
//!    | Started, Heartbeat, Receipt, HandBack ->|      each about leases of this stream
//!    | Window: more or fewer from now on  -->  |
//!    | <--  Cancel, Alive, Dry, Refuse         |
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::PeerId;
use crate::thunk::{DeviceCounts, Isolation, Platform, Reduction};
use crate::time::{Span, Time};

/// Description of a message that breaks a rule.
const BROKEN: &str = "the message breaks the rules of its protocol";

/// Identifies a lease of one requester, which never reuses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct LeaseId(pub u64);

/// Message from a worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FromWorker {
    /// The first message of a stream.
    Open(Open),
    /// New window, from now on.
    Window(Window),
    /// The job of this lease started.
    Started(LeaseId),
    /// The worker is alive, and has exactly these leases.
    Heartbeat(BTreeSet<LeaseId>),
    /// A lease ended.
    Receipt(Box<Receipt>),
    /// The worker will not run these leases, although nothing is wrong with them. It receives no
    /// more until its next [`FromWorker::Window`], so that thunks do not bounce back and forth.
    HandBack(BTreeSet<LeaseId>),
    /// The next receipt, of this lease, does not carry these outputs.
    Kept(LeaseId, KeptOutputs),
    /// The answer to [`FromRequester::Report`], and each later change of it.
    Progress(Progress),
}

/// Reasons why a worker's jobs do not advance as its window and its leases suggest.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Slots beyond the window whose cores the owner uses. The worker accepts leases for them, which starve.
    pub reserve: u32,
    /// Running leases for which the owner leaves no core.
    pub starved: BTreeSet<LeaseId>,
    /// Jobs that have outlived their claim streams, with their run times. A lease of the same thunk continues such a
    /// job, or gets its result, whatever the window is.
    pub orphans: BTreeMap<ThunkHint, Span>,
}

/// The beginning of a thunk's name. It identifies the thunk only to those who know the name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ThunkHint(pub [u8; 8]);

impl ThunkHint {
    /// Returns the hint for a name.
    pub fn of(name: ThunkName) -> Self {
        Self(std::array::from_fn(|at| name.digest().sha256[at]))
    }
}

/// Files that a worker keeps, each with true if it contains the
/// [common root](crate::relocation::COMMON_ROOT).
pub type KeptOutputs = BTreeMap<ValueName, bool>;

/// Additions to the next lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Terms {
    /// Identifies the lease.
    pub lease: LeaseId,
    /// Length above which the worker keeps output files; `None` if it keeps none.
    pub keep_above: Option<u64>,
    /// Inputs to fetch from other workers, which the requester may lack.
    pub places: BTreeMap<PeerId, BTreeSet<ValueName>>,
}

/// Introduction of a worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Open {
    /// Hardware of the worker.
    pub capabilities: Capabilities,
    /// Number of cores that the worker wants to lease.
    pub window: Window,
    /// Offered trees that the worker has.
    pub holds: BTreeSet<ValueName>,
}

/// Hardware of a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Capabilities {
    /// Platform of the thunks that the machine can run.
    pub platform: Platform,
    /// Total number of cores.
    pub cores: u32,
    /// Memory available to thunks, in MiB.
    pub memory_mib: u64,
    /// Speed of one core, in thousandths of a reference machine, if the worker has measured it.
    pub speed_permille: Option<NonZeroU32>,
    /// False if its jobs cannot watch system calls, as those of commands do.
    pub runs_commands: bool,
    /// Isolation of its jobs.
    pub isolation: Isolation,
    /// Devices for its jobs.
    pub devices: DeviceCounts,
}

impl Capabilities {
    /// Returns those of a reference machine with sandboxes and without devices.
    pub const fn new(platform: Platform, cores: u32, memory_mib: u64) -> Self {
        let (isolation, devices) = (Isolation::Sandbox, DeviceCounts::NONE);
        Self {
            platform,
            cores,
            memory_mib,
            speed_permille: None,
            runs_commands: true,
            isolation,
            devices,
        }
    }

    /// Sets a measured speed, in thousandths of the reference machine.
    pub fn with_speed(self, permille: u32) -> Self {
        Self { speed_permille: NonZeroU32::new(permille.max(1)), ..self }
    }
}

/// Maximum size of a claim, in cores of the leased thunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Window {
    /// Cores of thunks that run at once.
    pub slots: u32,
    /// Cores of further thunks, which are fetched and wait for a slot.
    pub prefetch: u32,
}

impl Window {
    /// Returns the sum of both.
    pub fn cores(self) -> u32 {
        self.slots.saturating_add(self.prefetch)
    }
}

/// End of a lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// Lease that ended.
    pub lease: LeaseId,
    /// Result of the job.
    pub end: Result<SignedReduction, LeaseFailure>,
    /// Small outputs, inlined to save a round trip.
    pub objects: Vec<InlineObject>,
    /// Times of the lease's stages.
    pub timeline: Timeline,
}

/// Times at which a lease reached its stages, as the worker reports them. Stages that were not
/// reached are zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Timeline {
    /// Arrival of the lease, on a clock with an arbitrary start that does not change during a
    /// stream.
    pub arrived: Time,
    /// Time from arrival until all inputs were fetched.
    pub fetched: Span,
    /// Time from arrival until the job started.
    pub started: Span,
    /// Time from arrival until the job ended.
    pub ended: Span,
}

/// A reduction with its executor's signature.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SignedReduction {
    /// Result of the thunk.
    pub reduction: Reduction,
    /// The executor's ed25519 signature of the reduction's canonical encoding, in two halves.
    pub signature: [[u8; 32]; 2],
    /// True if the executor reused a result from an earlier run, so that nothing ran for this
    /// lease.
    pub remembered: bool,
}

/// Reason why there is no reduction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseFailure {
    /// Class of the failure.
    pub class: FailureClass,
    /// Description for people.
    pub reason: String,
}

/// An object that is small enough to be inlined.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InlineObject {
    /// Name of the object. The receiver must check it against the bytes.
    pub name: ValueName,
    /// Content of the object.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

/// Message from a requester.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FromRequester {
    /// Run this thunk.
    Lease(Lease),
    /// Drop these leases, running or not, without receipts.
    Cancel(BTreeSet<LeaseId>),
    /// The requester is alive.
    Alive,
    /// The requester has no work now. The worker may keep the stream open.
    Dry,
    /// The requester will have no work for the worker for this many milliseconds, and closes the
    /// stream.
    Refuse(u32),
    /// The next lease has these terms.
    Terms(Terms),
    /// Send [`Progress`].
    Report {
        /// True if long jobs should continue when the stream breaks, and the requester adopts such jobs.
        resumes: bool,
    },
    /// Like [`Self::Dry`], from a requester with this many claimants, which are a [crowd](limits::CROWD).
    Crowded(u32),
}

/// A thunk to run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// Identifies the lease in its receipt.
    pub lease: LeaseId,
    /// Name of the thunk.
    pub thunk: ThunkName,
    /// Canonical encoding of the thunk, if it is small enough.
    #[serde(with = "serde_bytes")]
    pub bytes: Option<Vec<u8>>,
    /// Peers that have inputs of the thunk, the best source first.
    pub sources: Vec<PeerId>,
    /// Small inputs.
    pub objects: Vec<InlineObject>,
    /// True if the worker must run the thunk even if it has a result from an earlier run.
    pub rerun: bool,
}

impl Message for FromWorker {
    const FORMAT: Format = Format { magic: *b"\x89MCLAIM\x05", bytes_max: limits::CLAIM_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_kept = match self {
            Self::Open(open) => {
                let capable = (1..=limits::CLAIM_CORES).contains(&open.capabilities.cores);
                capable && open.window.keeps_rules() && open.holds.len() <= limits::CLAIM_HOLDS
            }
            Self::Window(window) => window.keeps_rules(),
            Self::Started(_) => true,
            Self::Kept(_, kept) => kept.len() <= limits::KEPT_OUTPUTS,
            Self::Progress(Progress { reserve, starved, orphans }) => {
                *reserve <= limits::CLAIM_CORES
                    && starved.len().max(orphans.len()) <= limits::CLAIM_LEASES
            }
            Self::Heartbeat(leases) | Self::HandBack(leases) => {
                leases.len() <= limits::CLAIM_LEASES
            }
            Self::Receipt(receipt) => {
                let reason = receipt.end.as_ref().err().map_or(0, |failure| failure.reason.len());
                reason <= limits::CLAIM_REASON_BYTES && are_small(&receipt.objects)
            }
        };
        codec::require(are_kept, BROKEN)
    }
}

impl Message for FromRequester {
    const FORMAT: Format = Format { magic: *b"\x89MLEASE\x02", bytes_max: limits::CLAIM_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_kept = match self {
            Self::Lease(lease) => {
                let bytes = lease.bytes.as_ref().map_or(0, Vec::len);
                let inline = bytes <= limits::CLAIM_INLINE_BYTES && are_small(&lease.objects);
                inline && lease.sources.len() <= limits::LEASE_SOURCES
            }
            Self::Cancel(leases) => leases.len() <= limits::CLAIM_LEASES,
            Self::Terms(Terms { places, .. }) => {
                let counts = places.values().map(|names| names.len().max(1));
                counts.sum::<usize>() <= limits::TERMS_PLACES
            }
            Self::Alive | Self::Dry | Self::Refuse(_) | Self::Report { .. } | Self::Crowded(_) => {
                true
            }
        };
        codec::require(are_kept, BROKEN)
    }
}

impl Window {
    fn keeps_rules(self) -> bool {
        self.slots <= limits::CLAIM_CORES && self.prefetch <= limits::CLAIM_CORES
    }
}

fn are_small(objects: &[InlineObject]) -> bool {
    let bytes: usize = objects.iter().map(|object| object.bytes.len()).sum();
    objects.len() <= limits::CLAIM_INLINE_OBJECTS && bytes <= limits::CLAIM_INLINE_BYTES
}

/// Origin of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailureClass {
    /// The program failed, and would fail again.
    Program,
    /// The machine failed. Another run, or another machine, may succeed.
    Machine,
    /// The disk of this machine is full.
    DiskFull,
    /// The program needs something that only a sandbox can isolate. The machine is healthy.
    NeedsSandbox,
    /// The program has exceeded a limit of this machine, which is healthy. Another one may have room.
    Limit,
}
