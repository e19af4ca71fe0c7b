//! Streams that wait for their next request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use mesh_protocol::limits;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::BoxStream;

/// Unused streams by their destination. Each is dropped after [`limits::STREAM_KEPT`], so that it
/// does not keep its connection open.
pub struct KeptStreams<K> {
    kept: Arc<Mutex<Kept<K>>>,
    per_key: usize,
}

struct Kept<K> {
    /// The streams with their expiry, the oldest first.
    streams: BTreeMap<K, Vec<(BoxStream, Instant)>>,
    is_watched: bool,
}

impl<K: Ord + Send + 'static> KeptStreams<K> {
    /// Returns a pool that keeps up to this many streams for each destination.
    pub fn new(per_key: usize) -> Self {
        let kept = Kept { streams: BTreeMap::new(), is_watched: false };
        Self { kept: Arc::new(Mutex::new(kept)), per_key }
    }

    /// Returns the stream that was used last.
    pub fn take(&self, key: &K) -> Option<BoxStream> {
        self.kept.lock().streams.get_mut(key)?.pop().map(|(stream, _)| stream)
    }

    /// Keeps a stream for a later request.
    pub fn keep(&self, key: K, stream: BoxStream) {
        let mut kept = self.kept.lock();
        let streams = kept.streams.entry(key).or_default();
        if streams.len() < self.per_key {
            streams.push((stream, Instant::now() + limits::STREAM_KEPT.into()));
        }
        if !std::mem::replace(&mut kept.is_watched, true) {
            tokio::spawn(expire(Arc::downgrade(&self.kept)));
        }
    }

    /// Closes the streams of a key.
    pub fn forget(&self, key: &K) {
        self.kept.lock().streams.remove(key);
    }
}

impl<K: Ord> Kept<K> {
    /// Drops expired streams, and returns the next expiry.
    fn expire(&mut self) -> Option<Instant> {
        let now = Instant::now();
        self.streams.retain(|_, streams| {
            streams.retain(|(_, expiry)| now < *expiry);
            !streams.is_empty()
        });
        let next = self.streams.values().flatten().map(|(_, expiry)| *expiry).min();
        self.is_watched = next.is_some();
        next
    }
}

async fn expire<K: Ord>(kept: Weak<Mutex<Kept<K>>>) {
    while let Some(next) = kept.upgrade().and_then(|kept| kept.lock().expire()) {
        tokio::time::sleep_until(next).await;
    }
}

#[cfg(test)]
mod tests {
    use mesh_protocol::time::Span;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_reused_and_closed_when_it_stays_unused() {
        let (pool, start) = (KeptStreams::new(1), Instant::now());
        let (ours, mut theirs) = tokio::io::duplex(8);
        pool.keep(1, Box::new(ours));
        assert!(pool.take(&2).is_none());
        pool.keep(1, pool.take(&1).unwrap());
        assert_eq!(theirs.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(Span::from(start.elapsed()), limits::STREAM_KEPT);
        assert!(pool.take(&1).is_none());
    }
}
