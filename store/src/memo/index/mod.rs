//! The index: where the log has the current record of each key.
//!
//! It has two layers. Changes collect in memory, and move into the [buckets](bucket) of a database when there are
//! enough of them. A command that records little therefore writes nothing here, and the next one reads those records
//! from the log. An index without files has only the first layer.
//!
//! Nothing is guaranteed after a failed call, a killed process or a power failure: the index is then built anew.

mod bucket;
mod files;
mod migrate;
mod sled;

use std::collections::BTreeMap;

use mesh_protocol::codec::Message as _;
use mesh_protocol::wire::summaries::Summary;
use thiserror::Error;

pub(super) use self::bucket::entries;
use self::bucket::{LOW_BITS, Name};
pub(super) use self::files::IndexFiles;
use self::sled::Database;
use super::log::Position;
use super::tables::{Change, CopyHead, Table, split_value};
use crate::error::StoreError;
use crate::notice::Notices;

/// Key of the position in the log that the database reflects, and of its summary.
const STATE: &[u8] = b"\0";

/// Size of the changes at which they move to the database, in bytes: a few hundred results.
const CHANGES_BYTES: usize = 32 * 1024;

/// The same while many records are read. Each move may write every bucket.
const BULK_BYTES: usize = 24 * 1024 * 1024;

/// Maximum number of buckets in a page.
const PAGE_BUCKETS: usize = 64;

/// Bytes written from which closing does the work of the next start. sled reads them all again at that time.
const REOPEN_BYTES: usize = 1024 * 1024;

/// Error of the index, which must be dropped then.
#[derive(Debug, Error)]
#[error("{0}")]
pub(super) struct IndexError(String);

impl From<StoreError> for IndexError {
    fn from(error: StoreError) -> Self {
        Self(error.to_string())
    }
}

impl From<std::io::Error> for IndexError {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string())
    }
}

/// A question to an index.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query {
    /// The entries of the bucket for keys that begin with these two bytes.
    Bucket(Table, u16),
    /// The two bytes with which a page ends that begins with these, and then the entries of the page.
    Page(Table, u16),
    /// The encoded summary of the copies.
    Summary,
    /// Nothing. It only brings the index up to date.
    Nothing,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    changes: BTreeMap<Name, Vec<u8>>,
    changes_bytes: usize,
    database: Option<Database>,
    /// Summary of the copies in the database.
    summary: Summary,
    written_bytes: usize,
    /// The last field, because its lock must outlive the database.
    files: Option<IndexFiles>,
}

impl Index {
    /// Returns the index in these files, and the position in the log that it reflects.
    pub(super) fn open(
        files: IndexFiles,
        notices: &Notices,
    ) -> Result<(Self, Option<Position>), IndexError> {
        let database = files.open(notices)?;
        let state = database.as_ref().map(|it| it.get(STATE)).transpose()?.flatten();
        let (position, summary) = state.as_deref().and_then(decode_state).unzip();
        let (summary, files) = (summary.unwrap_or_default(), Some(files));
        Ok((Self { database, summary, files, ..Self::default() }, position))
    }

    pub(super) fn has_files(&self) -> bool {
        self.files.is_some()
    }

    /// Applies one of a series of changes, which [`Self::settle`] must end.
    pub(super) fn apply(&mut self, change: &Change) -> Result<(), IndexError> {
        let name = name_of(change.table, u16::from_be_bytes([change.key[0], change.key[1]]));
        bucket::push(self.changes.entry(name).or_default(), &change.key, &change.value);
        self.changes_bytes += 2 + change.key.len() + change.value.len();
        self.write_from(BULK_BYTES)
    }

    pub(super) fn settle(&mut self) -> Result<(), IndexError> {
        self.write_from(CHANGES_BYTES)
    }

    /// Moves the changes to the database if they have this size.
    fn write_from(&mut self, bytes: usize) -> Result<(), IndexError> {
        let Some(files) = self.files.as_ref().filter(|_| self.changes_bytes >= bytes) else {
            return Ok(());
        };
        let database = match &self.database {
            Some(database) => database,
            None => self.database.insert(files.create()?),
        };
        self.changes_bytes = 0;
        for (name, changes) in std::mem::take(&mut self.changes) {
            let before = database.get(&name)?.unwrap_or_default();
            let after = bucket::merge(&before, &changes);
            if after == before {
                continue;
            }
            recount(&mut self.summary, name, &before, &after);
            database.set(&name, &after)?;
            self.written_bytes += after.len();
        }
        Ok(())
    }

    /// Removes everything. A new database is also free of the garbage that sled keeps.
    pub(super) fn clear(&mut self) -> Result<(), IndexError> {
        *self = Self { files: self.files.take(), ..Self::default() };
        self.files.iter().try_for_each(IndexFiles::remove)
    }

