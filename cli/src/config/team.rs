//! Section `[team]` of a project's file, with which members share the results of watched commands.

use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::{Names, TeamRule};
use serde::Deserialize;
use serde_json::json;

use super::send::of_project;
use super::setting::{Row, Setting};
use super::syntax::{Key, readers, text, texts};
use crate::error::CliError;
use crate::exit;

/// Maximum length of the name of a project, and maximum number of its variables.
const NAME_BYTES_MAX: usize = 64;
const VARIABLES_MAX: usize = 1024;

/// Section `[team]`.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TeamKeys {
    #[serde(deserialize_with = "name")]
    project: Key<String>,
    #[serde(deserialize_with = "variables")]
    env: Key<Vec<String>>,
    /// Directory of the file, without links.
    #[serde(skip)]
    root: PathBuf,
}

readers! {
    name: String = |it| {
        text(it, "a name of 1 to 64 bytes", |name| (1..=NAME_BYTES_MAX).contains(&name.len()))
    };
    variables: Vec<String> = |it| {
        let is_valid = |entry: &str| match entry.split_once('=') {
            Some((name, value)) => Names::is_valid(name) && !name.ends_with('*') && !value.contains('\0'),
            None => Names::is_valid(entry),
        };
        let allowed = r#"an array of variables, such as "RUST_LOG", "MY_*" or "TZ=Europe/Berlin""#;
        texts(it, 0..=VARIABLES_MAX, allowed, |entry| (!is_valid(entry)).then_some("is no variable"))
    };
}

impl TeamKeys {
    /// Completes the section of this file.
    pub(super) fn of_file(self, file: &Path) -> Result<Self, CliError> {
        if self.project.is_none() && self.env.is_some() {
            let text = format!("{}: team.env has no effect without team.project", file.display());
            return Err(
                CliError::new(exit::DATA, text).hint("add project = \"NAME\" to the section")
            );
        }
        let root = file.with_file_name(".").canonicalize().map_err(CliError::io(file))?;
        Ok(Self { project: self.project.map(of_project), env: self.env.map(of_project), root })
    }

    /// Returns the rule, if the project has opted in.
    pub(super) fn rule(&self, is_local: bool) -> Option<TeamRule> {
        let project = self.project.as_ref()?.value.clone();
        let mut rule =
            TeamRule { project, root: self.root.clone(), is_local, ..TeamRule::default() };
        for entry in self.env.iter().flat_map(|it| &it.value) {
            match entry.split_once('=') {
                Some((name, value)) => drop(rule.set.insert(name.into(), value.into())),
                None => rule.passed.0.push(entry.clone()),
            }
        }
        Some(rule)
    }

    /// Returns the rows of a project that has opted in. The file of a user cannot have these keys.
    pub(super) fn rows(&self) -> Vec<Row> {
        let env = || Setting::pick(None, &self.env, Vec::new).row("team.env", |all| json!(all));
        self.project
            .iter()
            .flat_map(|it| [it.row("team.project", |name| json!(name)), env()])
            .collect()
    }
}
