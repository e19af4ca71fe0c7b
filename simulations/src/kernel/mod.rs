//! Discrete-event kernel: virtual time, event queue, random streams.
//!
//! Results depend on the inputs alone. The kernel uses no clock, no thread and no global state, and
//! it takes logarithms and powers from `libm` rather than from the machine, so that a seed gives
//! the same bytes everywhere.

mod distribution;
mod processors;
mod queue;
mod random;
mod time;

pub use distribution::Distribution;
pub use processors::Processors;
pub use queue::{EventId, EventQueue};
pub use random::{Purpose, RandomStream};
pub use time::{SimDuration, SimTime};
