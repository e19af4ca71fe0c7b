//! The input and the output that both engines share, [`oracle`](crate::oracle) and [`mesh`](crate::mesh).

mod availability;
mod error;
mod estimate;
mod history;
pub(crate) mod memory;
mod metrics;
mod outcome;
mod setup;

pub(crate) use availability::{Availability, HostEvent};
pub use error::RunError;
pub use estimate::Estimates;
pub use history::{History, TransferRecord};
pub(crate) use metrics::{FinalState, Remainder};
pub(crate) use outcome::Totals;
pub use outcome::{Outcome, Quantiles, Summary, TaskRecord, UserSummary};
pub use setup::{DataModel, Setup, TransferStart};
