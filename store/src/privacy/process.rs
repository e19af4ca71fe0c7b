//! Facts about this process, which runs one command of one user.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, OnceLock};

use mesh_protocol::disclosure::{Audience, Restriction, Rule};
use mesh_protocol::name::Digest;
use parking_lot::Mutex;

/// Returns the restriction in a file of settings, or `None` if the file is invalid.
pub type SettingsReader = fn(&Path) -> Option<Restriction>;

static READER: OnceLock<SettingsReader> = OnceLock::new();
pub(super) static OBEYED: OnceLock<(Restriction, Audience)> = OnceLock::new();
pub(super) static ABSORBED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
static RULE: Mutex<Option<Arc<Rule>>> = Mutex::new(None);

/// Sets the reader of settings. A program without one knows no restrictions.
pub fn read_settings_with(reader: SettingsReader) {
    READER.get_or_init(|| reader);
}

pub(super) fn read(file: &Path) -> Option<Restriction> {
    READER.get().map_or_else(|| Some(Restriction::default()), |read| read(file))
}

/// Declares the restriction that the settings of this process apply to all its work, and its workers. Work with any
/// further restriction stays on this machine. Only the first call counts.
pub fn obey(restriction: Restriction, audience: Audience) {
    OBEYED.get_or_init(|| (restriction, audience));
}

/// Declares the rule for the variables of this process. The last call counts.
pub fn set_rule(rule: Rule) {
    *RULE.lock() = Some(Arc::new(rule));
}

/// Returns that rule.
pub fn rule() -> Option<Arc<Rule>> {
    RULE.lock().clone()
}

/// Returns true if this process works in or below a directory.
pub(super) fn works_in(directory: &Path) -> bool {
    static CURRENT: LazyLock<PathBuf> =
        LazyLock::new(|| std::env::current_dir().unwrap_or_default());
    let is_inside = |it: &PathBuf| it.canonicalize().is_ok_and(|it| it.starts_with(directory));
    CURRENT.starts_with(directory) || ABSORBED.lock().iter().any(|it| it.is_dir() && is_inside(it))
}

/// Makes a path an input of all later work of this process, as a list of items is.
pub fn absorb(path: &Path) {
    ABSORBED.lock().extend(std::path::absolute(path));
}

/// Returns the name for the mark of a process. With its start time, no later one has it.
pub(super) fn name_of(pid: u32) -> Option<Digest> {
    const START: usize = 22;
    Some(Digest::of(format!("process {pid} {}", field_of(pid, START)?).as_bytes()))
}

/// Returns the same for the parent of a process.
pub(super) fn name_of_parent(pid: u32) -> Option<Digest> {
    const PARENT: usize = 4;
    name_of(field_of(pid, PARENT)?.parse().ok()?)
}

/// Returns a field of proc_pid_stat(5) from the third on.
fn field_of(pid: u32, number: usize) -> Option<String> {
    let status = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let status = String::from_utf8_lossy(&status);
    Some(status.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.to_owned())
}
