//! Settings for what leaves this machine: section `[send]` of the user's file and of the project's.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{Audience, Names, Rule, TeamRule};

use super::file::Config;
use super::setting::{Origin, Row};
use super::table::{ALL_VARIABLES, ProjectSettings, SendSettings};
use crate::args::VariableArgs;
use crate::error::CliError;
use crate::exit;

/// Returns the values of variables, and the entries of their lists, that are paths which exist.
fn paths_in_variables() -> BTreeSet<OsString> {
    // This known name has hundreds of entries.
    let values = std::env::vars_os().filter(|(name, _)| name != "LS_COLORS");
    let values = Vec::from_iter(values.map(|(_, value)| value));
    let entries = values.iter().flat_map(std::env::split_paths).map(OsString::from);
    let mut all = BTreeSet::from_iter(entries.chain(values.clone()));
    all.retain(|it| Path::new(it).exists());
    all
}

impl SendSettings {
    pub(crate) fn of(config: &Config) -> Self {
        Self::resolve(&config.keys.send, config.project.settings())
    }

    /// Returns the members that may run the work of the project.
    pub(crate) fn audience(&self) -> Audience {
        self.project.audience()
    }

    /// Declares that all work of this process has these settings. Without that, all restricted files stay here.
    pub(crate) fn obey(&self) {
        mesh_store::privacy::obey(self.project.obeyed.clone(), self.audience());
        let root = Some(self.project.root.clone()).filter(|it| it.is_absolute());
        let root = root.unwrap_or_else(|| mesh_recorder::root_of(Path::new(".")));
        mesh_store::privacy::release(root, self.public_places());
    }

    /// Returns the paths of `send.public` without links. A build may yet make them.
    fn public_places(&self) -> Vec<PathBuf> {
        let place = |path: &Path| {
            let (above, real) =
                path.ancestors().find_map(|it| Some((it, it.canonicalize().ok()?)))?;
            Some(real.components().chain(path.trim_prefix(above).components()).collect())
        };
        self.public.value.iter().filter_map(|it| place(&std::path::absolute(it).ok()?)).collect()
    }

    /// Returns the rule for watched commands, which has the team of the project. With `is_local`, they share no result.
    pub(crate) fn watched_rule(
        &self,
        args: &VariableArgs,
        is_local: bool,
    ) -> Result<Rule, CliError> {
        let rule = Rule { team: self.project.team_rule(is_local), ..self.rule(args)? };
        mesh_store::privacy::set_rule(rule.clone());
        Ok(rule)
    }

    /// Returns the rule for the commands of this process.
    pub(crate) fn rule(&self, args: &VariableArgs) -> Result<Rule, CliError> {
        let listed =
            Some(self.env.value.clone()).filter(|list| !list.iter().any(|it| it == ALL_VARIABLES));
        let mut rule = Rule {
            exact: listed.map(Names),
            allowed: Names(self.allow.value.clone()),
            inherited: Some(std::env::vars_os().collect()),
            paths: paths_in_variables(),
            public: self.public_places(),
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
        mesh_store::privacy::set_rule(rule.clone());
        Ok(rule)
    }
}

impl ProjectSettings {
    /// Returns the rule for shared results, if the project has opted in.
    fn team_rule(&self, is_local: bool) -> Option<TeamRule> {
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

    fn audience(&self) -> Audience {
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
