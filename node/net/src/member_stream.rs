//! Adapter from libp2p's streams to those of tokio.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use libp2p::futures::{AsyncRead as _, AsyncWrite as _};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::routes::RoutedStream;

/// A stream to or from a member.
#[derive(Debug)]
pub(super) struct MemberStream {
    stream: RoutedStream,
    _user: Option<UsageGuard>,
}

impl MemberStream {
    /// Returns a stream. `user` marks the connection as used until the stream is dropped.
    pub(super) fn new(stream: RoutedStream, user: Option<UsageGuard>) -> Self {
        Self { stream, _user: user }
    }

    /// Returns the stream for a protocol of the network itself.
    pub(super) fn into_routed(self) -> RoutedStream {
        self.stream
    }
}

/// Counts the users of the connections to one member.
#[derive(Debug, Default)]
pub(super) struct Usage(Arc<()>);

impl Usage {
    /// Returns true if the connections have a user.
    pub(super) fn is_used(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Adds a user until the result is dropped.
    pub(super) fn user(&self) -> UsageGuard {
        UsageGuard { _usage: self.0.clone() }
    }
}

/// A user of the connections to a member.
#[derive(Debug)]
pub(super) struct UsageGuard {
    _usage: Arc<()>,
}

impl AsyncRead for MemberStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Costs zeroing only once per buffer, because readers keep theirs.
        let space = buffer.initialize_unfilled();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, space))?;
        buffer.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MemberStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}
