//! Follows the system calls of other processes, with seccomp user notification.
//!
//! [`notify`] is the kernel's interface. On it, the [`Listener`] reports the meaning of each call to a build or a
//! recorder; the broker of the container engine has a handler of its own, because it is a security boundary.
//! [`process`] and [`streams`] describe the watched processes, and [`helper`] starts those that outlive them.
//! [`calls`] describes each system call, and [`proc`] parses the files of `/proc`.

pub mod calls;
pub mod errno;
pub mod helper;
mod listener;
pub mod mounts;
pub mod notify;
pub mod output_pump;
pub mod packet;
pub mod proc;
pub mod process;
pub mod streams;
pub mod walk;

pub use listener::*;
pub use proc::{Pid, idle_time};
