//! The file of a project, and the sections that only it can have: `[team]` and `[workers]`.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{Names, Restriction};
use mesh_store::privacy::PROJECT_FILE;
use serde::Deserialize;

use super::flags::BuildFlags;
use super::section::Keys;
use super::setting::{Key, Origin, Row, list};
use super::syntax;
use super::table::{
    ALL_VARIABLES, BuildSettings, MachineKeys, MachineSettings, ProjectSettings, SendSettings,
};
use super::table::{BuildKeys, SendKeys, TeamKeys, TeamSettings, WorkerKeys, WorkerSettings};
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

    fn restriction(&self) -> Restriction {
        let is_local = self.send.local.as_ref().is_some_and(|it| it.value);
        let mut own =
            if is_local { Restriction::local(&self.root) } else { Restriction::default() };
        own.readers.allowed = list(&self.workers.allow);
        own.readers.denied = list(&self.workers.deny).unwrap_or_default();
        let exact = list(&self.send.env).filter(|all| all.iter().all(|it| it != ALL_VARIABLES));
        own.variables = exact.map(|mut names| {
            let further = [&self.send.allow, &self.team.env].into_iter().filter_map(list).flatten();
            names.extend(further.map(|it| variable_in(&it).to_owned()));
            Names(names)
        });
        own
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
        let machine = MachineSettings::resolve(&MachineKeys::default(), None, None);
        let send = SendSettings::resolve(&SendKeys::default(), Project::default().settings());
        let mut rows =
            BuildSettings::resolve(self, BuildFlags::default(), send, machine).rows().into_iter();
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

impl SendKeys {
    /// Resolves paths against the directory of the file that contains them.
    pub(super) fn resolve_paths(&mut self, file: &Path) {
        for path in self.public.iter_mut().flat_map(|it| &mut it.value) {
            *path = file.with_file_name("").join(&*path);
        }
    }

    /// Adds the keys of a project to those of the user.
    pub(super) fn add_project(&mut self, project: Self) {
        // A project cannot send what the user keeps here.
        let local = project.local.filter(|it| it.value);
        self.local = local.or(self.local.take());
        self.env = project.env.or(self.env.take());
        extend(&mut self.allow, project.allow);
        extend(&mut self.public, project.public);
    }
}

fn extend<T>(own: &mut Key<Vec<T>>, project: Key<Vec<T>>) {
    if let Some(mut project) = project {
        project.value.extend(own.take().into_iter().flat_map(|it| it.value));
        *own = Some(project);
    }
}

fn variable_in(assignment: &str) -> &str {
    assignment.split_once('=').map_or(assignment, |it| it.0)
}
