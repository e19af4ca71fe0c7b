//! Settings in effect: flags override the environment, which overrides the file, which overrides defaults.

use std::path::{Path, PathBuf};

use mesh_node::driver::Offload;
use mesh_node::net::swarm::SwarmConfig;
use mesh_node::node::{NodeOptions, cores};
use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_protocol::sched::speculation::SpeculationName;
use mesh_protocol::thunk::Isolation;
use mesh_sandbox::{EngineChoice, SandboxOptions, huge_pages};
use mesh_supervisor::ExecutionResources;
use serde_json::{Value, json};

use super::file::Config;
use super::owner::OwnerSettings;
use super::reach::ReachSettings;
use super::send::SendSettings;
use super::setting::{Origin, Row, Setting};
use crate::args::{
    BuildArgs, ENGINES, ForceArgs, IdleExit, InferArgs, JoinArgs, Metrics, RunArgs, WorkArgs,
};
use crate::error::CliError;
use crate::ui::{logging, stderr};

/// Environment variable that has the effect of `--no-bind`, with any value but the empty one.
const NO_BIND_VARIABLE: &str = "MESH_NO_BIND";

/// Environment variable with which thunks run only on other members, as with `--slots 0`.
const REMOTE_ONLY_VARIABLE: &str = "MESH_REMOTE_ONLY";

/// Environment variable with the name of the member that gets thunks first.
const PREFER_VARIABLE: &str = "MESH_PREFER";

/// Environment variable with which everything runs again, and replaces the stored results.
const RECACHE_VARIABLE: &str = "MESH_RECACHE";

/// Variables that change how single calls of tools run.
pub(crate) const CALL_VARIABLES: [&str; 3] =
    [RECACHE_VARIABLE, REMOTE_ONLY_VARIABLE, PREFER_VARIABLE];

/// Default addresses to listen on.
const LISTEN: [&str; 2] = ["/ip4/0.0.0.0/tcp/6374", "/ip6/::/tcp/6374"];

/// The same for ephemeral nodes, of which a machine may have several.
const LISTEN_ANYWHERE: [&str; 2] = ["/ip4/0.0.0.0/tcp/0", "/ip6/::/tcp/0"];

/// Default quota of the store.
const QUOTA_BYTES: u64 = 20 << 30;

/// Size below which a limit is probably a mistake.
const TINY_BYTES: u64 = 1 << 20;

/// Returns the name of this machine in the mesh.
pub(crate) fn name(config: &Config, flag: Option<&String>) -> Setting<String> {
    let host = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    Setting::pick(flag.cloned(), &config.name, host)
}

/// Returns the log filter.
pub(crate) fn log_filter(config: &Config) -> Setting<String> {
    match std::env::var(logging::VARIABLE) {
        Ok(value) if !value.is_empty() => {
            Setting { value, origin: Origin::Environment(logging::VARIABLE) }
        }
        _ => Setting::pick(None, &config.log, || "off".to_owned()),
    }
}

/// Returns true if GCC gets huge pages in the sandboxes of this machine, where its kernel has them.
fn wants_huge_pages(config: &Config) -> Setting<bool> {
    Setting::pick(None, &config.huge_pages, || false)
}

/// Returns the maximum size of all objects, in bytes.
pub(crate) fn quota(config: &Config, flag: Option<u64>) -> Setting<u64> {
    Setting::pick(flag, &config.store.quota_bytes, || QUOTA_BYTES)
}

/// Warns of sizes that are too small for any work, because their unit was probably forgotten.
pub(crate) fn warn_of_tiny_sizes<'a>(rows: impl IntoIterator<Item = &'a Row>) {
    const SIZES: [&str; 4] = ["join.memory", "join.files", "build.files", "store.quota"];
    for Row { key, value, origin } in rows.into_iter().filter(|row| SIZES.contains(&row.key)) {
        if let Some(bytes @ 1..TINY_BYTES) = value.as_u64() {
            stderr::write_line(format_args!(
                "mesh: warning: {key} ({origin}) is only {bytes} B; a size without a unit counts \
                 bytes, and M or G after it counts MiB or GiB"
            ));
        }
    }
}

