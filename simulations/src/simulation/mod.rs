//! The input and the output that both engines share, [`oracle`](crate::oracle) and [`mesh`](crate::mesh).

mod error;
mod estimate;
mod history;
pub(crate) mod memory;
mod metrics;
mod outcome;
mod setup;

pub use error::RunError;
pub use estimate::Estimates;
pub use history::{History, TransferRecord};
pub(crate) use metrics::{FinalState, Remainder};
pub(crate) use outcome::{FullOutcome, Totals};
pub use outcome::{Outcome, Quantiles, Summary, TaskRecord, UserSummary};
pub use setup::{DataModel, Setup};
