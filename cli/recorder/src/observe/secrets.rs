//! Finds the processes that use a secret variable, so that what they write stays on this machine in any encoding.
//!
//! To read a variable needs no system call. A process counts if its arguments have the value, if these, its script or a
//! program of the project ask for the name, or if it lists all variables.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use memchr::memmem::find;
use mesh_frontend::Inode;
use mesh_protocol::disclosure::is_of_session;
use mesh_store::files;
use mesh_store::privacy::{self, Inquiry, Owners};
use mesh_watch::Pid;

use crate::model::system::is_installed;
use crate::model::text::has_word;
use crate::programs::kinds::is_shell;

/// Beginnings of the names of interpreters other than shells.
const INTERPRETERS: [&str; 5] = ["lua", "node", "perl", "python", "ruby"];

/// Maximum size of a searched script or program. Generators and build scripts are smaller.
const SEARCHED_BYTES_MAX: u64 = 32 << 20;

/// The secrets of this process, and the processes of one command that have not been looked at.
#[derive(Debug, Default)]
pub(super) struct SecretUsers {
    names: Vec<String>,
    /// Values, each with its name.
    values: Vec<(String, String)>,
    project: PathBuf,
    started: BTreeSet<Pid>,
}

impl SecretUsers {
    pub(super) fn new() -> Self {
        let Some(rule) = privacy::rule() else { return Self::default() };
        let secrets = rule.inherited.iter().flatten().filter(|(name, it)| rule.is_secret(name, it));
        let names = secrets.filter_map(|it| it.0.to_str()).filter(|it| !is_of_session(it));
        let values = rule.secrets([]).0.into_iter().map(|(it, name)| (it.into(), name.into()));
        Self {
            names: names.map(str::to_owned).collect(),
            values: values.collect(),
            project: std::env::current_dir().unwrap_or_default(),
            started: BTreeSet::new(),
        }
    }

    /// Records that a process is about to execute a program, which may still be a placeholder.
    pub(super) fn execute(&mut self, pid: Pid) {
        self.started.extend((!self.names.is_empty()).then_some(pid));
    }

    /// Returns the secrets that a process uses, when it opens its first file.
    pub(super) fn open(&mut self, pid: Pid) -> Option<Owners> {
        self.started.take(&pid)?;
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let words = Vec::from_iter(line.split(|it| *it == 0));
        let program = std::fs::read_link(format!("/proc/{pid}/exe")).ok()?;
        let name = program.file_name()?.to_string_lossy();
        let code = if is_shell(&name) || INTERPRETERS.iter().any(|it| name.starts_with(it)) {
            let script = words.iter().skip(1).find(|it| !it.starts_with(b"-"));
            script.map(|it| Path::new(&format!("/proc/{pid}/cwd")).join(OsStr::from_bytes(it)))
        } else {
            let is_own = Inode::at(&program) == Inode::at("/proc/self/exe");
            (program.starts_with(&self.project) && !is_own).then(|| program.clone())
        };
        let code = code.and_then(|it| it.canonicalize().ok()).filter(|it| !is_installed(it));
        let code =
            code.and_then(|it| files::read(&it, SEARCHED_BYTES_MAX).ok()).unwrap_or_default();
        let lists_all = ["env", "printenv"].contains(&&*name)
            && words.iter().skip(1).all(|it| matches!(*it, b"" | b"-0" | b"--null"));
        let is_read = |it: &&String| {
            lists_all
                || name == "printenv" && words.contains(&it.as_bytes())
                || asks_for(&line, it)
                || asks_for(&code, it)
        };
        let copied =
            self.values.iter().filter(|(value, _)| find(&line, value.as_bytes()).is_some());
        let mut owners = Owners::default();
        for name in self.names.iter().filter(is_read).chain(copied.map(|it| &it.1)) {
            owners.add(&Owners::of_variable(name));
        }
        Some(owners).filter(|it| !it.is_empty())
    }
}

/// Marks those of the files of a command that contain a secret, which a later call may not have among its variables.
pub(crate) fn mark_copies<'a>(inquiry: &mut Inquiry, files: impl Iterator<Item = &'a Path>) {
    let Some(rule) = privacy::rule() else { return };
    let secrets = rule.secrets([]).0;
    for file in files.take_while(|_| !secrets.is_empty()) {
        let content = files::read(file, SEARCHED_BYTES_MAX).unwrap_or_default();
        for (_, name) in
            secrets.iter().filter(|(value, _)| find(&content, value.as_bytes()).is_some())
        {
            inquiry.mark(file, &Owners::of_variable(name));
        }
    }
}

/// Returns true if code may look a variable up.
fn asks_for(code: &[u8], name: &str) -> bool {
    let has = |text: String| find(code, text.as_bytes()).is_some();
    if !has(name.to_owned()) {
        return false;
    }
    if code.starts_with(b"\x7fELF") {
        return name.contains('_') || has(format!("\0{name}\0"));
    }
    // A script such as libtool has a `VERSION` of its own.
    let is_own =
        has(format!("\n{name}=")) && !["$", "\"$"].iter().any(|it| has(format!("\n{name}={it}")));
    let starts = ["$", "{", "\"", "'", "env.", "printenv "];
    !is_own && starts.iter().any(|it| has_word(code, &format!("{it}{name}")))
}
