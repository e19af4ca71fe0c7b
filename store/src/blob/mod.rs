//! Objects on disk: one file each, named after its hash, and never modified.
//!
//! Even a small object has a file of its own, because it may be hard-linked into a tree directory
//! and bind-mounted into a sandbox, for which it needs an inode. The crate's documentation says
//! what packing would save.
//!
//! An object counts as present while its length and modification time are as they were when it was
//! stored (see [`sys::OBJECT_MTIME_S`]). If they differ, it is hashed, and then repaired or moved
//! to quarantine. Bytes that leave the store - for a user's file, or for a job - are always hashed
//! before (see [`verified`]).
//!
//! Objects that may not have reached the disk before a power failure are checked when the store is
//! opened (see [`crate::durability::recovery`]).

mod checksums;
mod copy;
mod incoming;
mod reader;
pub(crate) mod single_flight;
pub(crate) mod stat_cache;
pub(crate) mod table;
pub(crate) mod verified;

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;

use mesh_protocol::limits;
use mesh_protocol::name::{Digest, Hasher};
use parking_lot::{Mutex, MutexGuard, RwLock};

use self::checksums::{Checksums, Hashers};
pub use self::copy::ObjectCopy;
pub use self::incoming::{Incoming, ReceiveResult};
pub use self::reader::ObjectReader;
use self::single_flight::SingleFlight;
use self::stat_cache::StatCache;
use self::table::Table;
use self::verified::{Stamp, Verified};
use crate::error::{Context, StoreError};
use crate::fault::{self, FaultPoint};
use crate::growth::Growth;
use crate::layout::{self, Layout};
use crate::notice::{Notice, Notices};
use crate::options::ExportOptions;
use crate::sys::files;
use crate::sys::open_files;
use crate::sys::{self, Temporary};

/// Size of a huge page. On ext4, a copy of GCC that was written in such pieces starts a millisecond faster.
const COPY_PIECE_BYTES: usize = 2 << 20;

/// Maximum number of objects in each of the 16 shards that remember marks and checks. A full shard starts again, so that
/// a million commands need no more than 8 MiB. A hash table of 4,096 buckets has this capacity.
const SHARD_OBJECTS_MAX: usize = 3584;

/// The objects of one store, as one process sees them.
#[derive(Debug)]
pub(crate) struct Blobs {
    layout: Layout,
    notices: Arc<Notices>,
    touched: Touched,
    verified: Verified,
    /// See [`Blobs::losses`].
    losses: AtomicU64,
    checksums: Checksums,
    stat_cache: StatCache,
    pub(crate) growth: Growth,
    pub(crate) single_flight: SingleFlight,
    /// True if there are objects that [`crate::durability::commit`] has not written to the disk
    /// yet.
    pub(crate) dirty: AtomicBool,
}

/// Paths that this process has marked as used. One mark per epoch protects them.
#[derive(Debug)]
struct Touched {
    epoch: RwLock<Epoch>,
    shards: [Mutex<HashSet<FileKey>>; 16],
}

/// The time between two renewals of a session (see [`crate::gc::session`]).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Epoch {
    pub(crate) number: u64,
    /// No access time is set before this moment. So a clock that is set back does not remove the
    /// protection that live sessions give (see [`crate::gc`]).
    start: SystemTime,
}

/// An object, or something derived from it.
pub(crate) type FileKey = (FileForm, Digest);

/// The three forms in which an object is on disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum FileForm {
    Blob,
    Executable,
    Tree,
}

/// Result of hashing an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CheckResult {
    Good,
    /// The object was damaged, and is in quarantine now.
    Bad,
    /// There was no object.
    Gone,
}

impl Touched {
    fn epoch(&self) -> Epoch {
        *self.epoch.read()
    }

    fn shard(&self, digest: Digest) -> MutexGuard<'_, HashSet<FileKey>> {
        self.shards[usize::from(digest.sha256[0] & 15)].lock()
    }

    /// Ignores marks from another epoch, because they must be renewed.
    fn insert(&self, epoch: Epoch, key: FileKey) {
        let mut shard = self.shard(key.1);
        if shard.len() >= SHARD_OBJECTS_MAX {
            shard.clear();
        }
        if self.epoch().number == epoch.number {
            shard.insert(key);
        }
    }

    fn retain(&self, keep: impl Fn(&FileKey) -> bool) {
        self.shards.iter().for_each(|shard| shard.lock().retain(&keep));
    }
}

