//! The file of a project, and the sections that only it can have: `[team]` and `[workers]`.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{Audience, Restriction, TeamRule};
use mesh_store::privacy::PROJECT_FILE;
use serde::Deserialize;

use super::section::Keys;
use super::setting::{Origin, Row};
use super::syntax;
use super::table::MachineKeys;
use super::table::{BuildKeys, SendKeys, TeamKeys, TeamSettings, WorkerKeys, WorkerSettings};
use super::{BuildFlags, BuildSettings, Config};
use crate::error::CliError;
use crate::exit;

/// Keys of the section `[build]` that a project may have.
const OF_PROJECTS: [&str; 5] = ["map-paths", "eager", "bind", "watch", "repeatable"];

/// Returns the nearest file of a project. Above the root of version control, ignores that of another user, who may
/// have put it into `/tmp`. A build directory without one has that of its sources.
pub(super) fn find(directory: &Path) -> Option<PathBuf> {
    find_above(directory).or_else(|| find_above(&super::sources::beside(directory)?))
}

fn find_above(directory: &Path) -> Option<PathBuf> {
    let root = mesh_recorder::root_of(directory);
    let user = rustix::process::geteuid().as_raw();
    let is_trusted = |file: &PathBuf| {
        let found = file.symlink_metadata();
        found.is_ok_and(|it| file.starts_with(&root) || [0, user].contains(&it.uid()))
    };
    directory.ancestors().map(|it| it.join(PROJECT_FILE)).find(is_trusted)
}

/// Content of the file of a project.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Project {
    pub(super) build: BuildKeys,
    pub(super) send: SendKeys,
    pub(super) team: TeamKeys,
    pub(super) workers: WorkerKeys,
    /// Directory of the file, without links.
    #[serde(skip)]
    pub(super) root: PathBuf,
    /// Its restriction, and those of other projects that were added to its keys.
    #[serde(skip)]
    pub(super) obeyed: Restriction,
}

impl Project {
    pub(super) fn read(file: &Path) -> Result<Self, CliError> {
        let Self { build, mut send, team, workers, .. } = syntax::read(file)?;
        build.check_project(file)?;
        if team.project.is_none() && team.env.is_some() {
            let text = format!("{}: team.env has no effect without team.project", file.display());
            return Err(
                CliError::new(exit::DATA, text).hint("add project = \"NAME\" to the section")
            );
        }
        let root = file.with_file_name(".").canonicalize().map_err(CliError::io(file))?;
        send.resolve_paths(file);
        let project = Self {
            build: build.of_project(),
            send: send.of_project(),
            team: team.of_project(),
            workers: workers.of_project(),
            root,
            obeyed: Restriction::default(),
        };
        Ok(Self { obeyed: project.restriction(), ..project })
    }

    pub(super) fn settings(&self) -> ProjectSettings {
        ProjectSettings {
            team: TeamSettings::resolve(&self.team),
            workers: WorkerSettings::resolve(&self.workers),
            root: self.root.clone(),
            obeyed: self.obeyed.clone(),
        }
    }
}

impl BuildKeys {
    /// Refuses the keys that describe a machine or a user.
    fn check_project(&self, file: &Path) -> Result<(), CliError> {
        let config = Config {
            keys: MachineKeys { build: self.clone(), ..MachineKeys::default() },
            ..Config::default()
        };
        let mut rows = BuildSettings::of(&config, BuildFlags::default()).rows().into_iter();
        let Some((key, line)) = rows.find_map(|Row { key, origin, .. }| match origin {
            Origin::File(line)
                if !OF_PROJECTS.iter().any(|it| key.strip_prefix("build.") == Some(it)) =>
            {
                Some((key, line))
            }
            _ => None,
        }) else {
            return Ok(());
        };
        let text = format!("{}:{line}: {key} is no setting of a project", file.display());
        Err(CliError::new(exit::DATA, text)
            .hint(format!("its section [build] may have {}", OF_PROJECTS.join(", "))))
    }

    /// Replaces the user's keys by those of a project.
    pub(super) fn add_project(&mut self, project: Self) {
        self.map_paths = project.map_paths.or(self.map_paths.take());
        self.eager = project.eager.or(self.eager.take());
        self.bind = project.bind.or(self.bind.take());
        self.watch = project.watch.or(self.watch.take());
        self.repeatable = project.repeatable.or(self.repeatable.take());
    }
}

/// Settings that only a project can have.
#[derive(Clone, Debug)]
pub(crate) struct ProjectSettings {
    team: TeamSettings,
    workers: WorkerSettings,
    pub(super) obeyed: Restriction,
    pub(super) root: PathBuf,
}

impl ProjectSettings {
    /// Returns the rule for shared results, if the project has opted in.
    pub(super) fn team_rule(&self, is_local: bool) -> Option<TeamRule> {
        let project = self.team.project.chosen()?;
        let mut rule =
            TeamRule { project, root: self.root.clone(), is_local, ..TeamRule::default() };
        for entry in &self.team.env.value {
            match entry.split_once('=') {
                Some((name, value)) => drop(rule.set.insert(name.into(), value.into())),
                None => rule.passed.0.push(entry.clone()),
            }
        }
        Some(rule)
    }

    pub(super) fn audience(&self) -> Audience {
        let has_volunteers = self.workers.volunteers.value;
        // Messages to the node have only paths in UTF-8.
        let root = self.root.to_string_lossy().into_owned();
        Audience {
            allowed: self.workers.allow.chosen(),
            denied: self.workers.deny.value.clone(),
            has_volunteers,
            confirms_all: self.workers.confirm.value,
            project: if has_volunteers { root.into() } else { PathBuf::new() },
            directories: None,
            builders: self.workers.results_from.chosen(),
        }
    }

    /// Returns only rows of what the project has opted in to, because the file of a user cannot have these keys.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let mut rows = self.team.project.chosen().map_or_else(Vec::new, |_| self.team.rows());
        rows.extend(self.workers.rows().into_iter().filter(|row| row.origin != Origin::Default));
        rows
    }
}