/// Settings of `mesh join`.
#[derive(Clone, Debug)]
pub(crate) struct JoinSettings {
    pub(crate) listen: Setting<Vec<String>>,
    reach: ReachSettings,
    owner: OwnerSettings,
    pub(crate) mdns: Setting<bool>,
    view: Setting<u32>,
    pub(crate) slots: Setting<u32>,
    pub(crate) memory_bytes: Setting<u64>,
    pub(crate) files_bytes: Setting<u64>,
    pub(crate) only_when_idle: Setting<bool>,
    pub(crate) check_percent: Setting<u32>,
    pub(crate) idle_exit: Setting<IdleExit>,
    pub(crate) metrics: Setting<Metrics>,
    pub(crate) placement: Setting<PlacementName>,
    pub(crate) speculation: Setting<SpeculationName>,
    engine: Setting<EngineChoice>,
    huge_pages: Setting<bool>,
    min_isolation: Setting<Isolation>,
    is_local: bool,
}

impl JoinSettings {
    pub(crate) fn of(config: &Config, args: &JoinArgs) -> Self {
        let (keys, default) = (&config.join, NodeOptions::default());
        let listen = Some(args.listen.clone()).filter(|listen| !listen.is_empty());
        let mdns = args.no_mdns.map(|no_mdns| !no_mdns);
        let addresses = if args.ephemeral { LISTEN_ANYWHERE } else { LISTEN };
        let slots = Setting::pick(args.slots, &keys.slots, || default.slots);
        let owner = OwnerSettings::of(keys, args, slots.value);
        let is_lent = owner.is_lent.value;
        let share = |bytes: u64| if is_lent { bytes / 2 } else { bytes };
        Self {
            is_local: SendSettings::of(config).local.value,
            engine: Setting::pick(args.engine, &config.engine, || default.engine),
            huge_pages: wants_huge_pages(config),
            min_isolation: Setting::pick(args.min_isolation, &keys.min_isolation, || {
                default.min_isolation
            }),
            listen: Setting::pick(listen, &keys.listen, || addresses.map(str::to_owned).into()),
            reach: ReachSettings::of(keys, &args.reach, is_lent),
            owner,
            mdns: Setting::pick(mdns, &keys.mdns, || !args.ephemeral),
            view: Setting::pick(args.view, &keys.view, || default.network.peers_wanted as u32),
            slots,
            memory_bytes: Setting::pick(args.memory, &keys.memory_bytes, || {
                share(default.memory_bytes)
            }),
            files_bytes: Setting::pick(args.files, &keys.files_bytes, || {
                share(default.files_bytes)
            }),
            only_when_idle: Setting::pick(args.only_when_idle, &keys.only_when_idle, || is_lent),
            check_percent: Setting::pick(args.check, &keys.check_percent, || 0),
            idle_exit: Setting::pick(args.idle_exit, &keys.idle_exit, || IdleExit::Never),
            metrics: Setting::pick(args.metrics, &keys.metrics, || Metrics::Off),
            placement: Setting::pick(args.placement, &keys.placement, PlacementName::default),
            speculation: Setting::pick(
                args.speculation,
                &keys.speculation,
                SpeculationName::default,
            ),
        }
    }

