//! The build's processes: their ancestors, their ends, and signals.

pub(crate) mod ancestors;
pub(crate) mod child;
pub(crate) mod exits;
pub(crate) mod interpreter;
pub mod own_program;
pub(crate) mod processes;
pub(crate) mod signal;
pub(crate) mod sockets;
pub(crate) mod state;
