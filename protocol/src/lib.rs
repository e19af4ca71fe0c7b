//! The core of `mesh` without the machine it runs on: the data model, the wire formats, and the
//! state machines that schedule thunks.
//!
//! **Goals.** Every decision is made here, by pure state machines. The node and the simulator drive
//! the same code, so what the simulator shows holds for the node.
//!
//! **Non-goals.** Nothing here reads a clock, a file or a socket, starts a thread, or draws a
//! random number that does not come from a seed. Code that waits belongs to the node.
//!
//! A frontend turns a command into a [`thunk::Thunk`]. Thunks that read each other's outputs form a
//! [`graph`]. [`sched::force`] reduces the graph, thunk by thunk, to values.
//!
//! Read [`name`] and [`thunk`] first. [`limits`] has every limit, with its reason.

pub mod codec;
pub mod disclosure;
pub mod limits;
pub mod link_probe;
pub mod membership;
mod model;
pub mod overlay;
pub mod pool;
pub mod random;
pub mod reach;
pub mod records;
pub mod sched;
pub mod shared;
pub mod time;
pub mod typed;
pub mod wire;

pub use model::{graph, name, outcome, path, peer, relocation, thunk, tree};
pub use wire::outboard;