    /// Returns the options for the node.
    pub(crate) fn node(&self) -> NodeOptions {
        let network = SwarmConfig {
            listen: self.listen.value.clone(),
            // Also if the file repeats the default, as `mesh config check` shows it.
            is_ipv6_optional: self.listen.origin == Origin::Default || self.listen.value == LISTEN,
            external: self.reach.announce.value.clone(),
            relay: self.reach.relay(),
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
            owner: self.owner.options(),
            caps: self.owner.caps(),
            check_permille: 10 * self.check_percent.value,
            summarize: Some(mesh_recorder::summarize),
            engine: self.engine.value,
            huge_pages: self.huge_pages.value && huge_pages::are_available(),
            only_works: false,
            announces_store: !self.is_local,
            min_isolation: self.min_isolation.value,
            policies: PolicyNames {
                placement: self.placement.value,
                speculation: self.speculation.value,
            },
        }
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let idle_exit = |idle_exit: &IdleExit| match idle_exit {
            IdleExit::Never => json!("never"),
            IdleExit::After(time) => json!(format!("{}s", time.as_secs())),
        };
        let mut rows = vec![
            self.engine.row("engine", |engine| {
                json!(ENGINES.iter().find(|(_, it)| it == engine).map(|(name, _)| name))
            }),
            self.huge_pages.row("huge-pages", plain),
            self.listen.row("join.listen", |listen| json!(listen)),
            self.mdns.row("join.mdns", plain),
            self.view.row("join.view", |view| json!(view)),
            self.slots.row("join.slots", |slots| json!(slots)),
            self.memory_bytes.row("join.memory", |bytes| json!(bytes)),
            self.files_bytes.row("join.files", |bytes| json!(bytes)),
            self.only_when_idle.row("join.only-when-idle", plain),
            self.check_percent.row("join.check", |percent| json!(percent)),
            self.idle_exit.row("join.idle-exit", idle_exit),
            self.metrics.row("join.metrics", |metrics| json!(metrics.to_string())),
            self.placement.row("join.placement", |placement| json!(placement.name())),
            self.speculation.row("join.speculation", |speculation| json!(speculation.name())),
            self.min_isolation.row("join.min-isolation", |level| json!(level)),
        ];
        rows.extend(self.reach.rows());
        rows.extend(self.owner.rows());
        rows
    }

    /// Saves the flags that later starts in this home remember.
    pub(crate) fn remember(&self, home: &Path) -> Result<(), CliError> {
        self.owner.remember(home, self.rows())
    }
}

/// Flags that override the `build` keys of the file.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct BuildFlags {
    pub(crate) slots: Option<u32>,
    pub(crate) local: Option<bool>,
    pub(crate) keep_going: Option<bool>,
    pub(crate) eager: Option<bool>,
    pub(crate) no_bind: Option<bool>,
    pub(crate) map_paths: Option<bool>,
    pub(crate) quiet: Option<bool>,
}

impl From<&BuildArgs> for BuildFlags {
    fn from(args: &BuildArgs) -> Self {
        let BuildArgs { keep_going, eager, no_bind, map_paths, quiet, .. } = *args;
        Self { keep_going, eager, no_bind, map_paths, quiet, ..Self::from(&args.work) }
    }
}

impl From<&InferArgs> for BuildFlags {
    fn from(args: &InferArgs) -> Self {
        Self { map_paths: args.map_paths, quiet: args.quiet, ..Self::default() }
    }
}

impl From<&ForceArgs> for BuildFlags {
    fn from(args: &ForceArgs) -> Self {
        let ForceArgs { keep_going, quiet, .. } = *args;
        // Each line gets its own answer.
        let keep_going = keep_going.or((args.names == ["-"]).then_some(true));
        Self { keep_going, quiet, ..Self::from(&args.work) }
    }
}

impl From<&RunArgs> for BuildFlags {
    fn from(args: &RunArgs) -> Self {
        let RunArgs { quiet, no_memo, .. } = *args;
        // Other members would return the result that they remember.
        let local = if no_memo { Some(true) } else { args.work.local };
        Self { local, quiet, ..Self::from(&args.work) }
    }
}

impl From<&WorkArgs> for BuildFlags {
    fn from(args: &WorkArgs) -> Self {
        Self { slots: args.slots(), local: args.local, ..Self::default() }
    }
}

/// Settings of builds.
#[derive(Clone, Debug)]
pub(crate) struct BuildSettings {
    pub(crate) slots: Setting<u32>,
    pub(crate) local: Setting<bool>,
    pub(crate) keep_going: Setting<bool>,
    pub(crate) eager: Setting<bool>,
    pub(crate) files_bytes: Setting<u64>,
    pub(crate) bind: Setting<bool>,
    pub(crate) root: Setting<Option<PathBuf>>,
    pub(crate) map_paths: Setting<bool>,
    pub(crate) watch: Setting<Vec<String>>,
    /// Name or id of the member that gets thunks first.
    pub(crate) prefer: Setting<Option<String>>,
    pub(crate) quiet: Setting<bool>,
    pub(crate) send: SendSettings,
    engine: Setting<EngineChoice>,
    huge_pages: Setting<bool>,
}

