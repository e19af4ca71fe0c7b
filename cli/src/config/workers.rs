//! Section `[workers]` of a project's file, which chooses the members that run its work.

use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use serde::Deserialize;
use serde_json::json;

use super::send::of_project;
use super::setting::{Row, Setting};
use super::syntax::{Key, flag, readers, texts};
use crate::error::CliError;

/// Maximum number of members in a list. Both lists must fit into one request to the node.
const MEMBERS_MAX: usize = 256;

/// Section `[workers]`.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct WorkerKeys {
    #[serde(deserialize_with = "members")]
    allow: Key<Vec<String>>,
    #[serde(deserialize_with = "members")]
    deny: Key<Vec<String>>,
    #[serde(deserialize_with = "flag")]
    volunteers: Key<bool>,
    #[serde(deserialize_with = "flag")]
    confirm: Key<bool>,
    /// Directory of the file, without links, if the project has opted in to volunteers.
    #[serde(skip)]
    root: PathBuf,
}

readers! {
    members: Vec<String> = |it| {
        let is_valid = |entry: &str| (1..=limits::MEMBER_NAME_BYTES).contains(&entry.len());
        let allowed = "an array of names or ids of members, as `mesh peers` lists them";
        texts(it, 0..=MEMBERS_MAX, allowed, |entry| (!is_valid(entry)).then_some("is no name or id"))
    };
}

fn is_set(key: &Key<bool>) -> bool {
    key.as_ref().is_some_and(|it| it.value)
}

impl WorkerKeys {
    /// Completes the section of this file.
    pub(super) fn of_file(self, file: &Path) -> Result<Self, CliError> {
        let root = match is_set(&self.volunteers) {
            true => file.with_file_name(".").canonicalize().map_err(CliError::io(file))?,
            false => PathBuf::new(),
        };
        Ok(Self {
            allow: self.allow.map(of_project),
            deny: self.deny.map(of_project),
            volunteers: self.volunteers.map(of_project),
            confirm: self.confirm.map(of_project),
            // Messages to the node have only paths in UTF-8.
            root: root.to_string_lossy().into_owned().into(),
        })
    }

    pub(super) fn audience(&self) -> Audience {
        Audience {
            allowed: self.allow.as_ref().map(|it| it.value.clone()),
            denied: self.deny.iter().flat_map(|it| it.value.clone()).collect(),
            has_volunteers: is_set(&self.volunteers),
            confirms_all: is_set(&self.confirm),
            project: self.root.clone(),
            directories: None,
        }
    }

    /// Returns the rows of the keys that the project sets. The file of a user cannot have them.
    pub(super) fn rows(&self) -> Vec<Row> {
        let list =
            |key: &Key<Vec<String>>, name| key.as_ref().map(|it| it.row(name, |all| json!(all)));
        let flag = |key: &Key<bool>, name| {
            key.as_ref().map(|it: &Setting<bool>| it.row(name, |on| json!(on)))
        };
        let rows = [
            list(&self.allow, "workers.allow"),
            list(&self.deny, "workers.deny"),
            flag(&self.volunteers, "workers.volunteers"),
            flag(&self.confirm, "workers.confirm"),
        ];
        rows.into_iter().flatten().collect()
    }
}
