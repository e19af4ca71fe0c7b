//! The memo: reductions, tombstones and pins, read from the log through the index, and the results of
//! [`recorded`] commands.
//!
//! The log belongs to all processes that have the store open, and each reads it to its end. The
//! index on disk (sled) belongs to one process, which has the lock on `index.lock`. It stores the
//! position in the log with each batch of records, and continues there the next time. All other
//! processes read the whole log into an index in memory, about as fast as the disk cache allows. An
//! index that fails is replaced by one in memory at any time, and its next owner deletes the files.

pub(crate) mod index;
pub(crate) mod log;
pub(crate) mod recorded;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::Reduction;
use parking_lot::RwLock;

use self::index::{Change, Index, IndexError, MemoryIndex, RecentIndex, SledIndex, Table};
use self::log::record::{self, Kind, Record};
use self::log::{CompactedRecord, Location, Log, LogEvent};
use crate::store::error::{Context, StoreError};
use crate::store::layout::Layout;
use crate::store::notice::{Notice, Notices, RebuildReason};
use crate::sys::lock::{self, SharedLock};
use crate::sys::{self, Temporary, files};

/// Key in [`Table::Meta`]: generation and position of the log that the index reflects.
const POSITION: &[u8] = b"log";

/// Number of records per batch while reading the log. It limits the memory and is large enough to
/// be fast.
const BATCH_RECORDS: usize = 1_000;

/// Size of a position in [`Table::Reductions`]: offset and size of the record.
const LOCATION_BYTES: usize = 12;

/// Byte that follows the position of a revocation.
const REVOCATION: u8 = 0;

/// Maximum size of the file `clean`, which has a boot id.
const CLEAN_BYTES_MAX: u64 = 256;

/// Minimum size of a log that is worth compacting.
const COMPACT_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Log and index of one process.
#[derive(Debug)]
pub(crate) struct Memo {
    state: RwLock<MemoState>,
    /// Acquired before `state` to write the log, so that other threads can read while this one
    /// waits.
    lock: SharedLock,
    notices: Arc<Notices>,
    files: IndexFiles,
}

#[derive(Debug)]
struct MemoState {
    log: Log,
    index: Option<Arc<dyn Index>>,
    /// Lock on the index on disk, if this process owns it.
    ownership: Option<File>,
    /// An index in memory needs only the latest reductions.
    is_recent: bool,
}

#[derive(Debug)]
struct IndexFiles {
    lock: PathBuf,
    sled: PathBuf,
    /// Exists while the index on disk is closed, with the boot id of that time.
    clean: PathBuf,
    tmp: PathBuf,
    boot_id: String,
}

impl Memo {
    /// Opens the log. The index is opened on first use.
    pub(crate) fn open(
        layout: &Layout,
        notices: Arc<Notices>,
        boot_id: String,
    ) -> Result<Self, StoreError> {
        let lock = SharedLock::open(layout.path("log.lock"))?;
        let log = Log::open(layout, &lock, Arc::clone(&notices))?;
        let files = IndexFiles {
            lock: layout.path("index.lock"),
            sled: layout.path("index/sled"),
            clean: layout.path("index/clean"),
            tmp: layout.tmp(),
            boot_id,
        };
        let ownership = files.claim()?;
        if ownership.is_some() {
            files.drop_if_unsafe(&notices)?;
        }
        let state = RwLock::new(MemoState { log, index: None, ownership, is_recent: false });
        Ok(Self { state, lock, notices, files })
    }

    /// Bounds the index, if this process will have it in memory.
    pub(crate) fn find_only_recent(&self) {
        self.state.write().is_recent = true;
    }

    /// Reads records that other processes appended.
    fn refresh(&self) -> Result<(), StoreError> {
        {
            let state = self.state.read();
            if state.index.is_some() && !state.log.has_changed() {
                return Ok(());
            }
        }
        let mut state = self.state.write();
        self.with_index(&mut state, |state, index| {
            feed(state, index, |log, sink| log.refresh(sink))
        })
    }

