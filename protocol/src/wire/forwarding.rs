//! Forwarded transfers: a member that has sent a range once refers later askers to the receiver.
//!
//! Goals: an input that many workers need crosses the requester's link once; a receiver passes
//! pieces on while the object still arrives; no member is blamed for bytes that it only passed on.
//! Non-goal: replacing [transfers](super::transfer). An asker returns to them when forwarders fail.
//!
//! ```text
//!  asker                      origin                    forwarder
//!    | Ask, as Origin  -->      |                           |
//!    | <--  Piece, Missing      |   as in a transfer        |
//!    | <--  Referred            |   in place of an item     |
//!    | Ask, as Relay  ------------------------------------> |
//!    | <------------------------------------  Waiting …     |   until the bytes have arrived there
//!    | <------------------------------------  Piece, Missing|
//! ```
//!
//! [`Role::Relay`] and [`Referral::relay`] have their released names. Both mean a forwarder.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::transfer::Want;
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;

/// Request for ranges of objects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ask {
    /// The ranges.
    pub want: Want,
    /// Role of the member that is asked.
    pub role: Role,
}

/// Role of a sender.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// The sender has the objects, and may refer the asker to other members.
    Origin {
        /// Members that the asker cannot use.
        avoid: BTreeSet<PeerId>,
        /// Speed that the asker expects of the link, which selects the compression.
        bytes_per_s: Option<u64>,
    },
    /// The origin has referred the asker to the sender, which waits for objects that it is fetching.
    Relay {
        /// True if some objects are [announced](Referral::is_announced).
        is_announced: bool,
    },
}

/// Member that has a range, or will have it soon.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Referral {
    /// The member.
    pub relay: PeerId,
    /// True if a lease with the object may still be on its way to the member.
    pub is_announced: bool,
}

/// Message from a sender, between its [answers](super::transfer::Answer).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Notice {
    /// The origin does not send this item.
    Referred {
        /// Index of the item in the [`Want`].
        item: u32,
        /// Member to ask instead.
        referral: Referral,
        /// Root of the hash tree of a large object. Pieces with this root count as the origin's.
        root: Option<[u8; 32]>,
    },
    /// The forwarder waits for the next bytes.
    Waiting,
}

impl Message for Ask {
    const FORMAT: Format =
        Format { magic: *b"\x89MRELAY\x01", bytes_max: limits::FORWARDING_ASK_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        self.want.check()?;
        let avoided = match &self.role {
            Role::Origin { avoid, .. } => avoid.len(),
            Role::Relay { .. } => 0,
        };
        codec::require(avoided <= limits::FORWARDERS_AVOIDED, "the request avoids too many members")
    }
}

impl Message for Notice {
    const FORMAT: Format =
        Format { magic: *b"\x89MREFER\x01", bytes_max: limits::TRANSFER_HEADER_BYTES };
}
