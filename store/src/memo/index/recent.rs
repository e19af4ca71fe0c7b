//! An index in memory that loses old reductions, for a process that makes very many and needs each only once.

use std::collections::BTreeMap;

use parking_lot::RwLock;

use super::{Change, Index, IndexError, MemoryIndex, Table};
use crate::memo::is_revocation;

/// Minimum number of reductions that are kept.
const KEPT: usize = 8192;

/// The latest reductions, and all other entries.
#[derive(Default, Debug)]
pub(crate) struct RecentIndex {
    /// The latest reductions, and those before them.
    generations: RwLock<[BTreeMap<Vec<u8>, Vec<u8>>; 2]>,
    others: MemoryIndex,
}

impl Index for RecentIndex {
    fn kind(&self) -> &'static str {
        "recent"
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        let generations = self.generations.read();
        match generations.iter().filter(|_| table == Table::Reductions).find_map(|it| it.get(key)) {
            Some(value) => Ok(Some(value.clone())),
            None => self.others.get(table, key),
        }
    }

    fn apply(&self, changes: &[Change]) -> Result<(), IndexError> {
        let mut generations = self.generations.write();
        for change in changes {
            let mut change = change.clone();
            if change.table == Table::Reductions {
                let [latest, before] = &mut *generations;
                latest.remove(&change.key);
                before.remove(&change.key);
                if latest.len() == KEPT {
                    *before = std::mem::take(latest);
                }
                let reduction = change.value.take_if(|value| !is_revocation(value));
                latest.extend(reduction.map(|value| (change.key.clone(), value)));
            }
            self.others.apply(&[change])?;
        }
        Ok(())
    }

    fn scan(&self, table: Table, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), IndexError> {
        match table {
            // The memo then reads the whole log, so that a collection loses nothing.
            Table::Reductions => Err(IndexError("it had only the latest results".to_owned())),
            Table::Meta | Table::Pins => self.others.scan(table, take),
        }
    }

    fn clear(&self, table: Table) -> Result<(), IndexError> {
        if table == Table::Reductions {
            *self.generations.write() = Default::default();
        }
        self.others.clear(table)
    }

    fn flush(&self) -> Result<(), IndexError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memo::{LOCATION_BYTES, REVOCATION};

    #[test]
    fn old_reductions_are_lost_and_revocations_are_not() {
        let index = RecentIndex::default();
        let set = |number: usize, value: &[u8]| {
            let (key, value) = (number.to_le_bytes().to_vec(), Some(value.to_vec()));
            index.apply(&[Change { table: Table::Reductions, key, value }]).unwrap();
        };
        let get = |number: usize| index.get(Table::Reductions, &number.to_le_bytes()).unwrap();
        let (reduction, revocation) = ([1; LOCATION_BYTES], [REVOCATION; LOCATION_BYTES + 1]);
        for (number, value) in [(0, &reduction[..]), (0, &revocation), (1, &revocation)] {
            set(number, value);
        }
        (1..3 * KEPT).for_each(|number| set(number, &reduction));
        assert_eq!((get(0), get(1)), (Some(revocation.to_vec()), None));
        assert!((2 * KEPT..3 * KEPT).all(|number| get(number).is_some_and(|it| it == reduction)));
        assert!(index.scan(Table::Reductions, &mut |_, _| ()).is_err());
    }
}
