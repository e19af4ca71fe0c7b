//! The memo: reductions, tombstones, pins and [`copies`], read from the log through the index, and the results of
//! [`recorded`] commands.
//!
//! The log belongs to all processes that have the store open. The [`index`] belongs to one of them, through which the
//! others have [`access`] to it. No operation keeps more than a page of it in memory.

mod access;
pub(crate) mod copies;
mod index;
pub(crate) mod log;
pub(crate) mod recorded;
mod remote;
mod sweeping;
pub(crate) mod tables;
pub(crate) mod topics;
pub(crate) mod trust;
pub(crate) mod withdrawals;

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::summaries::Summary;
use parking_lot::Mutex;

use self::access::Access;
use self::index::Query;
use self::log::record::{Kind, Record};
use self::log::{Location, Log, Source};
use self::tables::{REVOCATION, Table, key_of};
use crate::error::StoreError;
use crate::layout::Layout;
use crate::notice::Notices;
use crate::sys::lock::{LockGuard, SharedLock};

#[derive(Debug)]
pub(crate) struct Memo {
    access: Arc<Mutex<Access>>,
    /// Acquired before `access` to write the log, so that other threads can read while this one waits.
    lock: SharedLock,
}

/// An entry of a table, as it was when the index answered.
pub(crate) struct Entry {
    pub(crate) table: Table,
    pub(crate) key: Vec<u8>,
    pub(crate) head: Vec<u8>,
    location: Location,
    log: Arc<Source>,
}

impl Entry {
    /// Passes its record to `take`. Returns `None` if that is damaged.
    pub(crate) fn read<T>(
        &self,
        take: impl FnOnce(Record<'_>) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        self.log.read(self.location, take)
    }

    /// Returns the size of its record, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.location.bytes.into()
    }

    pub(crate) fn is_revocation(&self) -> bool {
        self.table == Table::Reductions && self.head == REVOCATION
    }

