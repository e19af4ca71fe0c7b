//! A command as the user gave it, and the environment that it gets.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use mesh_protocol::disclosure::{self, ROOT_VARIABLE};
use mesh_store::privacy::{Inquiry, Owners};
use serde::Serialize;

use super::block::InputBlock;
use super::text::has_word;

/// Umask of commands with a fixed environment.
const UMASK: u32 = 0o022;

/// Variables that no command gets: the books of the caller's shell, and the secrets of mesh.
const DROPPED_VARIABLES: &[&str] = &["_", "MESH_FUNCTION_TOKEN", "MESH_TICKET", "OLDPWD", "SHLVL"];

/// A command as the user gave it.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedCommand {
    /// The program and its arguments.
    pub words: Vec<OsString>,
    /// Its working directory; `.` if that was removed.
    pub directory: PathBuf,
    /// Its environment.
    pub environment: BTreeMap<OsString, OsString>,
    /// True if the result depends on modification times.
    pub compares_times: bool,
    /// Parts of its words that come from a list, such as the output of `find`. They release no private file.
    #[serde(skip)]
    pub listed: Vec<OsString>,
    /// Its standard input, if it is one of many. Without one, its encoding is that of release 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<InputBlock>,
    /// Variables of the session that it gets, because the user has named them.
    #[serde(skip)]
    pub named_variables: Vec<String>,
    /// Names of further programs whose results depend only on their files and variables.
    #[serde(skip)]
    pub repeatable: Vec<String>,
}

impl RecordedCommand {
    /// Returns the owners that it has whatever it reads.
    pub(crate) fn owners(&self, inquiry: &mut Inquiry) -> Owners {
        let spelled = self.environment.get(std::ffi::OsStr::new("PWD"));
        inquiry.of_work_in(&self.directory, spelled.map(AsRef::as_ref))
    }

    /// Notes which of its variables the user has named.
    pub fn note_named_variables(&mut self, rule: &disclosure::Rule) {
        let named = self.environment.keys().filter(|name| rule.is_named(name));
        self.named_variables = named.map(|name| name.to_string_lossy().into_owned()).collect();
    }

    /// Returns a command with the environment of this process.
    pub fn new(words: Vec<OsString>, directory: PathBuf) -> Self {
        let environment = std::env::vars_os().collect();
        Self {
            words,
            directory,
            environment,
            compares_times: false,
            listed: Vec::new(),
            input: None,
            named_variables: Vec::new(),
            repeatable: Vec::new(),
        }
    }

    /// Returns its umask, if that is fixed.
    pub(crate) fn umask(&self) -> Option<u32> {
        self.environment.contains_key(OsStr::new(ROOT_VARIABLE)).then_some(UMASK)
    }

    /// Removes the variables that the command does not get. Tests get those of the session, because they may skip
    /// themselves otherwise.
    pub fn without_dropped_variables(mut self, is_test: bool) -> Self {
        self.environment.retain(|name, _| {
            let name = name.to_string_lossy();
            let is_wanted = || {
                self.named_variables.iter().any(|it| disclosure::matches(it, &name))
                    || self.words.iter().any(|word| has_word(&word.to_string_lossy(), &name))
            };
            !DROPPED_VARIABLES.contains(&&*name)
                && (is_test || !disclosure::is_of_session(&name) || is_wanted())
        });
        self
    }
}
