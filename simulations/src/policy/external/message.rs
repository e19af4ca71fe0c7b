//! Messages between the simulator and an external policy, version 1. Each message and each answer
//! is one line.
//!
//! Times are in seconds since the start, sizes in bytes. Tasks, objects, jobs and hosts are
//! numbered from 0. Later versions may add fields to messages, and programs should ignore unknown
//! ones. The simulator rejects answers with unknown fields.

use serde::{Deserialize, Serialize};

/// Message from the simulator.
#[derive(Serialize, Debug)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Message<'a> {
    /// First message. The answer is a [`StartAnswer`].
    Start {
        /// Version of the messages: [`super::VERSION`].
        version: u32,
        /// Seed of the simulation.
        seed: u64,
        /// Number of leases that a host accepts beyond its cores.
        ahead: u32,
        /// True for batch jobs, which may take the idle cores of several hosts.
        batch: bool,
        /// True with `fidelity = "protocol"`, in which the tasks of a host do not share its memory.
        protocol: bool,
        /// All hosts, by number.
        hosts: Vec<Host<'a>>,
    },
    /// All later messages. The answer is an [`Answer`].
    Instant(&'a Instant),
}

/// Host.
#[derive(Serialize, Debug)]
pub struct Host<'a> {
    /// Number.
    pub host: u32,
    /// Name of its group.
    pub group: &'a str,
    /// Number of cores.
    pub cores: u32,
    /// Seconds of work per second of one core.
    pub speed: f64,
    /// Memory, in bytes.
    pub memory: u64,
}

/// Changes since the last message, in the order of the fields, and the hosts with room.
#[derive(Serialize, Default, Debug)]
pub struct Instant {
    /// Current time.
    pub now: f64,
    /// New tasks, in topological order.
    pub known: Vec<Known>,
    /// Completed tasks, and the hosts that executed them.
    pub done: Vec<Assignment>,
    /// Hosts whose outage was detected. They may be up again.
    pub gone: Vec<u32>,
    /// Tasks that were ready and no longer are, because an input was lost or a command was withdrawn.
    pub unready: Vec<u32>,
    /// Tasks that may be placed now, including those that must run again.
    pub ready: Vec<u32>,
    /// All hosts with room: those with an idle core, then those that accept a first lease beyond
    /// their cores, and so on; each level starts with the fastest host.
    pub free: Vec<FreeHost>,
}

/// New task.
#[derive(Serialize, Debug)]
pub struct Known {
    /// Number.
    pub task: u32,
    /// Name in the file of the workload; empty for a generated task.
    pub name: String,
    /// Number of its user.
    pub user: u32,
    /// Number of its job.
    pub job: u32,
    /// Class, such as `compile`.
    pub class: String,
    /// Estimated seconds on a core of speed 1, as `estimates` configures them.
    pub work: f64,
    /// Number of cores that it occupies.
    pub cores: u32,
    /// Memory that it needs, in bytes.
    pub memory: u64,
    /// Host of its user.
    pub home: u32,
    /// Objects that it reads.
    pub inputs: Vec<Object>,
    /// Objects that it makes.
    pub outputs: Vec<Object>,
}

/// Object.
#[derive(Serialize, Debug)]
pub struct Object {
    /// Number.
    pub object: u32,
    /// Size.
    pub bytes: u64,
}

/// Host with room.
#[derive(Serialize, Debug)]
pub struct FreeHost {
    /// Number.
    pub host: u32,
    /// Number of cores without a lease.
    pub idle: u32,
    /// Number of further leases that it accepts: one per idle core, plus those that `ahead` allows.
    pub room: u32,
    /// Memory that no lease occupies, in bytes.
    pub memory: u64,
}

/// Task and host.
#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
#[serde(deny_unknown_fields)]
pub struct Assignment {
    /// Task.
    pub task: u32,
    /// Host.
    pub host: u32,
}

/// Answer to [`Message::Start`].
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct StartAnswer {
    /// Version that the program supports.
    pub version: u32,
}

/// Answer to [`Message::Instant`].
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    /// Placements, in order. Each task must be ready, and its host must have room and memory for
    /// it.
    pub place: Vec<Assignment>,
    /// Hosts on which known tasks will run later: see [`Policy::take_plans`](crate::policy::Policy::take_plans).
    #[serde(default)]
    pub plan: Vec<Assignment>,
    /// Time at which to ask again even if nothing happens until then.
    #[serde(default)]
    pub wake: Option<f64>,
}
