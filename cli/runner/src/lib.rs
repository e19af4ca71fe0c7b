//! Runs watched commands on the cores of this machine and on other members.
//!
//! ```text
//!   Runner::submit ─┐                  ┌─ here: the recorder ───────────────────────────┐
//!                   ├─▶ Dispatcher ────┤                                                ├─▶ events
//!   call of a build ┘   (offload)      └─ elsewhere: a thunk, for the driver of builds ─┘
//! ```
//!
//! [`mesh_protocol::sched::offload`] decides where a command runs. Progress, reports and statistics derive from the
//! [`Event`]s.

mod deferring;
mod dispatcher;
mod drivers;
mod elsewhere;
mod event;
mod experience;
mod item;
mod runner;
mod team;
pub mod test;
pub mod workers;
pub mod xargs;

pub use deferring::{Deferred, Stage};
pub use dispatcher::{DispatchOptions, Dispatcher, Place, Turn};
pub use event::{Event, Observer};
pub use item::{Items, Part};
pub use mesh_protocol::sched::offload::{Need, OffloadPolicy, Reach};
pub use runner::{Finished, Runner, Task};
pub use team::recorder;
