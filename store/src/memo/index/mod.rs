//! The index: fast access to data that can be rebuilt from the log and the file system.
//!
//! An [`Index`] stores small values with small keys in a few tables. Its contract, which the tests
//! below check for every implementation:
//! - Every later call, from any thread, sees applied changes. Only a [`RecentIndex`] loses some.
//! - Nothing is guaranteed after a failed call, a killed process or a power failure. The store
//!   drops the index then.
//!
//! Non-goals: sharing an index between processes, transactions across calls, large values.

mod memory;
mod recent;
mod sled;

use std::fmt::Debug;

use thiserror::Error;

pub(crate) use self::memory::MemoryIndex;
pub(crate) use self::recent::RecentIndex;
pub(crate) use self::sled::SledIndex;

/// Tables of the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Table {
    /// Position up to which the log has been read.
    Meta,
    /// Position of a thunk's reduction in the log.
    Reductions,
    /// Note of a pinned object.
    Pins,
}

impl Table {
    /// Returns the first byte of this table's keys where all tables share one map.
    pub(crate) fn prefix(self) -> u8 {
        match self {
            Self::Meta => b'm',
            Self::Reductions => b'r',
            Self::Pins => b'p',
        }
    }

    fn key(self, key: &[u8]) -> Vec<u8> {
        [&[self.prefix()], key].concat()
    }
}

/// Sets or removes the value of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Change {
    pub(crate) table: Table,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

/// Error of the index, which must be dropped then.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct IndexError(pub(crate) String);

/// A key-value store. The module documentation has its contract.
pub(crate) trait Index: Send + Sync + Debug {
    /// Returns the name that people use.
    fn kind(&self) -> &'static str;

    /// Returns the value of a key.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError>;

    /// Applies all changes, in order.
    fn apply(&self, changes: &[Change]) -> Result<(), IndexError>;

    /// Calls `take` with every key and value of a table, sorted by key.
    fn scan(&self, table: Table, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), IndexError>;

    /// Removes all entries of a table.
    fn clear(&self, table: Table) -> Result<(), IndexError>;

    /// Passes all data to the operating system, so that the next process finds it.
    fn flush(&self) -> Result<(), IndexError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(table: Table, key: &[u8], value: &[u8]) -> Change {
        Change { table, key: key.to_vec(), value: Some(value.to_vec()) }
    }

    fn contents(index: &dyn Index, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut all = Vec::new();
        index.scan(table, &mut |key, value| all.push((key.to_vec(), value.to_vec()))).unwrap();
        all
    }

    fn pair(key: &[u8], value: &[u8]) -> (Vec<u8>, Vec<u8>) {
        (key.to_vec(), value.to_vec())
    }

    fn conforms(index: &dyn Index) {
        assert_eq!(index.get(Table::Meta, b"k").unwrap(), None);
        assert_eq!(contents(index, Table::Meta), []);
        // In a batch, later changes win. Tables are separate. Keys may be empty and have any bytes.
        let batch = [
            set(Table::Meta, b"k", b"1"),
            set(Table::Meta, b"k", b"2"),
            set(Table::Meta, b"", b"empty"),
            set(Table::Meta, b"\xff\xff", b""),
            set(Table::Pins, b"k", b"pin"),
            Change { table: Table::Meta, key: b"never".to_vec(), value: None },
        ];
        index.apply(&batch).unwrap();
        assert_eq!(index.get(Table::Meta, b"k").unwrap().as_deref(), Some(&b"2"[..]));
        assert_eq!(index.get(Table::Reductions, b"k").unwrap(), None);
        let wanted = [pair(b"", b"empty"), pair(b"k", b"2"), pair(b"\xff\xff", b"")];
        assert_eq!(contents(index, Table::Meta), wanted);
        let gone = Change { table: Table::Meta, key: b"k".to_vec(), value: None };
        index.apply(&[gone]).unwrap();
        assert_eq!(index.get(Table::Meta, b"k").unwrap(), None);
        index.clear(Table::Meta).unwrap();
        assert_eq!(contents(index, Table::Meta), []);
        assert_eq!(contents(index, Table::Pins), [pair(b"k", b"pin")]);
        index.flush().unwrap();
    }

    fn shared_by_threads(index: &dyn Index) {
        std::thread::scope(|scope| {
            for thread in 0..4_u8 {
                scope.spawn(move || {
                    for n in 0..100_u8 {
                        index.apply(&[set(Table::Reductions, &[thread, n], &[n])]).unwrap();
                        assert!(index.get(Table::Reductions, &[thread, n]).unwrap().is_some());
                    }
                });
            }
        });
        assert_eq!(contents(index, Table::Reductions).len(), 400);
    }

    #[test]
    fn memory_index_conforms() {
        conforms(&MemoryIndex::default());
        shared_by_threads(&MemoryIndex::default());
    }

    #[test]
    fn sled_index_conforms_and_keeps_flushed_data() {
        let directory = tempfile::tempdir().unwrap();
        let index = SledIndex::open(directory.path()).unwrap();
        conforms(&index);
        shared_by_threads(&index);
        index.flush().unwrap();
        drop(index);
        let index = SledIndex::open(directory.path()).unwrap();
        assert_eq!(contents(&index, Table::Pins), [pair(b"k", b"pin")]);
        assert_eq!(contents(&index, Table::Reductions).len(), 400);
    }

    #[test]
    fn a_damaged_sled_returns_an_error_instead_of_a_panic() {
        let directory = tempfile::tempdir().unwrap();
        let index = SledIndex::open(directory.path()).unwrap();
        shared_by_threads(&index);
        drop(index);
        for entry in std::fs::read_dir(directory.path()).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() {
                std::fs::write(path, b"not what sled wrote").unwrap();
            }
        }
        assert!(SledIndex::open(directory.path()).is_err());
    }
}
