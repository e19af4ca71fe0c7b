//! The journal of an undo log: a file of records that outlives a killed build.
//!
//! Each build has one file, and locks it while it runs. A record consists of fields that each end
//! in a zero byte, and of an empty field. It need not survive a power failure, so it is not synced.
//! [`clean`] undoes what a dead build had not finished. The [`super::cleanup_process`] runs it at
//! once, or else the next build does.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use mesh_frontend::Inode;
use mesh_store::files;
use mesh_watch::Pid;
use mesh_watch::process::is_alive;
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};

use super::conflicts::{self, KeptFiles};
use super::ledger::{FileState, Freedom, Note, Occupant, Writer};
use super::restoration::Setting;
use super::{backup, restore};

static NUMBER: AtomicU32 = AtomicU32::new(0);

/// Number of a step in one pass, in the order of the answers.
pub(crate) type StepNumber = u64;

/// The latest step of each recipe that has not ended, with the shell that runs the recipe.
pub(crate) type OpenRecipes = BTreeMap<StepNumber, Pid>;

/// The journal of one build.
#[derive(Debug)]
pub(crate) struct Journal {
    file: File,
    path: PathBuf,
    /// Time of the last checkpoint.
    began: Mutex<Option<SystemTime>>,
}

/// An intended change, with everything that undoes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Record {
    /// A step will be answered. `open`: the latest steps of recipes that have not ended.
    Step { step: StepNumber, open: OpenRecipes },
    /// A step has finished.
    Finished(StepNumber),
    /// A directory for kept files will be created.
    BackupDirectory(PathBuf),
    /// A step or a program of the build will create something at this path, where nothing exists.
    Absent { path: PathBuf, step: Option<StepNumber> },
    /// The file at this path, which is kept in `backup`, will be removed or replaced.
    Entry { path: PathBuf, backup: PathBuf, inode: Inode, step: Option<StepNumber> },
    /// `make` itself will remove this file, the target of an interrupted recipe.
    CleanedUp { path: PathBuf, inode: Inode },
    /// This directory may be removed.
    Directory { path: PathBuf, attributes: Attributes },
    /// Something in this directory will be created or removed.
    Times { path: PathBuf, attributes: Attributes },
    /// This file will be moved to another name.
    Moved { from: PathBuf, to: PathBuf, inode: Inode },
    /// The file at this path will be moved. The copy serves if it cannot return.
    Spare { path: PathBuf, copy: PathBuf, inode: Inode },
    /// The file at this path will be written to. Its content is in the copy.
    Content { path: PathBuf, copy: PathBuf, attributes: Attributes },
    /// Permissions or times at this path will change.
    Attributes { path: PathBuf, attributes: Attributes },
    /// A placeholder of another build will be filled.
    Filling { path: PathBuf, inode: Inode },
    /// That placeholder has its whole content.
    Filled { inode: Inode },
    /// A state in which the build leaves a path.
    Note(Note),
}

/// Permissions and times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attributes {
    pub(super) mode: u32,
    /// Seconds and nanoseconds of the last access.
    pub(super) accessed: (i64, i64),
    /// Seconds and nanoseconds of the last modification.
    pub(super) modified: (i64, i64),
}

impl Attributes {
    pub(super) fn of(found: &Metadata) -> Self {
        Self {
            mode: found.mode() & 0o7777,
            accessed: (found.atime(), found.atime_nsec()),
            modified: (found.mtime(), found.mtime_nsec()),
        }
    }

    fn text(self) -> String {
        let ((a, b), (c, d)) = (self.accessed, self.modified);
        format!("{:o} {a} {b} {c} {d}", self.mode)
    }

    fn parse(text: &str) -> Option<Self> {
        let (mode, times) = text.split_once(' ')?;
        let times: Vec<i64> = times.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
        let [a, b, c, d] = times[..] else { return None };
        let mode = u32::from_str_radix(mode, 8).ok()?;
        Some(Self { mode, accessed: (a, b), modified: (c, d) })
    }
}

