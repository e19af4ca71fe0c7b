//! Follows the data of [restricted projects and private files](mesh_store::privacy) through the processes of a command.
//!
//! A process that has read such a file passes its owners to the files that it writes, and to its descendants. If its
//! output is a pipe, as in `$(cat key)` and `cat key | tr a b > copy`, it also passes them to its parent.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;
use mesh_store::privacy::{Inquiry, Owners, PROJECT_FILE, Privacy, is_of_system, is_tool_state};
use mesh_watch::process::ancestors::{ancestors, process_of, program_of};
use mesh_watch::{Change, Pid, SystemCall};

use super::secrets::{SecretUsers, mark_copies};
use crate::os::paths::absolute;

/// Programs, and the endings of the paths in which they keep only their own bookkeeping or login. Neither decides what they write.
const OWN_FILES: [(&str, &[&str]); 4] = [
    ("git", &[".git", ".git/config", "FETCH_HEAD", ".gitconfig", "git/config"]),
    ("cargo", &[".git/config", ".gitconfig", "git/config", ".cargo/credentials.toml"]),
    ("ninja", &[".ninja_log", ".ninja_deps"]),
    ("node", &[".npmrc"]),
];

/// Number of writers from which those that have ended are forgotten.
const WRITERS_MAX: usize = 4096;

/// The restricted owners of what the processes of one command have read.
#[derive(Debug)]
pub struct Flows {
    privacy: Privacy,
    inquiry: Inquiry,
    /// Owners of all processes.
    common: Owners,
    readers: BTreeMap<Pid, Owners>,
    /// Files that each thread has opened for writing.
    written: BTreeMap<Pid, BTreeSet<PathBuf>>,
    /// Those of threads that have ended.
    left: BTreeSet<PathBuf>,
    /// Files that got a mark.
    marked: BTreeSet<PathBuf>,
    secrets: SecretUsers,
}

impl Flows {
    /// Begins to follow a command that has data of these owners from its start.
    pub fn new(privacy: &Privacy, mut inquiry: Inquiry, common: Owners) -> Self {
        let common = inquiry.restricted(common);
        privacy.note_use(&common);
        let (readers, written, left, marked) = Default::default();
        Self {
            privacy: privacy.clone(),
            inquiry,
            common,
            readers,
            written,
            left,
            marked,
            secrets: SecretUsers::new(),
        }
    }

    /// Records a call that a thread is about to make.
    pub fn call(&mut self, pid: Pid, call: &SystemCall) {
        match call {
            SystemCall::Open { path, flags } => {
                self.secrets.open(pid).into_iter().for_each(|it| self.receive(pid, &it));
                let has = |flag: i32| flags & flag as u64 != 0;
                if has(libc::O_PATH | libc::O_DIRECTORY) {
                    return;
                }
                if !has(libc::O_WRONLY | libc::O_TRUNC) {
                    self.read(pid, path);
                } else if !has(libc::O_TRUNC) {
                    self.keep_content(path);
                }
                if has(libc::O_WRONLY | libc::O_RDWR) {
                    self.write(pid, path);
                }
            }
            SystemCall::Execute { path, .. } => {
                self.secrets.execute(pid);
                // Arguments and variables may have the data. The program of mesh itself is no input of its work.
                let owners = self.of_process(pid);
                self.read(pid, path);
                if !owners.is_empty()
                    && (path.ends_with("mesh") || Inode::at(path) == Inode::at("/proc/self/exe"))
                {
                    self.privacy.mark_process(process_of(pid), &owners);
                }
            }
            SystemCall::Change(
                Change::Move(from, to) | Change::MoveWithFlags(from, to) | Change::Link(from, to),
            ) => {
                // A file of `O_TMPFILE` gets its first name in this way.
                self.write(pid, to);
                if absolute(to).is_some_and(|it| takes_marks(&it)) && from.exists() {
                    let owners = self.of_process(pid);
                    self.inquiry.mark_moved(from, to, &owners);
                }
                if !from.is_file() {
                    self.inquiry.renew();
                }
            }
            SystemCall::Change(Change::Make(_)) => self.inquiry.renew(),
            _ => {}
        }
    }

