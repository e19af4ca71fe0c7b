//! Settings in effect: flags override the environment, which overrides the file, which overrides defaults.

use std::path::{Path, PathBuf};

use mesh_node::driver::Offload;
use mesh_node::net::swarm::{RelayLimits, SwarmConfig};
use mesh_node::node::{NodeOptions, cores};
use mesh_node::owner::OwnerOptions;
use mesh_node::transfer::CapOptions;
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_sandbox::{BestEngine, SandboxOptions, huge_pages};
use mesh_store::Store;
use mesh_supervisor::ExecutionResources;
use tracing_subscriber::filter::Targets;

use super::file::Config;
use super::flags::BuildFlags;
use super::setting::{Origin, Row, Setting};
use super::sources::common_root;
use super::table::{
    BuildSettings, JoinSettings, LISTEN, MachineSettings, SendSettings, StoreSettings,
};
use crate::args::{GuestPriority, JoinArgs, WorkArgs};
use crate::error::CliError;
use crate::logging::FILTER_FORM;
use crate::{exit, home, logging, stderr};

/// Size below which a limit is probably a mistake.
const TINY_BYTES: u64 = 1 << 20;

/// Returns the name of this machine in the mesh.
pub(crate) fn name(config: &Config, flag: Option<&String>) -> Setting<String> {
    MachineSettings::resolve(&config.keys, flag, None).name
}

/// Parses the log filter.
pub(crate) fn log_filter(config: &Config) -> Result<Targets, CliError> {
    let Setting { value, origin } = MachineSettings::resolve(&config.keys, None, None).log;
    logging::filter(&value).ok_or_else(|| {
        CliError::new(exit::USAGE, format_args!("{origin}: {value:?}; allowed: {FILTER_FORM}"))
    })
}

/// Returns the settings of the store.
pub(crate) fn store(config: &Config, quota_flag: Option<u64>) -> StoreSettings {
    StoreSettings::resolve(&config.keys.store, quota_flag)
}

/// Warns of sizes that are too small for any work, because their unit was probably forgotten.
pub(crate) fn warn_of_tiny_sizes<'a>(rows: impl IntoIterator<Item = &'a Row>) {
    for Row { key, value, origin, .. } in rows.into_iter().filter(|row| row.is_size) {
        if let Some(bytes @ 1..TINY_BYTES) = value.as_u64() {
            stderr::note!(
                "warning: {key} ({origin}) is only {bytes} B; a size without a unit counts \
                 bytes, and M or G after it counts MiB or GiB"
            );
        }
    }
}

impl JoinSettings {
    pub(crate) fn of(config: &Config, args: &JoinArgs) -> Self {
        let machine = MachineSettings::resolve(&config.keys, args.name.as_ref(), args.engine);
        let send = SendSettings::of(config);
        let defaults = NodeOptions::default();
        // An owner who lends this machine gets other defaults.
        let is_lent = args.owner.volunteer.or(config.keys.join.lent.as_ref().map(|it| it.value));
        Self::resolve(&config.keys.join, args, &defaults, is_lent == Some(true), machine, send)
    }

    /// Refuses stored hours that have several meanings. Commands that do not use them still work.
    pub(crate) fn check_hours(&self) -> Result<(), CliError> {
        let Setting { value, origin } = &self.hours;
        let Some(doubt) = value.doubt() else { return Ok(()) };
        let message = format_args!("join.hours ({origin}) is \"{value}\": {doubt}");
        Err(CliError::new(exit::DATA, message).hint("`mesh join --hours HOURS` replaces them"))
    }

    /// Returns the warning about hours that are used although they have several meanings.
    pub(crate) fn warning_of_hours(&self) -> Option<String> {
        let Setting { value, origin } = &self.hours;
        Some(format!("warning: join.hours ({origin}) is {}", value.warning()?))
    }