impl Journal {
    /// Returns an unused path for a journal in this directory, which is created if it is missing.
    /// The cleanup process gets the path before the journal exists.
    pub(crate) fn new_path(directory: &Path) -> io::Result<PathBuf> {
        files::create_private_directory(directory)?;
        loop {
            // Names are not reused, because the cleanup process of an earlier pass may still look
            // for its journal.
            let number = NUMBER.fetch_add(1, Ordering::Relaxed);
            let path = directory.join(format!("{}.{number}", std::process::id()));
            if !fs::exists(&path)? {
                return Ok(path);
            }
        }
    }

    /// Creates a journal at this path.
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.append(true).create_new(true).mode(0o600).open(&path)?;
        flock(&file, FlockOperation::LockExclusive)?;
        Ok(Self { file, path, began: Mutex::default() })
    }

    /// Prepares an empty journal for another pass. Files from before are not new in that pass.
    pub(crate) fn begin_again(&self) {
        *self.began.lock() = Some(SystemTime::now());
    }

    /// Returns its path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Records that a placeholder of another build is about to be filled.
    pub(crate) fn filling(&self, inode: Inode, path: &Path) -> io::Result<()> {
        self.write(&Record::Filling { path: path.to_owned(), inode })
    }

    /// Records that the placeholder has its whole content.
    pub(crate) fn filled(&self, inode: Inode) -> io::Result<()> {
        self.write(&Record::Filled { inode })
    }

    pub(super) fn write(&self, record: &Record) -> io::Result<()> {
        (&self.file).write_all(&record.encode())
    }

    pub(super) fn write_all(&self, records: impl Iterator<Item = Record>) -> io::Result<()> {
        (&self.file).write_all(&Vec::from_iter(records.flat_map(|record| record.encode())))
    }

    /// Returns the circumstances of an undo by the build itself.
    pub(super) fn setting(&self) -> Setting {
        let setting = setting(&self.path, &self.file, false);
        Setting { began: self.began.lock().or(setting.began), ..setting }
    }

    pub(super) fn read(&self) -> io::Result<Vec<Record>> {
        Ok(Record::decode(&files::read(&self.path, u64::MAX)?))
    }

    /// Removes all records.
    pub(super) fn clear(&self) -> io::Result<()> {
        self.file.set_len(0)
    }

    /// Removes the journal, because nothing is left to clean up.
    pub(crate) fn finish(&self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut field = |field: &[u8]| {
            bytes.extend_from_slice(field);
            bytes.push(0);
        };
        let mut path = |kind: &[u8], paths: &[&Path], more: &[String]| {
            field(kind);
            paths.iter().for_each(|path| field(path.as_os_str().as_bytes()));
            more.iter().for_each(|more| field(more.as_bytes()));
        };
        match self {
            Self::Step { step, open } => {
                let open = open.iter().map(|(step, shell)| format!("{step}:{shell}"));
                let numbers = std::iter::once(step.to_string()).chain(open);
                path(b"step", &[], &numbers.collect::<Vec<_>>());
            }
            Self::Finished(step) => path(b"finished", &[], &[step.to_string()]),
            Self::BackupDirectory(directory) => path(b"aside", &[directory], &[]),
            Self::Absent { path: at, step } => path(b"absent", &[at], &[step_text(*step)]),
            Self::Entry { path: at, backup, inode, step } => {
                path(b"entry", &[at, backup], &[inode_text(*inode), step_text(*step)]);
            }
            Self::CleanedUp { path: at, inode } => {
                path(b"cleaned", &[at], &[inode_text(*inode)]);
            }
            Self::Directory { path: at, attributes } => {
                path(b"directory", &[at], &[attributes.text()]);
            }
            Self::Times { path: at, attributes } => path(b"times", &[at], &[attributes.text()]),
            Self::Moved { from, to, inode } => path(b"moved", &[from, to], &[inode_text(*inode)]),
            Self::Content { path: at, copy, attributes } => {
                path(b"content", &[at, copy], &[attributes.text()]);
            }
            Self::Attributes { path: at, attributes } => {
                path(b"attributes", &[at], &[attributes.text()]);
            }
            Self::Filling { path: at, inode } => path(b"filling", &[at], &[inode_text(*inode)]),
            Self::Filled { inode } => path(b"filled", &[], &[inode_text(*inode)]),
            Self::Spare { path: at, copy, inode } => {
                path(b"spare", &[at, copy], &[inode_text(*inode)]);
            }
            Self::Note(Note::Holds(at, occupant)) => path(b"holds", &[at], &[occupant.text()]),
            Self::Note(Note::MayHold(at, occupant)) => path(b"may hold", &[at], &[occupant.text()]),
            Self::Note(Note::Is(inode, state)) => {
                path(b"is", &[], &[inode_text(*inode), state.text()]);
            }
            Self::Note(Note::MayChange(inode, freedom)) => {
                path(b"may change", &[], &[inode_text(*inode), freedom.text().to_owned()]);
            }
            Self::Note(Note::Foreign(at, inode)) => {
                path(b"foreign", &[at], &Vec::from_iter(inode.map(inode_text)));
            }
        }
        bytes.push(0);
        bytes
    }

    /// Decodes all complete records. A build that died while it wrote the last one has not made
    /// that change.
    fn decode(bytes: &[u8]) -> Vec<Self> {
        let mut records = Vec::new();
        let mut fields = Vec::new();
        for field in bytes.split_inclusive(|byte| *byte == 0) {
            match field {
                [0] => {
                    records.extend(Self::of_fields(&fields));
                    fields.clear();
                }
                [field @ .., 0] => fields.push(field),
                _ => {}
            }
        }
        records
    }

    fn of_fields(fields: &[&[u8]]) -> Option<Self> {
        let (kind, fields) = fields.split_first()?;
        let path =
            |at: usize| Some(PathBuf::from(std::ffi::OsString::from_vec(fields.get(at)?.to_vec())));
        let text = |at: usize| std::str::from_utf8(fields.get(at)?).ok();
        let step = |at: usize| text(at)?.parse().ok();
        let attributes = |at: usize| Attributes::parse(text(at)?);
        let inode = |at: usize| parse_inode(text(at)?);
        let occupant = |at: usize| Occupant::parse(text(at)?);
        Some(match *kind {
            b"step" => {
                let recipe = |at: usize| {
                    let (step, shell) = text(at)?.split_once(':')?;
                    Some((step.parse().ok()?, shell.parse().ok()?))
                };
                Self::Step { step: step(0)?, open: (1..fields.len()).filter_map(recipe).collect() }
            }
            b"finished" => Self::Finished(step(0)?),
            b"aside" => Self::BackupDirectory(path(0)?),
            b"absent" => Self::Absent { path: path(0)?, step: step(1) },
            b"entry" => {
                Self::Entry { path: path(0)?, backup: path(1)?, inode: inode(2)?, step: step(3) }
            }
            b"cleaned" => Self::CleanedUp { path: path(0)?, inode: inode(1)? },
            b"directory" => Self::Directory { path: path(0)?, attributes: attributes(1)? },
            b"times" => Self::Times { path: path(0)?, attributes: attributes(1)? },
            b"content" => {
                Self::Content { path: path(0)?, copy: path(1)?, attributes: attributes(2)? }
            }
            b"moved" => Self::Moved { from: path(0)?, to: path(1)?, inode: inode(2)? },
            b"attributes" => Self::Attributes { path: path(0)?, attributes: attributes(1)? },
            b"filling" => Self::Filling { path: path(0)?, inode: inode(1)? },
            b"filled" => Self::Filled { inode: inode(0)? },
            b"spare" => Self::Spare { path: path(0)?, copy: path(1)?, inode: inode(2)? },
            b"holds" => Self::Note(Note::Holds(path(0)?, occupant(1)?)),
            b"may hold" => Self::Note(Note::MayHold(path(0)?, occupant(1)?)),
            b"is" => Self::Note(Note::Is(inode(0)?, FileState::parse(text(1)?)?)),
            b"may change" => Self::Note(Note::MayChange(inode(0)?, Freedom::parse(text(1)?)?)),
            b"foreign" => Self::Note(Note::Foreign(path(0)?, inode(1))),
            _ => return None,
        })
    }
}

