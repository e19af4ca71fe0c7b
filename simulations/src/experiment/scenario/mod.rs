//! Scenarios.

mod warnings;

use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::policy_name::{PolicyNames, allowed};
use mesh_protocol::sched::speculation::SpeculationName;

use self::warnings::{ignored_by_edges, unsteady_starts, unused_settings};
use crate::config::{ConfigError, Document, Section, Unit};
use crate::kernel::{SimDuration, SimTime};
use crate::limits::AHEAD_MAX;
use crate::mesh::{self, ClaimProtocol, Options, ProtocolPolicies, TaskKind};
use crate::network::Model;
use crate::oracle::{self, TransferStart};
use crate::platform::{HostGroup, Platform};
use crate::policy::{PROBES_MAX, Policy, PolicyChoice};
use crate::provenance::{self, InputFile};
use crate::simulation::{DataModel, Estimates, FullOutcome, Outcome, RunError, Setup};
use crate::workload::{Graph, TooLarge, Workload};

/// Validated scenario file.
#[derive(Debug)]
pub struct Scenario {
    /// Title, one line.
    pub title: String,
    /// Description of what the scenario shows.
    pub about: String,
    /// Default number of seeds.
    pub seeds: u32,
    /// Hosts and links.
    pub platform: Platform,
    /// Workload.
    pub workload: Workload,
    /// Scheduling policy.
    pub policy: PolicyChoice,
    /// Settings and contents of files that the simulation does not model.
    pub warnings: Vec<String>,
    /// Files that the scenario names, directly or through other files.
    pub inputs: Vec<InputFile>,
    /// Policies of the mesh engine; `None` selects the oracle engine.
    protocol: Option<(ProtocolPolicies, Options)>,
    task_kind: TaskKind,
    knowledge: mesh::Knowledge,
    estimates: Estimates,
    network: Model,
    data: DataModel,
    ahead: u32,
    transfers: TransferStart,
    home: usize,
    horizon: SimTime,
}

/// Reason why a simulation failed.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// The workload is too large.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// The simulation did not complete.
    #[error(transparent)]
    Run(#[from] RunError),
}

/// Maximum number of earlier runs. Each is simulated.
const HISTORY_MAX: u64 = 20;

/// Default horizon, in seconds: one year, after the last arrival in a log of jobs.
const HORIZON_S: f64 = 365.0 * 86_400.0;

impl Scenario {
    /// Reads and validates a document.
    pub fn read(document: &Document) -> Result<Self, ConfigError> {
        let (scenario, inputs) = provenance::collect(|| Self::read_root(document));
        Ok(Self { inputs, ..scenario? })
    }

    fn read_root(document: &Document) -> Result<Self, ConfigError> {
        let root = document.root();
        let title = root.text("title")?;
        let fidelities = [
            ("fast", (Model::Constant, false)),
            ("flow", (Model::Fair, false)),
            ("protocol", (Model::Constant, true)),
        ];
        let fidelity = root.choice("fidelity", &fidelities)?;
        let (network, is_protocol) = fidelity.unwrap_or((Model::Constant, false));
        let data = [("objects", DataModel::Objects), ("edges", DataModel::Edges)];
        let platform = root.section("platform")?;
        let mut platform =
            Platform::read(&root.need("platform", platform, "a table [platform]")?)?;
        let mut workload = Workload::read_key(&root)?;
        workload.fit(&mut platform, is_protocol, &root)?;
        let (policy, ways, estimates, ahead, transfers) =
            read_policy(&root, is_protocol, &workload)?;
        let protocol = is_protocol.then(|| read_protocol(&root, &policy, ways)).transpose()?;
        let horizon = root.number("horizon", Unit::Seconds, 1.0..=1e9)?;
        let horizon = horizon.unwrap_or(workload.recorded_s() + HORIZON_S);
        if let PolicyChoice::External(invocation) = &policy {
            invocation.record_files();
        }
        let mut scenario = Self {
            inputs: Vec::new(),
            warnings: root.warnings(),
            title: root.need("title", title, "one line of text")?.to_owned(),
            about: root.text("about")?.unwrap_or_default().trim().to_owned(),
            seeds: root.integer("seeds", 1..=100_000)?.unwrap_or(10) as u32,
            task_kind: read_task_kind(&root, is_protocol)?,
            knowledge: mesh::Knowledge {
                earlier_runs: root.integer("history", 0..=HISTORY_MAX)?.unwrap_or(0) as u32,
                lacks_speeds: root
                    .choice("speeds", &[("claimed", false), ("learned", true)])?
                    .unwrap_or(false),
            },
            policy,
            protocol,
            estimates,
            network,
            data: root.choice("data", &data)?.unwrap_or(DataModel::Objects),
            ahead,
            transfers,
            home: read_home(&root, &platform)?,
            horizon: SimTime::ZERO + SimDuration::from_seconds(horizon),
            platform,
            workload,
        };
        let goes = scenario.platform.groups.iter().any(|group| group.churn.is_some());
        if scenario.data == DataModel::Edges && (goes || is_protocol) {
            let problem = "edges do not support churn or fidelity = \"protocol\"";
            return Err(root.wrong("data", problem, "objects"));
        }
        let any = |is_set: fn(&HostGroup) -> bool| scenario.platform.groups.iter().any(is_set);
        let of_protocol = [
            ("requesters have a history", scenario.knowledge.earlier_runs > 0),
            ("speeds are learned", scenario.knowledge.lacks_speeds),
            ("hosts have liars", any(|group| group.liars.is_some())),
            ("hosts are a burst", any(|group| group.burst.is_some())),
            ("hosts have a store with a quota", any(|group| group.store.is_some())),
            ("hosts are volunteers", any(|group| group.tickets.is_some())),
            ("the platform has machines", !scenario.platform.machines.is_empty()),
        ];
        if let Some((what, _)) = of_protocol.iter().find(|(_, is_set)| *is_set && !is_protocol) {
            let problem = format!("{what}, which only the protocol simulates");
            return Err(root.wrong("fidelity", problem, "protocol"));
        }
        let bursts = scenario.platform.groups.iter().filter(|group| group.burst.is_some()).count();
        if bursts > 1 || scenario.platform.groups[scenario.home].burst.is_some() {
            return Err(root.wrong(
                "platform",
                "too many groups have a burst",
                "one group, in which no user is",
            ));
        }
        root.finish()?;
        if let Some(policy) = root.section("policy")? {
            scenario.warnings.extend(unused_settings(&scenario, &policy));
        }
        scenario.warnings.extend(unsteady_starts(&scenario));
        Ok(scenario)
    }

