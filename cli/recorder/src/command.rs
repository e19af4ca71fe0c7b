//! A command, and the key under which its results are remembered.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::OnceLock;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::disclosure;
use mesh_protocol::name::Digest;
use mesh_store::Store;
use mesh_watch::process::ancestors::statuses_of;
use serde::Serialize;

use crate::descriptors::foreign_descriptors;
use crate::recording::RecordingPlan;
use crate::{BuildError, ErrorKind, InputBlock, RecordOptions};

/// Encoding of a command. Its version rises when a rule becomes stricter, so that results under the old rule are not found.
const KEY: Format = Format { magic: *b"\x89MCMD\0\0\x06", bytes_max: 64 << 20 };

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

    /// Removes the variables that the command does not get.
    pub fn without_dropped_variables(mut self, is_test: bool) -> Self {
        let of_session = if is_test { &[] } else { SESSION_VARIABLES };
        self.environment.retain(|name, _| {
            let name = name.to_string_lossy();
            !DROPPED_VARIABLES.iter().chain(of_session).any(|it| disclosure::matches(it, &name))
        });
        self
    }

    /// Returns the digest of a command that is one of many, with everything that it inherits from this process.
    pub fn key_of_many(&self, store: &Store, options: RecordOptions) -> Result<Digest, BuildError> {
        let plan = options.plan(store);
        self.clone().without_dropped_variables(options.is_test()).key(&plan, &foreign_descriptors())
    }

    pub(crate) fn key(&self, plan: &RecordingPlan, foreign: &[u32]) -> Result<Digest, BuildError> {
        let RecordingPlan { input, sinks, is_joined, variant, .. } = plan;
        // What a process inherits besides its environment. Reading it costs as much as repeating a small result.
        static INHERITED: OnceLock<([Option<String>; 5], String)> = OnceLock::new();
        let (inherited, limits) = INHERITED.get_or_init(|| {
            let fields = ["Umask", "Uid", "Gid", "Groups", "Cpus_allowed"];
            (
                statuses_of("self", fields),
                std::fs::read_to_string("/proc/self/limits").unwrap_or_default(),
            )
        });
        let nice = rustix::process::getpriority_process(None).unwrap_or_default();
        let bytes = codec::encode(
            KEY,
            &(self, inherited, limits, nice, input, sinks, is_joined, variant, foreign),
        );
        bytes
            .map(|bytes| Digest::of(&bytes))
            .map_err(|error| BuildError::new(ErrorKind::Data, error))
    }
}
