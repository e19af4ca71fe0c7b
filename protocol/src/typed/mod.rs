//! Readers for what people type or save: sizes, times, rates, weekly hours and text files.
//!
//! **Goals.** A spelling has the same meaning in a flag, a setting and a scenario. A value with two
//! plausible meanings is an error that names both.
//!
//! **Non-goals.** Ranges, and the meaning of a number without a unit, belong to the caller.
//! Tickets have their reader in [`crate::wire::admission::Ticket::from_pasted`].

pub mod choice;
pub mod hours;
pub mod text;
pub mod units;
#[cfg(test)]
mod units_tests;