impl Blobs {
    pub(crate) fn new(
        layout: Layout,
        notices: Arc<Notices>,
        session_start: SystemTime,
        growth: Growth,
        boot_id: String,
    ) -> Self {
        let epoch = RwLock::new(Epoch { number: 0, start: session_start });
        let touched = Touched { epoch, shards: std::array::from_fn(|_| Mutex::default()) };
        let (single_flight, dirty) = (SingleFlight::default(), AtomicBool::new(false));
        Self {
            checksums: Checksums(Table::at(layout.path("checksums"))),
            stat_cache: StatCache::new(Table::at(layout.path("stat-cache")), boot_id),
            layout,
            notices,
            touched,
            verified: Verified::default(),
            losses: AtomicU64::new(0),
            growth,
            single_flight,
            dirty,
        }
    }

    /// Returns the current epoch.
    pub(crate) fn epoch(&self) -> Epoch {
        self.touched.epoch()
    }

    /// Returns a number that grows when objects that this process has seen may have vanished. Its marks keep mesh from
    /// removing them, but not a cleaner of old files.
    pub(crate) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Acquire)
    }

    pub(crate) fn forget_verified(&self) {
        self.verified.clear();
        self.losses.fetch_add(1, Ordering::Release);
    }

    /// Begins a new epoch, in which everything used is marked again. Returns the start of the
    /// previous one.
    pub(crate) fn begin_epoch(&self, now: SystemTime) -> SystemTime {
        let ended = {
            let mut epoch = self.touched.epoch.write();
            let next = Epoch { number: epoch.number + 1, start: now.max(epoch.start) };
            std::mem::replace(&mut *epoch, next)
        };
        self.touched.retain(|_| false);
        self.verified.clear();
        ended.start
    }

    pub(crate) fn path_of(&self, form: FileForm, digest: Digest) -> PathBuf {
        match form {
            FileForm::Blob => self.layout.blob(digest),
            FileForm::Executable => self.layout.executable(digest),
            FileForm::Tree => self.layout.tree(digest),
        }
    }

    /// Marks an object as used. Returns false if it does not exist.
    ///
    /// Must be called *before* the object is accessed: garbage collection moves an object away,
    /// checks its access time again, and moves it back if it was used meanwhile.
    pub(crate) fn touch(&self, form: FileForm, digest: Digest) -> bool {
        if self.touched.shard(digest).contains(&(form, digest)) {
            return true;
        }
        let path = self.path_of(form, digest);
        let epoch = self.epoch();
        match sys::set_access_time(&path, SystemTime::now().max(epoch.start)) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return false,
            // A store that can only be read is still useful.
            Err(_) => self.notices.push(Notice::TouchFailed(path)),
        }
        self.touched.insert(epoch, (form, digest));
        true
    }

    fn forget_touch(&self, form: FileForm, digest: Digest) {
        self.touched.shard(digest).remove(&(form, digest));
    }

    /// Returns true if the object exists and looks unmodified.
    pub(crate) fn contains(&self, digest: Digest) -> bool {
        self.present(digest).is_ok()
    }

    /// Like [`Blobs::contains`], but returns the reason.
    pub(crate) fn present(&self, digest: Digest) -> Result<(), StoreError> {
        if !self.touch(FileForm::Blob, digest) {
            return Err(StoreError::Missing(digest));
        }
        let path = self.layout.blob(digest);
        match fs::symlink_metadata(&path) {
            Ok(metadata) if looks_right(&metadata, digest) => Ok(()),
            Ok(_) => match self.check(FileForm::Blob, digest)? {
                CheckResult::Good => Ok(()),
                CheckResult::Bad => Err(StoreError::Corrupt(digest)),
                CheckResult::Gone => Err(StoreError::Missing(digest)),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.forget_touch(FileForm::Blob, digest);
                self.losses.fetch_add(1, Ordering::Release);
                Err(StoreError::Missing(digest))
            }
            Err(error) => Err(StoreError::io("look at", &path, error)),
        }
    }

    /// Hashes an object, repairs its metadata if it is good, and moves it to quarantine if it is
    /// not.
    pub(crate) fn check(&self, form: FileForm, digest: Digest) -> Result<CheckResult, StoreError> {
        let path = self.path_of(form, digest);
        let good = match open_quietly(&path) {
            Ok(file) => self.check_open(form, digest, &file)?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(CheckResult::Gone),
            // Something else is in its place, or it is not accessible. Its name says nothing about
            // it then.
            Err(error) if is_unreadable(&error) => false,
            Err(error) => return Err(StoreError::io("open", &path, error)),
        };
        match (good, form) {
            (true, _) => return Ok(CheckResult::Good),
            // The object itself may be good.
            (false, FileForm::Executable) => {
                sys::remove(&path)?;
                self.remove_trees()?;
            }
            (false, _) => self.quarantine(digest)?,
        }
        Ok(CheckResult::Bad)
    }

    /// Hashes an open file. If it is good, repairs its metadata.
    fn check_open(&self, form: FileForm, digest: Digest, file: &File) -> Result<bool, StoreError> {
        let path = self.path_of(form, digest);
        // Read before the content, because changes made meanwhile are not checked.
        let before = file.metadata().with_path("look at", &path)?;
        if before.len() != digest.length {
            return Ok(false);
        }
        // A read error means that the disk has lost the bytes.
        if !self.checksums.has_content(file, digest).unwrap_or(false) {
            return Ok(false);
        }
        let mode = if form == FileForm::Executable { 0o555 } else { 0o444 };
        if looks_right(&before, digest) && before.mode() & 0o777 == mode {
            self.verified.insert((form, digest), Stamp::of(&before));
        } else {
            sys::seal(file, &path, mode)?;
        }
        Ok(true)
    }

    /// Like [`Blobs::present`], but also makes sure that this process has hashed the bytes. Must be
    /// called before the file is passed to anybody who does not hash it.
    pub(crate) fn ensure_verified(&self, digest: Digest) -> Result<(), StoreError> {
        self.present(digest)?;
        match self.is_verified_or_check(FileForm::Blob, digest)? {
            CheckResult::Good => Ok(()),
            CheckResult::Bad => Err(StoreError::Corrupt(digest)),
            CheckResult::Gone => Err(StoreError::Missing(digest)),
        }
    }

    fn is_verified_or_check(
        &self,
        form: FileForm,
        digest: Digest,
    ) -> Result<CheckResult, StoreError> {
        let path = self.path_of(form, digest);
        let found = fs::symlink_metadata(&path);
        if found.is_ok_and(|metadata| self.verified.has(&(form, digest), &metadata)) {
            return Ok(CheckResult::Good);
        }
        self.check(form, digest)
    }

    /// Returns true if this process has checked each file of a materialised tree in this epoch, and its watched paths
    /// are unchanged.
    pub(crate) fn is_verified_tree(&self, digest: Digest) -> bool {
        let watched = self.verified.tree(&digest);
        watched.is_some_and(|paths| paths.iter().all(|path| sys::has_object_mtime(path)))
    }

    pub(crate) fn mark_verified_tree(&self, digest: Digest, watched: Vec<PathBuf>) {
        self.verified.insert_tree(digest, watched);
    }

    /// Updates the stamp of a verified object after a new hard link, which changes the inode's
    /// change time.
    pub(crate) fn relinked(&self, form: FileForm, digest: Digest) {
        if let Ok(metadata) = fs::symlink_metadata(self.path_of(form, digest)) {
            self.verified.insert((form, digest), Stamp::of(&metadata));
        }
    }

    /// Opens an object whose bytes have all been checked before the first one is read.
    pub(crate) fn reader(&self, digest: Digest) -> Result<ObjectReader, StoreError> {
        if digest.length <= limits::STORE_HELD_BYTES {
            return Ok(ObjectReader::held(self.read(digest, limits::STORE_HELD_BYTES)?));
        }
        self.ensure_verified(digest)?;
        Ok(ObjectReader::of_file(self.open(digest)?, digest.length))
    }

    /// Moves a damaged object to quarantine, and removes everything derived from it.
    pub(crate) fn quarantine(&self, digest: Digest) -> Result<(), StoreError> {
        let prefix = format!("{}-", digest.hex());
        let aside = self.layout.path("quarantine");
        let moved = sys::move_aside(&self.layout.blob(digest), &aside, &prefix)?;
        sys::remove(&self.layout.executable(digest))?;
        self.remove_trees()?;
        self.forget_touch(FileForm::Blob, digest);
        self.forget_touch(FileForm::Executable, digest);
        if moved.is_some() {
            self.notices.push(Notice::Quarantined(digest));
        }
        Ok(())
    }

    /// Removes all materialised trees: their files are links to objects, one of which is damaged.
    /// Mounted trees stay valid until `tmp` is swept.
    pub(crate) fn remove_trees(&self) -> Result<(), StoreError> {
        let trees = self.layout.path("trees");
        for entry in fs::read_dir(&trees).with_path("list", &trees)? {
            let entry = entry.with_path("list", &trees)?;
            sys::move_aside(&entry.path(), &self.layout.tmp(), "tree-")?;
        }
        self.touched.retain(|(form, _)| *form != FileForm::Tree);
        self.verified.clear_trees();
        Ok(())
    }

    pub(crate) fn put_bytes(&self, bytes: &[u8]) -> Result<Digest, StoreError> {
        let digest = Digest::of(bytes);
        self.put_hashed(digest, bytes)?;
        Ok(digest)
    }

    /// Stores bytes with a known digest.
    pub(crate) fn put_hashed(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError> {
        if self.contains(digest) {
            return Ok(());
        }
        let temporary = Temporary::file(&self.layout.tmp())?;
        temporary.write_all(bytes)?;
        self.checksums.note(digest, bytes);
        self.adopt(temporary, digest)
    }

    pub(crate) fn put_file(
        &self,
        file: &File,
        go_on: &dyn Fn() -> io::Result<()>,
    ) -> Result<Digest, StoreError> {
        let given = Path::new("the given file");
        let is_file = file.metadata().with_path("look at", given)?.is_file();
        if is_file && let Some(bytes) = read_if_small(file).with_path("read", given)? {
            return self.put_bytes(&bytes);
        }
        let temporary = Temporary::file(&self.layout.tmp())?;
        let target = temporary.file_handle();
        let mut hasher = Hashers::default();
        // A clone is a snapshot, so the bytes hashed are the bytes stored, as with a copy.
        let result = if !is_file {
            sys::read_stream(file, |bytes| {
                go_on()?;
                hasher.update(bytes);
                fault::write(FaultPoint::Write, target, bytes)
            })
        } else if sys::reflink(target, file) {
            sys::read_through(target, |bytes| {
                go_on()?;
                hasher.update(bytes);
                Ok(())
            })
        } else {
            sys::read_through(file, |bytes| {
                go_on()?;
                hasher.update(bytes);
                fault::write(FaultPoint::Write, target, bytes)
            })
        };
        result.with_path("copy to", temporary.path())?;
        let digest = self.checksums.finish(hasher);
        if !self.contains(digest) {
            self.adopt(temporary, digest)?;
        }
        Ok(digest)
    }

    /// Turns a temporary file, whose bytes have been hashed, into an object.
    pub(crate) fn adopt(&self, temporary: Temporary, digest: Digest) -> Result<(), StoreError> {
        let epoch = self.epoch();
        sys::seal(temporary.file_handle(), temporary.path(), 0o444)?;
        let sealed = temporary.file_handle().try_clone().with_path("open", temporary.path())?;
        let path = self.layout.blob(digest);
        if temporary.persist_unless_there(&path)? {
            // The rename has changed the file's change time.
            let metadata = sealed.metadata().with_path("look at", &path)?;
            self.verified.insert((FileForm::Blob, digest), Stamp::of(&metadata));
            self.growth.add_file(digest.length);
        }
        self.touched.insert(epoch, (FileForm::Blob, digest));
        self.dirty.store(true, Ordering::Release);
        Ok(())
    }

    pub(crate) fn open(&self, digest: Digest) -> Result<File, StoreError> {
        self.present(digest)?;
        let path = self.layout.blob(digest);
        match files::open(&path, OpenOptions::new().read(true)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(StoreError::Missing(digest)),
            result => result.with_path("open", &path),
        }
    }

    pub(crate) fn read(&self, digest: Digest, max: u64) -> Result<Vec<u8>, StoreError> {
        if digest.length > max {
            return Err(StoreError::TooLarge { digest, max });
        }
        let file = self.open(digest)?;
        // One more byte shows whether the file is too long.
        let wanted = usize::try_from(digest.length.saturating_add(1)).unwrap_or(usize::MAX);
        match sys::read_up_to(&file, wanted) {
            Ok(bytes) if self.checksums.are_of(&bytes, digest) => Ok(bytes),
            _ => self.report_corrupt(digest),
        }
    }

    /// Returns the path of the executable twin, relative to the root, and creates it if necessary.
    pub(crate) fn executable(&self, digest: Digest) -> Result<PathBuf, StoreError> {
        let relative = layout::relative_executable_path(digest);
        let path = self.layout.path(&relative);
        let form = FileForm::Executable;
        let is_known = || {
            let found = fs::symlink_metadata(&path);
            found
                .is_ok_and(|it| looks_right(&it, digest) && self.verified.has(&(form, digest), &it))
        };
        if self.touch(form, digest) && is_known() {
            return Ok(relative);
        }
        let _flight = self.single_flight.begin((form, digest));
        if self.touch(form, digest) {
            let looks_right = fs::symlink_metadata(&path).is_ok_and(|it| looks_right(&it, digest));
            if looks_right && self.is_verified_or_check(form, digest)? == CheckResult::Good {
                return Ok(relative);
            }
            sys::remove(&path)?;
        }
        let mut temporary = Temporary::file(&self.layout.tmp())?;
        self.copy_checked(digest, temporary.file_handle(), temporary.path())?;
        let epoch = self.epoch();
        sys::seal(temporary.file_handle(), temporary.path(), 0o555)?;
        temporary.close();
        open_files::wait_for_writers(temporary.path())?;
        if temporary.persist_unless_there(&path)? {
            self.relinked(form, digest);
            self.growth.add_file(digest.length);
        }
        self.touched.insert(epoch, (form, digest));
        Ok(relative)
    }

    /// Copies an object into an empty private file, and hashes the result: a clone shares the
    /// blocks, and their damage. A plain copy of an object that this process has verified is not
    /// hashed again: for a new compiler that would be a quarter of all hashing.
    fn copy_checked(&self, digest: Digest, target: &File, path: &Path) -> Result<(), StoreError> {
        let source = self.open(digest)?;
        let mut hasher = Hasher::new();
        if sys::reflink(target, &source) {
            let read = sys::read_through(target, |bytes| {
                hasher.update(bytes);
                Ok(())
            });
            return match read.is_ok() && hasher.finish() == digest {
                true => Ok(()),
                false => self.report_corrupt(digest),
            };
        }
        if digest.length >= checksums::BYTES_MIN {
            // Reading it twice is faster than SHA-256, or leaves a checksum for the next process.
            self.ensure_verified(digest)?;
        }
        let key = (FileForm::Blob, digest);
        let is_sound = source.metadata().is_ok_and(|found| self.verified.has(&key, &found));
        let mut write_failed = false;
        let result = sys::read_in_pieces(&source, COPY_PIECE_BYTES, |bytes| {
            if !is_sound {
                hasher.update(bytes);
            }
            let written = fault::write(FaultPoint::Write, target, bytes);
            write_failed = written.is_err();
            written
        });
        if write_failed {
            return result.with_path("write", path);
        }
        if result.is_err() || !is_sound && hasher.finish() != digest {
            return self.report_corrupt(digest);
        }
        Ok(())
    }

    fn report_corrupt<T>(&self, digest: Digest) -> Result<T, StoreError> {
        self.quarantine(digest)?;
        Err(StoreError::Corrupt(digest))
    }

    pub(crate) fn export(
        &self,
        digest: Digest,
        dest: &Path,
        options: &ExportOptions,
    ) -> Result<(), StoreError> {
        let directory = match dest.parent() {
            Some(parent) if !parent.is_empty() => parent,
            _ => Path::new("."),
        };
        self.present(digest)?;
        let temporary = Temporary::file_with_prefix(directory, ".mesh-export-")?;
        let file = temporary.file_handle();
        self.copy_checked(digest, file, temporary.path())?;
        rustix::fs::fchmod(file, options.mode.into()).with_path("set the mode of", dest)?;
        if let Some(mtime) = options.mtime {
            sys::set_modification_time(file, mtime).with_path("set the times of", dest)?;
        }
        temporary.persist(dest)
    }
}

