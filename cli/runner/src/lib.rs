//! Sessions: the one path by which thunks and watched commands run, on this machine and on other members.
//!
//! ```text
//!   build, force, run -i, Python ─ thunks ───┐                    ┌─ this process: engine or recorder ─┐
//!                                            ├─▶ Session::submit ─┤                                    ├─▶ events
//!   build, run, xargs, test ────── commands ─┘     (offload)      └─ the node: lent cores, workers ────┘
//! ```
//!
//! [`mesh_protocol::sched::offload`] decides where work goes. All views derive from the [events](mesh_events::Event).

mod action;
mod command;
mod deferring;
mod experience;
mod item;
mod replacing;
mod runner;
mod session;
mod team;
pub mod test;
pub mod workers;
pub mod xargs;

pub use action::{ActionRun, Actions, Images};
pub use command::{Attempts, Caller, Command, Inline};
pub use deferring::{Deferred, Stage};
pub use item::{Items, Part};
pub use mesh_node::driver::Place;
pub use mesh_protocol::sched::offload::{Need, OffloadPolicy, Reach};
pub use runner::{Finished, Runner, Task};
pub use session::{Ran, Session, SessionOptions, ThunkOptions, Turn, Work};
pub use team::recorder;
