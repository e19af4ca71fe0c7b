//! Parser of the configuration file.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use mesh_node::net::swarm::check_address;
use mesh_protocol::limits;
use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::policy_name;
use mesh_protocol::sched::speculation::SpeculationName;
use mesh_protocol::thunk::Isolation;
use mesh_sandbox::EngineChoice;
use mesh_simulations::config::{ConfigError, Document, Section};
use mesh_store::files;

use super::reach::ReachKeys;
use super::send::SendKeys;
use super::setting::{Origin, Setting};
use crate::args::{ENGINES, IdleExit, Metrics, PERCENT_MAX, SLOTS, parse_idle_exit, parse_size};
use crate::config::home;
use crate::error::CliError;
use crate::exit;
use crate::ui::logging;

/// Environment variable that selects the isolation of thunks on this machine.
pub(crate) const ENGINE_VARIABLE: &str = "MESH_ENGINE";

const SIZE: &str = "bytes, or text such as \"8G\", \"1.5 GiB\" or \"500MB\"";

/// Maximum number of watched tools.
const TOOLS_MAX: usize = 256;

/// Maximum number of addresses to listen on.
const ADDRESSES_MAX: usize = 16;

/// Value of an optional key.
pub(super) type Key<T> = Option<Setting<T>>;

/// Content of a configuration file.
#[derive(Clone, Default, Debug)]
pub(crate) struct Config {
    /// Path of the file; `None` if it does not exist.
    pub(crate) path: Option<PathBuf>,
    pub(super) name: Key<String>,
    pub(super) log: Key<String>,
    /// From the variable, if that is set.
    pub(super) engine: Key<EngineChoice>,
    pub(super) huge_pages: Key<bool>,
    pub(super) join: JoinKeys,
    pub(super) build: BuildKeys,
    pub(super) send: SendKeys,
    pub(super) quota_bytes: Key<u64>,
}

/// Section `[join]`.
#[derive(Clone, Default, Debug)]
pub(super) struct JoinKeys {
    pub(super) listen: Key<Vec<String>>,
    pub(super) reach: ReachKeys,
    pub(super) mdns: Key<bool>,
    pub(super) view: Key<u32>,
    pub(super) slots: Key<u32>,
    pub(super) memory_bytes: Key<u64>,
    pub(super) files_bytes: Key<u64>,
    pub(super) only_when_idle: Key<bool>,
    pub(super) check_percent: Key<u32>,
    pub(super) idle_exit: Key<IdleExit>,
    pub(super) metrics: Key<Metrics>,
    pub(super) placement: Key<PlacementName>,
    pub(super) speculation: Key<SpeculationName>,
    pub(super) min_isolation: Key<Isolation>,
}

/// Section `[build]`.
#[derive(Clone, Default, Debug)]
pub(super) struct BuildKeys {
    pub(super) slots: Key<u32>,
    pub(super) local: Key<bool>,
    pub(super) keep_going: Key<bool>,
    pub(super) eager: Key<bool>,
    pub(super) files_bytes: Key<u64>,
    pub(super) bind: Key<bool>,
    pub(super) root: Key<Option<PathBuf>>,
    pub(super) map_paths: Key<bool>,
    pub(super) watch: Key<Vec<String>>,
    pub(super) prefer: Key<Option<String>>,
    pub(super) quiet: Key<bool>,
}

impl Config {
    /// Reads the configuration file of this home. Without a file, all keys are unset.
    pub(crate) fn of_home() -> Result<Self, CliError> {
        // An ephemeral node needs no home. Other commands report that they have none when they use it.
        let path = home::config_file().unwrap_or_default();
        match std::fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::default().with_engine_variable()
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
        let config = Self::parse(&document(path)?)?;
        Self { path: Some(path.to_owned()), ..config }.with_engine_variable()
    }