    pub(crate) fn reduction(&self) -> Result<Option<Reduction>, StoreError> {
        self.read(|record| {
            (record.kind == Some(Kind::Reduction)).then(|| Reduction::decode(record.body).ok())?
        })
    }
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
        Ok(Self { access: Access::new(log, layout.clone(), notices, boot_id), lock })
    }

    /// Makes the index outlast a restart of the machine if this process closes it, which then waits for the disk.
    pub(crate) fn make_lasting(&self) {
        self.access.lock().is_lasting = true;
    }

    fn query(&self, query: Query) -> Result<(Vec<u8>, Arc<Source>), StoreError> {
        let mut access = self.access.lock();
        Ok((access.query(query, &self.lock)?, Arc::new(access.log.source())))
    }

    /// Returns the entries whose keys have this beginning, of at least two bytes.
    pub(crate) fn find(&self, table: Table, start: &[u8]) -> Result<Vec<Entry>, StoreError> {
        let bucket = u16::from_be_bytes([start[0], start[1]]);
        let (bytes, log) = self.query(Query::Bucket(table, bucket))?;
        Ok(entries_in(table, &bytes, start, &log))
    }

    /// Returns the page of a table that begins at a position, and the position of the next one. The first is 0.
    pub(crate) fn page(
        &self,
        table: Table,
        first: u16,
    ) -> Result<(Vec<Entry>, Option<u16>), StoreError> {
        let (bytes, log) = self.query(Query::Page(table, first))?;
        let Some((last, bytes)) = bytes.split_first_chunk() else { return Ok((Vec::new(), None)) };
        Ok((entries_in(table, bytes, &[], &log), u16::from_be_bytes(*last).checked_add(1)))
    }

    /// Calls `take` with each page of a table. It may use the memo.
    fn for_each_page(
        &self,
        table: Table,
        take: &mut dyn FnMut(Vec<Entry>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut next = Some(0);
        while let Some(first) = next {
            let entries;
            (entries, next) = self.page(table, first)?;
            take(entries)?;
        }
        Ok(())
    }

    pub(crate) fn for_each(
        &self,
        table: Table,
        take: &mut dyn FnMut(&Entry) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.for_each_page(table, &mut |entries| entries.iter().try_for_each(&mut *take))
    }

    pub(crate) fn summary(&self) -> Result<Summary, StoreError> {
        Ok(Summary::decode(&self.query(Query::Summary)?.0).unwrap_or_default())
    }

    /// Returns the reduction of a thunk, whether or not its values are in the store.
    pub(crate) fn reduction(&self, thunk: ThunkName) -> Result<Option<Reduction>, StoreError> {
        let entry = self.find(Table::Reductions, &key_of(thunk.digest()))?.pop();
        Ok(entry.map_or(Ok(None), |it| it.reduction())?.filter(|it| it.thunk == thunk))
    }

    /// Returns true if the last record of a thunk revokes its reductions.
    pub(crate) fn is_forgotten(&self, thunk: ThunkName) -> Result<bool, StoreError> {
        Ok(self.find(Table::Reductions, &key_of(thunk.digest()))?.iter().any(Entry::is_revocation))
    }

    /// Returns all pins with their notes.
    pub(crate) fn pins(&self) -> Result<BTreeMap<Digest, String>, StoreError> {
        let mut pins = BTreeMap::new();
        self.for_each(Table::Pins, &mut |entry| {
            let pin = entry
                .read(|it| Some((it.digest, String::from_utf8_lossy(it.body).into_owned())))?;
            pins.extend(pin);
            Ok(())
        })?;
        Ok(pins)
    }

    /// Returns the thunks of the reductions in about the last `bytes` of the log, which may have been revoked since.
    pub(crate) fn last_thunks(&self, bytes: u64) -> Result<Vec<ThunkName>, StoreError> {
        let mut thunks = Vec::new();
        self.query(Query::Nothing)?.1.read_last(bytes, &mut |record| {
            thunks
                .extend((record.kind == Some(Kind::Reduction)).then_some(ThunkName(record.digest)));
        })?;
        Ok(thunks)
    }

    /// Appends a record. When this returns, the record survives the end of the process, but not a
    /// power failure.
    pub(crate) fn append(&self, kind: Kind, digest: Digest, body: &[u8]) -> Result<(), StoreError> {
        self.append_locked(&self.lock_log()?, kind, digest, body)
    }

    /// Returns the lock of the log, whose end this process then knows.
    fn lock_log(&self) -> Result<LockGuard<'_>, StoreError> {
        // Before the lock, because it may have to build the index.
        self.access.lock().query(Query::Nothing, &self.lock)?;
        self.lock.lock()
    }

    fn append_locked(
        &self,
        held: &LockGuard<'_>,
        kind: Kind,
        digest: Digest,
        body: &[u8],
    ) -> Result<(), StoreError> {
        self.access.lock().write(|log, sink| log.append(held, kind, digest, body, sink))
    }

    /// Removes entries, except those that have changed since they were found.
    pub(crate) fn erase(&self, entries: &[Entry]) -> Result<(), StoreError> {
        /// Number of entries for which other writers have to wait.
        const AT_ONCE: usize = 256;
        for some in entries.chunks(AT_ONCE) {
            let held = self.lock_log()?;
            for entry in some {
                let is_same = |now: &Entry| {
                    now.location == entry.location && now.log.generation == entry.log.generation
                };
                if self.find(entry.table, &entry.key)?.iter().any(is_same) {
                    let body = tables::erasure(entry.table, &entry.key);
                    self.append_locked(&held, Kind::Erase, Digest::of(&[]), &body)?;
                }
            }
        }
        Ok(())
    }

    /// Removes the entries of a table that `keep` refuses.
    pub(crate) fn retain(
        &self,
        table: Table,
        keep: &mut dyn FnMut(&Entry) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        self.for_each_page(table, &mut |entries| {
            let mut void = Vec::new();
            for entry in entries {
                if !keep(&entry)? {
                    void.push(entry);
                }
            }
            self.erase(&void)
        })
    }

    /// Synchronises the log with the disk.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        let (file, path) = self.access.lock().log.file();
        file.sync_data().map_err(|error| StoreError::io("write", &path, error))
    }

    /// Returns the size of the log, and the kind of the index.
    pub(crate) fn describe(&self) -> Result<(u64, &'static str), StoreError> {
        let mut access = self.access.lock();
        access.query(Query::Nothing, &self.lock)?;
        Ok((access.log.file_bytes(), if access.is_on_disk() { "sled" } else { "memory" }))
    }

    /// Rewrites the log with only the entries that `keep` accepts.
    pub(crate) fn compact(&self, keep: &dyn Fn(&Entry) -> bool) -> Result<(), StoreError> {
        let held = self.lock_log()?;
        let mut survivors = Vec::new();
        for table in Table::ALL {
            self.for_each(table, &mut |entry| {
                survivors.extend(keep(entry).then_some(entry.location));
                Ok(())
            })?;
        }
        // In the order of the old log, because records written together are read together.
        survivors.sort_unstable_by_key(|location| location.offset);
        self.query(Query::Nothing)?.1.replace(&held, survivors)?;
        drop(held);
        self.query(Query::Nothing).map(drop)
    }

    /// Closes the index, so that its next owner can continue with it.
    pub(crate) fn close(&self) {
        self.access.lock().close();
    }
}

fn entries_in(table: Table, bytes: &[u8], start: &[u8], log: &Arc<Source>) -> Vec<Entry> {
    let wanted = index::entries(bytes).filter(|(key, _)| key.starts_with(start));
    let entries = wanted.filter_map(|(key, value)| {
        let (location, head) = tables::split_value(value)?;
        Some(Entry {
            table,
            key: key.to_vec(),
            head: head.to_vec(),
            location,
            log: Arc::clone(log),
        })
    });
    entries.collect()
}
