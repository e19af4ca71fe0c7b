//! The directory of a job whose paths are mapped: its root, the mapper, and the reports of that.

use std::fs;
use std::io::{self, Read};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use mesh_protocol::limits;
use mesh_store::OBJECT_MTIME_S;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use rustix::io::Errno;

use super::names::{
    CALL_COUNT, CALLS, DECLINED, LIBRARY, LOOKUPS, ROOT, STARTED, STARTING, STARTS,
};
use super::questions::Questions;
use super::{calls, links};
use crate::engine::entries;
use crate::engine::init::{Walls, lookups};
use crate::engine::ipc::{EntrySpec, SandboxSpec, Step, StepError};
use crate::engine::merged::{self, COPY_BYTES_MAX, Item, Merged, PARENT, Unprotected};

#[cfg(target_arch = "x86_64")]
const MAPPER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/mapper.so"));
#[cfg(not(target_arch = "x86_64"))]
const MAPPER: &[u8] = &[];

/// Maximum size of the file that counts the starts of programs.
const STARTS_BYTES_MAX: u64 = 64 << 20;

pub(super) struct JobDirectory {
    root: PathBuf,
    /// The directories that are read-only in a sandbox. The mapper protects them only if the file system keeps nanoseconds.
    read_only: Unprotected,
    /// A link among the inputs whose target is above the root.
    escape: Option<PathBuf>,
    /// The starts of programs, as far as they are not checked yet.
    starts: fs::File,
    questions: Questions,
    /// The log of lookups, which the program inherits.
    _lookups: Option<fs::File>,
}

/// Writes the mapper and its table to the store, and returns the path of the mapper.
pub(super) fn install_library() -> Result<PathBuf, StepError> {
    let (path, new) = (Path::new(PARENT).join(LIBRARY), path_of_own().with_extension("so"));
    // The loader would take the colon for the end of the path.
    if std::path::absolute(&path).is_ok_and(|it| it.to_string_lossy().contains([':', '\n'])) {
        return Err(Errno::INVAL).step("map paths in a store with a colon in its name");
    }
    let install =
        |to: &Path, bytes: &[u8]| fs::write(&new, bytes).and_then(|()| fs::rename(&new, to));
    let table = Vec::from_iter((0..CALL_COUNT as u32).map(calls::treatment_of));
    let written =
        install(&path, MAPPER).and_then(|()| install(&path.with_file_name(CALLS), &table));
    written.map(|()| path).step("write the mapper")
}

/// Returns the directory of the job whose init process this is.
pub(super) fn path_of_own() -> PathBuf {
    Path::new(PARENT).join(format!("m{}", std::process::id()))
}

impl JobDirectory {
    /// Creates the directory, and notes its root in the spec.
    pub(super) fn lay_out(
        spec: &mut SandboxSpec,
        small_files: BorrowedFd<'_>,
    ) -> Result<Self, StepError> {
        let merged = Merged::of(spec).step("read the trees")?;
        let directory = std::path::absolute(path_of_own()).step("find the store")?;
        let create = || {
            if directory.exists() {
                merged::wipe(&directory)?;
            }
            fs::create_dir(&directory)?;
            for name in [LIBRARY, CALLS] {
                symlink(format!("../{name}"), directory.join(name))?;
            }
            fs::File::create_new(directory.join(STARTS))
        };
        let starts = create().step("create the directory of the job")?;
        let log = lookups::is_wanted(spec).then(|| fs::File::create_new(directory.join(LOOKUPS)));
        let log = log.transpose().step("create the log of lookups")?;
        log.iter().try_for_each(|log| lookups::pass_on(log, spec))?;
        let root = directory.join(ROOT);
        spec.root = root.display().to_string();
        let (mut escape, mut directories) = (None, Vec::new());
        // The mapper answers for `/proc`.
        for (path, item) in
            merged.items.iter().filter(|(path, _)| path.parent() != Some("proc".as_ref()))
        {
            let (full, is_writable) =
                (spec.place_of(&format!("/{}", path.display())), merged.is_writable(path));
            let entry = match item {
                Item::New(EntrySpec::Symlink(target)) => {
                    let is_directory =
                        |it: &Path| merged.items.get(it).is_some_and(Item::is_directory);
                    if links::may_escape(path, target.as_ref(), is_directory) {
                        escape = Some(path.clone());
                    }
                    &EntrySpec::Symlink(match path.parent() == Some("dev".as_ref()) {
                        true => Path::new("/dev").join(target).display().to_string(),
                        false if target.starts_with('/') => spec.place_of(target),
                        false => target.clone(),
                    })
                }
                Item::New(entry) => entry,
                Item::Linked(source) => {
                    let found = || fs::metadata(source).step_at("read", &full);
                    let is_copied = is_writable && found()?.len() <= COPY_BYTES_MAX;
                    // A file may have too many links.
                    if !is_copied && fs::hard_link(source, &full).is_ok() {
                        continue;
                    }
                    &EntrySpec::Stored {
                        mode: found()?.permissions().mode(),
                        path: source.display().to_string(),
                    }
                }
            };
            entries::create(&full, entry, small_files, ".")?;
            directories.extend(item.is_directory().then_some((full, is_writable)));
        }
        // Only now, because creating an entry changes the time of its directory.
        for (full, is_writable) in &directories {
            // By the nanosecond, the mapper knows those that are read-only.
            let time = Timespec { tv_sec: OBJECT_MTIME_S, tv_nsec: (!is_writable).into() };
            let times = Timestamps {
                last_access: Timespec { tv_nsec: 0, ..time },
                last_modification: time,
            };
            rustix::fs::utimensat(CWD, full, &times, AtFlags::empty())
                .step_at("set the times of", full)?;
        }
        let read_only = directories.iter().filter(|(_, is_writable)| !is_writable);
        let read_only = Unprotected::of(read_only.map(|(full, _)| (full.into(), full.into())));
        let stored = merged.items.into_iter().filter_map(|(path, item)| match item {
            Item::Linked(source) => Some((path, source)),
            Item::New(_) => None,
        });
        let questions = Questions::listen(&root, stored.collect()).step("listen to the mapper")?;
        Ok(Self { root, read_only, escape, starts, questions, _lookups: log })
    }

