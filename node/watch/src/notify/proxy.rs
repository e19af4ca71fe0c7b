//! The job's end of a proxy, through which the container engine passes on the calls of the program's descendants.
//!
//! A thunk lists the calls in [`CALLS_VARIABLE`]. The engine then sets [`SOCKET_VARIABLE`]. In a sandbox it does not,
//! and the program installs a listener of its own. The engine checks each call that the program lets proceed.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use serde::{Deserialize, Serialize};

use super::{Answer, Call};
use crate::packet;

/// Variable with the numbers of the calls, separated by commas.
pub const CALLS_VARIABLE: &str = "MESH_RELAY_CALLS";

/// Variable with the descriptor of the proxy.
pub const SOCKET_VARIABLE: &str = "MESH_RELAY_SOCKET";

/// Message from the program: an [`Answer`] with the id of its call, or [`finish`].
#[derive(Debug, Serialize, Deserialize)]
pub enum ProxyMessage {
    /// The call continues.
    Proceed(u64),
    /// The call returns this value.
    Value(u64, i64),
    /// The call returns the attached file, which is closed on `execve` if the flag is set.
    File(u64, bool),
    /// The program starts no more processes.
    Finish,
}

/// Returns the proxy of this job, if it has one, to the first caller.
pub fn take() -> Option<OwnedFd> {
    super::inherited(&std::env::var(SOCKET_VARIABLE).ok()?)
}

/// Waits for a call. Returns `None` after [`finish`], once the program has no descendants.
pub fn receive(proxy: &OwnedFd) -> io::Result<Option<Call>> {
    Ok(packet::receive(proxy)?.map(|(call, _)| call))
}

/// Answers a call.
pub fn answer(proxy: &OwnedFd, id: u64, answer: Answer) -> io::Result<()> {
    Ok(match answer {
        Answer::Proceed => packet::send(proxy, &ProxyMessage::Proceed(id), &[]),
        Answer::Value(value) => packet::send(proxy, &ProxyMessage::Value(id, value), &[]),
        Answer::File(file, close) => {
            packet::send(proxy, &ProxyMessage::File(id, close), &[file.as_fd()])
        }
    }?)
}

/// Announces that the program has reaped its children, and starts no more.
pub fn finish(proxy: &OwnedFd) -> io::Result<()> {
    Ok(packet::send(proxy, &ProxyMessage::Finish, &[])?)
}
