//! Records that this node stores for other members: providers of objects, and reductions of thunks.
//!
//! **Soft state.** Each record has its publisher's signature, expires, and is published again while
//! it is valid. Losing all of them makes a mesh slower for some hours, but not wrong. So there is
//! no fsync and no recovery. Records are appended to one file, which is read once at the start, up
//! to the first invalid byte, and rewritten when half of it has expired.
//!
//! ```text
//! file     8 bytes of magic and version, then records:
//! record   0  4  CRC-32 of the rest             36 32  publisher
//!          4 32  key                            68  8  expiry, in seconds since 1970
//!                                               76  4  length of the body; then the body
//! ```
//!
//! Goals: limits in total and per publisher, for number and size, so that no publisher displaces
//! others; one record per key and publisher; a few dozen bytes of memory per record. Non-goals: the
//! content of records, and access by several processes (the node that owns the file has a lock on
//! its home directory).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufReader, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::fault::{self, FaultPoint};
use crate::store::error::{Context, StoreError};
use crate::sys::{self, files};

const MAGIC: [u8; 8] = *b"\x89MRCRDS\x01";
const HEADER_BYTES: usize = 80;

/// Minimum size of a file that is worth rewriting.
const COMPACT_BYTES_MIN: u64 = 1024 * 1024;

/// Key of a record. It includes the kind of the record.
pub type Key = [u8; 32];

/// Publisher of a record.
pub type Publisher = [u8; 32];

/// Limits of a record store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordLimits {
    /// Maximum number of records.
    pub records: usize,
    /// Maximum total size of their bodies, in bytes.
    pub bytes: u64,
    /// Maximum number of records of one publisher.
    pub publisher_records: usize,
    /// Maximum total size of their bodies, in bytes.
    pub publisher_bytes: u64,
    /// Maximum number of publishers of one key.
    pub key_publishers: usize,
    /// Maximum size of one body, in bytes.
    pub record_bytes: usize,
}

/// Result of storing a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PutResult {
    /// The record was stored.
    Stored,
    /// The record exceeds a limit.
    Full,
    /// The record has expired.
    Expired,
}

/// Stores records. Only one process may open the file.
#[derive(Debug)]
pub struct RecordStore {
    path: PathBuf,
    limits: RecordLimits,
    file: File,
    end: u64,
    records: BTreeMap<(Key, Publisher), RecordLocation>,
    /// Records by expiry, the first to expire first.
    expiries: BTreeSet<(u64, Key, Publisher)>,
    publishers: BTreeMap<Publisher, SpaceUsage>,
    total: SpaceUsage,
    /// The file is not written anew before it is so long.
    compact_from: u64,
}

#[derive(Clone, Copy, Debug)]
struct RecordLocation {
    /// Offset of the body.
    at: u64,
    length: u32,
    expires_s: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct SpaceUsage {
    records: usize,
    bytes: u64,
}

impl RecordStore {
    /// Opens or creates the file. Drops the part that cannot be read.
    pub fn open(path: &Path, limits: RecordLimits, now_s: u64) -> Result<Self, StoreError> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = files::open(path, &mut options).with_path("open", path)?;
        let mut store = Self {
            path: path.to_owned(),
            limits,
            file,
            end: MAGIC.len() as u64,
            records: BTreeMap::new(),
            expiries: BTreeSet::new(),
            publishers: BTreeMap::new(),
            total: SpaceUsage::default(),
            compact_from: COMPACT_BYTES_MIN,
        };
        // Of a process that died while it wrote the file anew.
        sys::remove(&store.new_path())?;
        store.load(now_s)?;
        Ok(store)
    }

    fn load(&mut self, now_s: u64) -> Result<(), StoreError> {
        let mut reader = BufReader::new(self.file.try_clone().with_path("read", &self.path)?);
        let mut magic = [0; 8];
        if reader.read_exact(&mut magic).is_err() || magic != MAGIC {
            self.file.set_len(0).with_path("write", &self.path)?;
            return self.file.write_all_at(&MAGIC, 0).with_path("write", &self.path);
        }
        while let Some((key, publisher, location)) = self.read_next(&mut reader) {
            self.end = location.at + u64::from(location.length);
            // An expired record replaces earlier ones, too.
            self.remove(key, publisher);
            if location.expires_s > now_s && self.make_room(key, publisher, location) {
                self.insert(key, publisher, location);
            }
        }
        // A partial record would hide the records appended after it.
        self.file.set_len(self.end).with_path("write", &self.path)
    }