    /// Simulates the scenario under a seed. Reaching the horizon is an error.
    pub fn run(&self, seed: u64) -> Result<Outcome, SimulationError> {
        Ok(self.simulate(seed)?.before(self.horizon)?)
    }

    /// Simulates the scenario under a seed, until all jobs are done or until the horizon.
    pub fn simulate(&self, seed: u64) -> Result<Outcome, SimulationError> {
        Ok(self.simulate_fully(seed)?.outcome)
    }

    pub(super) fn simulate_fully(&self, seed: u64) -> Result<FullOutcome, SimulationError> {
        let graph = self.workload.build(seed)?;
        let setup = self.setup(&graph, seed);
        let mut full = match &self.protocol {
            Some((policies, options)) => {
                mesh::simulate_as(setup, *policies, options, self.task_kind, self.knowledge)?
            }
            None => oracle::simulate_with(setup, self.policy.make().as_mut(), self.transfers)?,
        };
        full.outcome
            .warnings
            .extend((self.data == DataModel::Edges).then(|| ignored_by_edges(&graph)).flatten());
        Ok(full)
    }

    /// Simulates the scenario under a seed with another policy.
    pub fn run_with(&self, seed: u64, policy: &mut dyn Policy) -> Result<Outcome, SimulationError> {
        Ok(self.run_graph(&self.workload.build(seed)?, seed, policy)?)
    }

    /// Simulates another graph on the scenario's platform.
    pub fn run_graph(
        &self,
        graph: &Graph,
        seed: u64,
        policy: &mut dyn Policy,
    ) -> Result<Outcome, RunError> {
        oracle::simulate_with(self.setup(graph, seed), policy, self.transfers)?
            .outcome
            .before(self.horizon)
    }

    fn setup<'a>(&'a self, graph: &'a Graph, seed: u64) -> Setup<'a> {
        Setup {
            platform: &self.platform,
            graph,
            network: self.network,
            data: self.data,
            estimates: self.estimates,
            ahead: self.ahead,
            home: self.home,
            horizon: self.horizon,
            seed,
        }
    }
}

/// Keys of `[policy]` that only the protocol has.
struct ProtocolKeys {
    claims: ClaimProtocol,
    check_permille: u32,
    confirms_all: bool,
}

