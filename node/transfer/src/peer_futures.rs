//! Requests to several peers at once.

use std::pin::Pin;
use std::task::Poll;

use mesh_protocol::peer::PeerId;

/// Futures of a few peers, polled in the caller's task, because they borrow from it.
pub(super) struct PeerFutures<'a, T>(Vec<PeerFuture<'a, T>>);

type PeerFuture<'a, T> = Pin<Box<dyn Future<Output = (PeerId, T)> + Send + 'a>>;

impl<T> Default for PeerFutures<'_, T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'a, T> PeerFutures<'a, T> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, future: PeerFuture<'a, T>) {
        self.0.push(future);
    }

    /// Waits for the first future that completes. Returns `None` if there are none.
    pub(super) async fn next(&mut self) -> Option<(PeerId, T)> {
        if self.0.is_empty() {
            return None;
        }
        std::future::poll_fn(|context| {
            for (index, future) in self.0.iter_mut().enumerate() {
                if let Poll::Ready(end) = future.as_mut().poll(context) {
                    drop(self.0.swap_remove(index));
                    return Poll::Ready(Some(end));
                }
            }
            Poll::Pending
        })
        .await
    }
}