    /// Applies the one variable that can be invalid.
    fn with_engine_variable(self) -> Result<Self, CliError> {
        let Some(name) = std::env::var_os(ENGINE_VARIABLE).filter(|it| !it.is_empty()) else {
            return Ok(self);
        };
        let value = policy_name::find(&ENGINES, &name.to_string_lossy()).map_err(|error| {
            CliError::new(exit::DATA, format_args!("{ENGINE_VARIABLE}: {error}"))
        })?;
        Ok(Self {
            engine: Some(Setting { value, origin: Origin::Environment(ENGINE_VARIABLE) }),
            ..self
        })
    }

    pub(super) fn parse(document: &Document) -> Result<Self, ConfigError> {
        let root = document.root();
        let config = Self {
            path: None,
            name: text(&root, "name", "1 to 64 bytes", |name| {
                (1..=limits::MEMBER_NAME_BYTES).contains(&name.len())
            })?,
            log: text(&root, "log", logging::FILTER_FORM, |filter| {
                logging::filter(filter).is_some()
            })?,
            engine: keep(&root, "engine", root.choice("engine", &ENGINES)?),
            huge_pages: flag(&root, "huge-pages")?,
            join: root.section("join")?.map_or_else(|| Ok(JoinKeys::default()), JoinKeys::read)?,
            build: root
                .section("build")?
                .map_or_else(|| Ok(BuildKeys::default()), BuildKeys::read)?,
            send: root.section("send")?.map_or_else(|| Ok(SendKeys::default()), SendKeys::read)?,
            quota_bytes: root.section("store")?.map_or(Ok(None), quota)?,
        };
        root.finish()?;
        Ok(config)
    }
}

/// Reads a file of settings. Rejects pipes and other special files.
pub(super) fn document(path: &Path) -> Result<Document, CliError> {
    files::open_followed(path, std::fs::OpenOptions::new().read(true))
        .map_err(CliError::io(path))?;
    Ok(Document::read(path)?)
}

impl JoinKeys {
    fn read(table: Section<'_>) -> Result<Self, ConfigError> {
        let keys = Self {
            listen: listen(&table)?,
            mdns: flag(&table, "mdns")?,
            view: number(&table, "view", limits::VIEW_MIN as u64..=limits::VIEW_MAX as u64)?,
            slots: number(&table, "slots", SLOTS)?,
            memory_bytes: keep(&table, "memory", table.quantity("memory", SIZE, parse_size)?),
            files_bytes: keep(&table, "files", table.quantity("files", SIZE, parse_size)?),
            only_when_idle: flag(&table, "only-when-idle")?,
            check_percent: number(&table, "check", 0..=u64::from(PERCENT_MAX))?,
            idle_exit: keep(
                &table,
                "idle-exit",
                table.quantity(
                    "idle-exit",
                    "\"never\", or a time such as \"90s\", \"10m\" or \"1h30m\"",
                    parse_idle_exit,
                )?,
            ),
            metrics: keep(
                &table,
                "metrics",
                table.parsed(
                    "metrics",
                    "\"off\", or a loopback address and a port, such as \"127.0.0.1:9474\"",
                    str::parse,
                )?,
            ),
            min_isolation: keep(
                &table,
                "min-isolation",
                table.choice("min-isolation", &Isolation::ALL)?,
            ),
            placement: keep(&table, "placement", table.choice("placement", &PlacementName::ALL)?),
            speculation: keep(
                &table,
                "speculation",
                table.choice("speculation", &SpeculationName::ALL)?,
            ),
            reach: ReachKeys::read(&table)?,
        };
        table.finish()?;
        Ok(keys)
    }
}

impl BuildKeys {
    fn read(table: Section<'_>) -> Result<Self, ConfigError> {
        let keys = Self {
            slots: number(&table, "slots", SLOTS)?,
            local: flag(&table, "local")?,
            keep_going: flag(&table, "keep-going")?,
            eager: flag(&table, "eager")?,
            files_bytes: keep(&table, "files", table.quantity("files", SIZE, parse_size)?),
            bind: flag(&table, "bind")?,
            root: root(&table)?,
            map_paths: flag(&table, "map-paths")?,
            watch: watch(&table)?,
            prefer: prefer(&table)?,
            quiet: flag(&table, "quiet")?,
        };
        table.finish()?;
        Ok(keys)
    }
}

