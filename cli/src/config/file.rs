//! Keys of the configuration file.

use std::io;
use std::path::{Path, PathBuf};

use mesh_node::net::swarm::{can_announce, check_address};
use mesh_protocol::limits;
use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::policy_name;
use mesh_protocol::sched::speculation::SpeculationName;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::typed::hours::Hours;
use mesh_protocol::typed::units::UnitError;
use mesh_sandbox::EngineChoice;
use serde::Deserialize;

use super::send::SendKeys;
use super::setting::{Origin, Setting};
use super::syntax::{self, Key, choice, flag, number, parsed, readers, section, text, texts};
use crate::args::{
    ANNOUNCED, CIRCUITS, Cap, ENGINES, GuestPriority, IdleExit, Metrics, PERCENT_MAX,
    RELAYED_MEMBERS, RelayRate, SLOTS, parse_disk_cap, parse_idle_exit, parse_rate_cap, parse_size,
    parse_span,
};
use crate::config::home;
use crate::error::CliError;
use crate::exit;
use crate::ui::logging;

/// Environment variable that selects the isolation of thunks on this machine.
pub(crate) const ENGINE_VARIABLE: &str = "MESH_ENGINE";

/// Variable that overrides the setting `join.guest-priority`.
const PRIORITY_VARIABLE: &str = "MESH_GUEST_PRIORITY";

/// Maximum number of watched tools.
const TOOLS_MAX: usize = 256;

/// Maximum number of addresses to listen on.
const ADDRESSES_MAX: usize = 16;

/// Content of a configuration file.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    /// Path of the file; `None` if it does not exist.
    #[serde(skip)]
    pub(crate) path: Option<PathBuf>,
    #[serde(deserialize_with = "name")]
    pub(super) name: Key<String>,
    #[serde(deserialize_with = "log")]
    pub(super) log: Key<String>,
    /// From the variable, if that is set.
    #[serde(deserialize_with = "engine")]
    pub(super) engine: Key<EngineChoice>,
    #[serde(deserialize_with = "flag")]
    pub(super) huge_pages: Key<bool>,
    #[serde(deserialize_with = "section")]
    pub(super) join: JoinKeys,
    #[serde(deserialize_with = "section")]
    pub(super) build: BuildKeys,
    #[serde(deserialize_with = "section")]
    pub(super) send: SendKeys,
    #[serde(deserialize_with = "section")]
    pub(super) store: StoreKeys,
}

/// Section `[join]`.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct JoinKeys {
    #[serde(deserialize_with = "listen")]
    pub(super) listen: Key<Vec<String>>,
    #[serde(deserialize_with = "flag")]
    pub(super) mdns: Key<bool>,
    #[serde(deserialize_with = "view")]
    pub(super) view: Key<u32>,
    #[serde(deserialize_with = "slots")]
    pub(super) slots: Key<u32>,
    #[serde(rename = "memory", deserialize_with = "size")]
    pub(super) memory_bytes: Key<u64>,
    #[serde(rename = "files", deserialize_with = "size")]
    pub(super) files_bytes: Key<u64>,
    #[serde(deserialize_with = "flag")]
    pub(super) only_when_idle: Key<bool>,
    #[serde(rename = "check", deserialize_with = "percent")]
    pub(super) check_percent: Key<u32>,
    #[serde(deserialize_with = "idle_exit")]
    pub(super) idle_exit: Key<IdleExit>,
    #[serde(deserialize_with = "metrics")]
    pub(super) metrics: Key<Metrics>,
    #[serde(deserialize_with = "isolation")]
    pub(super) min_isolation: Key<Isolation>,
    #[serde(deserialize_with = "placement")]
    pub(super) placement: Key<PlacementName>,
    #[serde(deserialize_with = "speculation")]
    pub(super) speculation: Key<SpeculationName>,
    #[serde(deserialize_with = "announce")]
    pub(super) announce: Key<Vec<String>>,
    #[serde(deserialize_with = "flag")]
    pub(super) relay: Key<bool>,
    #[serde(deserialize_with = "relay_members")]
    pub(super) relay_members: Key<u32>,
    #[serde(deserialize_with = "relay_circuits")]
    pub(super) relay_circuits: Key<u32>,
    #[serde(deserialize_with = "relay_rate")]
    pub(super) relay_rate: Key<RelayRate>,
    #[serde(deserialize_with = "flag")]
    pub(super) volunteer: Key<bool>,
    #[serde(deserialize_with = "hours")]
    pub(super) hours: Key<Hours>,
    #[serde(deserialize_with = "span")]
    pub(super) freeze_grace: Key<Span>,
    #[serde(deserialize_with = "priority")]
    pub(super) guest_priority: Key<GuestPriority>,
    #[serde(deserialize_with = "rate_cap")]
    pub(super) download_rate: Key<Cap>,
    #[serde(deserialize_with = "rate_cap")]
    pub(super) upload_rate: Key<Cap>,
    #[serde(deserialize_with = "disk_cap")]
    pub(super) disk: Key<Cap>,
    #[serde(deserialize_with = "flag")]
    pub(super) fair_share: Key<bool>,
}

