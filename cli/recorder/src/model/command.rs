//! A command as the user gave it, and the environment that it gets.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use mesh_protocol::disclosure::{self, ROOT_VARIABLE};
use serde::Serialize;

use super::block::InputBlock;

/// Umask of commands with a fixed environment.
const UMASK: u32 = 0o022;

/// Variables that no command gets: the books of the caller's shell, and the secrets of mesh.
const DROPPED_VARIABLES: &[&str] = &["_", "MESH_FUNCTION_TOKEN", "MESH_TICKET", "OLDPWD", "SHLVL"];

/// Variables that describe a terminal, a login or a desktop. Only tests get them, which would skip themselves
/// otherwise. A name that ends in `*` stands for all that begin with it.
const SESSION_VARIABLES: &[&str] = &[
    "COLUMNS",
    "DBUS_SESSION_BUS_ADDRESS",
    "DISPLAY",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "LINES",
    "SSH_*",
    "STY",
    "TERM_PROGRAM*",
    "TERM_SESSION_ID",
    "TMUX*",
    "VTE_VERSION",
    "WAYLAND_DISPLAY",
    "WINDOWID",
    "XAUTHORITY",
    "XDG_SESSION_*",
];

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
}

impl RecordedCommand {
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
        }
    }

    /// Returns its umask, if that is fixed.
    pub(crate) fn umask(&self) -> Option<u32> {
        self.environment.contains_key(OsStr::new(ROOT_VARIABLE)).then_some(UMASK)
    }

    /// Removes the variables that the command does not get.
    pub fn without_dropped_variables(mut self, is_test: bool) -> Self {
        let of_session = if is_test { &[] } else { SESSION_VARIABLES };
        self.environment.retain(|name, _| {
            let name = name.to_string_lossy();
            !DROPPED_VARIABLES.iter().chain(of_session).any(|it| disclosure::matches(it, &name))
        });
        self
    }
}
