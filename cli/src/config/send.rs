//! Settings for what leaves this machine: section `[send]` of the user's file and of the project's.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{Names, Rule};
use mesh_simulations::config::{ConfigError, Section};
use serde_json::json;

use super::file::{Config, Key, document, flag, keep};
use super::setting::{Origin, Row, Setting};
use crate::args::VariableArgs;
use crate::error::CliError;
use crate::exit;

/// Name of the file with the settings of a project.
pub(super) const PROJECT_FILE: &str = ".mesh.toml";

/// Environment variable with an exact list of variables, separated by commas.
const LIST_VARIABLE: &str = "MESH_SEND_ENV";

/// Entry of `send.env` that turns the exact list off.
const ALL: &str = "*";

/// Maximum number of entries of a list.
const ENTRIES_MAX: usize = 1024;

const NAMES: &str = "names of variables, such as \"LANG\" or \"LC_*\"";

/// Section `[send]`.
#[derive(Clone, Default, Debug)]
pub(super) struct SendKeys {
    local: Key<bool>,
    env: Key<Vec<String>>,
    allow: Key<Vec<String>>,
    public: Key<Vec<PathBuf>>,
}

impl SendKeys {
    pub(super) fn read(table: Section<'_>) -> Result<Self, ConfigError> {
        let public = table.texts("public", 0..=ENTRIES_MAX, "an array of directories")?;
        let public = public.map(|all| all.iter().map(|it| table.directory().join(it)).collect());
        let keys = Self {
            local: flag(&table, "local")?,
            env: names(&table, "env")?,
            allow: names(&table, "allow")?,
            public: keep(&table, "public", public),
        };
        table.finish()?;
        Ok(keys)
    }

    /// Adds the settings of the project around a directory.
    pub(super) fn add_project(&mut self, directory: &Path) -> Result<(), CliError> {
        let Some(path) = project_file(directory) else { return Ok(()) };
        let document = document(&path)?;
        let root = document.root();
        let project = root.section("send")?.map_or_else(|| Ok(Self::default()), Self::read)?;
        root.finish()?;
        // A project cannot send what the user keeps here.
        let local = project.local.filter(|it| it.value);
        self.local = local.map(of_project).or(self.local.take());
        self.env = project.env.map(of_project).or(self.env.take());
        extend(&mut self.allow, project.allow);
        extend(&mut self.public, project.public);
        Ok(())
    }

    /// Applies the variable with an exact list.
    pub(super) fn add_variable(&mut self) -> Result<(), CliError> {
        let Some(list) = std::env::var_os(LIST_VARIABLE).filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        let value =
            Vec::from_iter(list.to_string_lossy().split(',').map(|it| it.trim().to_owned()));
        if let Some(bad) = value.iter().find(|name| !Names::is_valid(name)) {
            let text = format!("{LIST_VARIABLE}: {bad:?} is not the name of a variable");
            return Err(CliError::new(exit::DATA, text).hint("separate the names with commas"));
        }
        self.env = Some(Setting { value, origin: Origin::Environment(LIST_VARIABLE) });
        Ok(())
    }
}

fn names(table: &Section<'_>, key: &'static str) -> Result<Key<Vec<String>>, ConfigError> {
    let allowed = format!("an array of {NAMES}");
    let names = table.texts(key, 0..=ENTRIES_MAX, &allowed)?;
    if let Some(bad) = names.iter().flatten().find(|name| !Names::is_valid(name)) {
        return Err(table.wrong(
            key,
            format_args!("{bad:?} is not the name of a variable"),
            allowed,
        ));
    }
    Ok(keep(table, key, names.map(|names| names.into_iter().map(str::to_owned).collect())))
}

/// Returns the nearest file of a project. Above the root of version control, ignores that of another user, who may
/// have put it into `/tmp`.
fn project_file(directory: &Path) -> Option<PathBuf> {
    let (root, user) = (mesh_recorder::root_of(directory), rustix::process::geteuid().as_raw());
    let is_trusted = |file: &PathBuf| {
        let found = file.symlink_metadata();
        found.is_ok_and(|it| file.starts_with(&root) || [0, user].contains(&it.uid()))
    };
    directory.ancestors().map(|it| it.join(PROJECT_FILE)).find(is_trusted)
}

fn of_project<T>(Setting { value, origin }: Setting<T>) -> Setting<T> {
    let origin = if let Origin::File(line) = origin { Origin::Project(line) } else { origin };
    Setting { value, origin }
}

fn extend<T>(own: &mut Key<Vec<T>>, project: Key<Vec<T>>) {
    if let Some(mut project) = project.map(of_project) {
        project.value.extend(own.take().into_iter().flat_map(|it| it.value));
        *own = Some(project);
    }
}

/// Settings for what leaves this machine.
#[derive(Clone, Debug)]
pub(crate) struct SendSettings {
    pub(crate) local: Setting<bool>,
    env: Setting<Vec<String>>,
    allow: Setting<Vec<String>>,
    public: Setting<Vec<PathBuf>>,
}

impl SendSettings {
    pub(crate) fn of(config: &Config) -> Self {
        let keys = &config.send;
        Self {
            local: Setting::pick(None, &keys.local, || false),
            env: Setting::pick(None, &keys.env, || vec![ALL.to_owned()]),
            allow: Setting::pick(None, &keys.allow, Vec::new),
            public: Setting::pick(None, &keys.public, Vec::new),
        }
    }

    /// Returns the rule for the commands of this process.
    pub(crate) fn rule(&self, args: &VariableArgs) -> Result<Rule, CliError> {
        let listed = Some(self.env.value.clone()).filter(|list| !list.iter().any(|it| it == ALL));
        let mut rule = Rule {
            exact: listed.map(Names),
            allowed: Names(self.allow.value.clone()),
            inherited: Some(std::env::vars_os().collect()),
            public: self.public.value.iter().filter_map(|it| it.canonicalize().ok()).collect(),
            ..Rule::default()
        };
        if args.env_only {
            (rule.exact, rule.allowed) = (Some(Names::default()), Names::default());
        }
        for word in &args.env {
            let text = word.to_str().ok_or_else(|| {
                CliError::new(exit::DATA, format_args!("{} is not UTF-8", word.display()))
            })?;
            match text.split_once('=') {
                Some((name, value)) if !name.is_empty() => {
                    rule.given.insert(OsString::from(name), value.into());
                }
                None if Names::is_valid(text) => rule.allowed.0.push(text.to_owned()),
                _ => {
                    return Err(CliError::new(exit::USAGE, "--env needs NAME or NAME=VALUE")
                        .hint("repeat the option for each variable"));
                }
            }
        }
        Ok(rule)
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let paths =
            |all: &Vec<PathBuf>| json!(Vec::from_iter(all.iter().map(|it| it.to_string_lossy())));
        vec![
            self.local.row("send.local", |local| json!(local)),
            self.env.row("send.env", |names| json!(names)),
            self.allow.row("send.allow", |names| json!(names)),
            self.public.row("send.public", paths),
        ]
    }
}