/// Section `[build]`.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct BuildKeys {
    #[serde(deserialize_with = "slots")]
    pub(super) slots: Key<u32>,
    #[serde(deserialize_with = "flag")]
    pub(super) local: Key<bool>,
    #[serde(deserialize_with = "flag")]
    pub(super) keep_going: Key<bool>,
    #[serde(deserialize_with = "flag")]
    pub(super) eager: Key<bool>,
    #[serde(rename = "files", deserialize_with = "size")]
    pub(super) files_bytes: Key<u64>,
    #[serde(deserialize_with = "flag")]
    pub(super) bind: Key<bool>,
    #[serde(deserialize_with = "root")]
    pub(super) root: Key<Option<PathBuf>>,
    #[serde(deserialize_with = "flag")]
    pub(super) map_paths: Key<bool>,
    #[serde(deserialize_with = "watch")]
    pub(super) watch: Key<Vec<String>>,
    #[serde(deserialize_with = "prefer")]
    pub(super) prefer: Key<Option<String>>,
    #[serde(deserialize_with = "flag")]
    pub(super) quiet: Key<bool>,
}

/// Section `[store]`.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct StoreKeys {
    #[serde(rename = "quota", deserialize_with = "size")]
    pub(super) quota_bytes: Key<u64>,
}