    /// Records that a thread reads a file.
    pub fn read(&mut self, pid: Pid, path: &Path) {
        if !is_of_system(path) && path.is_file() {
            let owners = self.inquiry.of_path(absolute(path).as_deref().unwrap_or(path));
            let owners = self.inquiry.restricted(owners);
            if self.common.clone().add(&owners) && !reads_only_dependencies(pid, path) {
                self.receive(pid, &if is_own_file(pid, path) { owners.projects() } else { owners });
            }
        }
    }

    /// Searches the files that an ended command has written for secrets.
    pub(super) fn finish(&mut self) {
        let written = BTreeSet::from_iter(self.written.values().flatten().chain(&self.left));
        mark_copies(&mut self.inquiry, written.into_iter().map(PathBuf::as_path));
    }

    /// Keeps a private file private, although a process is about to add to it.
    fn keep_content(&mut self, path: &Path) {
        if let Some(path) = absolute(path).filter(|it| it.is_file() && takes_marks(it)) {
            let owners = self.inquiry.of_path(&path);
            let owners = self.inquiry.restricted(owners);
            self.mark(&path, &owners);
        }
    }

    fn write(&mut self, pid: Pid, path: &Path) {
        let Some(path) = absolute(path).filter(|it| takes_marks(it)) else { return };
        self.mark(&path, &self.of_process(pid));
        if path.ends_with(PROJECT_FILE) || path.ends_with(".gitignore") {
            self.inquiry.renew();
        }
        if self.written.len() > WRITERS_MAX {
            self.forget_ended();
        }
        self.written.entry(pid).or_default().insert(path);
    }

    fn mark(&mut self, file: &Path, owners: &Owners) {
        self.inquiry.mark(file, owners);
        self.marked.extend((!owners.is_empty()).then(|| file.to_owned()));
    }

    fn forget_ended(&mut self) {
        let ended =
            self.written.extract_if(.., |pid, _| !Path::new(&format!("/proc/{pid}")).exists());
        self.left.extend(ended.flat_map(|(_, files)| files));
    }

    /// Returns the owners of the data that a thread may have.
    pub fn of_process(&self, pid: Pid) -> Owners {
        let mut owners = self.common.clone();
        if !self.readers.is_empty() {
            let line = ancestors(pid).take_while(|it| *it != std::process::id());
            let known = line.chain([process_of(pid)]).filter_map(|it| self.readers.get(&it));
            known.for_each(|it| _ = owners.add(it));
        }
        owners
    }

    /// Records that a thread gets data of restricted owners.
    pub fn receive(&mut self, pid: Pid, owners: &Owners) {
        if !self.common.clone().add(owners) || !self.readers.entry(pid).or_default().add(owners) {
            return;
        }
        self.privacy.note_use(owners);
        let mut reached = vec![process_of(pid)];
        let mut above = Vec::from_iter(ancestors(pid));
        match above.iter().position(|it| *it == std::process::id()) {
            Some(own) => above.truncate(own),
            // A single call of a tool. Its id will soon be that of another one.
            None => {
                self.readers.remove(&pid);
                return open_files(pid).iter().for_each(|it| self.mark(it, owners));
            }
        }
        let shown = above.last().and_then(|top| output_pipe(*top));
        for parent in above {
            let pipe = reached.last().and_then(|it| output_pipe(*it));
            // Ninja only prints what it collects.
            if pipe.is_none() || pipe == shown || program_of(parent).is_some_and(|it| it == "ninja")
            {
                break;
            }
            reached.push(parent);
        }
        reached.retain(|it| self.readers.entry(*it).or_default().add(owners) || *it == pid);
        // The end of a pipeline may have opened its file already.
        self.forget_ended();
        let is_reached = |writer: Pid| ancestors(writer).any(|it| reached.contains(&it));
        let earlier =
            self.written.iter().filter(|it| is_reached(*it.0)).flat_map(|it| it.1).cloned();
        for file in Vec::from_iter(earlier.chain(reached.iter().flat_map(|it| open_files(*it)))) {
            self.mark(&file, owners);
        }
    }
}

/// Removes the marks of temporary files.
impl Drop for Flows {
    fn drop(&mut self) {
        for file in self.marked.iter().filter(|it| !it.exists()) {
            self.inquiry.mark(file, &Owners::default());
        }
    }
}

