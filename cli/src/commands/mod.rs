//! Implementations of the commands, one file for each, and the code that they share.

pub(crate) mod actions;
pub(crate) mod archive;
pub(crate) mod build;
pub(crate) mod burst;
pub(crate) mod cat;
pub(crate) mod completions;
pub(crate) mod config;
mod credit;
pub(crate) mod dashboard;
mod detach;
mod devices;
pub(crate) mod doctor;
mod ephemeral;
pub(crate) mod explain;
mod explain_watched;
pub(crate) mod find;
pub(crate) mod force;
pub(crate) mod forget;
pub(crate) mod function;
pub(crate) mod gc;
pub(crate) mod get;
pub(crate) mod graph;
pub(crate) mod image;
pub(crate) mod init;
mod input;
pub(crate) mod install_links;
pub(crate) mod invite;
pub(crate) mod job_home;
pub(crate) mod join;
pub(crate) mod leave;
mod limits;
pub(crate) mod log;
pub(crate) mod ls;
pub(crate) mod manual;
pub(crate) mod members;
mod new_directory;
pub(crate) mod output_file;
mod output_streams;
mod output_writer;
pub(crate) mod pause;
pub(crate) mod peers;
mod pool;
mod pool_feed;
pub(crate) mod put;
mod recorded_run;
mod reliance;
mod resolve;
pub(crate) mod resume;
pub(crate) mod revoke;
pub(crate) mod run;
pub(crate) mod run_guards;
mod run_result;
mod runtime;
pub(crate) mod service;
mod session;
pub(crate) mod sim;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod store;
pub(crate) mod submissions;
pub(crate) mod test;
pub(crate) mod thunk;
pub(crate) mod tickets;
pub(crate) mod toolchain;
pub(crate) mod top;
pub(crate) mod visit;
pub(crate) mod withheld;
pub(crate) mod xargs;

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_node::control::{NodeStatus, Reply, Request, ask};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::records::RecordKey;

use crate::config::home;
use crate::error::CliError;
use crate::exit;
use crate::ui::inert::{inert, is_control};

/// Sends a request to this machine's node. Fails if no node runs or if it refuses.
pub(crate) fn request_node(request: &Request) -> Result<Reply, CliError> {
    try_node(request)?.ok_or_else(no_node_error)
}

/// Returns the error for a home without a running node.
pub(crate) fn no_node_error() -> CliError {
    CliError::new(exit::UNAVAILABLE, "no node runs on this machine")
        .hint("start one with `mesh join --detach`; the first time, `mesh init --invite` creates a mesh, and `mesh join TICKET` joins one")
}

/// Sends a request to this machine's node. Returns `None` if no node runs.
pub(crate) fn try_node(request: &Request) -> Result<Option<Reply>, CliError> {
    match ask(&home::directory()?, request)? {
        Some(Reply::Failed(reason)) => Err(CliError::new(exit::FOUND_WRONG, reason)),
        Some(Reply::Full(reason)) => Err(CliError::full(reason)),
        reply => Ok(reply),
    }
}

/// Returns the status of this machine's node, or `None` if no node runs.
pub(crate) fn node_status() -> Result<Option<NodeStatus>, CliError> {
    match try_node(&Request::Status)? {
        Some(Reply::Status(status)) => Ok(Some(*status)),
        Some(_) => Err(unexpected_reply()),
        None => Ok(None),
    }
}

/// Returns the error for a reply that does not fit its request.
pub(crate) fn unexpected_reply() -> CliError {
    CliError::new(exit::INTERNAL, "the node sent an unexpected reply")
}

/// Returns the first 16 digits of a peer's id, for display.
pub(crate) fn short(peer: PeerId) -> String {
    peer.short()
}

/// Has this machine's node fetch an object or a reduction. Returns false if no node runs.
pub(crate) fn fetch_by_node(key: RecordKey) -> Result<bool, CliError> {
    match ask(&home::directory()?, &Request::Bring(key))? {
        Some(Reply::Failed(reason)) => Err(CliError::new(exit::NOT_FOUND, reason)),
        reply => Ok(reply.is_some()),
    }
}

/// Writes one line to standard output.
pub(crate) fn print_line(line: impl Display) -> Result<(), CliError> {
    print_bytes((inert(line) + "\n").as_bytes())
}

/// Writes a line with names that another program may read. Only a terminal gets their control characters as escapes.
pub(crate) fn print_data(line: impl Display) -> Result<(), CliError> {
    if io::stdout().is_terminal() {
        print_line(line)
    } else {
        print_bytes(format!("{line}\n").as_bytes())
    }
}

/// Writes data to standard output.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), CliError> {
    print_with(|stdout| stdout.write_all(bytes))
}

fn print_with(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), CliError> {
    let mut stdout = io::stdout().lock();
    // Errors would be lost if the buffer were flushed only when the process exits.
    match write(&mut stdout).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(CliError::reader_gone()),
        other => other.map_err(CliError::io("standard output")),
    }
}

/// Formats a count with its noun: `1 seed`, `2 seeds`.
pub(crate) fn counted(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let ending = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// Formats the time until a moment in seconds since 1970, such as `3 h`.
pub(crate) fn time_until(moment_s: u64) -> String {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    match moment_s.saturating_sub(now_s) / 60 {
        minutes @ 0..120 => format!("{minutes} min"),
        minutes @ 120..2880 => format!("{} h", minutes / 60),
        minutes => format!("{} d", minutes / (24 * 60)),
    }
}

/// Formats a size, such as `1.5 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut amount = bytes as f64;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{amount:.1} {}", UNITS[unit]) }
}

/// Replaces control characters, so that the output of others' programs cannot control the terminal.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().map(|c| if is_control(c) { ' ' } else { c }).collect()
}
