//! The table of all settings. [`mod@super::section`] explains an entry.

use std::path::PathBuf;

use mesh_frontend::PathMapping;
use mesh_node::net::swarm::RelayLimits;
use mesh_node::node::{NodeOptions, cores};
use mesh_protocol::disclosure::Restriction;
use mesh_protocol::limits;
use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::speculation::SpeculationName;
use mesh_protocol::time::Span;
use mesh_protocol::typed::hours::Hours;
use mesh_sandbox::{EngineChoice, SandboxOptions};

use super::flags::BuildFlags;
use super::form::{self, Checked, Form};
use super::section::{Keys, section};
use super::setting::{Key, Origin, Row, Setting, flag, list_flag, negated_flag};
use super::variables::{self, NO_BIND, PREFER, REMOTE_ONLY};
use crate::args::{Cap, GuestPriority, IdleExit, JoinArgs, Metrics};
use crate::logging;

/// Default addresses to listen on.
pub(super) const LISTEN: [&str; 2] = ["/ip4/0.0.0.0/tcp/6374", "/ip6/::/tcp/6374"];

/// The same for ephemeral nodes, of which a machine may have several.
const LISTEN_ANYWHERE: [&str; 2] = ["/ip4/0.0.0.0/tcp/0", "/ip6/::/tcp/0"];

/// Default grace of an ephemeral node. Docker and podman kill a container 10 s after SIGTERM.
const EPHEMERAL_GRACE: Span = Span::from_s(5);

/// Default quota of the store.
const QUOTA_BYTES: u64 = 20 << 30;

/// Entry of `send.env` that turns the exact list off.
pub(super) const ALL_VARIABLES: &str = "*";

