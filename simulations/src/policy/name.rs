//! Policies by name, with their settings.

use std::time::Duration;

use mesh_protocol::sched::placement::PlacementName;

use super::Policy;
use super::backfill::Queue;
use super::batch::{Batch, Rule};
use super::delay::Delay;
use super::external::{External, Invocation};
use super::list_scheduling::{Choice, List, Order};
use super::power_of_two::PowerOfTwo;
use super::static_plan::Plan;
use super::stealing::{Push, Stealing};
use crate::config::{ConfigError, Section, Unit};
use crate::kernel::SimDuration;
use crate::limits::WORDS_MAX;

/// Policies of this crate, with their settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyName {
    /// First ready first.
    Fifo,
    /// Last ready first.
    Lifo,
    /// Random order.
    Random,
    /// Longest remaining chain first.
    CriticalPath,
    /// Highest upward rank first, computed online.
    BLevel,
    /// Highest upward rank first, planned.
    Heft,
    /// Optimistic cost table, planned.
    Peft,
    /// Earliest completion first.
    MinMin,
    /// Latest completion first.
    MaxMin,
    /// Largest loss by the second-best host first.
    Sufferage,
    /// Host with most of the input bytes.
    Locality,
    /// Host with the input bytes, for which a job waits at most this long.
    Delay(SimDuration),
    /// Work stealing between the queues of hosts.
    Stealing(Push),
    /// First of this many random hosts with an idle core.
    PowerOfTwo(u32),
    /// First ready first, and no task overtakes another.
    Fcfs,
    /// First ready first, but tasks that do not delay the first one overtake it.
    Easy,
}

/// Keys that belong to one policy, with its name.
const KEYS: [(&str, &str); 5] = [
    ("wait", "delay"),
    ("push", "stealing"),
    ("probes", "power-of-two"),
    ("command", "external"),
    ("timeout", "external"),
];

/// Maximum number of probes per task, each of which would be a message.
pub(crate) const PROBES_MAX: u64 = 64;
/// Maximum wait for locality, in seconds.
const WAIT_MAX_S: f64 = 86_400.0;
/// Default time for an answer of an external policy, in seconds.
const TIMEOUT_DEFAULT_S: f64 = 60.0;
/// Maximum time for an answer of an external policy, in seconds.
const TIMEOUT_MAX_S: f64 = 86_400.0;

impl PolicyName {
    /// All policies by their names in scenarios, with their default settings.
    pub const ALL: [(&'static str, Self); 16] = [
        (PlacementName::Fifo.name(), Self::Fifo),
        (PlacementName::Lifo.name(), Self::Lifo),
        (PlacementName::Random.name(), Self::Random),
        (PlacementName::CriticalPath.name(), Self::CriticalPath),
        (PlacementName::BLevel.name(), Self::BLevel),
        ("heft", Self::Heft),
        ("peft", Self::Peft),
        ("min-min", Self::MinMin),
        ("max-min", Self::MaxMin),
        ("sufferage", Self::Sufferage),
        (PlacementName::Locality.name(), Self::Locality),
        ("delay", Self::Delay(SimDuration::from_ns(3_000_000_000))),
        ("stealing", Self::Stealing(Push::Origin)),
        ("power-of-two", Self::PowerOfTwo(2)),
        ("fcfs", Self::Fcfs),
        ("easy", Self::Easy),
    ];

    /// Creates the policy.
    pub fn make(self) -> Box<dyn Policy> {
        match self {
            Self::Fifo => Box::new(List::new("fifo", Order::Fifo, Choice::Fastest)),
            Self::Lifo => Box::new(List::new("lifo", Order::Lifo, Choice::Fastest)),
            Self::Random => Box::new(List::new("random", Order::Random, Choice::Fastest)),
            Self::CriticalPath => {
                Box::new(List::new("critical-path", Order::Work, Choice::Fastest))
            }
            Self::BLevel => Box::new(List::new("b-level", Order::Upward, Choice::Earliest)),
            Self::Locality => Box::new(List::new("locality", Order::Fifo, Choice::Bytes)),
            Self::Heft => Box::new(Plan::heft()),
            Self::Peft => Box::new(Plan::peft()),
            Self::MinMin => Box::new(Batch::new("min-min", Rule::MinMin)),
            Self::MaxMin => Box::new(Batch::new("max-min", Rule::MaxMin)),
            Self::Sufferage => Box::new(Batch::new("sufferage", Rule::Sufferage)),
            Self::Delay(wait) => Box::new(Delay::new(wait)),
            Self::Stealing(push) => Box::new(Stealing::new(push)),
            Self::PowerOfTwo(probes) => Box::new(PowerOfTwo::new(probes)),
            Self::Fcfs => Box::new(Queue::new(false)),
            Self::Easy => Box::new(Queue::new(true)),
        }
    }

    fn with_settings(self, section: &Section<'_>) -> Result<Self, ConfigError> {
        Ok(match self {
            Self::Delay(default) => {
                let wait = section.number("wait", Unit::Seconds, 0.0..=WAIT_MAX_S)?;
                Self::Delay(wait.map_or(default, SimDuration::from_seconds))
            }
            Self::Stealing(default) => {
                let ways = [("origin", Push::Origin), ("random", Push::Random)];
                Self::Stealing(section.choice("push", &ways)?.unwrap_or(default))
            }
            Self::PowerOfTwo(default) => {
                let probes = section.integer("probes", 1..=PROBES_MAX)?;
                Self::PowerOfTwo(probes.map_or(default, |probes| probes as u32))
            }
            other => other,
        })
    }
}

/// Policy that `[policy]` of a scenario selects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PolicyChoice {
    /// Policy of this crate.
    Named(PolicyName),
    /// External program.
    External(Invocation),
}

