//! The input and the output that both engines share, [`oracle`](crate::oracle) and [`mesh`](crate::mesh).

mod bound;
mod cutoff;
mod error;
mod history;
pub(crate) mod memory;
mod outcome;
mod setup;
mod slowdown;

pub(crate) use cutoff::{Remainder, counted};
pub use error::RunError;
pub use history::{History, TransferRecord};
pub(crate) use outcome::{FinalState, FullOutcome, Totals};
pub use outcome::{Outcome, Quantiles, Summary, TaskRecord};
pub use setup::{DataModel, Setup};
pub use slowdown::UserSummary;
