//! The messages of the team cache: look-ups, provider records, and the [copies](super::copies) of results.
//!
//! Goals: one message has many keys or results; every result is [attested](Attestation), so that nobody has to trust the
//! member that answers. Non-goals: choosing whom to ask ([`crate::records`]), and moving outputs, which the receiver
//! [fetches](super::transfer).
//!
//! A client sends one request at a time, repeatedly on one stream. Only trusted members are served.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::cache_use::CacheUse;
use super::copies::{Attestation, CopyId, Greeting};
use super::records::{Marker, RecordKey};
use super::summaries::{BriefId, Summary};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;

/// Description of a message that breaks a rule.
const BROKEN: &str = "the message breaks the rules of the team cache";

/// Message from a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CacheRequest {
    /// Exchange terms and withdrawals.
    Greet(Greeting),
    /// Say which of these results you have, with their outputs.
    Check(Vec<CopyId>),
    /// Fetch the outputs of these results, and keep them. With true, do so even if you are busy.
    Offer(Vec<Attestation>, bool),
    /// Return the results with these keys that I may get, and the members that provide the others.
    Ask(BTreeSet<RecordKey>),
    /// Remember that I provide these.
    Provide(Vec<Marker>),
    /// Return the summary of your copies.
    Summarize,
    /// Say which of these copies your index lists.
    Have(Vec<BriefId>),
    /// Return your use of the cache.
    Use,
}

/// Message from a server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CacheResponse {
    /// Its terms and withdrawals.
    Greeting(Greeting),
    /// For each result of the request, true if the server has it now.
    Kept(Vec<bool>),
    /// The server is busy.
    Later,
    /// The answers that fit into a message.
    Found {
        /// Results whose outputs the server has.
        results: Vec<Attestation>,
        /// Members that have said that they provide a key, the server included.
        providers: Vec<(RecordKey, PeerId)>,
    },
    /// Number of the provider records that it has stored, from the first one on. The others exceeded a limit.
    Provided(u32),
    /// The summary of its copies.
    Summary(Summary),
    /// Its use of the cache.
    Use(CacheUse),
}

impl Message for CacheRequest {
    const FORMAT: Format =
        Format { magic: *b"\x89MCPASK\x02", bytes_max: limits::CACHE_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let is_kept = match self {
            Self::Greet(greeting) => greeting.withdrawn.len() <= limits::WITHDRAWN_KEPT,
            Self::Check(ids) => (1..=limits::COPIES_BATCH).contains(&ids.len()),
            Self::Offer(all, _) => {
                all.iter().try_for_each(Attestation::check)?;
                (1..=limits::COPIES_BATCH).contains(&all.len())
            }
            Self::Ask(keys) => (1..=limits::RECORDS_ASKED).contains(&keys.len()),
            Self::Provide(markers) => (1..=limits::RECORDS_BATCH).contains(&markers.len()),
            Self::Have(ids) => (1..=limits::BRIEF_IDS).contains(&ids.len()),
            Self::Summarize | Self::Use => true,
        };
        codec::require(is_kept, BROKEN)
    }
}

impl Message for CacheResponse {
    const FORMAT: Format =
        Format { magic: *b"\x89MCPTEL\x02", bytes_max: limits::CACHE_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let is_kept = match self {
            Self::Greeting(greeting) => greeting.withdrawn.len() <= limits::WITHDRAWN_KEPT,
            Self::Kept(all) => all.len() <= limits::BRIEF_IDS,
            Self::Found { results, providers } => {
                results.iter().try_for_each(Attestation::check)?;
                results.len().max(providers.len()) <= limits::RECORDS_ASKED * limits::PROVIDERS
            }
            Self::Provided(count) => *count as usize <= limits::RECORDS_BATCH,
            Self::Summary(summary) => summary.days().count() <= limits::SUMMARY_DAYS,
            Self::Later | Self::Use(_) => true,
        };
        codec::require(is_kept, BROKEN)
    }
}
