//! Arguments of `mesh join`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use mesh_node::metrics::{Loopback, NotLoopback};
use mesh_protocol::limits;
use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::policy_name;
use mesh_protocol::sched::speculation::SpeculationName;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::typed::units::UnitError;
use mesh_sandbox::EngineChoice;

use super::values::{PERCENT_MAX, parse_listen, parse_size, parse_span, slots};
use super::{OwnerArgs, ReachArgs};

#[derive(Args, Default, Debug)]
pub(crate) struct JoinArgs {
    /// Ticket from `mesh invite`; needed to become a member, or to repair a membership. - reads it from standard input (not with --detach)
    ///
    /// It may be wrapped, quoted or split into several words, as a mail or a chat delivers it.
    #[arg(env = "MESH_TICKET", hide_env_values = true)]
    pub(crate) ticket: Vec<String>,
    /// Address to listen on, such as 127.0.0.1:7000; or a port, or a multiaddress (default: port 6374 of all interfaces)
    #[arg(long, value_name = "IP:PORT", value_parser = parse_listen)]
    pub(crate) listen: Vec<String>,
    #[command(flatten)]
    pub(crate) reach: ReachArgs,
    /// Name of this machine in the mesh (default: its host name)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Do not use mDNS to find members on the local network, or to be found by them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) no_mdns: Option<bool>,
    /// Number of idle connections to keep; other members are dialled when work needs them [default: 48]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(limits::VIEW_MIN as i64..=limits::VIEW_MAX as i64))]
    pub(crate) view: Option<u32>,
    /// Cores of this machine that run the steps of other members (default: all)
    #[arg(long, value_name = "N", value_parser = slots())]
    pub(crate) slots: Option<u32>,
    /// Run steps from other members only while the machine is idle and not on battery; freeze them when you return
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) only_when_idle: Option<bool>,
    /// Verify this percentage of other members' results by running them again here [default: 0]
    ///
    /// With a percentage above 0, every result of a member is verified until ten in a row were correct. A
    /// member that returns a false result gets no more steps.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(0..=i64::from(PERCENT_MAX)))]
    pub(crate) check: Option<u32>,
    /// Maximum memory of one step from another member, and of all such steps together, such as 8G (default:
    /// all memory of this machine)
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) memory: Option<u64>,
    /// Maximum size of the files that one step from another member creates, such as 8G (default: half of this
    /// machine's memory, and at most --disk)
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) files: Option<u64>,
    /// Continue in the background after joining, and log to MESH_HOME/node.log
    #[arg(long)]
    pub(crate) detach: bool,
    /// Keep key, membership and objects in a temporary directory, which is removed at the end
    ///
    /// The node then listens on any free port and uses no mDNS, unless other options say so. With --detach
    /// on a machine that is no member, it uses the cache of the user instead, and serves the user's builds.
    #[arg(long)]
    pub(crate) ephemeral: bool,
    /// End after this time without work, such as 90s or 1h30m; or never. A time holds for this start only
    #[arg(long, value_name = "TIME", value_parser = parse_idle_exit)]
    pub(crate) idle_exit: Option<IdleExit>,
    /// Hand back all work and end within this time
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    pub(crate) max_lifetime: Option<Span>,
    /// Time that running steps have to finish when the node ends (default: 30s, and 5s with --ephemeral)
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    pub(crate) grace: Option<Span>,
    /// Isolation of the steps that run on this machine (default: auto)
    #[arg(long, value_name = "NAME", value_parser = named(&ENGINES, describe_engine))]
    pub(crate) engine: Option<EngineChoice>,
    /// Weakest isolation of the members that get steps of this machine's builds (default: container)
    #[arg(long, value_name = "LEVEL", value_parser = named(&Isolation::ALL, |it| describe_engine(EngineChoice::Only(it))))]
    pub(crate) min_isolation: Option<Isolation>,
    /// Print one JSON object in the end: the reason for it, times, and the steps that ran for others
    #[arg(long, conflicts_with = "detach")]
    pub(crate) json: bool,
    /// Loopback address at which to serve metrics for Prometheus, or off. With port 0, the system chooses a
    /// port, which `mesh status` shows
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) metrics: Option<Metrics>,
    /// Policy that selects the next step of this machine's builds when a core is free, here or on another member
    /// (default: critical-path)
    #[arg(long, value_name = "NAME", value_parser = named(&PlacementName::ALL, describe_placement))]
    pub(crate) placement: Option<PlacementName>,
    /// Policy that decides when to start a second copy of a slow step; the first result counts (default: ours)
    #[arg(long, value_name = "NAME", value_parser = named(&SpeculationName::ALL, describe_speculation))]
    pub(crate) speculation: Option<SpeculationName>,
    /// Reset options of earlier starts to config.toml or their defaults, such as slots,announce; or all
    ///
    /// A start remembers all options except --detach, --ephemeral, --json and --max-lifetime. To drop
    /// cached results, use `mesh forget FILE` or `mesh gc --clear` instead.
    #[arg(
        long,
        value_name = "OPTIONS",
        value_delimiter = ',',
        allow_hyphen_values = true,
        conflicts_with = "ephemeral"
    )]
    pub(crate) forget: Vec<String>,
    /// Set by --detach for the process that it starts
    #[arg(long, hide = true, conflicts_with = "detach")]
    pub(crate) detached: bool,
    #[command(flatten)]
    pub(crate) owner: OwnerArgs,
}