fn read_policy(
    root: &Section<'_>,
    is_protocol: bool,
    workload: &Workload,
) -> Result<(PolicyChoice, ProtocolKeys, Estimates, u32, TransferStart), ConfigError> {
    let section = root.section("policy")?;
    let section = root.need("policy", section, "a table [policy]")?;
    let claims = read_claims(&section, is_protocol)?;
    let check_permille = read_check(&section, is_protocol)?;
    let confirms_all = section.bool("confirm")?;
    if confirms_all.is_some() && !is_protocol {
        return Err(section.wrong(
            "confirm",
            "without the protocol",
            "only with fidelity = \"protocol\"",
        ));
    }
    let probing: &[&str] =
        if matches!(claims, ClaimProtocol::Probing(_)) { &["probes"] } else { &[] };
    let name = PolicyChoice::read_among(&section, probing, &root.sections("policies")?)?;
    let kinds = [
        ("exact", Estimates::Exact),
        ("noisy", Estimates::Noisy(0.5)),
        ("class-mean", Estimates::ClassMean),
        ("blind", Estimates::Blind),
        ("requested", Estimates::Requested),
    ];
    let usual = if workload.is_batch() { Estimates::Requested } else { Estimates::Exact };
    let estimates = section.choice("estimates", &kinds)?.unwrap_or(usual);
    if estimates == Estimates::Requested && !workload.is_batch() {
        return Err(section.wrong(
            "estimates",
            "only batch jobs request a time",
            "another kind of estimates",
        ));
    }
    let cv = section.number("cv", Unit::Plain, 0.0..=100.0)?;
    let estimates = match (estimates, cv) {
        (Estimates::Noisy(_), Some(cv)) => Estimates::Noisy(cv),
        (Estimates::Noisy(_), None) => {
            return Err(section.wrong(
                "cv",
                "missing",
                "the coefficient of variation of the noise, as a number",
            ));
        }
        (other, None) => other,
        (_, Some(_)) => {
            return Err(section.wrong(
                "cv",
                "estimates have no noise",
                "only with estimates = \"noisy\"",
            ));
        }
    };
    let ahead = section.integer("ahead", 0..=AHEAD_MAX)?.unwrap_or(0) as u32;
    let starts = [("late", TransferStart::Late), ("early", TransferStart::Early)];
    let transfers = section.choice("transfers", &starts)?.unwrap_or_default();
    section.finish()?;
    Ok((
        name,
        ProtocolKeys { claims, check_permille, confirms_all: confirms_all.unwrap_or(false) },
        estimates,
        ahead,
        transfers,
    ))
}

/// Reads whether the tasks are thunks or commands.
fn read_task_kind(root: &Section<'_>, is_protocol: bool) -> Result<TaskKind, ConfigError> {
    let kinds = [("thunks", TaskKind::Thunks), ("commands", TaskKind::Commands)];
    let kind = root.choice("run_as", &kinds)?.unwrap_or_default();
    if kind == TaskKind::Commands && !is_protocol {
        let problem = "commands need fidelity = \"protocol\"";
        return Err(root.wrong("run_as", problem, "thunks"));
    }
    Ok(kind)
}

/// Reads the claim protocol.
fn read_claims(section: &Section<'_>, is_protocol: bool) -> Result<ClaimProtocol, ConfigError> {
    let claims = section.choice("claims", &ClaimProtocol::ALL)?;
    if claims.is_some() && !is_protocol {
        let problem = "without the protocol";
        return Err(section.wrong("claims", problem, "only with fidelity = \"protocol\""));
    }
    Ok(match claims.unwrap_or_default() {
        ClaimProtocol::Probing(default) => {
            let probes = section.integer("probes", 1..=PROBES_MAX)?;
            ClaimProtocol::Probing(probes.map_or(default, |probes| probes as u32))
        }
        other => other,
    })
}

/// Reads the share of the results of proven workers to check, in thousandths.
fn read_check(section: &Section<'_>, is_protocol: bool) -> Result<u32, ConfigError> {
    let percent = section.number("check", Unit::Plain, 0.0..=100.0)?;
    if percent.is_some() && !is_protocol {
        let problem = "without the protocol";
        return Err(section.wrong("check", problem, "only with fidelity = \"protocol\""));
    }
    Ok((percent.unwrap_or(0.0) * 10.0).round() as u32)
}

/// Reads the policies of the mesh engine. Their placement policy must work with the knowledge of a
/// requester.
fn read_protocol(
    root: &Section<'_>,
    policy: &PolicyChoice,
    ProtocolKeys { claims, check_permille, confirms_all }: ProtocolKeys,
) -> Result<(ProtocolPolicies, Options), ConfigError> {
    let (placement, external) = match (policy, policy.placement()) {
        (PolicyChoice::External(invocation), _) => (PlacementName::Fifo, Some(invocation.clone())),
        (_, Some(placement)) => (placement, None),
        (_, None) => {
            let problem = "the protocol does not support this policy";
            let allowed = allowed(&PlacementName::ALL);
            let allowed = format!("one of the policies {allowed}, external, or another fidelity");
            return Err(root.wrong("fidelity", problem, allowed));
        }
    };
    let speculation = root.choice("speculation", &SpeculationName::ALL)?.unwrap_or_default();
    let sends_heartbeats =
        root.choice("heartbeats", &[("computed", false), ("sent", true)])?.unwrap_or(false);
    let policies =
        ProtocolPolicies { names: PolicyNames { placement, speculation }, claims, check_permille };
    Ok((policies, Options { sends_heartbeats, confirms_all, external }))
}

/// Returns the position of the group from which users submit: the first one, or the one that `home`
/// names.
fn read_home(root: &Section<'_>, platform: &Platform) -> Result<usize, ConfigError> {
    let Some(name) = root.text("home")? else { return Ok(0) };
    platform.groups.iter().position(|group| group.name == name).ok_or_else(|| {
        let names: Vec<&str> = platform.groups.iter().map(|group| group.name.as_str()).collect();
        root.wrong("home", format!("no group {name:?}"), names.join(", "))
    })
}
