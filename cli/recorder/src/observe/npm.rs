//! Calls that npm makes in each start, and that reach no result. Its scripts run in other processes.

use std::path::Path;

use mesh_watch::{Change, Pid, SystemCall};

use crate::os::paths::absolute;

/// Directory in the cache of npm. Each start adds a log with the time in its name, and removes the oldest.
const LOGS: &str = "_logs";

/// Returns true if npm lists the network interfaces, to check its setting `local-address`.
pub(super) fn checks_address(pid: Pid, call: &SystemCall) -> bool {
    matches!(call, SystemCall::Open { path, .. } if path == Path::new("/sys/class/net"))
        && is_npm(pid)
}

/// Returns true if npm keeps its logs.
pub(super) fn keeps_logs(pid: Pid, call: &SystemCall) -> bool {
    let is_log = |path: &Path| path.ancestors().take(2).any(|it| it.ends_with(LOGS));
    let is_about_logs = match call {
        SystemCall::Open { path, .. }
        | SystemCall::Stat(path)
        | SystemCall::Change(Change::Make(path) | Change::Remove(path)) => is_log(path),
        SystemCall::List { path, .. } => absolute(path).is_some_and(|it| it.ends_with(LOGS)),
        _ => false,
    };
    is_about_logs && is_npm(pid)
}

/// npm replaces its arguments by a title, such as `npm run build`, which all its threads share.
fn is_npm(thread: Pid) -> bool {
    let words = std::fs::read(format!("/proc/{thread}/cmdline")).unwrap_or_default();
    words.split(|it| matches!(it, 0 | b' ')).next() == Some(b"npm")
}
