//! Links between two nodes of one process, with their streams.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// State of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum LinkState {
    /// Bytes arrive.
    #[default]
    Up,
    /// Bytes wait.
    Silent,
    /// All streams have failed permanently.
    Cut,
}

/// State that all streams between two nodes share.
#[derive(Default)]
pub(super) struct SimulatedLink(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    state: LinkState,
    /// Tasks that wait for bytes or space, by end of a stream and direction (true: reads). A change
    /// of state wakes all.
    waiting: BTreeMap<(u64, bool), Waker>,
    ends: u64,
}

impl SimulatedLink {
    pub(super) fn state(&self) -> LinkState {
        self.0.lock().state
    }

    pub(super) fn set(&self, state: LinkState) {
        let woken = {
            let mut inner = self.0.lock();
            inner.state = state;
            std::mem::take(&mut inner.waiting)
        };
        woken.into_values().for_each(Waker::wake);
    }

    /// Returns ready if bytes can pass. Otherwise, the next change of state wakes the task.
    fn poll_up(&self, end: u64, reads: bool, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if inner.state == LinkState::Cut {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        inner.waiting.insert((end, reads), context.waker().clone());
        match inner.state {
            LinkState::Silent => Poll::Pending,
            _ => Poll::Ready(Ok(())),
        }
    }
}

/// One end of a stream.
pub(super) struct LinkStream {
    bytes: DuplexStream,
    link: Arc<SimulatedLink>,
    end: u64,
}

impl LinkStream {
    pub(super) fn new(bytes: DuplexStream, link: Arc<SimulatedLink>) -> Self {
        let end = {
            let mut inner = link.0.lock();
            inner.ends += 1;
            inner.ends
        };
        Self { bytes, link, end }
    }
}

impl Drop for LinkStream {
    fn drop(&mut self) {
        let mut inner = self.link.0.lock();
        inner.waiting.remove(&(self.end, true));
        inner.waiting.remove(&(self.end, false));
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        std::task::ready!(self.link.poll_up(self.end, true, context))?;
        Pin::new(&mut self.bytes).poll_read(context, buffer)
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        std::task::ready!(self.link.poll_up(self.end, false, context))?;
        Pin::new(&mut self.bytes).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(context)
    }
}