    /// Returns the options for the node.
    pub(crate) fn node(&self) -> NodeOptions {
        let network = SwarmConfig {
            listen: self.listen.value.clone(),
            // Also if the file repeats the default, as `mesh config check` shows it.
            is_ipv6_optional: self.listen.origin == Origin::Default || self.listen.value == LISTEN,
            external: self.announce.value.clone(),
            relay: self.relay_limits(),
            mdns: self.mdns.value,
            peers_wanted: self.view.value as usize,
            ..SwarmConfig::default()
        };
        NodeOptions {
            network,
            slots: self.slots.value,
            memory_bytes: self.memory_bytes.value,
            files_bytes: self.files_bytes.value,
            only_when_idle: self.only_when_idle.value,
            owner: self.owner(),
            caps: self.caps(),
            check_permille: 10 * self.check_percent.value,
            summarize: Some(mesh_recorder::summarize),
            own_program: Some(mesh_recorder::own_program::store_if_like),
            engine: self.machine.engine.value,
            huge_pages: self.machine.huge_pages.value && huge_pages::are_available(),
            keeps_all: self.keeps_all.value,
            only_works: false,
            announces_store: !self.send.local.value,
            min_isolation: self.min_isolation.value,
            policies: PolicyNames {
                placement: self.placement.value,
                speculation: self.speculation.value,
            },
        }
    }

    fn owner(&self) -> OwnerOptions {
        OwnerOptions {
            hours: self.hours.value.clone(),
            freeze_grace: self.freeze_grace.value,
            has_idle_guests: self.guest_priority.value == GuestPriority::Idle,
            shares_by_credit: self.fair_share.value,
        }
    }

    fn caps(&self) -> CapOptions {
        CapOptions {
            download_bytes_per_s: self.download_rate.value.0,
            upload_bytes_per_s: self.upload_rate.value.0,
            disk_bytes: self.disk.value.0,
        }
    }

    /// Returns the limits of the relay; `None` if the node does not relay.
    fn relay_limits(&self) -> Option<RelayLimits> {
        let limits = RelayLimits {
            members: self.relay_members.value,
            circuits: self.relay_circuits.value,
            bytes_per_s: self.relay_rate.value.0,
        };
        (self.relay.value && limits.members > 0 && limits.circuits > 0).then_some(limits)
    }
}

impl BuildSettings {
    pub(crate) fn of(config: &Config, flags: BuildFlags) -> Self {
        let machine = MachineSettings::resolve(&config.keys, None, None);
        Self::resolve(&config.keys.build, flags, SendSettings::of(config), machine)
    }

    /// Reads those of this home, and of the project around the working directory.
    pub(crate) fn here(flags: impl Into<BuildFlags>) -> Result<Self, CliError> {
        Ok(Self::of(&Config::of_project()?, flags.into()))
    }

    /// Returns the root of the project that is built in a directory, if it is not that of version control.
    pub(crate) fn root_for(&self, directory: &Path) -> Option<PathBuf> {
        self.root
            .value
            .clone()
            .or_else(|| self.map_paths.value.is_on().then(|| common_root(directory))?)
    }

    /// Starts the best engine that the settings allow.
    pub(crate) fn start_engine(&self, store: &Store) -> Result<BestEngine, CliError> {
        BestEngine::start(store.clone(), self.sandbox()).map_err(|error| {
            CliError::new(exit::UNAVAILABLE, error).hint("`mesh doctor` shows the cause")
        })
    }

    /// Returns true if recorded commands stay on this machine. `--remote-only` overrides `build.local` for them.
    pub(crate) fn keeps_commands(&self, args: &WorkArgs) -> bool {
        self.local.value && (self.send.local.value || !args.remote_only)
    }

    /// Returns the resources that run thunks.
    pub(crate) fn resources(&self) -> ExecutionResources {
        // Thunks that have to run here in the end, and the build's own commands, may use all cores.
        let (slots, elsewhere) = match self.slots.value {
            0 => (cores(), Offload::All),
            slots => (slots, Offload::Overflow),
        };
        ExecutionResources { slots, mesh: !self.local.value, elsewhere, prefer: None }
    }

    /// Returns the options for sandboxes on this machine.
    pub(crate) fn sandbox(&self) -> SandboxOptions {
        SandboxOptions {
            files_bytes: self.files_bytes.value,
            engine: self.machine.engine.value,
            is_temporary: home::is_temporary(),
            huge_pages: self.machine.huge_pages.value && huge_pages::are_available(),
            ..SandboxOptions::default()
        }
    }
}