readers! {
    name: String = |it| {
        text(it, "1 to 64 bytes", |name| (1..=limits::MEMBER_NAME_BYTES).contains(&name.len()))
    };
    log: String = |it| text(it, logging::FILTER_FORM, |filter| logging::filter(filter).is_some());
    engine: EngineChoice = |it| choice(it, &ENGINES);
    isolation: Isolation = |it| choice(it, &Isolation::ALL);
    placement: PlacementName = |it| choice(it, &PlacementName::ALL);
    speculation: SpeculationName = |it| choice(it, &SpeculationName::ALL);
    view: u32 = |it| number(it, limits::VIEW_MIN as u64..=limits::VIEW_MAX as u64);
    slots: u32 = |it| number(it, SLOTS);
    percent: u32 = |it| number(it, 0..=u64::from(PERCENT_MAX));
    relay_members: u32 = |it| number(it, RELAYED_MEMBERS);
    relay_circuits: u32 = |it| number(it, CIRCUITS);
    size: u64 = |it| parsed(it, r#"bytes, or text such as "8G", "1.5 GiB" or "500MB""#, parse_size);
    relay_rate: RelayRate = |it| parsed(it, r#""unlimited", or a rate such as "20 Mbit/s""#, str::parse);
    rate_cap: Cap = |it| parsed(it, r#""unlimited", or a rate such as "20 Mbit/s""#, parse_rate_cap);
    disk_cap: Cap = |it| parsed(it, r#""unlimited", or a size such as "5G""#, parse_disk_cap);
    hours: Hours = |it| parsed(it, r#""always", or hours such as "mon-fri 18:00-08:00; sat-sun""#, str::parse);
    span: Span = |it| parsed(it, r#"a time such as "30s" or "5m""#, parse_span);
    priority: GuestPriority = |it| choice(it, &GuestPriority::ALL);
    idle_exit: IdleExit = |it| {
        parsed(it, r#""never", or a time such as "90s", "10m" or "1h30m""#, parse_idle_exit)
    };
    metrics: Metrics = |it| {
        let allowed = r#""off", or a loopback address and a port, such as "127.0.0.1:9474""#;
        parsed(it, allowed, |text| text.parse().map_err(|_| UnitError::Form(allowed)))
    };
    listen: Vec<String> = |it| {
        let allowed = r#"an array of multiaddresses, such as ["/ip4/0.0.0.0/tcp/6374"]"#;
        let fault = |address: &str| check_address(address).is_err().then_some("is not an address");
        texts(it, 1..=ADDRESSES_MAX, allowed, fault)
    };
    announce: Vec<String> = |it| {
        let allowed = r#"an array of at most 4 multiaddresses, such as ["/dns/example.org/tcp/6374"]"#;
        let fault = |address: &str| (!can_announce(address)).then_some("cannot be dialled");
        texts(it, 0..=ANNOUNCED, allowed, fault)
    };
    watch: Vec<String> = |it| {
        texts(it, 0..=TOOLS_MAX, r#"an array of names of tools, such as ["protoc"]"#, |_| None)
    };
    root: Option<PathBuf> = |it| {
        let allowed = r#"the absolute path of a directory, or "" for that of version control"#;
        let path = text(it, allowed, |path| path.is_empty() || Path::new(path).is_absolute())?;
        Ok((!path.is_empty()).then(|| path.into()))
    };
    prefer: Option<String> = |it| {
        let allowed = r#"the name or id of a member, or "" for none"#;
        let name = text(it, allowed, |name| name.len() <= limits::MEMBER_NAME_BYTES)?;
        Ok((!name.is_empty()).then_some(name))
    };
}

impl Config {
    /// Reads the configuration file of this home. Without a file, all keys are unset.
    pub(crate) fn of_home() -> Result<Self, CliError> {
        // An ephemeral node needs no home. Other commands report that they have none when they use it.
        let path = home::config_file().unwrap_or_default();
        match std::fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::default().with_variables()
            }
            _ => Self::read(&path),
        }
    }

    /// Reads the configuration of this home, and that of the project around the working directory.
    pub(crate) fn of_project() -> Result<Self, CliError> {
        Self::of_home()?.with_project(&std::env::current_dir().unwrap_or_default())
    }

    /// Adds the settings of the project around a directory, and the variable that overrides them.
    pub(crate) fn with_project(mut self, directory: &Path) -> Result<Self, CliError> {
        self.send.add_project(directory)?;
        self.send.add_variable()?;
        Ok(self)
    }

    /// Reads the configuration file at `path`.
    pub(crate) fn read(path: &Path) -> Result<Self, CliError> {
        let mut config: Self = syntax::read(path)?;
        config.send.resolve(path);
        Self { path: Some(path.to_owned()), ..config }.with_variables()
    }

    /// Applies the variables that can be invalid.
    fn with_variables(mut self) -> Result<Self, CliError> {
        self.engine = variable(ENGINE_VARIABLE, &ENGINES)?.or(self.engine);
        let priority = variable(PRIORITY_VARIABLE, &GuestPriority::ALL)?;
        self.join.guest_priority = priority.or(self.join.guest_priority);
        Ok(self)
    }
}

/// Returns the choice that a variable makes, if it is set.
fn variable<T: Copy>(
    name: &'static str,
    choices: &[(&'static str, T)],
) -> Result<Key<T>, CliError> {
    let Some(word) = std::env::var_os(name).filter(|it| !it.is_empty()) else { return Ok(None) };
    let value = policy_name::find(choices, &word.to_string_lossy())
        .map_err(|error| CliError::new(exit::DATA, format_args!("{name}: {error}")))?;
    Ok(Some(Setting { value, origin: Origin::Environment(name) }))
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    #[test]
    fn damaged_files() {
        Fuzz::new("config").memory(512).run(|bytes| {
            let Ok(text) = std::str::from_utf8(bytes) else { return false };
            syntax::parse::<Config>(text, Path::new("config.toml")).is_ok()
        });
    }

    fn parse(text: &str) -> Result<Config, String> {
        syntax::parse(text, Path::new("c")).map_err(|error| error.to_string())
    }

    #[test]
    fn each_form_of_a_table_keeps_the_lines_of_its_keys() {
        for text in ["\njoin.slots = 0x10", "\njoin = { slots = 16 }", "[join]\r\n'slots' = 1_6"] {
            let slots = parse(text).unwrap().join.slots;
            assert_eq!(slots, Some(Setting { value: 16, origin: Origin::File(2) }), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_and_the_key() {
        for (text, error) in [
            ("\njoin = []", "c:2: join: invalid type: sequence, expected a table"),
            ("\n[[join]]", "c:2: join: invalid type: sequence, expected a table"),
            ("\n[stor]", "c:2: stor: unknown key; allowed: name, log, engine, huge-pages, join, "),
            ("[store]\n\"a\\r\" = 1", "c:2: store.a\\r: unknown key; allowed: quota"),
            ("\npath = 'x'", "c:2: path: unknown key"),
            ("\nname = 2020-01-01", "c:2: name: a date; allowed: 1 to 64 bytes"),
            ("[build]\nwatch = [\n1]", "c:2: build.watch: an integer in the array; allowed: "),
            ("[build]\nwatch = [\n99999999999999999999]", "c:2: build.watch: "),
            ("[build]\nslots = -1", "c:2: build.slots: -1 is out of range"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.starts_with(error), "{found}");
        }
    }
}