    /// Calls `use_it` with the index. If the index fails, calls it again with a new one in memory.
    fn with_index<T>(
        &self,
        state: &mut MemoState,
        mut use_it: impl FnMut(&mut MemoState, &dyn Index) -> Result<T, MemoError>,
    ) -> Result<T, StoreError> {
        loop {
            let index = match &state.index {
                Some(index) => Arc::clone(index),
                None => self.start(state)?,
            };
            match use_it(state, &*index) {
                Ok(value) => return Ok(value),
                Err(MemoError::Store(error)) => return Err(error),
                Err(MemoError::Index(error)) => self.replace_index(state, &error)?,
            }
        }
    }

    /// Opens the index, on disk if that is free, and updates it from the log.
    fn start(&self, state: &mut MemoState) -> Result<Arc<dyn Index>, StoreError> {
        let index = self.open_index(state)?;
        state.index = Some(Arc::clone(&index));
        let caught_up = resume(state, &*index).and_then(|()| {
            feed(state, &*index, |log, sink| log.refresh_and_repair(&self.lock, sink))
        });
        match caught_up {
            Ok(()) => Ok(index),
            Err(MemoError::Store(error)) => {
                state.index = None;
                Err(error)
            }
            Err(MemoError::Index(error)) => {
                self.replace_index(state, &error)?;
                let memory = MemoryIndex::default();
                Ok(state.index.clone().unwrap_or_else(|| Arc::new(memory)))
            }
        }
    }

    fn open_index(&self, state: &mut MemoState) -> Result<Arc<dyn Index>, StoreError> {
        match (&state.ownership, state.is_recent) {
            (None, true) => return Ok(Arc::new(RecentIndex::default())),
            (None, false) => return Ok(Arc::new(MemoryIndex::default())),
            (Some(_), _) => {}
        }
        // The index is open now: the missing file shows this to other processes.
        sys::remove(&self.files.clean)?;
        if !has_only_files(&self.files.sled)? {
            let reason = RebuildReason::Failed(
                "its directory contains something other than files".to_owned(),
            );
            self.notices.push(Notice::IndexRebuilt(reason));
            self.files.drop_index()?;
        }
        match SledIndex::open(&self.files.sled) {
            Ok(index) => Ok(Arc::new(index)),
            Err(error) => {
                let reason = RebuildReason::Failed(error.to_string());
                self.notices.push(Notice::IndexRebuilt(reason));
                self.files.drop_index()?;
                match SledIndex::open(&self.files.sled) {
                    Ok(index) => Ok(Arc::new(index)),
                    Err(_) => Ok(Arc::new(MemoryIndex::default())),
                }
            }
        }
    }

    /// Replaces an index that failed by one in memory. Nothing marks the old one as closed, so its
    /// next owner deletes it.
    fn replace_index(&self, state: &mut MemoState, error: &IndexError) -> Result<(), StoreError> {
        if !std::mem::take(&mut state.is_recent) || state.ownership.is_some() {
            self.notices.push(Notice::IndexRebuilt(RebuildReason::Failed(error.to_string())));
        }
        let index: Arc<dyn Index> = Arc::new(MemoryIndex::default());
        state.index = Some(Arc::clone(&index));
        state.log.rewind();
        match feed(state, &*index, |log, sink| log.refresh(sink)) {
            Ok(()) => Ok(()),
            Err(MemoError::Store(error)) => Err(error),
            // An index in memory does not fail.
            Err(MemoError::Index(_)) => Ok(()),
        }
    }

    /// Returns the reduction of a thunk, whether or not its values are in the store.
    pub(crate) fn reduction(&self, thunk: ThunkName) -> Result<Option<Reduction>, StoreError> {
        self.refresh()?;
        let key = record::digest_bytes(thunk.digest());
        let found = {
            let state = self.state.read();
            match &state.index {
                Some(index) => lookup(&state.log, &**index, &key),
                None => Ok(None),
            }
        };
        match found {
            Ok(found) => Ok(found.filter(|reduction| reduction.thunk == thunk)),
            Err(MemoError::Store(error)) => Err(error),
            Err(MemoError::Index(error)) => {
                let mut state = self.state.write();
                self.replace_index(&mut state, &error)?;
                self.with_index(&mut state, |state, index| lookup(&state.log, index, &key))
            }
        }
    }

