//! Reports of a member's activity, for `mesh top` and `mesh dashboard` on another member.
//!
//! Goals: a report has only counts, and so reveals no project, command or file; an idle member sends almost nothing;
//! the follower sets the pace. Non-goal: scheduling. No decision depends on a report.
//!
//! ```text
//!   follower                     member
//!     | empty frame         -->    |
//!     | <--               Report   |   once it differs from the last one, or after `ACTIVITY_REPEAT`
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;

/// Activity of one member at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Number of cores that others may use now.
    pub slots: u32,
    /// Reason why others may use none.
    pub rest: Option<String>,
    /// Number of its busy cores by requester, which may be the member itself.
    pub busy: BTreeMap<PeerId, u32>,
    /// Workers with a claim on it. Volunteers send no reports themselves.
    pub workers: BTreeMap<PeerId, Claim>,
    /// Number of its steps that are ready and have no lease.
    pub waiting: u64,
    /// Rate at which it receives objects, in bytes per second.
    pub received_per_s: u64,
    /// Rate at which it sends objects, in bytes per second.
    pub sent_per_s: u64,
    /// Its work with all members.
    pub credit: Contribution,
}

/// Part of a worker that one requester has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Claim {
    /// Number of slots in the worker's window.
    pub slots: u32,
    /// Number of cores of its leases, including those that wait there.
    pub cores: u32,
}

/// Core time that a member has exchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Contribution {
    /// Its work for others.
    pub given: Span,
    /// Recent average of that work in a day.
    pub given_daily: Span,
    /// Work of others for it.
    pub used: Span,
}

impl Message for Report {
    const FORMAT: Format = Format { magic: *b"\x89MACTIV\x01", bytes_max: limits::ACTIVITY_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let is_small = self.busy.len().max(self.workers.len()) <= limits::ACTIVITY_PEERS
            && self.rest.as_ref().is_none_or(|it| it.len() <= limits::ACTIVITY_REASON_BYTES);
        codec::require(is_small, "the report breaks the rules of its format")
    }
}