/// Returns true if length and modification time are as they were when the object was stored.
pub(crate) fn looks_right(metadata: &fs::Metadata, digest: Digest) -> bool {
    metadata.is_file()
        && metadata.len() == digest.length
        && metadata.mtime() == sys::OBJECT_MTIME_S
        && metadata.mtime_nsec() == 0
}

/// Opens a file for reading without changing its access time.
fn open_quietly(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = files::open(path, options.read(true))?;
    // Only the owner may set this flag. In another user's store, reading counts as a use.
    let flags = rustix::fs::fcntl_getfl(&file)?;
    let _ = rustix::fs::fcntl_setfl(&file, flags | rustix::fs::OFlags::NOATIME);
    Ok(file)
}

/// Returns true if the error means that there is something, but no readable object.
fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::PermissionDenied)
}

/// Reads the whole file if it is small enough. An object that is already stored then costs no
/// write.
fn read_if_small(file: &File) -> io::Result<Option<Vec<u8>>> {
    let length = file.metadata()?.len();
    if length > limits::STORE_HELD_BYTES {
        return Ok(None);
    }
    // One more byte shows whether the file grew meanwhile.
    let bytes = sys::read_up_to(file, length as usize + 1)?;
    Ok((bytes.len() as u64 <= length).then_some(bytes))
}