impl BuildSettings {
    pub(crate) fn of(config: &Config, flags: BuildFlags) -> Self {
        let (keys, send) = (&config.build, SendSettings::of(config));
        // Only `--local=false` overrides `send.local`, so that no variable of a script sends a private project away.
        let kept = Some(send.local.clone()).filter(|it| it.value && flags.local.is_none());
        Self {
            send,
            slots: remote_only(flags.slots, 0)
                .unwrap_or_else(|| Setting::pick(flags.slots, &keys.slots, cores)),
            local: kept
                .or_else(|| remote_only(flags.local, false))
                .unwrap_or_else(|| Setting::pick(flags.local, &keys.local, || false)),
            keep_going: Setting::pick(flags.keep_going, &keys.keep_going, || false),
            eager: Setting::pick(flags.eager, &keys.eager, || false),
            files_bytes: Setting::pick(None, &keys.files_bytes, || {
                SandboxOptions::default().files_bytes
            }),
            bind: bind(config, flags.no_bind),
            root: Setting::pick(None, &keys.root, || None),
            map_paths: Setting::pick(flags.map_paths, &keys.map_paths, || false),
            watch: Setting::pick(None, &keys.watch, || {
                vec![mesh_supervisor::KNOWN_TOOLS.to_owned()]
            }),
            prefer: match std::env::var(PREFER_VARIABLE) {
                Ok(name) if !name.is_empty() => {
                    Setting { value: Some(name), origin: Origin::Environment(PREFER_VARIABLE) }
                }
                _ => Setting::pick(None, &keys.prefer, || None),
            },
            quiet: Setting::pick(flags.quiet, &keys.quiet, || false),
            engine: Setting::pick(None, &config.engine, || SandboxOptions::default().engine),
            huge_pages: wants_huge_pages(config),
        }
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
            slots => (slots, Offload::Rest),
        };
        ExecutionResources { slots, mesh: !self.local.value, elsewhere, prefer: None }
    }

    /// Returns the options for sandboxes on this machine.
    pub(crate) fn sandbox(&self) -> SandboxOptions {
        SandboxOptions {
            files_bytes: self.files_bytes.value,
            engine: self.engine.value,
            huge_pages: self.huge_pages.value && huge_pages::are_available(),
            ..SandboxOptions::default()
        }
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        vec![
            self.slots.row("build.slots", |slots| json!(slots)),
            self.local.row("build.local", plain),
            self.keep_going.row("build.keep-going", plain),
            self.eager.row("build.eager", plain),
            self.files_bytes.row("build.files", |bytes| json!(bytes)),
            self.bind.row("build.bind", plain),
            self.root.row("build.root", |root| json!(root.clone().unwrap_or_default())),
            self.map_paths.row("build.map-paths", plain),
            self.watch.row("build.watch", |names| json!(names)),
            self.prefer.row("build.prefer", |member| json!(member.clone().unwrap_or_default())),
            self.quiet.row("build.quiet", plain),
        ]
    }
}

/// Returns true if everything has to run again, whatever the memo has.
pub(crate) fn must_rerun() -> bool {
    is_set(RECACHE_VARIABLE)
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Returns true if `MESH_REMOTE_ONLY` is set.
pub(crate) fn is_remote_only() -> bool {
    is_set(REMOTE_ONLY_VARIABLE)
}

/// Returns the value that `MESH_REMOTE_ONLY` implies, unless the variable is not set or there is a flag.
fn remote_only<T>(flag: Option<T>, value: T) -> Option<Setting<T>> {
    let origin = Origin::Environment(REMOTE_ONLY_VARIABLE);
    (flag.is_none() && is_remote_only()).then_some(Setting { value, origin })
}

fn bind(config: &Config, no_bind: Option<bool>) -> Setting<bool> {
    match (no_bind, is_set(NO_BIND_VARIABLE)) {
        (None, true) => Setting { value: false, origin: Origin::Environment(NO_BIND_VARIABLE) },
        (flag, _) => Setting::pick(flag.map(|no_bind| !no_bind), &config.build.bind, || true),
    }
}

fn plain(value: &bool) -> Value {
    json!(value)
}
