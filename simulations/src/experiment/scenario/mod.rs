//! Scenarios.

mod warnings;

use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::policy_name::{PolicyNames, allowed};
use mesh_protocol::sched::speculation::SpeculationName;

use self::warnings::{ignored_by_edges, unsteady_starts, unused_settings};
use crate::config::{ConfigError, Document, Section, Unit};
use crate::kernel::SimTime;
use crate::limits::AHEAD_MAX;
use crate::mesh::{self, ClaimProtocol, TaskKind};
use crate::network::Model;
use crate::oracle;
use crate::platform::{HostGroup, Platform};
use crate::policy::{PROBES_MAX, Policy, PolicyChoice};
use crate::provenance::{self, InputFile};
use crate::simulation::{DataModel, Estimates, Outcome, RunError, Setup, TransferStart};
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
    /// Settings of the mesh engine; `None` selects the oracle engine.
    protocol: Option<mesh::Settings>,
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
        let section = root.need("policy", root.section("policy")?, "a table [policy]")?;
        let mut settings = read_protocol_keys(&section, is_protocol)?;
        let is_probing = matches!(settings.claims, ClaimProtocol::Probing(_));
        let taken: &[&str] = if is_probing { &["probes"] } else { &[] };
        let policy = PolicyChoice::read(&section, taken, &root.sections("policies")?)?;
        let estimates = read_estimates(&section, &workload)?;
        let ahead = section.integer("ahead", 0..=AHEAD_MAX)?.unwrap_or(0) as u32;
        let starts = [("late", TransferStart::Late), ("early", TransferStart::Early)];
        let transfers = section.choice("transfers", &starts)?.unwrap_or_default();
        section.finish()?;
        if is_protocol {
            read_node_policies(&root, &policy, &mut settings)?;
        }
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
            protocol: read_requesters(&root, is_protocol, settings)?,
            policy,
            estimates,
            network,
            data: root.choice("data", &data)?.unwrap_or(DataModel::Objects),
            ahead,
            transfers,
            home: read_home(&root, &platform)?,
            horizon: SimTime::from_seconds(horizon),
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
            ("hosts have liars", any(|group| group.liars.is_some())),
            ("hosts are a burst", any(|group| group.burst.is_some())),
            ("hosts have a store with a quota", any(|group| group.store.is_some())),
            ("hosts are volunteers", any(|group| group.tickets.is_some())),
            ("the platform has machines", !scenario.platform.machines.is_empty()),
        ];
        if let Some((what, _)) = of_protocol.iter().find(|(_, is_set)| *is_set && !is_protocol) {
            return Err(needs_protocol(&root, what));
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
        scenario.warnings.extend(unused_settings(&scenario, &section));
        scenario.warnings.extend(unsteady_starts(&scenario));
        Ok(scenario)
    }

    /// Simulates the scenario under a seed. Reaching the horizon is an error.
    pub fn run(&self, seed: u64) -> Result<Outcome, SimulationError> {
        Ok(self.simulate(seed)?.before(self.horizon)?)
    }

    /// Simulates the scenario under a seed, until all jobs are done or until the horizon.
    pub fn simulate(&self, seed: u64) -> Result<Outcome, SimulationError> {
        let graph = self.workload.build(seed)?;
        let setup = self.setup(&graph, seed);
        let mut outcome = match &self.protocol {
            Some(settings) => mesh::simulate(setup, settings)?,
            None => oracle::simulate(setup, self.policy.make().as_mut())?,
        };
        outcome
            .warnings
            .extend((self.data == DataModel::Edges).then(|| ignored_by_edges(&graph)).flatten());
        Ok(outcome)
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
        oracle::simulate(self.setup(graph, seed), policy)?.before(self.horizon)
    }

    fn setup<'a>(&'a self, graph: &'a Graph, seed: u64) -> Setup<'a> {
        Setup {
            platform: &self.platform,
            graph,
            network: self.network,
            data: self.data,
            estimates: self.estimates,
            ahead: self.ahead,
            transfers: self.transfers,
            home: self.home,
            horizon: self.horizon,
            seed,
        }
    }
}

