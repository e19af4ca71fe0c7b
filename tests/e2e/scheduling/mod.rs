//! Work and results that pass between members.

mod chaos;
mod killed_requester;
pub(crate) mod leasing;
mod memo;
mod owner;
mod priority;
mod submitted;
mod team_results;
