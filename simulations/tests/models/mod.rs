//! Small worlds around single state machines of the protocol. `mesh sim` uses none of them.
#![allow(unreachable_pub, dead_code)] // examples share these files, and each program uses a part

pub mod copies;
pub mod membership;
pub mod overlay;
pub mod volunteers;
