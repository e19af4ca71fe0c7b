//! Chooses among the connections to a member, and finds relayed ones that are no longer needed.
//!
//! A new stream uses a direct connection if there is one. A stream cannot move, so a relayed
//! connection stays open until its streams have ended. Streams that callers keep between requests
//! would never end: they fail when the next request begins, and the caller opens another one.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use libp2p::futures::{AsyncRead, AsyncWrite};
use libp2p::swarm::ConnectionId;
use libp2p::{PeerId, Stream};
use mesh_protocol::limits;
use mesh_protocol::time::Time;

/// The connections of each peer, oldest first.
#[derive(Default)]
pub(super) struct Routes(HashMap<PeerId, Vec<Route>>);

struct Route {
    connection: ConnectionId,
    /// `None` for a direct connection.
    circuit: Option<Circuit>,
}

#[derive(Default)]
struct Circuit {
    flags: Arc<Flags>,
    /// Has a further owner for each stream that keeps the connection open.
    holders: Arc<()>,
    /// Time since which the connection is superseded and unused.
    spare_since: Option<Time>,
}

#[derive(Default, Debug)]
struct Flags {
    is_superseded: AtomicBool,
    /// Set by streams, and cleared by [`Routes::spare`].
    was_active: AtomicBool,
}

/// The way in which a stream uses its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tenancy {
    /// The stream needs the connection until it is dropped.
    Lasting,
    /// The caller keeps the stream for further requests, and replaces it if it fails.
    Pooled,
    /// The stream only watches the connection.
    Watching,
}

/// A stream's share of a relayed connection.
#[derive(Debug)]
pub(super) struct Tenant {
    flags: Arc<Flags>,
    hold: Option<Arc<()>>,
}

impl Routes {
    pub(super) fn add(&mut self, peer: PeerId, connection: ConnectionId, is_relayed: bool) {
        let route = Route { connection, circuit: is_relayed.then(Circuit::default) };
        self.0.entry(peer).or_default().push(route);
        self.mark_superseded(peer);
    }

    pub(super) fn remove(&mut self, peer: PeerId, connection: ConnectionId) {
        let Some(routes) = self.0.get_mut(&peer) else { return };
        routes.retain(|it| it.connection != connection);
        if routes.is_empty() {
            self.0.remove(&peer);
        }
        self.mark_superseded(peer);
    }

    fn of(&self, peer: PeerId) -> &[Route] {
        self.0.get(&peer).map_or(&[], Vec::as_slice)
    }

    /// Returns the connection for a new stream: the newest direct one, or else the newest. `None`
    /// if all are direct, so that any will do.
    pub(super) fn best(&self, peer: PeerId) -> Option<ConnectionId> {
        let routes = self.of(peer);
        let relayed = routes.iter().rfind(|it| it.circuit.is_some())?;
        Some(routes.iter().rfind(|it| it.circuit.is_none()).unwrap_or(relayed).connection)
    }

    fn mark_superseded(&self, peer: PeerId) {
        let best = self.best(peer);
        for Route { connection, circuit } in self.of(peer) {
            if let Some(circuit) = circuit {
                circuit.flags.is_superseded.store(Some(*connection) != best, Relaxed);
            }
        }
    }

    /// Registers a stream; `None` if its connection need not know of it.
    pub(super) fn tenant(
        &self,
        peer: PeerId,
        connection: ConnectionId,
        tenancy: Tenancy,
    ) -> Option<Tenant> {
        let route = self.of(peer).iter().find(|it| it.connection == connection)?;
        let circuit = route.circuit.as_ref().filter(|_| tenancy != Tenancy::Watching)?;
        let hold = (tenancy == Tenancy::Lasting).then(|| Arc::clone(&circuit.holders));
        circuit.flags.was_active.store(true, Relaxed);
        Some(Tenant { flags: Arc::clone(&circuit.flags), hold })
    }

