//! The reputation of volunteers, as trusted members share it.
//!
//! A stream carries one [`Endorsement`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::admission::Cohort;
use crate::codec::{CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;
use crate::thunk::Kind;

/// The facts with which another member can use volunteers without a probation of its own.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Endorsement {
    /// Proven volunteers, with their tickets and their numbers of confirmed results.
    pub proven: BTreeMap<PeerId, (Cohort, u32)>,
    /// Kinds of thunks whose results volunteers have reproduced.
    pub kinds: BTreeSet<Kind>,
    /// Number of times that a proven volunteer of each ticket has lost its trust.
    pub breaches: BTreeMap<Cohort, u32>,
}

impl Message for Endorsement {
    const FORMAT: Format =
        Format { magic: *b"\x89MTESTY\x01", bytes_max: limits::ENDORSEMENT_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let longest = self.proven.len().max(self.kinds.len()).max(self.breaches.len());
        match longest <= limits::ENDORSEMENT_ENTRIES {
            true => Ok(()),
            false => Err(CodecError::Malformed("an endorsement has too many entries".to_owned())),
        }
    }
}
