//! The log: reductions and pins, in the order in which any number of processes appended them.
//!
//! Goals: every process sees all appended records; a torn end loses only the record that was being
//! written; damage in the middle loses only the affected records; the log does not grow far beyond
//! its valid records.
//! Non-goals: an order between processes other than that of the file; reading backwards.
//!
//! - Only the process with the lock on `log.lock` changes the file. Readers have no lock: they read
//!   a partial record again the next time.
//! - An appender first reads the records of others. If invalid bytes follow the last valid record,
//!   they are cut off: the appender has the lock, so nobody is writing them.
//! - Compaction writes a new file and renames it into place. The header has a new random
//!   generation, which identifies the file. A reader that finds another inode at the path starts at
//!   the beginning.

pub(crate) mod record;
mod scan;

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::name::Digest;

use crate::error::{Context, StoreError};
use crate::fault::{self, FaultPoint};
use crate::layout::Layout;
use crate::notice::{Notice, Notices};
use crate::sys::files;
use crate::sys::lock::{LockGuard, SharedLock};
use crate::sys::{self, Temporary};
use record::{HEADER_BYTES, Kind, Record};

/// Size of the header: `\x89MSLOG\0` and the version, the generation (16 bytes), zeros.
pub(crate) const LOG_HEADER_BYTES: u64 = 32;
const LOG_MAGIC: [u8; 8] = *b"\x89MSLOG\0\x01";

/// Identifies a log file after compactions.
pub(crate) type Generation = [u8; 16];

/// A log file, and the offset up to which it was read.
pub(crate) type Position = (Generation, u64);

/// Position of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    pub(crate) offset: u64,
    /// Size of the whole record, with padding.
    pub(crate) bytes: u32,
}

/// Event while reading the log.
#[derive(Debug)]
pub(crate) enum LogEvent<'log> {
    /// All records so far are void: the log starts again.
    Reset,
    /// The next record.
    Record(Location, Record<'log>),
}