    /// Fails with what the job has done, if its result may not be that of a sandbox.
    pub(super) fn examine(&mut self) -> Result<(), String> {
        if let Some(link) = &self.escape {
            return Err(format!("has a link that may lead out of its root: /{}", link.display()));
        }
        if let Ok(what) = fs::read_link(self.root.with_file_name(DECLINED)) {
            return Err(what.display().to_string());
        }
        let mut marks = Vec::new();
        let read = (&self.starts).take(STARTS_BYTES_MAX).read_to_end(&mut marks);
        if !read.is_ok_and(|bytes| (bytes as u64) < STARTS_BYTES_MAX) {
            return Err("starts too many programs".to_owned());
        }
        let count = |mark| memchr::memchr_iter(mark, &marks).count();
        let shown = |path: &Path| Path::new("/").join(path.trim_prefix(&self.root));
        if count(STARTING) != count(STARTED) {
            return Err(
                "ends a program while that starts, or has a loader that refuses the mapper"
                    .to_owned(),
            );
        }
        match self.read_only.changed() {
            Some(path) => Err(format!("changes {}, which is read-only", shown(path).display())),
            None => Ok(()),
        }
    }

    /// Gives the links in the outputs the targets that the job has chosen. Fails if an output is not in the root.
    fn release(&self, spec: &SandboxSpec) -> Result<(), String> {
        let places =
            || spec.outputs.iter().filter_map(|it| fs::canonicalize(spec.place_of(it)).ok());
        let directories =
            Vec::from_iter(places().filter(|it| it.starts_with(&self.root) && it.is_dir()));
        let restored =
            directories.iter().try_for_each(|it| self.restore_links(it, limits::TREE_DEPTH));
        let is_outside = places().any(|it| !it.starts_with(&self.root));
        match restored.is_err() || is_outside {
            true => Err("has an output behind a link, or in a closed directory".to_owned()),
            false => Ok(()),
        }
    }

    fn restore_links(&self, directory: &Path, depth: usize) -> io::Result<()> {
        let mode = fs::metadata(directory)?.permissions().mode();
        if mode & 0o700 != 0o700 {
            fs::set_permissions(directory, fs::Permissions::from_mode(mode | 0o700))?;
        }
        for entry in fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()? {
            let (path, kind) = (entry.path(), entry.file_type()?);
            if kind.is_dir() && depth > 0 {
                self.restore_links(&path, depth - 1)?;
            } else if kind.is_symlink()
                && let Some(target) = fs::read_link(&path)?.to_str()
                && let Some(target) = target.strip_prefix(&*self.root.to_string_lossy())
            {
                fs::remove_file(&path).and_then(|()| symlink(target, &path))?;
            }
        }
        Ok(())
    }
}

impl Walls for JobDirectory {
    fn sources(&self, is_frozen: bool) -> Vec<&OwnedFd> {
        // A stopped process would not finish its question.
        Vec::from_iter((!is_frozen).then_some(&self.questions.listener))
    }

    fn serve(&mut self, [question, _]: [bool; 2]) -> Result<(), String> {
        if question { self.questions.answer() } else { Ok(()) }
    }

    fn check(&mut self, spec: &SandboxSpec, has_ended: bool) -> Result<(), String> {
        self.examine()?;
        if has_ended { self.release(spec) } else { Ok(()) }
    }
}
