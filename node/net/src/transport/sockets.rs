//! TCP connections without any protocol on them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use libp2p::core::Endpoint;
use libp2p::core::transport::{Boxed, DialOpts, PortUse, Transport, TransportError};
use libp2p::futures::future::select_ok;
use libp2p::futures::{AsyncRead, AsyncWrite};
use libp2p::{Multiaddr, tcp};
use mesh_protocol::wire::admission::{MeshId, PREAMBLE_BYTES, is_preamble};
use parking_lot::{Mutex, MutexGuard};

use super::names;

/// Lead of one address of a name over the next one (RFC 8305, section 5).
const ATTEMPT_LEAD: Duration = Duration::from_millis(250);

/// Ordered bytes in both directions.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A TCP connection, a circuit, or a forwarded stream.
pub(crate) type Socket = Box<dyn Duplex>;

/// An ordinary connection from any free port.
pub(crate) const PLAIN: DialOpts = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };

/// TCP, with host names. Clones share the listeners.
#[derive(Clone)]
pub(crate) struct Sockets(Arc<Mutex<Boxed<Socket>>>);

impl Sockets {
    pub(crate) fn new() -> Self {
        let tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
        Self(Arc::new(Mutex::new(tcp.map(|socket, _| Box::new(socket) as Socket).boxed())))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Boxed<Socket>> {
        self.0.lock()
    }

    /// Connects within a time. The kernel would wait two minutes for an address behind NAT.
    pub(crate) async fn connect(
        &self,
        address: Multiaddr,
        options: DialOpts,
        patience: Duration,
    ) -> io::Result<Socket> {
        let connecting = async {
            let attempts = (0..).zip(names::resolve(address).await?).map(|(rank, address)| {
                Box::pin(async move {
                    if rank > 0 {
                        tokio::time::sleep(ATTEMPT_LEAD * rank).await;
                    }
                    self.dial(address, options).await
                })
            });
            select_ok(attempts).await.map(|(socket, _)| socket)
        };
        let connected = tokio::time::timeout(patience, connecting).await;
        connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn dial(&self, address: Multiaddr, options: DialOpts) -> io::Result<Socket> {
        let dialled = self.lock().dial(address, options);
        let connecting = dialled.map_err(|error| match error {
            TransportError::Other(error) => error,
            TransportError::MultiaddrNotSupported(_) => io::Error::other("not a TCP address"),
        })?;
        connecting.await
    }
}

/// A dialled socket that fails if the other end acts as the dialer too. TCP makes one connection
/// of two that cross between listening ports (simultaneous open, RFC 9293, 3.5).
pub(crate) struct CrossingWatch {
    socket: Socket,
    mesh: MeshId,
    first: Vec<u8>,
    has_crossed: Arc<AtomicBool>,
}

impl CrossingWatch {
    pub(crate) fn new(socket: Socket, mesh: MeshId, has_crossed: Arc<AtomicBool>) -> Self {
        Self { socket, mesh, first: Vec::new(), has_crossed }
    }
}

impl AsyncRead for CrossingWatch {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        let missing = PREAMBLE_BYTES - self.first.len();
        if missing > 0 {
            self.first.extend(&buffer[..read.min(missing)]);
            if self.first.first_chunk().is_some_and(|bytes| is_preamble(self.mesh, bytes)) {
                self.has_crossed.store(true, Ordering::Relaxed);
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
        }
        Poll::Ready(Ok(read))
    }
}

impl AsyncWrite for CrossingWatch {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::futures::AsyncReadExt;
    use libp2p::futures::io::Cursor;
    use mesh_protocol::wire::admission::preamble;

    use super::*;

    #[tokio::test]
    async fn a_preamble_in_place_of_an_answer_shows_a_crossing() {
        let mesh = MeshId([1; 32]);
        for (first, crosses) in [(preamble(mesh, [2; 8]), true), ([2; PREAMBLE_BYTES], false)] {
            let (socket, has_crossed) = (Cursor::new([first; 2].concat()), Arc::default());
            let mut watch = CrossingWatch::new(Box::new(socket), mesh, Arc::clone(&has_crossed));
            watch.read_exact(&mut [0; 5]).await.unwrap();
            assert_eq!(watch.read_to_end(&mut Vec::new()).await.is_err(), crosses);
            assert_eq!(has_crossed.load(Ordering::Relaxed), crosses);
        }
    }
}