    pub(super) fn answer(&self, query: Query) -> Result<Vec<u8>, IndexError> {
        match query {
            Query::Bucket(table, number) => {
                let name = name_of(table, number);
                Ok(bucket::merge(&self.stored(name)?, self.changes.get(&name).map_or(&[], |it| it)))
            }
            Query::Page(table, first) => self.page(table, first),
            Query::Summary => {
                let mut summary = self.summary.clone();
                let [first, last] = [0, u16::MAX].map(|it| name_of(Table::Copies, it));
                for (name, changes) in self.changes.range(first..=last) {
                    let before = self.stored(*name)?;
                    recount(&mut summary, *name, &before, &bucket::merge(&before, changes));
                }
                summary.encode().map_err(|error| IndexError(error.to_string()))
            }
            Query::Nothing => Ok(Vec::new()),
        }
    }

    fn stored(&self, name: Name) -> Result<Vec<u8>, IndexError> {
        self.database.as_ref().map_or(Ok(None), |it| it.get(&name)).map(Option::unwrap_or_default)
    }

    fn page(&self, table: Table, first: u16) -> Result<Vec<u8>, IndexError> {
        let (first, end) = (name_of(table, first), name_of(table, u16::MAX));
        let stored = self.database.as_ref().map(|it| it.first(first..=end, PAGE_BUCKETS));
        let mut all = BTreeMap::from_iter(stored.transpose()?.unwrap_or_default());
        for (name, _) in self.changes.range(first..=end).take(PAGE_BUCKETS) {
            all.entry(*name).or_default();
        }
        let last = all.keys().nth(PAGE_BUCKETS - 1).copied().unwrap_or(end);
        let mut page = (u16::from_be_bytes([last[1], last[2]]) | LOW_BITS).to_be_bytes().to_vec();
        for (name, stored) in all.range(..=last) {
            page.extend(bucket::merge(stored, self.changes.get(name).map_or(&[], |it| it)));
        }
        Ok(page)
    }

    /// Closes the index at this position of the log, so that its next owner can continue with it.
    pub(super) fn close(
        mut self,
        position: Position,
        synchronises: bool,
    ) -> Result<(), IndexError> {
        let has_written = self.written_bytes > 0;
        if has_written {
            self.write_from(0)?;
        }
        let (Some(database), Some(files)) = (self.database.take(), &self.files) else {
            return Ok(());
        };
        if has_written {
            let summary = self.answer(Query::Summary)?;
            database
                .set(STATE, &[&position.0[..], &position.1.to_le_bytes(), &summary].concat())?;
        }
        database.flush()?;
        drop(database);
        if synchronises && self.written_bytes >= REOPEN_BYTES {
            files.create()?.flush()?;
        }
        files.mark_closed(synchronises)
    }
}

fn name_of(table: Table, number: u16) -> Name {
    let [high, low] = (number & !LOW_BITS).to_be_bytes();
    [table as u8, high, low]
}

fn decode_state(bytes: &[u8]) -> Option<(Position, Summary)> {
    let (generation, rest) = bytes.split_first_chunk()?;
    let (offset, summary) = rest.split_first_chunk()?;
    Some(((*generation, u64::from_le_bytes(*offset)), Summary::decode(summary).ok()?))
}

/// Applies the change of a bucket to the summary.
fn recount(summary: &mut Summary, name: Name, before: &[u8], after: &[u8]) {
    if name[0] != Table::Copies as u8 {
        return;
    }
    for (bucket, is_added) in [(after, true), (before, false)] {
        let heads =
            entries(bucket).filter_map(|(_, value)| CopyHead::decode(split_value(value)?.1));
        heads.for_each(|it| summary.count(it.day, it.fingerprint, it.is_of_step, is_added));
    }
}

#[cfg(test)]
mod tests {
    use mesh_protocol::random::Random;

    use super::*;
    use crate::layout::Layout;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn contents(index: &Index) -> Model {
        let (mut all, mut next) = (Model::new(), Some(0));
        while let Some(first) = next {
            let page = index.answer(Query::Page(Table::Pins, first)).unwrap();
            all.extend(entries(&page[2..]).map(|(key, value)| (key.to_vec(), value.to_vec())));
            next = u16::from_be_bytes([page[0], page[1]]).checked_add(1);
        }
        all
    }

    #[test]
    fn an_index_equals_a_map_after_random_changes_and_closings() {
        let directory = tempfile::tempdir().unwrap();
        let (layout, notices) = (Layout::open(directory.path()).unwrap(), Notices::default());
        let (mut random, mut model, mut position) = (Random::new(7), Model::new(), None);
        for round in 0..4 {
            let files = IndexFiles::claim(&layout, "boot").unwrap().unwrap();
            let (mut index, found) = Index::open(files, &notices).unwrap();
            assert_eq!(found, position);
            for _ in 0..5000 {
                let key = [random.below(40), random.below(40), random.below(3)].map(|it| it as u8);
                let (key, value) = (key.to_vec(), vec![round; random.below(3) as usize * 20]);
                match value.is_empty() {
                    true => model.remove(&key),
                    false => model.insert(key.clone(), value.clone()),
                };
                index.apply(&Change { table: Table::Pins, key, value }).unwrap();
                index.settle().unwrap();
            }
            assert_eq!(contents(&index), model);
            position = Some(([round; 16], 8));
            index.close(position.unwrap(), round == 2).unwrap();
        }
        assert_eq!(notices.take(), []);
    }
}