    fn read_next(&self, reader: &mut impl Read) -> Option<(Key, Publisher, RecordLocation)> {
        let mut header = [0; HEADER_BYTES];
        reader.read_exact(&mut header).ok()?;
        let length = u32::from_le_bytes(header[76..80].try_into().ok()?);
        if length as usize > self.limits.record_bytes {
            return None;
        }
        let mut body = vec![0; length as usize];
        reader.read_exact(&mut body).ok()?;
        let sum = u32::from_le_bytes(header[..4].try_into().ok()?);
        if sum != checksum(&header[4..], &body) {
            return None;
        }
        let expires_s = u64::from_le_bytes(header[68..76].try_into().ok()?);
        let location = RecordLocation { at: self.end + HEADER_BYTES as u64, length, expires_s };
        Some((header[4..36].try_into().ok()?, header[36..68].try_into().ok()?, location))
    }

    /// Stores a record, and replaces an earlier one with the same key and publisher.
    pub fn put(
        &mut self,
        now_s: u64,
        key: Key,
        publisher: Publisher,
        expires_s: u64,
        body: &[u8],
    ) -> Result<PutResult, StoreError> {
        self.expire(now_s);
        if expires_s <= now_s {
            return Ok(PutResult::Expired);
        }
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let location = RecordLocation { at: self.end + HEADER_BYTES as u64, length, expires_s };
        if body.len() > self.limits.record_bytes || !self.make_room(key, publisher, location) {
            return Ok(PutResult::Full);
        }
        self.append(&frame(key, publisher, expires_s, body))?;
        self.insert(key, publisher, location);
        self.compact_if_worth_it();
        Ok(PutResult::Stored)
    }

    /// Removes a record, also for later starts.
    pub fn delete(&mut self, key: Key, publisher: Publisher) -> Result<(), StoreError> {
        self.remove(key, publisher);
        self.append(&frame(key, publisher, 0, &[]))
    }

