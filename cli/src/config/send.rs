//! Settings for what leaves this machine: section `[send]` of the user's file and of the project's.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{Audience, Names, Rule};

use super::file::Config;
use super::setting::Key;
use super::table::{ALL_VARIABLES, SendKeys, SendSettings};
use crate::args::VariableArgs;
use crate::error::CliError;
use crate::exit;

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