/// Meaning of a policy's name.
#[derive(Clone, Copy)]
enum Source<'a, 'b> {
    BuiltIn(PolicyName),
    /// Program whose command is in this table.
    Program(&'a Section<'b>),
}

impl PolicyChoice {
    /// Reads `name` and the keys of that policy, which may be one of the tables `[[policies]]` in `own`. The keys in
    /// `taken` belong to another component.
    pub(crate) fn read<'a>(
        section: &Section<'a>,
        taken: &[&str],
        own: &[Section<'a>],
    ) -> Result<Self, ConfigError> {
        let mut names =
            PolicyName::ALL.map(|(name, policy)| (name, Source::BuiltIn(policy))).to_vec();
        names.push(("external", Source::Program(section)));
        for table in own {
            let name = table.need("name", table.text("name")?, "a name for the policy")?;
            if names.iter().any(|(known, _)| *known == name) {
                return Err(table.wrong("name", "another policy has this name", "a new name"));
            }
            read_invocation(table)?;
            table.finish()?;
            names.push((name, Source::Program(table)));
        }
        let name = section.need_choice("name", &names)?;
        for (key, owner) in KEYS {
            if section.has(key) && !taken.contains(&key) && section.text("name")? != Some(owner) {
                let problem = format!("belongs to policy {owner}");
                return Err(section.wrong(
                    key,
                    problem,
                    match key {
                        "probes" => format!("only with name = {owner:?} or claims = \"probing\""),
                        _ => format!("only with name = {owner:?}"),
                    },
                ));
            }
        }
        match name {
            Source::BuiltIn(name) => Ok(Self::Named(name.with_settings(section)?)),
            Source::Program(table) => Ok(Self::External(read_invocation(table)?)),
        }
    }

    /// Returns the placement policy of real nodes with the same name, if there is one.
    pub fn placement(&self) -> Option<PlacementName> {
        match self {
            Self::Named(name) => name.make().name().parse().ok(),
            Self::External(_) => None,
        }
    }

    /// Creates the policy.
    pub fn make(&self) -> Box<dyn Policy> {
        match self {
            Self::Named(name) => name.make(),
            Self::External(invocation) => Box::new(External::new(invocation.clone())),
        }
    }
}

fn read_invocation(section: &Section<'_>) -> Result<Invocation, ConfigError> {
    let allowed = "an array of the program and its arguments, such as [\"python3\", \"policy.py\"]";
    let command = section.texts("command", 1..=WORDS_MAX, allowed)?;
    let command = section.need("command", command, allowed)?;
    let timeout = section.number("timeout", Unit::Seconds, 1e-3..=TIMEOUT_MAX_S)?;
    Ok(Invocation {
        command: command.into_iter().map(str::to_owned).collect(),
        directory: section.directory(),
        timeout: Duration::from_secs_f64(timeout.unwrap_or(TIMEOUT_DEFAULT_S)),
    })
}