fn quota(table: Section<'_>) -> Result<Key<u64>, ConfigError> {
    let quota = keep(&table, "quota", table.quantity("quota", SIZE, parse_size)?);
    table.finish()?;
    Ok(quota)
}

fn listen(table: &Section<'_>) -> Result<Key<Vec<String>>, ConfigError> {
    let allowed = "an array of multiaddresses, such as [\"/ip4/0.0.0.0/tcp/6374\"]";
    let Some(addresses) = table.texts("listen", 1..=ADDRESSES_MAX, allowed)? else {
        return Ok(None);
    };
    if let Some(bad) = addresses.iter().find(|address| check_address(address).is_err()) {
        return Err(table.wrong("listen", format_args!("{bad:?} is not an address"), allowed));
    }
    Ok(keep(table, "listen", Some(addresses.into_iter().map(str::to_owned).collect())))
}

fn watch(table: &Section<'_>) -> Result<Key<Vec<String>>, ConfigError> {
    let names =
        table.texts("watch", 0..=TOOLS_MAX, "an array of names of tools, such as [\"protoc\"]")?;
    Ok(keep(table, "watch", names.map(|names| names.into_iter().map(str::to_owned).collect())))
}

fn root(table: &Section<'_>) -> Result<Key<Option<PathBuf>>, ConfigError> {
    let allowed = "the absolute path of a directory, or \"\" for that of version control";
    let is_good = |path: &str| path.is_empty() || Path::new(path).is_absolute();
    let root = text(table, "root", allowed, is_good)?;
    Ok(root.map(|Setting { value, origin }| {
        let value = Some(PathBuf::from(value)).filter(|root| !root.as_os_str().is_empty());
        Setting { value, origin }
    }))
}

fn prefer(table: &Section<'_>) -> Result<Key<Option<String>>, ConfigError> {
    let allowed = "the name or id of a member, or \"\" for none";
    let member = text(table, "prefer", allowed, |name| name.len() <= limits::MEMBER_NAME_BYTES)?;
    Ok(member.map(|Setting { value, origin }| Setting {
        value: Some(value).filter(|name| !name.is_empty()),
        origin,
    }))
}

pub(super) fn number(
    table: &Section<'_>,
    key: &'static str,
    allowed: RangeInclusive<u64>,
) -> Result<Key<u32>, ConfigError> {
    let number = table.integer(key, allowed)?;
    // Cannot fail: all allowed ranges fit.
    Ok(keep(table, key, number.and_then(|number| u32::try_from(number).ok())))
}

pub(super) fn flag(table: &Section<'_>, key: &'static str) -> Result<Key<bool>, ConfigError> {
    Ok(keep(table, key, table.bool(key)?))
}

fn text(
    table: &Section<'_>,
    key: &'static str,
    allowed: &str,
    is_good: impl FnOnce(&str) -> bool,
) -> Result<Key<String>, ConfigError> {
    match table.text(key)? {
        Some(text) if !is_good(text) => Err(table.wrong(key, format_args!("{text:?}"), allowed)),
        text => Ok(keep(table, key, text.map(str::to_owned))),
    }
}

pub(super) fn keep<T>(table: &Section<'_>, key: &'static str, value: Option<T>) -> Key<T> {
    let origin = Origin::File(table.line(key).unwrap_or(1));
    value.map(|value| Setting { value, origin })
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    #[test]
    fn damaged_files() {
        Fuzz::new("config").memory(512).run(|bytes| {
            let Ok(text) = std::str::from_utf8(bytes) else { return false };
            let document = Document::parse(text, "config.toml", Path::new(""));
            document.and_then(|document| Config::parse(&document)).is_ok()
        });
    }
}