impl FileState {
    fn text(&self) -> String {
        let Self { mode, length, modified: (seconds, nanoseconds), digest } = self;
        let digest = digest.map_or_else(|| "-".to_owned(), |digest| digest.to_string());
        format!("{mode:o} {length} {seconds} {nanoseconds} {digest}")
    }

    fn parse(text: &str) -> Option<Self> {
        let words = Vec::from_iter(text.split(' '));
        let [mode, length, seconds, nanoseconds, digest] = words[..] else { return None };
        Some(Self {
            mode: u32::from_str_radix(mode, 8).ok()?,
            length: length.parse().ok()?,
            modified: (seconds.parse().ok()?, nanoseconds.parse().ok()?),
            digest: digest.parse().ok(),
        })
    }
}

impl Occupant {
    fn text(self) -> String {
        match self {
            Self::Nothing => "nothing".to_owned(),
            Self::Special => "special".to_owned(),
            Self::New(writer) => Freedom::Content(writer).text().to_owned(),
            Self::Directory(mode) => format!("{mode:o}"),
            Self::File(inode) => inode_text(inode),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        match (text, Freedom::parse(text)) {
            ("nothing", _) => Some(Self::Nothing),
            ("special", _) => Some(Self::Special),
            (_, Some(Freedom::Content(writer))) => Some(Self::New(writer)),
            _ if text.contains(':') => parse_inode(text).map(Self::File),
            _ => u32::from_str_radix(text, 8).ok().map(Self::Directory),
        }
    }
}

impl Freedom {
    fn text(self) -> &'static str {
        match self {
            Self::Attributes => "attributes",
            Self::Content(Writer::Program) => "program",
            Self::Content(Writer::Step) => "step",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let all = [Self::Attributes, Self::Content(Writer::Program), Self::Content(Writer::Step)];
        all.into_iter().find(|freedom| freedom.text() == text)
    }
}

fn parse_inode(text: &str) -> Option<Inode> {
    let (device, number) = text.split_once(':')?;
    Some(Inode::of_parts(device.parse().ok()?, number.parse().ok()?))
}

fn setting(journal: &Path, file: &File, is_late: bool) -> Setting {
    let began = file.metadata().and_then(|found| found.created()).ok();
    Setting { kept: KeptFiles::of(journal), began, is_late }
}

fn step_text(step: Option<StepNumber>) -> String {
    step.map_or_else(|| "-".to_owned(), |step| step.to_string())
}

fn inode_text(inode: Inode) -> String {
    let (device, number) = inode.parts();
    format!("{device}:{number}")
}

/// Undoes what killed builds had not finished, if their cleanup processes were killed as well.
pub(crate) fn clean_all(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        match backup::journal_of(&path) {
            // Without a journal, the directory is left over.
            Some(journal) if !journal.exists() => backup::remove(&path),
            None if entry.file_type()?.is_file() => {
                clean(&path, FlockOperation::NonBlockingLockExclusive, None)?;
            }
            // It has a journal, or is the directory of a build's socket.
            _ => {}
        }
    }
    Ok(())
}

