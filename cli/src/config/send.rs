//! Settings for what leaves this machine: section `[send]` of the user's file and of the project's.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(super) use mesh_frontend::PROJECT_FILE;
use mesh_protocol::disclosure::{Audience, Names, Rule};
use serde::Deserialize;
use serde_json::json;

use super::file::Config;
use super::setting::{Origin, Row, Setting};
use super::syntax::{self, Key, flag, readers, section, texts};
use super::team::TeamKeys;
use super::workers::WorkerKeys;
use crate::args::VariableArgs;
use crate::error::CliError;
use crate::exit;

/// Environment variable with an exact list of variables, separated by commas.
const LIST_VARIABLE: &str = "MESH_SEND_ENV";

/// Entry of `send.env` that turns the exact list off.
const ALL: &str = "*";

/// Maximum number of entries of a list.
const ENTRIES_MAX: usize = 1024;

/// Content of the file of a project.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Project {
    #[serde(deserialize_with = "section")]
    send: SendKeys,
    #[serde(deserialize_with = "section")]
    team: TeamKeys,
    #[serde(deserialize_with = "section")]
    workers: WorkerKeys,
}

/// Section `[send]`.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct SendKeys {
    #[serde(deserialize_with = "flag")]
    local: Key<bool>,
    #[serde(deserialize_with = "names")]
    env: Key<Vec<String>>,
    #[serde(deserialize_with = "names")]
    allow: Key<Vec<String>>,
    #[serde(deserialize_with = "directories")]
    public: Key<Vec<PathBuf>>,
    /// The section `[team]` of the project.
    #[serde(skip)]
    team: TeamKeys,
    /// The section `[workers]` of the project.
    #[serde(skip)]
    workers: WorkerKeys,
}

readers! {
    names: Vec<String> = |it| {
        let allowed = r#"an array of names of variables, such as "LANG" or "LC_*""#;
        let fault = |name: &str| (!Names::is_valid(name)).then_some("is not the name of a variable");
        texts(it, 0..=ENTRIES_MAX, allowed, fault)
    };
    directories: Vec<PathBuf> = |it| {
        let all = texts(it, 0..=ENTRIES_MAX, "an array of directories", |_| None)?;
        Ok(all.into_iter().map(PathBuf::from).collect())
    };
}

impl SendKeys {
    /// Resolves paths against the directory of the file that contains them.
    pub(super) fn resolve(&mut self, file: &Path) {
        for path in self.public.iter_mut().flat_map(|it| &mut it.value) {
            *path = file.with_file_name("").join(&*path);
        }
    }

    /// Adds the settings of the project around a directory.
    pub(super) fn add_project(&mut self, directory: &Path) -> Result<(), CliError> {
        let Some(path) = project_file(directory) else { return Ok(()) };
        let Project { send: mut project, team, workers } = syntax::read(&path)?;
        self.team = team.of_file(&path)?;
        self.workers = workers.of_file(&path)?;
        project.resolve(&path);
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

pub(super) fn of_project<T>(Setting { value, origin }: Setting<T>) -> Setting<T> {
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
    team: TeamKeys,
    workers: WorkerKeys,
}

impl SendSettings {
    pub(crate) fn of(config: &Config) -> Self {
        let keys = &config.send;
        Self {
            local: Setting::pick(None, &keys.local, || false),
            env: Setting::pick(None, &keys.env, || vec![ALL.to_owned()]),
            allow: Setting::pick(None, &keys.allow, Vec::new),
            public: Setting::pick(None, &keys.public, Vec::new),
            team: keys.team.clone(),
            workers: keys.workers.clone(),
        }
    }

    /// Returns the members that may run the work of the project.
    pub(crate) fn audience(&self) -> Audience {
        self.workers.audience()
    }

    /// Returns the rule for watched commands, which has the team of the project. With `is_local`, they share no result.
    pub(crate) fn watched_rule(
        &self,
        args: &VariableArgs,
        is_local: bool,
    ) -> Result<Rule, CliError> {
        Ok(Rule { team: self.team.rule(is_local), ..self.rule(args)? })
    }

    /// Returns the rule for the commands of this process.
    pub(crate) fn rule(&self, args: &VariableArgs) -> Result<Rule, CliError> {
        let listed = Some(self.env.value.clone()).filter(|list| !list.iter().any(|it| it == ALL));
        let mut rule = Rule {
            exact: listed.map(Names),
            allowed: Names(self.allow.value.clone()),
            inherited: Some(std::env::vars_os().collect()),
            public: self.public.value.iter().filter_map(|it| it.canonicalize().ok()).collect(),
            audience: self.audience(),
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
        let rows = [
            self.local.row("send.local", |local| json!(local)),
            self.env.row("send.env", |names| json!(names)),
            self.allow.row("send.allow", |names| json!(names)),
            self.public.row("send.public", paths),
        ];
        rows.into_iter().chain(self.team.rows()).chain(self.workers.rows()).collect()
    }
}