    /// Appends a record. When this returns, the record survives the end of the process, but not a
    /// power failure.
    pub(crate) fn append(&self, kind: Kind, digest: Digest, body: &[u8]) -> Result<(), StoreError> {
        let held = self.lock.lock()?;
        let mut state = self.state.write();
        self.with_index(&mut state, |_, _| Ok(()))?;
        let mut appended = false;
        self.with_index(&mut state, |state, index| {
            feed(state, index, |log, sink| {
                // A new index receives the record from the log, like all others.
                if appended {
                    return log.refresh(sink);
                }
                log.append(&held, kind, digest, body, &mut |event| {
                    appended = true;
                    sink(event)
                })
            })
        })
    }

    /// Returns all pins with their notes.
    pub(crate) fn pins(&self) -> Result<BTreeMap<Digest, String>, StoreError> {
        let mut pins = BTreeMap::new();
        self.scan(Table::Pins, &mut |key, value| {
            if let Some(digest) = record::digest_from(key) {
                pins.insert(digest, String::from_utf8_lossy(value).into_owned());
            }
        })?;
        Ok(pins)
    }

    /// Calls `take` with the name of every thunk that has a reduction.
    pub(crate) fn for_each_thunk(&self, take: &mut dyn FnMut(ThunkName)) -> Result<(), StoreError> {
        self.scan(Table::Reductions, &mut |key, value| {
            if let Some(digest) = record::digest_from(key)
                && !is_revocation(value)
            {
                take(ThunkName(digest));
            }
        })
    }

    /// Returns true if the last record of a thunk revokes its reductions.
    pub(crate) fn is_forgotten(&self, thunk: ThunkName) -> Result<bool, StoreError> {
        self.refresh()?;
        let last = self.indexed(Table::Reductions, &record::digest_bytes(thunk.digest()))?;
        Ok(last.is_some_and(|value| is_revocation(&value)))
    }

    fn scan(&self, table: Table, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), StoreError> {
        self.refresh()?;
        let mut state = self.state.write();
        let mut entries = Vec::new();
        self.with_index(&mut state, |_, index| {
            entries.clear();
            let mut keep = |key: &[u8], value: &[u8]| entries.push((key.to_vec(), value.to_vec()));
            Ok(index.scan(table, &mut keep)?)
        })?;
        drop(state);
        for (key, value) in &entries {
            take(key, value);
        }
        Ok(())
    }

    /// Returns a value of the index.
    fn indexed(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        {
            let state = self.state.read();
            if let Some(index) = &state.index
                && let Ok(found) = index.get(table, key)
            {
                return Ok(found);
            }
        }
        self.with_index(&mut self.state.write(), |_, index| Ok(index.get(table, key)?))
    }

    /// Synchronises the log with the disk.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        let (file, path) = self.state.read().log.file();
        file.sync_data().map_err(|error| StoreError::io("write", &path, error))
    }

    /// Returns the size of the log, and the kind of the index.
    pub(crate) fn describe(&self) -> Result<(u64, &'static str), StoreError> {
        self.refresh()?;
        let state = self.state.read();
        Ok((state.log.length(), state.index.as_ref().map_or("none", |index| index.kind())))
    }

    /// Rewrites the log if most of it is void, or if `force` is set. Calls `keep` for every thunk
    /// that has a reduction.
    pub(crate) fn compact(
        &self,
        force: bool,
        keep: &dyn Fn(ThunkName) -> bool,
    ) -> Result<bool, StoreError> {
        let held = self.lock.lock()?;
        let chosen = self.with_index(&mut self.state.write(), |state, index| {
            feed(state, index, |log, sink| log.read_new_locked(&held, sink))?;
            if !force && state.log.length() < COMPACT_BYTES_MIN.max(2 * live_bytes(index)?) {
                return Ok(None);
            }
            Ok(Some((state.log.source(), survivors(index, keep)?)))
        })?;
        let Some((source, survivors)) = chosen else { return Ok(false) };
        source.replace(&held, survivors)?;
        drop(held);
        self.refresh()?;
        Ok(true)
    }

    /// Closes the index, so that its next owner can continue with it.
    pub(crate) fn close(&self) {
        let mut state = self.state.write();
        let Some(index) = state.index.take() else { return };
        let ours = index.kind() == "sled";
        let flushed = index.flush().is_ok();
        // sled writes its last data when the last handle is dropped.
        let last = Arc::strong_count(&index) == 1;
        drop(index);
        if ours && flushed && last {
            // Without the mark, the next owner rebuilds the index, which is slower but correct.
            let _ = self.files.mark_clean();
        }
        state.ownership = None;
    }
}

