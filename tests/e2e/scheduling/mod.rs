//! Work and results that pass between members.

mod below_listener;
mod chaos;
mod keepers;
mod killed_requester;
pub(crate) mod leasing;
mod limits;
mod memo;
mod office;
mod owner;
mod priority;
mod refused_calls;
mod soak;
mod submitted;
mod team_results;
