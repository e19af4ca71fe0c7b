//! The file in which `mesh join` remembers its flags for later starts.
//!
//! That file has the keys of the configuration file, and overrides each of them until the user changes it there. mesh never
//! writes the configuration file itself: it belongs to the user.

use std::fs;
use std::path::{Path, PathBuf};

use mesh_node::net::identity::{Replace, write_private};

use super::file::Config;
use super::section::Keys;
use super::setting::{Origin, Row, Values};
use super::table::{JoinSettings, MachineKeys};
use super::{migrate, syntax};
use crate::args::{IdleExit, JoinArgs};
use crate::error::CliError;
use crate::{exit, home};

/// Beginning of a line with the value of the configuration file that a flag has overridden.
const OVERRIDDEN: &str = "#- ";

/// Value of `--forget` that stands for all options.
const ALL: &str = "all";

impl JoinArgs {
    /// Returns `--idle-exit` if it has a time. That is not remembered, because it would end a later service.
    pub(crate) fn idle_exit_of_one_start(&self) -> Option<IdleExit> {
        self.idle_exit.filter(|it| *it != IdleExit::Never)
    }
}

impl JoinSettings {
    /// Returns the settings that have a flag. The name is missing, because the certificate has it.
    fn choices(&self) -> impl Iterator<Item = Row> + use<> {
        self.machine.rows().into_iter().filter(|row| row.key == "engine").chain(self.rows())
    }

    /// Returns the remembered settings that are in effect, for people; `None` if there are none.
    pub(crate) fn remembered(&self) -> Option<String> {
        let rows = self.choices().filter(|row| row.origin == Origin::Remembered);
        let all = Vec::from_iter(rows.map(|row| format!("{} = {}", option(row.key), row.value)));
        (!all.is_empty()).then(|| all.join(", "))
    }
}

/// Returns the name of a key for `--forget`.
fn option(key: &str) -> &str {
    key.trim_start_matches("join.")
}

fn path(home: &Path) -> PathBuf {
    home.join(mesh_node::owner::DIRECTORY).join("choices.toml")
}

/// Returns all settings that have a flag, as these keys alone set them.
fn choices_of(keys: &MachineKeys) -> impl Iterator<Item = Row> + use<> {
    let config = Config { keys: keys.clone(), ..Config::default() };
    JoinSettings::of(&config, &JoinArgs::default()).choices()
}

/// Returns those of them that a file has set.
fn values_of(keys: &MachineKeys) -> Values {
    let written = choices_of(keys).filter(|row| matches!(row.origin, Origin::File(_)));
    written.map(|row| (row.key, row.value)).collect()
}

/// Returns the keys that `--forget` names, by their flags or by themselves.
fn forgotten(args: &JoinArgs) -> Result<Vec<&'static str>, CliError> {
    let keys = Vec::from_iter(choices_of(&MachineKeys::default()).map(|row| row.key));
    let mut found = Vec::new();
    for word in &args.forget {
        let name = option(word.trim().trim_start_matches("--")).trim_start_matches("no-");
        let before = found.len();
        found.extend(keys.iter().filter(|key| name == ALL || name == option(key)));
        if found.len() == before {
            let known = Vec::from_iter(keys.iter().map(|key| option(key))).join(", ");
            let message = format_args!("--forget: {word:?} is no option that mesh remembers");
            return Err(CliError::new(exit::USAGE, message).hint(format!("write {ALL}, {known}")));
        }
    }
    Ok(found)
}

/// Returns the remembered flags, and the values of the configuration file that they have overridden.
fn read(path: &Path) -> Result<(MachineKeys, Values), CliError> {
    let text = migrate::choices(&syntax::read_text(path)?);
    let overridden = text.lines().map(|line| line.strip_prefix(OVERRIDDEN).unwrap_or_default());
    let parse = |lines: Vec<&str>| syntax::parse::<MachineKeys>(&lines.join("\n"), path);
    Ok((parse(text.lines().collect())?, values_of(&parse(overridden.collect())?)))
}

impl Config {
    /// Adds the flags that earlier calls of `mesh join` have left, except those that this one forgets.
    pub(crate) fn with_choices(mut self, args: &JoinArgs) -> Result<Self, CliError> {
        let forgotten = forgotten(args)?;
        self.written = values_of(&self.keys);
        let is_read = !args.ephemeral && args.forget.iter().all(|word| word != ALL);
        let path = home::directory().ok().filter(|_| is_read).map(|home| path(&home));
        let Some(path) = path.filter(|path| path.exists()) else { return Ok(self) };
        let (chosen, overridden) = read(&path)
            .map_err(|error| error.hint("`mesh join --forget all` replaces that file"))?;
        let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
        let is_edited = self.path.as_deref().and_then(modified) > modified(&path);
        let is_changed = |key| {
            is_edited && self.written.get(key).is_some_and(|it| overridden.get(key) != Some(it))
        };
        let mut kept = values_of(&chosen);
        kept.retain(|key, _| !forgotten.contains(key) && !is_changed(*key));
        // A value that the configuration file has too is shown with its line there.
        let overrides =
            |key: &str| kept.get(key).is_some_and(|it| self.written.get(key) != Some(it));
        self.keys.add_remembered(&chosen, &overrides);
        self.keys.join.add_remembered(&chosen.join, &overrides);
        self.remembered = kept;
        Ok(self)
    }

    /// Saves the flags of this start, and the remembered ones that still count, for later starts in this home.
    pub(crate) fn remember(&self, settings: &JoinSettings, home: &Path) -> Result<(), CliError> {
        let flags = settings.choices().filter(|row| row.origin == Origin::Flag);
        let mut chosen = self.remembered.clone();
        chosen.extend(flags.map(|row| (row.key, row.value)));
        if settings.idle_exit.origin == Origin::Flag && settings.idle_exit.value != IdleExit::Never
        {
            chosen.remove("join.idle-exit");
        }
        let mut text = "# Flags that `mesh join` remembers.\n".to_owned();
        for (key, value) in &chosen {
            text += &format!("{key} = {value}\n");
            text.extend(
                self.written.get(key).map(|value| format!("{OVERRIDDEN}{key} = {value}\n")),
            );
        }
        let path = path(home);
        if chosen.is_empty() && !path.exists()
            || syntax::read_text(&path).is_ok_and(|it| it == text)
        {
            return Ok(());
        }
        write_private(&path, text.as_bytes(), Replace::Always).map_err(CliError::io(&path))
    }
}