section! {
    /// Settings at the top of a user's file.
    "": MachineKeys => MachineSettings(name_flag: Option<&String>, engine_flag: Option<EngineChoice>);
    sections { join: JoinKeys, build: BuildKeys, send: SendKeys, store: StoreKeys }
    "name" => name: MemberName {
        given: flag(name_flag.cloned()),
        default: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        page: ["`--name` of `init` and `join`", "text of 1 to 64 bytes", "the host name"],
    }
    "log" => log: LogFilter {
        given: variables::text(logging::VARIABLE),
        default: "off".to_owned(),
        page: ["variable `MESH_LOG`", "[log filter](node.md#logs)", r#"`"off"`"#],
    }
    "engine" => engine: Engine {
        given: flag(engine_flag),
        default: EngineChoice::Auto,
        page: [
            "`--engine` of `join`, variable `MESH_ENGINE`",
            r#"[a level of isolation](elastic.md#isolation), `"auto"` or `"any"`"#,
            r#"`"auto"`: [the best one that works](../install.md#engines)"#,
        ],
    }
    "huge-pages" => huge_pages: Switch {
        default: false,
        page: [
            "",
            "true or false: GCC gets [huge pages](../internals/sandbox.md#huge-pages) in the sandboxes of this machine",
            "false",
        ],
    }
}

section! {
    /// Settings of `mesh join`.
    "join.": JoinKeys => JoinSettings(args: &JoinArgs, node: &NodeOptions, is_lent: bool);
    with { machine: MachineSettings, send: SendSettings }
    "listen" => listen: Listen {
        given: list_flag(&args.listen),
        default: if args.ephemeral { LISTEN_ANYWHERE } else { LISTEN }.map(str::to_owned).into(),
        page: ["`--listen`", "array of multiaddresses", r#"`["/ip4/0.0.0.0/tcp/6374", "/ip6/::/tcp/6374"]`"#],
    }
    "mdns" => mdns: Switch {
        given: negated_flag(args.no_mdns),
        default: !args.ephemeral,
        page: ["`--no-mdns`", "true or false", "true"],
    }
    "view" => view: View {
        given: flag(args.view),
        default: node.network.peers_wanted as u32,
        page: ["`--view`", "6 to 1,024 [idle connections](../internals/overlay.md#the-view)", "48"],
    }
    "slots" => slots: Slots {
        given: flag(args.slots),
        default: node.slots,
        page: ["`--slots`", "0 to 1024", "all cores"],
    }
    "memory" => memory_bytes: Size {
        given: flag(args.memory),
        default: if is_lent { node.memory_bytes / 2 } else { node.memory_bytes },
        page: ["`--memory`", "a [size](#sizes-times-and-rates)", "all memory of this machine"],
    }
    "disk" => disk: DiskCap {
        given: flag(args.owner.disk),
        default: Cap::default(),
        page: [
            "`--disk`",
            r#"a [size](#sizes-times-and-rates) from 1 MiB, or `"unlimited"`"#,
            r#"`"unlimited"`"#,
        ],
    }
    // The outputs of a thunk go into the store.
    "files" => files_bytes: Size {
        given: flag(args.files),
        default: (node.files_bytes / if is_lent { 2 } else { 1 }).min(disk.value.0.unwrap_or(u64::MAX)),
        page: ["`--files`", "a [size](#sizes-times-and-rates)", "half of this machine's memory, and at most the cap on the disk"],
    }
    "only-when-idle" => only_when_idle: Switch {
        given: flag(args.only_when_idle),
        default: is_lent,
        page: ["`--only-when-idle`", "true or false", "false"],
    }
    "check" => check_percent: Percent {
        given: flag(args.check),
        default: 0,
        page: ["`--check`", "0 to 100 (percent)", "0"],
    }
    "idle-exit" => idle_exit: IdleTime {
        given: flag(args.idle_exit),
        default: IdleExit::Never,
        page: ["`--idle-exit`", r#"a [time](#sizes-times-and-rates), or `"never"`"#, r#"`"never"`"#],
    }
    "grace" => grace: Time {
        given: flag(args.grace),
        default: if args.ephemeral { EPHEMERAL_GRACE } else { limits::DRAIN_TIMEOUT },
        page: ["`--grace`", "a [time](#sizes-times-and-rates)", r#"`"30s"`; `"5s"` for a temporary worker"#],
    }
    "metrics" => metrics: MetricsAddress {
        given: flag(args.metrics),
        default: Metrics::Off,
        page: ["`--metrics`", r#"loopback address and port, or `"off"`"#, r#"`"off"`"#],
    }
    "placement" => placement: Placement {
        given: flag(args.placement),
        default: PlacementName::default(),
        page: ["`--placement`", "[a placement policy](node.md#scheduling-policies)", r#"`"critical-path"`"#],
    }
    "speculation" => speculation: Speculation {
        given: flag(args.speculation),
        default: SpeculationName::default(),
        page: ["`--speculation`", r#"`"none"`, `"ours"`, `"late"` or `"clone"`"#, r#"`"ours"`"#],
    }
    "min-isolation" => min_isolation: IsolationLevel {
        given: flag(args.min_isolation),
        default: node.min_isolation,
        page: ["`--min-isolation`", r#"`"sandbox"`, `"container"`, `"bare"` or `"mapped"`"#, r#"`"container"`"#],
    }
    "announce" => announce: Announce {
        given: list_flag(&args.reach.announce),
        default: Vec::new(),
        page: [
            "`--announce`",
            "array of at most four multiaddresses: [forwarded ports or DNS names](network.md#ports-and-addresses)",
            "`[]`",
        ],
    }
    "relay" => relay: Switch {
        given: negated_flag(args.reach.no_relay),
        default: !is_lent,
        page: [
            "`--no-relay`",
            "true or false: [relay for other members](network.md#relaying-for-others)",
            "true",
        ],
    }
    "relay-members" => relay_members: RelayedMembers {
        given: flag(args.reach.relay_members),
        default: RelayLimits::default().members,
        page: ["`--relay-members`", "0 to 8192", "512"],
    }
    "relay-circuits" => relay_circuits: Circuits {
        given: flag(args.reach.relay_circuits),
        default: RelayLimits::default().circuits,
        page: ["`--relay-circuits`", "0 to 1000000", "8192"],
    }
    "relay-rate" => relay_rate: RelayCap {
        given: flag(args.reach.relay_rate),
        default: Cap(RelayLimits::default().bytes_per_s),
        page: [
            "`--relay-rate`",
            r#"a [rate](#sizes-times-and-rates) from 100 kbit/s, or `"unlimited"`"#,
            r#"`"unlimited"`"#,
        ],
    }
    "volunteer" => lent: Switch {
        given: flag(args.owner.volunteer),
        default: false,
        page: [
            "`--volunteer`",
            "true or false: [other defaults](lending.md) for `only-when-idle`, `memory`, `files` and `relay`",
            "false",
        ],
    }
    "hours" => hours: WeeklyHours {
        given: flag(args.owner.hours.clone()),
        default: Hours::always(),
        page: ["`--hours`", r#"[weekly hours](lending.md#hours), or `"always"`"#, r#"`"always"`"#],
    }
    "freeze-grace" => freeze_grace: Time {
        given: flag(args.owner.freeze_grace),
        default: limits::FREEZE_GRACE,
        page: ["`--freeze-grace`", "a [time](#sizes-times-and-rates)", r#"`"30s"`"#],
    }
    // A dedicated machine has no user to give way to, and guests that start together finish sooner at normal priority.
    "guest-priority" => guest_priority: Priority {
        given: flag(args.owner.guest_priority),
        default: if args.ephemeral || slots.value > cores() { GuestPriority::Normal } else { GuestPriority::Idle },
        page: [
            "`--guest-priority`, variable `MESH_GUEST_PRIORITY`",
            r#"`"idle"` or `"normal"`"#,
            r#"`"idle"`; `"normal"` for a temporary worker, or with more slots than cores"#,
        ],
    }
    "download-rate" => download_rate: RateCap {
        given: flag(args.owner.download_rate),
        default: Cap::default(),
        page: [
            "`--download-rate`",
            r#"a [rate](#sizes-times-and-rates) from 1 Mbit/s, or `"unlimited"`"#,
            r#"`"unlimited"`"#,
        ],
    }
    "upload-rate" => upload_rate: RateCap {
        given: flag(args.owner.upload_rate),
        default: Cap::default(),
        page: [
            "`--upload-rate`",
            r#"a [rate](#sizes-times-and-rates) from 1 Mbit/s, or `"unlimited"`"#,
            r#"`"unlimited"`"#,
        ],
    }
    "keep-all" => keeps_all: Switch {
        given: flag(args.owner.keep_all),
        default: false,
        page: ["`--keep-all`", "true or false: [keep every result of the mesh](cache.md#who-keeps-a-result)", "false"],
    }
    "fair-share" => fair_share: Switch {
        given: flag(args.owner.fair_share),
        default: false,
        page: ["`--fair-share`", "true or false", "false"],
    }
}

section! {
    /// Settings of builds.
    "build.": BuildKeys => BuildSettings(flags: BuildFlags);
    with { send: SendSettings, machine: MachineSettings }
    "slots" => slots: Slots {
        given: flag(flags.slots).or_else(|| variables::implied(REMOTE_ONLY, 0)),
        default: cores(),
        page: ["`--slots`; `--remote-only` or variable `MESH_REMOTE_ONLY` (0)", "0 to 1024", "all cores"],
    }
    // Only `--local=false` overrides `send.local`, so that no variable of a script sends a private project away.
    "local" => local: Switch {
        given: flag(flags.local)
            .or_else(|| send.local.value.then(|| send.local.clone()))
            .or_else(|| variables::implied(REMOTE_ONLY, false)),
        default: false,
        page: ["`--local`, variable `MESH_REMOTE_ONLY` (false)", "true or false", "false"],
    }
    "keep-going" => keep_going: Switch {
        given: flag(flags.keep_going),
        default: false,
        page: ["`--keep-going` of `force`", "true or false", "false"],
    }
    "eager" => eager: Switch {
        given: flag(flags.eager),
        default: false,
        page: ["`--eager`", "true or false", "false"],
    }
    "files" => files_bytes: Size {
        default: SandboxOptions::default().files_bytes,
        page: ["", "a [size](#sizes-times-and-rates)", "half of this machine's memory"],
    }
    "bind" => bind: Switch {
        given: negated_flag(flags.no_bind).or_else(|| variables::implied(NO_BIND, false)),
        default: true,
        page: ["`--no-bind`, variable `MESH_NO_BIND`", "true or false", "true"],
    }
    "root" => root: Root {
        default: None,
        page: ["`--root`", r#"absolute path, or `""` for the root of version control"#, r#"`""`"#],
    }
    "map-paths" => map_paths: Mapping {
        given: flag(flags.map_paths),
        default: PathMapping::Off,
        page: ["`--map-paths`", r#"[`"debug"`, true](../build.md#share-results-between-checkouts) or false"#, "false"],
    }
    "watch" => watch: Tools {
        default: vec![mesh_supervisor::KNOWN_TOOLS.to_owned()],
        page: [
            "`--watch` adds more",
            "array of names of tools; `auto`: [those that mesh knows](build.md#tools-without-a-model)",
            r#"`["auto"]`"#,
        ],
    }
    "repeatable" => repeatable: Tools {
        default: Vec::new(),
        page: [
            "`--repeatable` stands for all programs of a command",
            "array of names of further [repeatable tools](run.md#reasons-for-reuse)",
            "`[]`",
        ],
    }
    "prefer" => prefer: OptionalMember {
        given: variables::text(PREFER),
        default: None,
        page: ["`--prefer`, variable `MESH_PREFER`", r#"name or id of a member, or `""`"#, r#"`""`"#],
    }
    "quiet" => quiet: Switch {
        given: flag(flags.quiet),
        default: false,
        page: ["`--quiet`", "true or false", "false"],
    }
}

section! {
    /// Settings for what leaves this machine.
    "send.": SendKeys => SendSettings();
    with { project: ProjectSettings }
    "local" => local: Switch {
        default: false,
        page: [
            "`--local=false` lifts it",
            "true or false: [nothing leaves this machine](privacy.md#keeping-everything-here)",
            "false",
        ],
    }
    "env" => env: VariableNames {
        default: vec![ALL_VARIABLES.to_owned()],
        page: [
            "`--env-only`, variable `MESH_SEND_ENV`",
            "array: the [exact list of variables](privacy.md#variables); `*` ends a beginning of names",
            r#"`["*"]`"#,
        ],
    }
    "allow" => allow: VariableNames {
        default: Vec::new(),
        page: ["`--env` adds more", "array of variables that travel even if they may be secrets", "`[]`"],
    }
    "public" => public: Directories {
        default: Vec::new(),
        page: [
            "",
            "array of [private files](privacy.md#releasing-a-private-file) and directories that may leave, relative to the file",
            "`[]`",
        ],
    }
}

section! {
    /// Settings of the store.
    "store.": StoreKeys => StoreSettings(quota_flag: Option<u64>);
    "quota" => quota_bytes: Size {
        given: flag(quota_flag),
        default: QUOTA_BYTES,
        page: ["`--quota` of `gc`", "a [size](#sizes-times-and-rates)", r#"`"20G"`"#],
    }
}

section! {
    /// Settings of a project whose members share the results of watched commands.
    "team.": TeamKeys => TeamSettings();
    "project" => project: ProjectName {
        default: String::new(),
        page: ["name of the project, of 1 to 64 bytes", "none: nothing is fixed or shared"],
    }
    "env" => env: Assignments {
        default: Vec::new(),
        page: [
            "array of [variables](team.md#the-fixed-environment): `NAME` passes one on, `NAME=VALUE` sets it; `*` ends a beginning of names",
            "`[]`",
        ],
    }
}

section! {
    /// Settings of a project that choose the members that run its work.
    "workers.": WorkerKeys => WorkerSettings();
    "allow" => allow: Members {
        default: Vec::new(),
        page: ["names or ids of the only trusted members that get work", "all"],
    }
    "deny" => deny: Members {
        default: Vec::new(),
        page: ["names or ids of members and volunteers that get none", "`[]`"],
    }
    "results-from" => results_from: Members {
        default: Vec::new(),
        page: [
            "names or ids of the only members [whose stored results count](cache.md#whose-results-count), or ids of their tickets",
            "all that get work",
        ],
    }
    "volunteers" => volunteers: Switch {
        default: false,
        page: ["`true` to send work to volunteers", "`false`"],
    }
    "confirm" => confirm: Switch {
        default: false,
        page: ["`true` to compute each result of a volunteer again on a trusted member", "`false`"],
    }
}

/// Settings that only a project can have.
#[derive(Clone, Debug)]
pub(crate) struct ProjectSettings {
    pub(super) team: TeamSettings,
    pub(super) workers: WorkerSettings,
    pub(super) obeyed: Restriction,
    pub(super) root: PathBuf,
}
