//! Messages between nodes: one file per protocol, each with its goals and limits.
//!
//! Every message is checked against the maximum size of its format before it is decoded.
//! [`crate::codec`] decodes it and accepts only what an encoder writes. Then the message is checked
//! against its own rules, before any other code sees it.

pub mod activity;
pub mod admission;
pub mod cache;
pub mod cache_use;
pub mod card;
pub mod claim;
pub mod copies;
pub mod forwarding;
pub mod keepers;
pub mod offer;
pub mod outboard;
pub mod reach;
pub mod records;
pub mod reputation;
pub mod roster;
pub mod submission;
pub mod summaries;
pub mod transfer;
pub mod upkeep;

#[cfg(test)]
mod cache_tests;
#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod released_tests;
#[cfg(test)]
mod tests;