/// Returns the latest steps of the recipes that run now, according to the journal of a build that
/// has just died.
pub(crate) fn running_recipes(journal: &Path) -> BTreeSet<StepNumber> {
    let records = Record::decode(&files::read(journal, u64::MAX).unwrap_or_default());
    let last = records.into_iter().rev().find_map(|record| match record {
        Record::Step { open, .. } => Some(open),
        _ => None,
    });
    let open = last.unwrap_or_default().into_iter();
    open.filter(|(_, shell)| is_alive(*shell)).map(|(step, _)| step).collect()
}

/// Undoes what the build with this journal had not finished, once its lock is free. `running`: the
/// latest steps of recipes that had not ended when the build died. They are known only
/// right after that. The next build reports the conflicts.
pub(crate) fn clean(
    journal: &Path,
    lock: FlockOperation,
    running: Option<&BTreeSet<StepNumber>>,
) -> io::Result<()> {
    // NFS grants an exclusive lock only on a file that is open for writing.
    let mut file = match files::open(journal, OpenOptions::new().read(true).write(true)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    match flock(&file, lock) {
        Err(rustix::io::Errno::WOULDBLOCK) => return Ok(()),
        locked => locked?,
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let records = Record::decode(&bytes);
    let (to, setting) =
        (restore::RestorePoint::FirstUnfinished, setting(journal, &file, running.is_none()));
    let restored = restore::restore(&records, to, running, setting);
    // A second undo of the same records would take this one for the work of another program.
    file.set_len(0)?;
    let reported =
        conflicts::report_later(journal.parent().unwrap_or(journal), &restored.conflicts);
    for record in &records {
        if let Record::BackupDirectory(directory) = record {
            backup::remove(directory);
        }
    }
    match fs::remove_file(journal) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => reported,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_records_are_decoded_and_a_torn_one_is_left_out() {
        let attributes = Attributes { mode: 0o644, accessed: (1, 2), modified: (-3, 4) };
        let (path, backup) = (PathBuf::from("/a b\nc"), PathBuf::from("/backup/1"));
        let inode = Inode::of_parts(5, 6);
        let digest = Some(mesh_protocol::name::Digest::of(b"abc"));
        let state = FileState { mode: 0o100_644, length: 3, modified: (-1, 2), digest };
        let records = vec![
            Record::Note(Note::Holds(path.clone(), Occupant::Nothing)),
            Record::Note(Note::Holds(path.clone(), Occupant::Directory(0o40755))),
            Record::Note(Note::Holds(path.clone(), Occupant::File(inode))),
            Record::Note(Note::MayHold(path.clone(), Occupant::Special)),
            Record::Note(Note::MayHold(path.clone(), Occupant::New(Writer::Program))),
            Record::Note(Note::Is(inode, state)),
            Record::Note(Note::Is(inode, FileState { digest: None, ..state })),
            Record::Note(Note::MayChange(inode, Freedom::Attributes)),
            Record::Note(Note::MayChange(inode, Freedom::Content(Writer::Step))),
            Record::Note(Note::Foreign(path.clone(), Some(inode))),
            Record::Note(Note::Foreign(path.clone(), None)),
            Record::Spare { path: path.clone(), copy: backup.clone(), inode },
            Record::Step { step: 1, open: OpenRecipes::new() },
            Record::Step { step: 2, open: OpenRecipes::from([(1, 70), (2, 80)]) },
            Record::BackupDirectory(backup.clone()),
            Record::Absent { path: path.clone(), step: None },
            Record::Entry { path: path.clone(), backup: backup.clone(), inode, step: Some(1) },
            Record::CleanedUp { path: path.clone(), inode },
            Record::Directory { path: path.clone(), attributes },
            Record::Times { path: path.clone(), attributes },
            Record::Moved { from: path.clone(), to: backup.clone(), inode },
            Record::Content { path: path.clone(), copy: backup.clone(), attributes },
            Record::Attributes { path: backup, attributes },
            Record::Filling { path, inode },
            Record::Filled { inode },
            Record::Finished(1),
        ];
        let bytes: Vec<u8> = records.iter().flat_map(Record::encode).collect();
        assert_eq!(Record::decode(&bytes), records);
        let torn = &bytes[..bytes.len() - 1];
        assert_eq!(Record::decode(torn), records[..records.len() - 1]);
        assert!(Record::decode(b"\0\0nonsense\0\0").is_empty());
    }
}