/// Reads the keys of `[policy]` that only the protocol has.
fn read_protocol_keys(
    section: &Section<'_>,
    is_protocol: bool,
) -> Result<mesh::Settings, ConfigError> {
    let mut claims = section.choice("claims", &ClaimProtocol::ALL)?.unwrap_or_default();
    if let ClaimProtocol::Probing(probes) = &mut claims {
        *probes = section.integer("probes", 1..=PROBES_MAX)?.map_or(*probes, |it| it as u32);
    }
    let check_percent = section.number("check", Unit::Plain, 0.0..=100.0)?.unwrap_or(0.0);
    let check_permille = (check_percent * 10.0).round() as u32;
    let confirms_all = section.bool("confirm")?.unwrap_or(false);
    let misplaced = |key: &&'static str| section.has(key) && !is_protocol;
    if let Some(key) = ["claims", "check", "confirm"].into_iter().find(misplaced) {
        let allowed = "only with fidelity = \"protocol\"";
        return Err(section.wrong(key, "without the protocol", allowed));
    }
    Ok(mesh::Settings { claims, check_permille, confirms_all, ..Default::default() })
}

/// Reads the accuracy of the run times that the policy knows.
fn read_estimates(section: &Section<'_>, workload: &Workload) -> Result<Estimates, ConfigError> {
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
    match (estimates, section.number("cv", Unit::Plain, 0.0..=100.0)?) {
        (Estimates::Noisy(_), cv) => {
            let allowed = "the coefficient of variation of the noise, as a number";
            section.need("cv", cv, allowed).map(Estimates::Noisy)
        }
        (other, None) => Ok(other),
        (_, Some(_)) => {
            Err(section.wrong("cv", "estimates have no noise", "only with estimates = \"noisy\""))
        }
    }
}

/// Reads the policies of the nodes. Their placement policy must work with the knowledge of a
/// requester.
fn read_node_policies(
    root: &Section<'_>,
    policy: &PolicyChoice,
    settings: &mut mesh::Settings,
) -> Result<(), ConfigError> {
    let placement = match (policy, policy.placement()) {
        (PolicyChoice::External(invocation), _) => {
            settings.external = Some(invocation.clone());
            PlacementName::Fifo
        }
        (_, Some(placement)) => placement,
        (_, None) => {
            let problem = "the protocol does not support this policy";
            let allowed = allowed(&PlacementName::ALL);
            let allowed = format!("one of the policies {allowed}, external, or another fidelity");
            return Err(root.wrong("fidelity", problem, allowed));
        }
    };
    let speculation = root.choice("speculation", &SpeculationName::ALL)?.unwrap_or_default();
    settings.names = PolicyNames { placement, speculation };
    settings.sends_heartbeats =
        root.choice("heartbeats", &[("computed", false), ("sent", true)])?.unwrap_or(false);
    Ok(())
}

/// Completes the settings of the protocol with the kind of tasks that requesters submit, and with their knowledge.
fn read_requesters(
    root: &Section<'_>,
    is_protocol: bool,
    settings: mesh::Settings,
) -> Result<Option<mesh::Settings>, ConfigError> {
    let kinds = [("thunks", TaskKind::Thunks), ("commands", TaskKind::Commands)];
    let task_kind = root.choice("run_as", &kinds)?.unwrap_or_default();
    let earlier_runs = root.integer("history", 0..=HISTORY_MAX)?.unwrap_or(0) as u32;
    let lacks_speeds =
        root.choice("speeds", &[("claimed", false), ("learned", true)])? == Some(true);
    if is_protocol {
        Ok(Some(mesh::Settings { task_kind, earlier_runs, lacks_speeds, ..settings }))
    } else if task_kind == TaskKind::Commands {
        Err(root.wrong("run_as", "commands need fidelity = \"protocol\"", "thunks"))
    } else if earlier_runs > 0 {
        Err(needs_protocol(root, "requesters have a history"))
    } else if lacks_speeds {
        Err(needs_protocol(root, "speeds are learned"))
    } else {
        Ok(None)
    }
}

fn needs_protocol(root: &Section<'_>, what: &str) -> ConfigError {
    root.wrong("fidelity", format_args!("{what}, which only the protocol simulates"), "protocol")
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
