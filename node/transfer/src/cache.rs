//! A cache for data derived from objects. Each entry is computed only once, however many callers
//! need it at the same time.

use std::hash::Hash;
use std::sync::{Arc, OnceLock};

use hashlink::LruCache;
use parking_lot::Mutex;

/// Cache with a maximum total weight. Evicts the least recently used entries.
pub(super) struct WeightedCache<K, V> {
    weight_max: usize,
    weigh: fn(&V) -> usize,
    entries: Mutex<CacheEntries<K, V>>,
}

struct CacheEntries<K, V> {
    slots: LruCache<K, Slot<V>>,
    /// Total weight of all slots.
    weight: usize,
}

struct Slot<V> {
    /// Empty until the value has been computed.
    made: Arc<OnceLock<V>>,
    /// 0 until the value has been weighed.
    weight: usize,
}

impl<K: Copy + Eq + Hash, V: Clone> WeightedCache<K, V> {
    /// Returns an empty cache with this maximum weight. The last entry is kept whatever its weight.
    pub(super) fn new(weight_max: usize, weigh: fn(&V) -> usize) -> Self {
        // `weight_max` bounds the cache instead of a number of entries.
        let entries = CacheEntries { slots: LruCache::new_unbounded(), weight: 0 };
        Self { weight_max, weigh, entries: Mutex::new(entries) }
    }

    /// Returns the value of a key. Computes it if necessary, or waits while another caller does.
    /// Blocks.
    pub(super) fn get_or_make(&self, key: K, make: impl FnOnce() -> V) -> V {
        let fresh = || Slot { made: Arc::default(), weight: 0 };
        let slot = Arc::clone(&self.entries.lock().slots.entry(key).or_insert_with(fresh).made);
        let mut is_new = false;
        let made = slot.get_or_init(|| {
            is_new = true;
            make()
        });
        if is_new {
            self.count(key, &slot);
        }
        made.clone()
    }

    /// Returns the value of a key if it has been computed.
    pub(super) fn get(&self, key: K) -> Option<V> {
        self.entries.lock().slots.get(&key).and_then(|slot| slot.made.get().cloned())
    }

    /// Adds a value that was computed elsewhere.
    pub(super) fn put(&self, key: K, made: V) {
        let made = Arc::new(OnceLock::from(made));
        {
            let entries = &mut *self.entries.lock();
            let slot = Slot { made: Arc::clone(&made), weight: 0 };
            entries.weight -= entries.slots.insert(key, slot).map_or(0, |old| old.weight);
        }
        self.count(key, &made);
    }

    /// Removes a value, so that it is computed again.
    pub(super) fn forget(&self, key: K) {
        let entries = &mut *self.entries.lock();
        entries.weight -= entries.slots.remove(&key).map_or(0, |slot| slot.weight);
    }

    /// Adds the weight of a new value, unless it has been removed already, and evicts old entries.
    fn count(&self, key: K, made: &Arc<OnceLock<V>>) {
        let entries = &mut *self.entries.lock();
        if let Some(slot) = entries.slots.get_mut(&key).filter(|slot| Arc::ptr_eq(&slot.made, made))
        {
            let weight = made.get().map_or(0, self.weigh);
            entries.weight = entries.weight - slot.weight + weight;
            slot.weight = weight;
        }
        while entries.weight > self.weight_max && entries.slots.len() > 1 {
            let Some((_, slot)) = entries.slots.remove_lru() else { break };
            entries.weight -= slot.weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn a_value_is_computed_once_and_the_oldest_are_evicted_when_full() {
        let cache = WeightedCache::new(10, |made: &usize| *made);
        let times = AtomicUsize::new(0);
        let make = |key: u8, made: usize| {
            cache.get_or_make(key, || {
                times.fetch_add(1, Ordering::SeqCst);
                made
            })
        };
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| assert_eq!(make(1, 4), 4));
            }
        });
        assert_eq!((times.load(Ordering::SeqCst), cache.get(1), cache.get(2)), (1, Some(4), None));
        cache.put(2, 5);
        cache.get(1);
        assert_eq!(make(3, 3), 3);
        assert_eq!([1, 2, 3].map(|key| cache.get(key)), [Some(4), None, Some(3)]);
        cache.put(4, 99);
        assert_eq!(
            [1, 3, 4].map(|key| cache.get(key)),
            [None, None, Some(99)],
            "at least the last"
        );
        cache.forget(4);
        assert_eq!(make(4, 1), 1);
    }
}
