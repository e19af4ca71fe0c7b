//! Hosts and the network between them, as a scenario describes them.
//!
//! Not modelled: file systems and memory bandwidth (tasks on one host do not slow each other down,
//! nor do tasks on hosts that share a [`SharedMachine`]), and owners who lend only
//! some of their cores (a host accepts new tasks or it does not: see [`HostGroup::owner`]).

mod churn;
mod hosts;
mod link;
mod machine;
mod outages;
mod profile;
mod read;
mod simgrid;

pub use churn::{Churn, Outage, OutageKind, OutageTrace};
pub(crate) use churn::{HostOutages, down_share};
pub use hosts::{HostId, Hosts};
pub use link::Link;
pub use machine::{CpuCosts, SharedMachine};
pub use profile::Profile;
pub use simgrid::SimGrid;
pub(crate) use simgrid::{RoutedLink, Routes, Tcp};

use crate::kernel::{Distribution, SimDuration};

/// Floating-point operations per second of a core of speed 1.
pub const UNIT_FLOPS: f64 = 1e9;

/// Contents of a scenario's `[platform]`.
#[derive(Clone, Debug)]
pub struct Platform {
    /// Groups of equal hosts, in the order of the file.
    pub groups: Vec<HostGroup>,
    /// Machines that hosts of several groups share.
    pub machines: Vec<SharedMachine>,
    /// Link that every transfer between two hosts crosses, in either direction.
    pub backbone: Option<Link>,
    /// Time that a lease or a receipt travels between requester and worker.
    pub control_latency: SimDuration,
    /// Time from the start of a host's outage until others detect it.
    pub detection_delay: SimDuration,
    /// Routes and speed profiles of a platform file, and the model of TCP.
    pub simgrid: SimGrid,
}

impl Platform {
    /// Returns the number of cores of all hosts.
    pub fn cores(&self) -> u64 {
        self.groups.iter().map(|group| u64::from(group.count) * u64::from(group.cores)).sum()
    }

    /// Returns the number of the first host of the group at this position.
    pub(crate) fn first_host(&self, group: usize) -> u32 {
        self.groups[..group].iter().map(|group| group.count).sum()
    }

    /// Returns the name of a host's group, and the host's number in it if the group has several.
    pub fn host_name(&self, host: HostId) -> String {
        let mut number = host.0;
        for group in &self.groups {
            if number < group.count {
                return group.host_name(number);
            }
            number -= group.count;
        }
        format!("host {}", host.0)
    }
}

/// Group of equal hosts.
#[derive(Clone, Debug)]
pub struct HostGroup {
    /// Name of the group.
    pub name: String,
    /// Number of hosts.
    pub count: u32,
    /// Cores of each host: the number of tasks that it executes at once.
    pub cores: u32,
    /// Speed of each core, relative to the machine on which the tasks were measured.
    pub speed: Distribution,
    /// Memory of each host, in bytes.
    pub memory: u64,
    /// Objects that the hosts have at the start.
    pub cache: CacheState,
    /// Time to start a sandbox before each task, in seconds on one core. Independent of the core's
    /// speed.
    pub start: Distribution,
    /// Link of each host, with its full bandwidth in each direction.
    pub access: Option<Link>,
    /// Link that the group's hosts share for transfers to and from other groups, with its full
    /// bandwidth in each direction.
    pub uplink: Option<Link>,
    /// Bandwidth of `access` away from the host, in bytes per second, if it differs.
    pub access_upload: Option<f64>,
    /// Bandwidth of `uplink` away from the group, in bytes per second, if it differs.
    pub uplink_upload: Option<f64>,
    /// Quota of each host's store, in bytes, if it has one.
    pub store: Option<u64>,
    /// Number of tickets with which the hosts have joined, if they are volunteers.
    pub tickets: Option<u32>,
    /// Outages of the hosts.
    pub churn: Option<Churn>,
    /// Times at which owners use their hosts. A host in use finishes its tasks and accepts no new
    /// ones, as with `mesh join --only-when-idle`. `up` is the time between two uses, `down` the
    /// duration of a use.
    pub owner: Option<Churn>,
    /// Slow executions.
    pub stragglers: Option<Stragglers>,
    /// Position in [`Platform::machines`] of the machine on which all hosts of the group run, if
    /// they share one.
    pub machine: Option<usize>,
    /// Hosts that return results without executing the task.
    pub liars: Option<Liars>,
    /// Limits of hosts that run only when a burst starts them.
    pub burst: Option<OnDemand>,
}

impl HostGroup {
    pub(crate) fn host_name(&self, number: u32) -> String {
        if self.count == 1 { self.name.clone() } else { format!("{} {number}", self.name) }
    }

    /// Creates a group with the defaults of a scenario.
    fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            count: 1,
            cores: 1,
            speed: Distribution::Constant(1.0),
            memory: u64::MAX,
            cache: CacheState::Cold,
            start: Distribution::Constant(0.0),
            access: None,
            uplink: None,
            churn: None,
            owner: None,
            stragglers: None,
            machine: None,
            liars: None,
            burst: None,
            access_upload: None,
            uplink_upload: None,
            store: None,
            tickets: None,
        }
    }
}

/// Hosts that start without objects when `mesh burst` asks for them.
#[derive(Clone, Copy, Debug)]
pub struct OnDemand {
    /// Time until a host is up, in seconds.
    pub cold_start: Distribution,
    /// Time without work after which it ends.
    pub idle: SimDuration,
    /// Time after which it ends in any case.
    pub lifetime: SimDuration,
    /// True if hosts cost money, so that fewer start.
    pub is_priced: bool,
    /// Maximum core time of all hosts.
    pub budget: Option<SimDuration>,
}

/// Hosts of a group that return false results.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Liars {
    /// Probability that a host is a liar. A liar remains one for the whole simulation.
    pub share: f64,
    /// Kind of false result.
    pub lie: Lie,
    /// Number of tasks that each liar executes honestly first.
    pub after: u32,
}

/// Kind of false result, which a liar returns at once and without executing the task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lie {
    /// The outputs do not have the bytes that the receipt names. The requester detects this when it
    /// fetches them.
    Bytes,
    /// The outputs exist and match their names, but the program would not have produced them. Only
    /// another execution can reveal this.
    Result,
}

/// Objects that hosts have at the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CacheState {
    /// No objects.
    Cold,
    /// Objects that the workload marks as common, such as a toolchain.
    Common,
    /// All objects that no task makes.
    Warm,
}

/// Slow executions. Each execution is slow with the same probability, whatever its host.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Stragglers {
    /// Probability of a slow execution.
    pub share: f64,
    /// Factor on the execution time. Factors below 1 count as 1.
    pub slowdown: Distribution,
}