/// Values of `--engine`.
pub(crate) const ENGINES: [(&str, EngineChoice); 6] = [
    ("sandbox", EngineChoice::Only(Isolation::Sandbox)),
    ("container", EngineChoice::Only(Isolation::Container)),
    ("bare", EngineChoice::Only(Isolation::Bare)),
    ("mapped", EngineChoice::Only(Isolation::Mapped)),
    ("auto", EngineChoice::Auto),
    ("any", EngineChoice::Any),
];

fn describe_engine(engine: EngineChoice) -> &'static str {
    match engine {
        EngineChoice::Only(Isolation::Sandbox) => "Namespaces for each step",
        EngineChoice::Only(Isolation::Container) => {
            "A root, a user and Landlock for each step; for root in a container"
        }
        EngineChoice::Only(Isolation::Bare) => "A root and a user for each step, without Landlock",
        EngineChoice::Only(Isolation::Mapped) => {
            "No protection, only mapped paths; for temporary workers inside the walls of a platform"
        }
        EngineChoice::Any => "On a temporary worker, the best one that works; otherwise auto",
        EngineChoice::Auto => {
            "sandbox, or else container; without both, this machine runs no steps"
        }
    }
}

/// Time after which an idle node ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IdleExit {
    Never,
    After(Duration),
}

/// Parses `never` or a span of time.
pub(crate) fn parse_idle_exit(text: &str) -> Result<IdleExit, UnitError> {
    match text {
        "never" => Ok(IdleExit::Never),
        span => parse_span(span).map(|span| IdleExit::After(span.into())),
    }
}

/// Address at which a node serves metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Metrics {
    Off,
    At(Loopback),
}

impl FromStr for Metrics {
    type Err = NotLoopback;

    fn from_str(text: &str) -> Result<Self, NotLoopback> {
        match text {
            "off" => Ok(Self::Off),
            address => address.parse().map(Self::At),
        }
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::At(address) => address.fmt(f),
        }
    }
}

/// Describes a value of `--placement`: the step that runs next.
fn describe_placement(name: PlacementName) -> &'static str {
    match name {
        PlacementName::Fifo => "The step that has been ready longest",
        PlacementName::Lifo => "The step that became ready last",
        PlacementName::Random => "Any ready step",
        PlacementName::CriticalPath => {
            "The step on which the longest chain of other steps depends, counted in steps"
        }
        PlacementName::BLevel => {
            "The step on which the longest chain of other steps depends, in expected run time"
        }
        PlacementName::Locality => "The step for which the fewest bytes have to be transferred",
    }
}

/// Describes a value of `--speculation`: the time at which a step gets a second copy.
fn describe_speculation(name: SpeculationName) -> &'static str {
    match name {
        SpeculationName::None => "Only when a machine does not start the step in time",
        SpeculationName::Ours => {
            "When the step starves, is late, or would end sooner on another machine"
        }
        SpeculationName::Late => {
            "When the step is among the slowest quarter; most time left first, never on slow machines"
        }
        SpeculationName::Clone => "At once, for all steps of a small build",
    }
}

/// Returns a parser for the policy names of a table, with a description of each policy for the help.
fn named<T>(
    table: &'static [(&'static str, T)],
    describe: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T>
where
    T: Copy + Send + Sync + 'static,
{
    let values =
        table.iter().map(|(name, policy)| PossibleValue::new(*name).help(describe(*policy)));
    PossibleValuesParser::new(values).try_map(|name| policy_name::find(table, &name))
}