    /// Returns the relayed connections that have been superseded and unused long enough.
    pub(super) fn spare(&mut self, own: PeerId, now: Time) -> Vec<ConnectionId> {
        let mut spare = Vec::new();
        for (peer, routes) in &mut self.0 {
            // The ends may disagree on the newest of two circuits, and would close both.
            let may_close = own < *peer || routes.iter().any(|it| it.circuit.is_none());
            for Route { connection, circuit } in routes {
                let Some(Circuit { flags, holders, spare_since }) = circuit else { continue };
                let is_used =
                    flags.was_active.swap(false, Relaxed) || Arc::strong_count(holders) > 1;
                let is_spare = may_close && !is_used && flags.is_superseded.load(Relaxed);
                *spare_since = is_spare.then(|| spare_since.unwrap_or(now));
                if spare_since.is_some_and(|since| since + limits::RELAYED_LINGER <= now) {
                    spare.push(*connection);
                }
            }
        }
        spare
    }
}

/// A stream, with its share of the connection.
#[derive(Debug)]
pub(super) struct RoutedStream<S = Stream> {
    stream: S,
    tenant: Option<Tenant>,
    /// True if the last transfer was a read, so that a write begins a request.
    has_answer: bool,
}

impl<S> RoutedStream<S> {
    pub(super) fn new(stream: S, tenant: Option<Tenant>) -> Self {
        Self { stream, tenant, has_answer: false }
    }

    fn record_transfer(&mut self, is_read: bool) {
        self.has_answer = is_read;
        if let Some(tenant) = &self.tenant {
            tenant.flags.was_active.store(true, Relaxed);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RoutedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        self.record_transfer(true);
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RoutedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let must_move = |it: &Tenant| it.hold.is_none() && it.flags.is_superseded.load(Relaxed);
        if self.has_answer && self.tenant.as_ref().is_some_and(must_move) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        self.record_transfer(false);
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::futures::io::Cursor;
    use libp2p::futures::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn connections() -> [ConnectionId; 2] {
        [1, 2].map(ConnectionId::new_unchecked)
    }

    /// Returns the connections that are closed if nothing happens for a long time.
    fn closed(routes: &mut Routes, own: PeerId) -> Vec<ConnectionId> {
        let ticks = (0..3).map(|tick| Time::ZERO + limits::RELAYED_LINGER.saturating_mul(tick));
        let mut closed: Vec<_> = ticks.map(|now| routes.spare(own, now)).collect();
        assert!(closed[0].is_empty(), "none is closed at once");
        closed.remove(2)
    }

    #[test]
    fn a_relayed_connection_is_closed_after_its_last_stream_if_a_direct_one_exists() {
        let ([relayed, direct], [own, peer]) = (connections(), [(); 2].map(|()| PeerId::random()));
        let mut routes = Routes::default();
        routes.add(peer, relayed, true);
        assert_eq!((routes.best(peer), closed(&mut routes, own)), (Some(relayed), vec![]));
        let claim = routes.tenant(peer, relayed, Tenancy::Lasting);
        let _idle = routes.tenant(peer, relayed, Tenancy::Pooled);
        routes.add(peer, direct, false);
        assert_eq!((routes.best(peer), closed(&mut routes, own)), (Some(direct), vec![]));
        drop(claim);
        assert_eq!(closed(&mut routes, own), [relayed]);
        routes.remove(peer, direct);
        assert_eq!((routes.best(peer), closed(&mut routes, own)), (Some(relayed), vec![]));
    }

    #[test]
    fn only_one_end_closes_the_older_of_two_circuits() {
        let [one, two] = [(); 2].map(|()| PeerId::random());
        let closed_by = |own, peer| {
            let mut routes = Routes::default();
            connections().into_iter().for_each(|connection| routes.add(peer, connection, true));
            closed(&mut routes, own)
        };
        assert_eq!([closed_by(one, two), closed_by(two, one)].concat(), [connections()[0]]);
    }

    #[tokio::test]
    async fn a_pooled_stream_finishes_its_request_and_refuses_the_next() {
        let ([relayed, direct], peer) = (connections(), PeerId::random());
        for (tenancy, continues) in [(Tenancy::Pooled, false), (Tenancy::Lasting, true)] {
            let mut routes = Routes::default();
            routes.add(peer, relayed, true);
            let tenant = routes.tenant(peer, relayed, tenancy);
            let mut stream = RoutedStream::new(Cursor::new(vec![0; 64]), tenant);
            stream.write_all(b"half").await.unwrap();
            routes.add(peer, direct, false);
            stream.write_all(b"rest").await.unwrap();
            stream.read_exact(&mut [0; 8]).await.unwrap();
            assert_eq!(stream.write_all(b"next").await.is_ok(), continues);
        }
    }
}