/// Receives the events while reading the log.
pub(crate) type Sink<'sink> = &'sink mut dyn FnMut(LogEvent<'_>) -> Result<(), StoreError>;

/// The log as one process sees it.
#[derive(Debug)]
pub(crate) struct Log {
    path: PathBuf,
    tmp: PathBuf,
    notices: Arc<Notices>,
    file: Arc<File>,
    inode: (u64, u64),
    generation: Generation,
    /// Offset of the first record that the sink has not received.
    position: u64,
}

impl Log {
    /// Opens or creates the log, but reads no records.
    pub(crate) fn open(
        layout: &Layout,
        lock: &SharedLock,
        notices: Arc<Notices>,
    ) -> Result<Self, StoreError> {
        let path = layout.path("log");
        let file = match open_file(&path) {
            Ok(file) if file.metadata().with_path("look at", &path)?.len() >= LOG_HEADER_BYTES => {
                file
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(StoreError::io("open", &path, error));
            }
            _ => {
                let _held = lock.lock()?;
                create_if_missing(&path, &layout.tmp())?
            }
        };
        let mut log = Self {
            path,
            tmp: layout.tmp(),
            notices,
            inode: (0, 0),
            generation: [0; 16],
            position: LOG_HEADER_BYTES,
            file: Arc::new(file),
        };
        log.read_header()?;
        Ok(log)
    }

    fn read_header(&mut self) -> Result<(), StoreError> {
        let metadata = self.file.metadata().with_path("look at", &self.path)?;
        let mut header = [0; LOG_HEADER_BYTES as usize];
        self.file.read_exact_at(&mut header, 0).with_path("read", &self.path)?;
        let [.., version] = LOG_MAGIC;
        if header[..7] == LOG_MAGIC[..7] && header[7] != version {
            return Err(StoreError::Version {
                path: self.path.clone(),
                found: format!("log {}", header[7]),
                known: "log 1",
            });
        }
        if header[..8] != LOG_MAGIC {
            // The header is damaged, but each record has its own checksum.
            self.notices.push(Notice::CorruptLog { at: 0, bytes: LOG_HEADER_BYTES });
        }
        self.generation.copy_from_slice(&header[8..24]);
        self.inode = (metadata.dev(), metadata.ino());
        self.position = LOG_HEADER_BYTES;
        Ok(())
    }

    /// Returns the current position, to be stored with the data derived from the records.
    pub(crate) fn position(&self) -> Position {
        (self.generation, self.position)
    }

    /// Continues at a position that an earlier process stored. Returns false if it is not valid for
    /// this file.
    pub(crate) fn resume(&mut self, generation: Generation, position: u64) -> bool {
        let length = self.file.metadata().map(|metadata| metadata.len()).unwrap_or(0);
        let known = generation == self.generation
            && (LOG_HEADER_BYTES..=length).contains(&position)
            && position.is_multiple_of(record::ALIGNMENT);
        self.position = if known { position } else { LOG_HEADER_BYTES };
        known
    }

    /// Continues at the position of the process that has the index. Returns false if that has read another file.
    pub(crate) fn follow(&mut self, (generation, position): Position) -> Result<bool, StoreError> {
        if self.position() == (generation, position) {
            return Ok(true);
        }
        self.reopen_if_replaced(&mut |_| Ok(()))?;
        Ok(self.resume(generation, position))
    }

    /// Returns the size of the whole file, in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |metadata| metadata.len())
    }

    /// Returns to the beginning.
    pub(crate) fn rewind(&mut self) {
        self.position = LOG_HEADER_BYTES;
    }

    /// Returns true if the file has changed since it was last read. Costs one `stat`.
    pub(crate) fn has_changed(&self) -> bool {
        match fs::metadata(&self.path) {
            Ok(metadata) => {
                (metadata.dev(), metadata.ino()) != self.inode || metadata.len() != self.position
            }
            Err(_) => true,
        }
    }

    /// Passes all new records to the sink.
    pub(crate) fn refresh(&mut self, sink: Sink<'_>) -> Result<(), StoreError> {
        self.read_new(sink).map(|_| ())
    }

    /// Like [`Log::refresh`], but returns the offset of invalid bytes that extend to the end of the
    /// file.
    fn read_new(&mut self, sink: Sink<'_>) -> Result<Option<u64>, StoreError> {
        self.reopen_if_replaced(sink)?;
        let length = self.file.metadata().with_path("look at", &self.path)?.len();
        if length < self.position {
            // Only a person can have shortened the file.
            self.rewind();
            sink(LogEvent::Reset)?;
        }
        let scanned = scan::scan(&self.file, self.position, length, &mut |location, record| {
            sink(LogEvent::Record(location, record))
        });
        let scan::Scanned { position, skipped, torn } =
            scanned.map_err(|error| error.at(&self.path))?;
        for (at, bytes) in skipped {
            self.notices.push(Notice::CorruptLog { at, bytes });
        }
        self.position = position;
        Ok(torn.then_some(position))
    }

    fn reopen_if_replaced(&mut self, sink: Sink<'_>) -> Result<(), StoreError> {
        let same = match fs::metadata(&self.path) {
            Ok(metadata) => (metadata.dev(), metadata.ino()) == self.inode,
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            Err(error) => return Err(StoreError::io("look at", &self.path, error)),
        };
        if !same {
            self.file = Arc::new(open_file(&self.path).with_path("open", &self.path)?);
            self.read_header()?;
            sink(LogEvent::Reset)?;
        }
        Ok(())
    }

    /// Reads new records, and cuts off an invalid end. This process has the lock, so nobody is
    /// writing it.
    pub(crate) fn read_new_locked(
        &mut self,
        _held: &LockGuard<'_>,
        sink: Sink<'_>,
    ) -> Result<(), StoreError> {
        let Some(at) = self.read_new(sink)? else { return Ok(()) };
        let length = self.file.metadata().with_path("look at", &self.path)?.len();
        self.file.set_len(at).with_path("shorten", &self.path)?;
        self.notices.push(Notice::TornTail { at, bytes: length - at });
        Ok(())
    }

    /// Reads new records, and repairs a torn end, unless another process is writing it.
    pub(crate) fn refresh_and_repair(
        &mut self,
        lock: &SharedLock,
        sink: Sink<'_>,
    ) -> Result<(), StoreError> {
        if self.read_new(sink)?.is_none() {
            return Ok(());
        }
        match lock.try_lock()? {
            Some(held) => self.read_new_locked(&held, sink),
            // The next appender repairs it.
            None => Ok(()),
        }
    }

    /// Appends one record. The sink receives the records that others appended before it, and then
    /// the record itself.
    pub(crate) fn append(
        &mut self,
        held: &LockGuard<'_>,
        kind: Kind,
        digest: Digest,
        body: &[u8],
        sink: Sink<'_>,
    ) -> Result<(), StoreError> {
        self.read_new_locked(held, sink)?;
        let offset = self.position;
        let bytes = record::encode(offset, kind, digest, body);
        if let Err(error) = fault::write(FaultPoint::Append, &self.file, &bytes) {
            // The next appender would cut off a partial record anyway.
            let _ = self.file.set_len(offset);
            return Err(StoreError::io("append to", &self.path, error));
        }
        self.position += bytes.len() as u64;
        let location = Location { offset, bytes: bytes.len() as u32 };
        sink(LogEvent::Record(location, Record { kind: Some(kind), digest, body }))
    }

    /// Returns the file, so that it can be synchronised without blocking other threads.
    pub(crate) fn file(&self) -> (Arc<File>, PathBuf) {
        (Arc::clone(&self.file), self.path.clone())
    }

    /// Returns a handle to the current file.
    pub(crate) fn source(&self) -> Source {
        let (file, generation) = (Arc::clone(&self.file), self.generation);
        Source { file, generation, path: self.path.clone(), tmp: self.tmp.clone() }
    }
}