/// Identifies the layer that failed.
enum MemoError {
    Store(StoreError),
    Index(IndexError),
}

impl From<IndexError> for MemoError {
    fn from(error: IndexError) -> Self {
        Self::Index(error)
    }
}

impl From<StoreError> for MemoError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl IndexFiles {
    /// Locks the index on disk for this process, unless another one owns it.
    fn claim(&self) -> Result<Option<File>, StoreError> {
        let lock = sys::open_lock_file(&self.lock)?;
        Ok(lock::try_keep_lock(&lock).then_some(lock))
    }

    /// Deletes the index unless its last owner closed it since the machine was started.
    fn drop_if_unsafe(&self, notices: &Notices) -> Result<(), StoreError> {
        let closed_in = files::read(&self.clean, CLEAN_BYTES_MAX).ok();
        let closed_in = closed_in.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let reason = match closed_in {
            Some(boot) if boot == self.boot_id && !boot.is_empty() => return Ok(()),
            Some(_) => RebuildReason::Rebooted,
            None => RebuildReason::UncleanShutdown,
        };
        if self.sled.exists() {
            notices.push(Notice::IndexRebuilt(reason));
            self.drop_index()?;
        }
        Ok(())
    }

    /// Marks the index as closed.
    fn mark_clean(&self) -> Result<(), StoreError> {
        let temporary = Temporary::file(&self.tmp)?;
        temporary.write_all(self.boot_id.as_bytes())?;
        temporary.persist(&self.clean)
    }

    /// Moves the index away before deleting it, so that a partial index never has its name.
    fn drop_index(&self) -> Result<(), StoreError> {
        match sys::move_aside(&self.sled, &self.tmp, "index-")? {
            Some(aside) => sys::remove(&aside),
            None => Ok(()),
        }
    }
}

