//! Requests to a terminal (ioctl_tty(2)).

use crate::notify::{Call, memory};

const GET_SIZE: u32 = libc::TIOCGWINSZ as u32;
const GET_GROUP: u32 = libc::TIOCGPGRP as u32;
const SET_GROUP: u32 = libc::TIOCSPGRP as u32;

/// A request to a terminal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TerminalRequest {
    /// Sets these input, output, control and local modes.
    SetModes([u32; 4]),
    /// Asks for the size of the window.
    GetSize,
    /// Asks for the foreground process group, which belongs at this address.
    GetGroup(u64),
    /// Sets the foreground process group.
    SetGroup,
}

impl TerminalRequest {
    /// Decodes a call with one of the requests that a filter reports.
    pub(super) fn of(call: &Call) -> Option<Self> {
        let [_, request, address, ..] = call.arguments;
        let modes = |at| memory::read(call.pid, address.wrapping_add(at)).map(u32::from_ne_bytes);
        Some(match request as u32 {
            GET_SIZE => Self::GetSize,
            GET_GROUP => Self::GetGroup(address),
            SET_GROUP => Self::SetGroup,
            _ => Self::SetModes([modes(0)?, modes(4)?, modes(8)?, modes(12)?]),
        })
    }
}