/// One generation of the log. It stays readable after a compaction.
pub(crate) struct Source {
    file: Arc<File>,
    pub(crate) generation: Generation,
    path: PathBuf,
    tmp: PathBuf,
}

impl Source {
    /// Reads a record and passes it to `take`. Returns `None` if it is damaged.
    pub(crate) fn read<T>(
        &self,
        location: Location,
        take: impl FnOnce(Record<'_>) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        let bytes = read_at(&self.file, location).with_path("read", &self.path)?;
        Ok(record::decode(location.offset, &bytes).and_then(take))
    }

    /// Passes the records in about the last `bytes` of the file to `take`.
    pub(crate) fn read_last(
        &self,
        bytes: u64,
        take: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), StoreError> {
        let length = self.file.metadata().with_path("look at", &self.path)?.len();
        let from = length.saturating_sub(bytes).next_multiple_of(record::ALIGNMENT);
        let scanned =
            scan::scan(&self.file, from.max(LOG_HEADER_BYTES), length, &mut |_, record| {
                take(record);
                Ok(())
            });
        scanned.map(drop).map_err(|error| error.at(&self.path))
    }

    /// Replaces the log by one with only these records. Nobody can append meanwhile.
    pub(crate) fn replace(
        &self,
        _held: &LockGuard<'_>,
        records: Vec<Location>,
    ) -> Result<(), StoreError> {
        let temporary = Temporary::file(&self.tmp)?;
        self.write_compacted(&temporary, records)?;
        // The new log must be on the disk before it replaces a durable one.
        fault::at(FaultPoint::Sync).with_path("write", &self.path)?;
        temporary.file_handle().sync_all().with_path("write", &self.path)?;
        temporary.persist(&self.path)?;
        let parent = self.path.parent().unwrap_or(&self.path);
        File::open(parent).and_then(|directory| directory.sync_all()).with_path("write", parent)
    }

    fn write_compacted(
        &self,
        temporary: &Temporary,
        records: Vec<Location>,
    ) -> Result<(), StoreError> {
        let mut out = std::io::BufWriter::new(temporary.file_handle());
        let mut offset = LOG_HEADER_BYTES;
        out.write_all(&header()).with_path("write", temporary.path())?;
        for location in records {
            let old = read_at(&self.file, location).with_path("read", &self.path)?;
            // A record that was damaged since it was read leaves nothing to copy.
            let Some(Record { kind: Some(kind), digest, body }) =
                record::decode(location.offset, &old)
            else {
                continue;
            };
            let bytes = record::encode(offset, kind, digest, body);
            out.write_all(&bytes).with_path("write", temporary.path())?;
            offset += bytes.len() as u64;
        }
        out.flush().with_path("write", temporary.path())
    }
}

fn read_at(file: &File, location: Location) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; location.bytes as usize];
    fault::at(FaultPoint::ReadLog)?;
    file.read_exact_at(&mut bytes, location.offset)?;
    Ok(bytes)
}

fn open_file(path: &std::path::Path) -> std::io::Result<File> {
    files::open(path, OpenOptions::new().read(true).append(true))
}

fn create_if_missing(path: &std::path::Path, tmp: &std::path::Path) -> Result<File, StoreError> {
    match open_file(path) {
        Ok(file) if file.metadata().with_path("look at", path)?.len() >= LOG_HEADER_BYTES => {
            Ok(file)
        }
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(StoreError::io("open", path, error))
        }
        _ => {
            let temporary = Temporary::file(tmp)?;
            temporary.write_all(&header())?;
            temporary.persist(path)?;
            open_file(path).with_path("open", path)
        }
    }
}

/// Returns the header of a new log.
fn header() -> [u8; LOG_HEADER_BYTES as usize] {
    let mut header = [0; LOG_HEADER_BYTES as usize];
    header[..8].copy_from_slice(&LOG_MAGIC);
    // Must differ from any earlier generation of this store. Nobody has a reason to forge it.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let seed = format!("{now} {} {}", std::process::id(), sys::boot_id());
    header[8..24].copy_from_slice(&Digest::of(seed.as_bytes()).sha256[..16]);
    header
}

const _: () = assert!(LOG_HEADER_BYTES.is_multiple_of(record::ALIGNMENT));
const _: () = assert!(HEADER_BYTES.is_multiple_of(record::ALIGNMENT as usize));