/// Returns true if a directory contains only files and directories. sled opens everything in its
/// directory, and would wait for the writer of a pipe. A missing directory is empty.
fn has_only_files(directory: &Path) -> Result<bool, StoreError> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) => return Ok(error.kind() == ErrorKind::NotFound),
    };
    for entry in entries {
        let entry = entry.with_path("list", directory)?;
        let kind = entry.file_type().with_path("look at", directory)?;
        let is_right = kind.is_file() || kind.is_dir() && has_only_files(&entry.path())?;
        if !is_right {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Continues at the position that the index stored.
fn resume(state: &mut MemoState, index: &dyn Index) -> Result<(), MemoError> {
    let known = match index.get(Table::Meta, POSITION)? {
        Some(bytes) if bytes.len() == 24 => {
            let (mut generation, mut position) = ([0; 16], [0; 8]);
            generation.copy_from_slice(&bytes[..16]);
            position.copy_from_slice(&bytes[16..]);
            state.log.resume(generation, u64::from_le_bytes(position))
        }
        _ => {
            state.log.rewind();
            false
        }
    };
    if !known {
        index.clear(Table::Reductions)?;
        index.clear(Table::Pins)?;
    }
    Ok(())
}

/// Reads the log with `run`, and applies the records to the index.
fn feed(
    state: &mut MemoState,
    index: &dyn Index,
    run: impl FnOnce(&mut Log, crate::memo::log::Sink<'_>) -> Result<(), StoreError>,
) -> Result<(), MemoError> {
    let before = state.log.position();
    let mut feeder = Feeder { index, batch: Vec::new(), failed: None };
    let result = run(&mut state.log, &mut |event| {
        feeder.take(event);
        Ok(())
    });
    let after = state.log.position();
    if before != after {
        let position = [&after.0[..], &after.1.to_le_bytes()].concat();
        let key = POSITION.to_vec();
        feeder.batch.push(Change { table: Table::Meta, key, value: Some(position) });
    }
    feeder.apply();
    result?;
    feeder.failed.map_or(Ok(()), |error| Err(error.into()))
}

/// Collects changes into batches. The position is stored with the last batch, because applying a
/// batch twice is harmless.
struct Feeder<'index> {
    index: &'index dyn Index,
    batch: Vec<Change>,
    failed: Option<IndexError>,
}

impl Feeder<'_> {
    fn take(&mut self, event: LogEvent<'_>) {
        match event {
            LogEvent::Reset => {
                self.batch.clear();
                let cleared = self.index.clear(Table::Reductions);
                let cleared = cleared.and_then(|()| self.index.clear(Table::Pins));
                self.failed = self.failed.take().or(cleared.err());
            }
            LogEvent::Record(location, record) => self.batch.extend(change_of(location, &record)),
        }
        if self.batch.len() >= BATCH_RECORDS {
            self.apply();
        }
    }

    fn apply(&mut self) {
        if self.failed.is_none() && !self.batch.is_empty() {
            self.failed = self.index.apply(&self.batch).err();
        }
        self.batch.clear();
    }
}

fn change_of(location: Location, record: &Record<'_>) -> Option<Change> {
    let position = [&location.offset.to_le_bytes()[..], &location.bytes.to_le_bytes()].concat();
    let (table, value) = match record.kind? {
        Kind::Reduction => (Table::Reductions, Some(position)),
        Kind::Forget => (Table::Reductions, Some([&position[..], &[REVOCATION]].concat())),
        Kind::Pin => (Table::Pins, Some(record.body.to_vec())),
        Kind::Unpin => (Table::Pins, None),
    };
    Some(Change { table, key: record::digest_bytes(record.digest).to_vec(), value })
}

/// Returns true if a value of [`Table::Reductions`] is the position of a revocation.
fn is_revocation(value: &[u8]) -> bool {
    value.get(LOCATION_BYTES..) == Some(&[REVOCATION])
}

fn location_from(value: &[u8]) -> Option<Location> {
    let offset = u64::from_le_bytes(value.get(..8)?.try_into().ok()?);
    let bytes = u32::from_le_bytes(value.get(8..12)?.try_into().ok()?);
    (u64::from(bytes) <= record::record_bytes(limits::LOG_RECORD_BYTES as usize))
        .then_some(Location { offset, bytes })
}

/// Finds and reads a reduction. Returns `None` if it cannot be decoded.
fn lookup(log: &Log, index: &dyn Index, key: &[u8]) -> Result<Option<Reduction>, MemoError> {
    let Some(location) = index.get(Table::Reductions, key)?.as_deref().and_then(location_from)
    else {
        return Ok(None);
    };
    let bytes = log.read(location)?;
    Ok(record::decode(location.offset, &bytes)
        .filter(|record| record.kind == Some(Kind::Reduction))
        .and_then(|record| Reduction::decode(record.body).ok()))
}

/// Returns the size that the log would have without void records.
fn live_bytes(index: &dyn Index) -> Result<u64, IndexError> {
    let mut total = 0;
    index.scan(Table::Reductions, &mut |_, value| {
        total += location_from(value).map_or(0, |location| u64::from(location.bytes));
    })?;
    index.scan(Table::Pins, &mut |_, note| {
        total += record::record_bytes(record::DIGEST_BYTES + note.len());
    })?;
    Ok(total)
}

fn survivors(
    index: &dyn Index,
    keep: &dyn Fn(ThunkName) -> bool,
) -> Result<Vec<CompactedRecord>, StoreError> {
    let failed = |error: IndexError| {
        let source = std::io::Error::other(error.to_string());
        StoreError::io("scan the index of", std::path::Path::new("the store"), source)
    };
    let mut reductions = Vec::new();
    let mut take = |key: &[u8], value: &[u8]| {
        let thunk = record::digest_from(key).map(ThunkName);
        if let (Some(thunk), Some(location)) = (thunk, location_from(value))
            && (is_revocation(value) || keep(thunk))
        {
            reductions.push(location);
        }
    };
    index.scan(Table::Reductions, &mut take).map_err(failed)?;
    // In the order of the old log, because records written together are read together.
    reductions.sort_by_key(|location| location.offset);
    let mut records: Vec<CompactedRecord> =
        reductions.into_iter().map(CompactedRecord::At).collect();
    let mut take = |key: &[u8], note: &[u8]| {
        if let Some(digest) = record::digest_from(key) {
            records.push(CompactedRecord::Pin(digest, String::from_utf8_lossy(note).into_owned()));
        }
    };
    index.scan(Table::Pins, &mut take).map_err(failed)?;
    Ok(records)
}
