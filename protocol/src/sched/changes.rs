//! Keys whose entries in an index are out of date.

/// Number of keys beyond which the whole index counts as out of date. It bounds the memory while nobody reads the index.
const KEYS_MAX: usize = 8192;

/// Keys that have changed since the last [`Changes::take`]. `None` stands for all keys.
#[derive(Debug)]
pub(crate) struct Changes<K>(Option<Vec<K>>);

impl<K> Default for Changes<K> {
    fn default() -> Self {
        Self(Some(Vec::new()))
    }
}

impl<K: Ord> Changes<K> {
    pub(crate) const ALL: Self = Self(None);

    pub(crate) fn insert(&mut self, key: K) {
        let Some(keys) = &mut self.0 else { return };
        keys.push(key);
        if keys.len() > KEYS_MAX {
            // A few keys may have changed often.
            self.0 = self.take().filter(|keys| keys.len() <= KEYS_MAX / 2);
        }
    }

    pub(crate) fn extend(&mut self, keys: impl IntoIterator<Item = K>) {
        keys.into_iter().for_each(|key| self.insert(key));
    }

    /// Removes the keys and returns them in order, each once; `None` if any key may have changed.
    pub(crate) fn take(&mut self) -> Option<Vec<K>> {
        let mut keys = std::mem::take(self).0?;
        keys.sort_unstable();
        keys.dedup();
        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_keys_stand_for_all() {
        let mut changes = Changes::default();
        changes.extend([2, 1, 2]);
        assert_eq!(changes.take(), Some(vec![1, 2]));
        changes.extend((0..3 * KEYS_MAX).map(|key| key % 2));
        assert_eq!(changes.take(), Some(vec![0, 1]));
        changes.extend(0..=KEYS_MAX);
        assert_eq!(changes.take(), None);
        assert_eq!(changes.take(), Some(Vec::new()));
    }
}
