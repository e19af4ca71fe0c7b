//! The workers that one command starts, and their arguments on all platforms.

use mesh_protocol::thunk::Isolation;

use super::credentials::Credentials;
use crate::args::BurstArgs;
use crate::commands::ephemeral;

/// Memory that a worker requests from a scheduler for each of its cores, in bytes: enough for most compiles of C++.
pub(super) const MEMORY_PER_SLOT: u64 = 2 << 30;

/// Workers that one command starts. They are named `NAME-0`, `NAME-1`, …
pub(super) struct Order<'a> {
    pub(super) name: &'a str,
    pub(super) count: u64,
    /// Position of the URL or host.
    pub(super) place: usize,
    pub(super) ticket: &'a str,
    pub(super) credentials: &'a Credentials,
    /// False if Slurm has refused the usual request for memory.
    pub(super) requests_memory: bool,
    /// Weakest isolation of the workers to which this machine sends thunks.
    pub(super) accepted: Isolation,
}

/// Returns a command with the options of the user.
pub(super) fn words(first: &[&str], options: &[String]) -> Vec<String> {
    first.iter().map(|word| (*word).to_owned()).chain(options.iter().cloned()).collect()
}

/// Returns the arguments of mesh for a worker whose thunks may use this many bytes of memory.
pub(super) fn join_arguments(
    args: &BurstArgs,
    name: Option<&str>,
    memory: Option<u64>,
) -> Vec<String> {
    let (idle_s, life_s) = (args.idle_exit.s(), args.max_lifetime.s());
    let mut words = ephemeral::join_arguments(name, Some(args.slots), idle_s, life_s);
    words.extend(memory.map(|bytes| format!("--memory={}M", mebibytes(bytes))));
    words
}

pub(super) fn mebibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}
