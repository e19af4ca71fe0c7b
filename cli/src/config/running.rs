//! The settings that a running node uses. It follows changes of its limits, and keeps the others until it restarts.
//!
//! The node reads its files again when the configuration file has changed, and when a command connects to a socket in
//! its home. The command then receives the values in use, as JSON.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_node::listener::accept_with_retry;
use mesh_node::node::Node;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use super::variables::{ENGINE_VARIABLE, PRIORITY};
use super::{Config, JoinSettings, Row, store};
use crate::args::JoinArgs;
use crate::environment::is_set;
use crate::error::CliError;
use crate::{exit, home};

/// The settings that [`Node::set_limits`] applies.
const LIMITS: [&str; 13] = [
    "join.slots",
    "join.memory",
    "join.files",
    "join.disk",
    "join.download-rate",
    "join.upload-rate",
    "join.only-when-idle",
    "join.hours",
    "join.freeze-grace",
    "join.guest-priority",
    "join.fair-share",
    "join.volunteer",
    "store.quota",
];

/// Name of the socket. It is as long as that of the node's other one, so that it fits wherever that does.
const SOCKET: &str = "conf.sock";

/// Time between two looks at the configuration file.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Maximum time that a node takes to answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// Commands that make a node use all its settings.
pub(crate) const RESTART: &str = "`mesh stop && mesh join --detach`";

impl Row {
    /// Returns true if a running node follows changes of this setting.
    pub(crate) fn is_limit(&self) -> bool {
        LIMITS.contains(&self.key)
    }
}

/// Returns the settings that a node uses. The name is missing, because the certificate has it.
pub(crate) fn node_rows(config: &Config, settings: &JoinSettings) -> Vec<Row> {
    let mut rows = [settings.machine.rows(), settings.rows(), store(config, None).rows()].concat();
    rows.retain(|row| row.key != "name");
    rows
}

/// Formats settings as a file has them.
pub(crate) fn listed<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Option<String> {
    let all = Vec::from_iter(rows.into_iter().map(|row| format!("{} = {}", row.key, row.value)));
    (!all.is_empty()).then(|| all.join(", "))
}

/// Answer of a node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct InUse {
    values: BTreeMap<String, Value>,
    /// Reason why it has not applied the limits of its files.
    pub(crate) problem: Option<String>,
}

impl InUse {
    /// Has the node of a home read its files. Returns `None` if no node follows them.
    pub(crate) fn ask(home: &Path) -> Option<Self> {
        let stream = UnixStream::connect(home.join(SOCKET)).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        serde_json::from_reader(io::BufReader::new(stream)).ok()
    }

    /// Returns the value of the node, if it differs from this one.
    pub(crate) fn other_than(&self, row: &Row) -> Option<&Value> {
        self.values.get(row.key).filter(|value| **value != row.value)
    }

    fn record(&mut self, rows: Vec<Row>) {
        self.values.extend(rows.into_iter().map(|row| (row.key.to_owned(), row.value)));
    }
}

/// The part of a node that follows its files.
pub(crate) struct Follower {
    home: PathBuf,
    listener: UnixListener,
    /// Flags of this start that are not remembered, or that override a variable, which their remembered values do not.
    flags: JoinArgs,
    in_use: InUse,
    /// Settings that wait for a restart, as last reported.
    waiting: Option<String>,
}

impl Follower {
    /// Opens the socket. The caller has locked the home, and has remembered the flags.
    pub(crate) fn new(home: &Path, args: &JoinArgs, rows: Vec<Row>) -> Result<Self, CliError> {
        let socket = home.join(SOCKET);
        // Only a killed node leaves one, and `bind` reports other causes.
        let _ = fs::remove_file(&socket);
        let listener = UnixListener::bind(&socket).map_err(CliError::io(&socket))?;
        let engine = args.engine.filter(|_| is_set(ENGINE_VARIABLE));
        let mut flags =
            JoinArgs { engine, idle_exit: args.idle_exit_of_one_start(), ..JoinArgs::default() };
        flags.owner.guest_priority = args.owner.guest_priority.filter(|_| is_set(PRIORITY));
        let mut in_use = InUse::default();
        in_use.record(rows);
        Ok(Self { home: home.to_owned(), listener, flags, in_use, waiting: None })
    }

    /// Follows the files until it is dropped. `report` receives the lines for the log.
    pub(crate) async fn serve(mut self, node: Node, report: impl Fn(&str) + Sync) {
        let (mut seen, mut applied) = (file_version(), None);
        loop {
            let accepted = accept_with_retry(|| self.listener.accept());
            let stream = tokio::time::timeout(LOOK_EVERY, accepted).await.ok();
            let version = file_version();
            // An editor empties or removes the file for a moment, which must not lift the limits.
            let is_edited = std::mem::replace(&mut seen, version) == version
                && std::mem::replace(&mut applied, version) != version;
            if !is_edited && stream.is_none() {
                continue;
            }
            let outcome = self.apply(&node, is_edited, &report).await;
            let problem = outcome.err().map(|error| error.to_string());
            if let Some(text) = problem.as_ref().filter(|_| problem != self.in_use.problem) {
                report(&format!("warning: the node keeps its limits: {text}"));
            }
            self.in_use.problem = problem;
            if let Some(mut stream) = stream {
                let answer = serde_json::to_vec(&self.in_use).unwrap_or_default();
                // The answer fits into the buffer of the socket. The command may have ended.
                let _ = stream.write_all(&answer).await;
            }
        }
    }

    async fn apply(
        &mut self,
        node: &Node,
        is_edited: bool,
        report: &impl Fn(&str),
    ) -> Result<(), CliError> {
        let config = Config::of_home()?.with_choices(&self.flags)?;
        let settings = JoinSettings::of(&config, &self.flags);
        settings.check_hours()?;
        if is_edited {
            // Drops the flags that the edit replaces. After a failure, they return only if the edit is undone.
            let _ = config.remember(&settings, &self.home);
        }
        let mut rows = node_rows(&config, &settings);
        rows.retain(|row| self.in_use.other_than(row).is_some());
        let (limits, others): (Vec<_>, Vec<_>) = rows.into_iter().partition(Row::is_limit);
        if let Some(text) = listed(&limits) {
            let (options, quota_bytes) = (settings.node(), store(&config, None).quota_bytes.value);
            let set = node.set_limits(&options, quota_bytes).await;
            set.map_err(|error| CliError::new(exit::UNAVAILABLE, error))?;
            if limits.iter().any(|row| row.key == "join.hours")
                && let Some(warning) = settings.warning_of_hours()
            {
                report(&warning);
            }
            self.in_use.record(limits);
            report(&format!("the node now uses {text}"));
        }
        let waiting = listed(&others);
        if let Some(text) = waiting.as_ref().filter(|_| waiting != self.waiting) {
            report(&format!("only a restart applies {text}: {RESTART}"));
        }
        self.waiting = waiting;
        Ok(())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // A socket without a listener does no harm.
        let _ = fs::remove_file(self.home.join(SOCKET));
    }
}

/// Returns a value that changes with the configuration file.
fn file_version() -> Option<(u64, i64, i64)> {
    let found = fs::metadata(home::config_file().ok()?).ok()?;
    Some((found.ino(), found.ctime(), found.ctime_nsec()))
}