    /// Returns the expiry, the key and the publisher of all records, the first to expire first.
    pub fn by_expiry(&self) -> impl Iterator<Item = (u64, Key, Publisher)> {
        self.expiries.iter().copied()
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let written = fault::write_by(FaultPoint::Append, bytes, |bytes| {
            self.file.write_all_at(bytes, self.end)
        });
        if let Err(error) = written {
            // Half a record has no use, and may take the last space on the disk.
            let _ = self.file.set_len(self.end);
            return Err(StoreError::io("write", &self.path, error));
        }
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Returns all valid records of a key, with their publishers.
    pub fn get(&self, now_s: u64, key: Key) -> Result<Vec<(Publisher, Vec<u8>)>, StoreError> {
        let of_key = self.records.range((key, [0; 32])..=(key, [255; 32]));
        let valid = of_key.filter(|(_, location)| location.expires_s > now_s);
        valid.map(|((_, publisher), location)| Ok((*publisher, self.body(*location)?))).collect()
    }

    /// Returns the number of records, and the total size of their bodies, in bytes.
    pub fn size(&self) -> (usize, u64) {
        (self.total.records, self.total.bytes)
    }

    /// Removes expired records.
    pub fn expire(&mut self, now_s: u64) {
        while let Some((expires_s, key, publisher)) = self.expiries.first().copied() {
            if expires_s > now_s {
                return;
            }
            self.remove(key, publisher);
        }
    }

    fn body(&self, location: RecordLocation) -> Result<Vec<u8>, StoreError> {
        let mut body = vec![0; location.length as usize];
        self.file.read_exact_at(&mut body, location.at).with_path("read", &self.path)?;
        Ok(body)
    }

    /// Returns true if a key has as many publishers as it may.
    pub fn is_crowded(&self, key: Key) -> bool {
        self.records.range((key, [0; 32])..=(key, [255; 32])).count() >= self.limits.key_publishers
    }

    /// Returns true if a record may be stored. If its key is crowded, it replaces an older one, whose
    /// publisher is less likely to run.
    fn make_room(&mut self, key: Key, publisher: Publisher, new: RecordLocation) -> bool {
        if !self.has_room(key, publisher, new.length) {
            return false;
        }
        if !self.is_crowded(key) || self.records.contains_key(&(key, publisher)) {
            return true;
        }
        let of_key = self.records.range((key, [0; 32])..=(key, [255; 32]));
        let oldest = of_key.map(|((_, publisher), it)| (it.expires_s, *publisher)).min();
        let older = oldest.filter(|(expires_s, _)| *expires_s < new.expires_s);
        older.inspect(|(_, older)| self.remove(key, *older)).is_some()
    }

    fn has_room(&self, key: Key, publisher: Publisher, length: u32) -> bool {
        let old = self.records.get(&(key, publisher));
        let (records, bytes) = match old {
            Some(location) => (0, u64::from(length).saturating_sub(location.length.into())),
            None => (1, u64::from(length)),
        };
        let usage = self.publishers.get(&publisher).copied().unwrap_or_default();
        let limits = &self.limits;
        self.total.records + records <= limits.records
            && self.total.bytes + bytes <= limits.bytes
            && usage.records + records <= limits.publisher_records
            && usage.bytes + bytes <= limits.publisher_bytes
    }

    fn insert(&mut self, key: Key, publisher: Publisher, location: RecordLocation) {
        self.remove(key, publisher);
        self.records.insert((key, publisher), location);
        self.expiries.insert((location.expires_s, key, publisher));
        for usage in [&mut self.total, self.publishers.entry(publisher).or_default()] {
            usage.records += 1;
            usage.bytes += u64::from(location.length);
        }
    }

    fn remove(&mut self, key: Key, publisher: Publisher) {
        let Some(location) = self.records.remove(&(key, publisher)) else { return };
        self.expiries.remove(&(location.expires_s, key, publisher));
        let usage = self.publishers.entry(publisher).or_default();
        for usage in [&mut self.total, &mut *usage] {
            usage.records -= 1;
            usage.bytes -= u64::from(location.length);
        }
        if usage.records == 0 {
            self.publishers.remove(&publisher);
        }
    }

    /// Writes the file anew if half of it is over. If that fails, the old one stays, and the next
    /// attempt waits until it has grown.
    fn compact_if_worth_it(&mut self) {
        let live = self.total.bytes + (self.total.records * HEADER_BYTES) as u64;
        if self.end >= self.compact_from.max(2 * live) && self.compact().is_err() {
            let _ = fs::remove_file(self.new_path());
            self.compact_from = self.end + COMPACT_BYTES_MIN;
        }
    }

    fn new_path(&self) -> PathBuf {
        self.path.with_extension("new")
    }

    fn compact(&mut self) -> Result<(), StoreError> {
        let path = self.new_path();
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        fault::at(FaultPoint::Create).with_path("create", &path)?;
        let file = files::open(&path, &mut options).with_path("create", &path)?;
        let mut writer = std::io::BufWriter::new(&file);
        let mut write = |bytes: &[u8]| {
            fault::write_by(FaultPoint::Write, bytes, |bytes| writer.write_all(bytes))
        };
        write(&MAGIC).with_path("write", &path)?;
        let (mut end, mut offsets) = (MAGIC.len() as u64, Vec::with_capacity(self.records.len()));
        for ((key, publisher), location) in &self.records {
            let bytes = frame(*key, *publisher, location.expires_s, &self.body(*location)?);
            write(&bytes).with_path("write", &path)?;
            offsets.push(end + HEADER_BYTES as u64);
            end += bytes.len() as u64;
        }
        writer.flush().with_path("write", &path)?;
        drop(writer);
        fault::at(FaultPoint::Rename).with_path("rename", &path)?;
        fs::rename(&path, &self.path).with_path("rename", &path)?;
        for (location, at) in self.records.values_mut().zip(offsets) {
            location.at = at;
        }
        (self.file, self.end, self.compact_from) = (file, end, COMPACT_BYTES_MIN);
        Ok(())
    }
}

fn frame(key: Key, publisher: Publisher, expires_s: u64, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut bytes = vec![0; 4];
    bytes.extend_from_slice(&key);
    bytes.extend_from_slice(&publisher);
    bytes.extend_from_slice(&expires_s.to_le_bytes());
    bytes.extend_from_slice(&length.to_le_bytes());
    let sum = checksum(&bytes[4..], body);
    bytes[..4].copy_from_slice(&sum.to_le_bytes());
    bytes.extend_from_slice(body);
    bytes
}

fn checksum(header: &[u8], body: &[u8]) -> u32 {
    let mut sum = crc32fast::Hasher::new();
    sum.update(header);
    sum.update(body);
    sum.finalize()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const LIMITS: RecordLimits = RecordLimits {
        records: 10,
        bytes: 1000,
        publisher_records: 4,
        publisher_bytes: 600,
        key_publishers: 3,
        record_bytes: 300,
    };

    fn open(directory: &Path, now_s: u64) -> RecordStore {
        RecordStore::open(&directory.join("records"), LIMITS, now_s).unwrap()
    }

    fn id(number: u8) -> [u8; 32] {
        [number; 32]
    }

    fn numbers(found: &[(Publisher, Vec<u8>)]) -> Vec<(u8, &[u8])> {
        found.iter().map(|(publisher, body)| (publisher[0], body.as_slice())).collect()
    }

    #[test]
    fn records_are_found_until_they_expire_and_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path(), 0);
        assert_eq!(store.put(0, id(1), id(7), 100, b"old").unwrap(), PutResult::Stored);
        assert_eq!(store.put(0, id(1), id(7), 200, b"new").unwrap(), PutResult::Stored);
        assert_eq!(store.put(0, id(1), id(8), 50, b"short").unwrap(), PutResult::Stored);
        assert_eq!(store.put(60, id(2), id(8), 60, b"late").unwrap(), PutResult::Expired);
        assert_eq!(store.put(0, id(3), id(9), 300, b"").unwrap(), PutResult::Stored);
        for store in [&store, &open(directory.path(), 0)] {
            let found = store.get(60, id(1)).unwrap();
            assert_eq!(numbers(&found), [(7, b"new".as_slice())]);
            assert_eq!(store.get(200, id(1)).unwrap(), []);
            assert_eq!(store.get(60, id(2)).unwrap(), []);
            assert_eq!(numbers(&store.get(60, id(3)).unwrap()), [(9, b"".as_slice())]);
        }
        let mut later = open(directory.path(), 250);
        assert_eq!(later.size(), (1, 0));
        later.expire(300);
        assert_eq!(later.size(), (0, 0));
    }

    #[test]
    fn limits_apply_per_record_publisher_and_key_and_in_total() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path(), 0);
        let mut put = |key, publisher, bytes| {
            store.put(0, id(key), id(publisher), 100, &vec![publisher; bytes]).unwrap()
        };
        assert_eq!(put(1, 1, 301), PutResult::Full, "one body");
        assert_eq!(
            [put(1, 1, 300), put(2, 1, 300), put(3, 1, 1)],
            [PutResult::Stored, PutResult::Stored, PutResult::Full]
        );
        assert_eq!(put(2, 1, 290), PutResult::Stored, "replaces the previous one");
        assert_eq!(
            [put(3, 1, 5), put(4, 1, 5), put(5, 1, 0)],
            [PutResult::Stored, PutResult::Stored, PutResult::Full]
        );
        assert_eq!(
            [put(1, 2, 0), put(1, 3, 0), put(1, 4, 0)],
            [PutResult::Stored, PutResult::Stored, PutResult::Full]
        );
        assert_eq!(
            [put(6, 2, 300), put(7, 2, 101)],
            [PutResult::Stored, PutResult::Full],
            "bytes of all"
        );
        assert_eq!([put(6, 5, 0), put(7, 5, 0), put(8, 5, 0)], [PutResult::Stored; 3]);
        assert_eq!(put(9, 6, 0), PutResult::Full, "number of all");
    }

    #[test]
    fn a_new_publisher_replaces_the_oldest_one_of_a_crowded_key() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path(), 0);
        for (publisher, expires_s) in [(1, 102), (2, 101), (3, 103), (4, 104), (4, 105)] {
            assert_eq!(
                store.put(0, id(1), id(publisher), expires_s, b"").unwrap(),
                PutResult::Stored
            );
        }
        for store in [store, open(directory.path(), 0)] {
            let found = store.get(0, id(1)).unwrap();
            assert_eq!(found.iter().map(|(it, _)| it[0]).collect::<Vec<_>>(), [1, 3, 4]);
        }
    }

    #[test]
    fn the_file_ends_at_the_first_invalid_record() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("records");
        let mut store = open(directory.path(), 0);
        store.put(0, id(1), id(1), 100, b"first").unwrap();
        let whole = fs::read(&path).unwrap();
        store.put(0, id(2), id(1), 100, b"second").unwrap();
        let both = fs::read(&path).unwrap();
        for cut in whole.len()..both.len() {
            fs::write(&path, &both[..cut]).unwrap();
            let mut store = open(directory.path(), 0);
            assert_eq!(store.size(), (1, 5), "cut at {cut}");
            store.put(0, id(3), id(1), 100, b"third").unwrap();
            assert_eq!(open(directory.path(), 0).size(), (2, 10), "appended after {cut}");
        }
        for at in 0..both.len() {
            let mut changed = both.clone();
            changed[at] ^= 1;
            fs::write(&path, &changed).unwrap();
            let store = open(directory.path(), 0);
            let expected = if at < 8 { 0 } else { usize::from(at >= whole.len()) };
            assert_eq!(store.size().0, expected, "changed at {at}");
        }
    }

    #[test]
    fn the_size_of_the_file_is_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path(), 0);
        for round in 0..20_000_u64 {
            let body = [round as u8; 200];
            assert_eq!(
                store.put(round, id(round as u8 % 3), id(1), round + 5, &body).unwrap(),
                PutResult::Stored
            );
            assert_eq!(store.get(round, id(round as u8 % 3)).unwrap()[0].1, body);
        }
        let length = fs::metadata(directory.path().join("records")).unwrap().len();
        assert!(length <= COMPACT_BYTES_MIN + 300, "{length}");
        assert_eq!(open(directory.path(), 20_000).size(), store.size());
    }

    #[derive(Clone, Debug)]
    enum Action {
        Put(u8, u8, u64, usize),
        Wait(u64),
        Restart,
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        /// The store behaves like a map whose entries expire, and whose crowded keys lose their oldest.
        #[test]
        fn the_store_behaves_like_a_map_with_expiry(actions in vec(prop_oneof![
            8 => (0..4_u8, 0..4_u8, 1..20_u64, 0..80_usize).prop_map(|(k, p, e, n)| Action::Put(k, p, e, n)),
            2 => (0..10_u64).prop_map(Action::Wait),
            1 => Just(Action::Restart),
        ], 1..60)) {
            let directory = tempfile::tempdir().unwrap();
            let (mut store, mut now) = (open(directory.path(), 0), 0);
            let mut model: BTreeMap<(u8, u8), (u64, usize)> = BTreeMap::new();
            for action in actions {
                match action {
                    Action::Put(key, publisher, life, bytes) => {
                        let body = vec![publisher; bytes];
                        if store.put(now, id(key), id(publisher), now + life, &body).unwrap() == PutResult::Stored {
                            model.insert((key, publisher), (now + life, bytes));
                            let of_key = model.range((key, 0)..=(key, 255)).map(|(id, (ends, _))| (*ends, *id));
                            if of_key.clone().count() > LIMITS.key_publishers {
                                let (_, oldest) = of_key.min().unwrap();
                                model.remove(&oldest);
                            }
                        }
                    }
                    Action::Wait(seconds) => now += seconds,
                    Action::Restart => store = open(directory.path(), now),
                }
                model.retain(|_, (ends, _)| *ends > now);
                for key in 0..4 {
                    let found = store.get(now, id(key)).unwrap();
                    let found: Vec<(u8, usize)> = found.iter().map(|(p, body)| (p[0], body.len())).collect();
                    let known = model.iter().filter(|((k, _), _)| *k == key);
                    prop_assert_eq!(found, known.map(|((_, p), (_, n))| (*p, *n)).collect::<Vec<_>>());
                }
                store.expire(now);
                prop_assert_eq!(store.size().0, model.len());
            }
        }
    }
}