/// Passes the owners of a command that mesh cannot watch, and those of the paths in its words, to the files that it may
/// write: those that its words name and that do not exist, and the outputs of compilers and archivers. Returns
/// the restricted ones.
pub fn mark_unwatched(
    inquiry: &mut Inquiry,
    directory: &Path,
    words: &[impl AsRef<OsStr>],
    mut owners: Owners,
) -> Owners {
    let words = Vec::from_iter(words.iter().map(|it| it.as_ref().to_string_lossy()));
    let parts =
        words.iter().flat_map(|it| it.split([' ', '=', ',', '@', '<', '>', ';']).chain([&**it]));
    let parts = parts.filter_map(|it| it.get(if it.starts_with('-') { 2 } else { 0 }..));
    let paths = BTreeSet::from_iter(parts.filter(|it| !it.is_empty()).map(|it| directory.join(it)));
    owners.add(&inquiry.of_work_in(directory, None));
    paths.iter().filter(|it| it.exists()).for_each(|it| _ = owners.add(&inquiry.of_path(it)));
    let owners = inquiry.restricted(owners);
    let named = words.iter().zip(words.iter().skip(1).map(Some).chain([None]));
    let named = named.filter_map(|(word, next)| match &**word {
        "-o" | "-MF" | "--out-dir" => next.map(|it| &**it),
        word => word.strip_prefix("--out-dir=").or_else(|| word.strip_prefix("-o")),
    });
    let mut outputs = Vec::from_iter(named.map(|it| directory.join(it)));
    if outputs.is_empty() {
        outputs.push(directory.join("a.out"));
        for path in paths.iter().filter(|it| it.is_file()) {
            let near = directory.join(path.file_name().unwrap_or_default());
            outputs.extend(["o", "s", "d"].map(|ending| near.with_extension(ending)));
            outputs.extend(path.extension().filter(|it| *it == "a").map(|_| path.clone()));
        }
    }
    let is_new = |path: &PathBuf| {
        path.metadata().is_err_and(|it| it.kind() == std::io::ErrorKind::NotFound)
            && path.parent().is_some_and(Path::is_dir)
    };
    let outputs = outputs.into_iter().filter(|it| takes_marks(it));
    outputs.chain(paths.into_iter().filter(is_new)).for_each(|it| inquiry.mark(&it, &owners));
    owners
}

/// Returns true if make or Ninja reads a dependency file that has no variable, function or recipe. That only decides which
/// steps run, so the free ones stay free.
fn reads_only_dependencies(pid: Pid, path: &Path) -> bool {
    const BYTES_MAX: u64 = 4 << 20;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    [".d", ".Po", ".Plo", ".dep", "depend", "depend.make"].iter().any(|it| name.ends_with(it))
        && program_of(pid)
            .is_some_and(|it| ["make", "gmake", "ninja"].iter().any(|name| it == *name))
        && mesh_store::files::read(path, BYTES_MAX).is_ok_and(|text| {
            !text.iter().any(|it| b"=$;\t".contains(it))
                && !text.windows(7).any(|it| it == b"define ")
        })
}

fn is_own_file(pid: Pid, path: &Path) -> bool {
    let Some(program) = program_of(pid) else { return false };
    OWN_FILES.iter().any(|(name, all)| program == *name && all.iter().any(|it| path.ends_with(it)))
}

/// Returns false for devices, and for the state that tools keep for all projects.
pub(crate) fn takes_marks(path: &Path) -> bool {
    // With marks there, one private build would restrict all later ones.
    !is_tool_state(path)
        && !path.starts_with("/proc")
        // Python uses such a file only together with its source.
        && !path.parent().is_some_and(|it| it.ends_with("__pycache__"))
        && path.metadata().ok().is_none_or(|it| it.is_file() || it.is_dir())
}

/// Returns the standard output of a process, if another one reads it.
fn output_pipe(pid: Pid) -> Option<Inode> {
    let found = std::fs::metadata(format!("/proc/{pid}/fd/1")).ok()?;
    (found.file_type().is_fifo() || found.file_type().is_socket()).then(|| Inode::of(&found))
}

/// Returns the files that a process has open for writing, which the modes of its links show (proc_pid_fd(5)).
fn open_files(pid: Pid) -> Vec<PathBuf> {
    let all = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let written = all.filter(|it| it.metadata().is_ok_and(|it| it.mode() & libc::S_IWUSR != 0));
    let files = written.filter_map(|it| it.path().read_link().ok());
    files.filter(|it| it.is_absolute() && it.is_file() && takes_marks(it)).collect()
}
