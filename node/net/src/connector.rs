//! The transport of the swarm: TCP connections and circuits, each followed by an
//! [admission](super::transport).
//!
//! The swarm dials all addresses of a member at once, whichever part of it needs the member. The
//! connector staggers these attempts, direct ones first (RFC 8305), and chooses their ports.

use std::collections::{HashMap, HashSet};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use libp2p::core::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{
    DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent,
};
use libp2p::futures::FutureExt;
use libp2p::futures::future::BoxFuture;
use libp2p::relay::client::transport::Error as CircuitError;
use libp2p::relay::outbound::hop::ConnectError as HopError;
use libp2p::{Multiaddr, relay};
use mesh_protocol::wire::admission::{Credentials, Secret};
use parking_lot::Mutex;

use super::identity::{from_libp2p, random, to_libp2p};
use super::interfaces::Interfaces;
use super::membership::now_s;
use super::multiaddrs::{is_circuit, peer_of, relay_of};
use super::transport::meter::{Meter, MeteredMuxer};
use super::transport::sockets::{CrossingWatch, PLAIN};
pub(super) use super::transport::sockets::{Socket, Sockets};
use super::transport::{ConnectError, Connection, ConnectionAdmission, admit_in_time, openings};

/// Head start of each direct address over the next one.
const ADDRESS_LEAD: Duration = Duration::from_millis(50);

/// Head start of direct addresses over the first circuit, and of each circuit over the next one.
const CIRCUIT_LEAD: Duration = Duration::from_millis(250);

/// Maximum time that an attempt waits for the admission on another one, whose address may belong
/// to a silent machine.
const TURN_PATIENCE: Duration = Duration::from_secs(1);

/// First pause before a circuit is requested again. It doubles each time.
const CIRCUIT_PAUSE: Duration = Duration::from_millis(40);

/// Number of requests for a circuit while its relay is busy, and while it is not connected.
const CIRCUIT_TRIES: (u32, u32) = (8, 6);

type Connecting = BoxFuture<'static, Result<Connection, ConnectError>>;

/// Parts that the connector shares with its attempts and with the event loop.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) sockets: Sockets,
    pub(super) admission: Arc<ConnectionAdmission>,
    pub(super) interfaces: Interfaces,
    /// Members with a relayed connection. A dial from the listening port to them punches a hole.
    pub(super) relayed: Arc<Mutex<HashSet<libp2p::PeerId>>>,
    circuits: Arc<Mutex<relay::client::Transport>>,
    meter: Option<Arc<Meter>>,
}

/// The attempts to reach one member.
#[derive(Default)]
struct Race {
    direct: AtomicU32,
    relayed: AtomicU32,
    /// Held during an admission. A member that admitted two attempts would open streams on the one
    /// that the dialer then drops.
    turn: tokio::sync::Mutex<()>,
}

/// Implementation of [`Transport`].
pub(super) struct Connector {
    pub(super) shared: Shared,
    races: HashMap<Option<libp2p::PeerId>, Weak<Race>>,
}

impl Connector {
    /// Returns a connector. The rate limits the circuits that this node relays.
    pub(super) fn new(
        admission: ConnectionAdmission,
        circuits: relay::client::Transport,
        relayed_bytes_per_s: Option<u64>,
    ) -> Self {
        let shared = Shared {
            sockets: Sockets::new(),
            admission: Arc::new(admission),
            interfaces: Interfaces::default(),
            relayed: Arc::default(),
            circuits: Arc::new(Mutex::new(circuits)),
            meter: relayed_bytes_per_s.map(|rate| Arc::new(Meter::new(rate))),
        };
        Self { shared, races: HashMap::new() }
    }

    fn race(&mut self, peer: Option<libp2p::PeerId>) -> Arc<Race> {
        self.races.retain(|_, race| race.strong_count() > 0);
        let race = self.races.get(&peer).and_then(Weak::upgrade).unwrap_or_default();
        self.races.insert(peer, Arc::downgrade(&race));
        race
    }
}

impl Transport for Connector {
    type Output = Connection;
    type Error = ConnectError;
    type ListenerUpgrade = Connecting;
    type Dial = Connecting;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<ConnectError>> {
        let listened = match is_circuit(&address) {
            true => {
                let listened = self.shared.circuits.lock().listen_on(id, address);
                listened.map_err(|error| error.map(io::Error::other))
            }
            false => self.shared.sockets.lock().listen_on(id, address),
        };
        listened.map_err(|error| error.map(ConnectError::Io))
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.shared.circuits.lock().remove_listener(id)
            || self.shared.sockets.lock().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Connecting, TransportError<ConnectError>> {
        let (shared, peer) = (self.shared.clone(), peer_of(&address));
        let is_relayed = peer.is_some_and(|peer| shared.relayed.lock().contains(&peer));
        if is_relayed && options.port_use == PortUse::Reuse && !is_circuit(&address) {
            return Ok(shared.punch(address, options).boxed());
        }
        let race = self.race(peer);
        if is_circuit(&address) {
            let has_direct = race.direct.load(Ordering::Relaxed) > 0;
            let rank = race.relayed.fetch_add(1, Ordering::Relaxed) + u32::from(has_direct);
            return Ok(shared.dial_circuit(address, race, CIRCUIT_LEAD * rank.min(4)).boxed());
        }
        let rank = race.direct.fetch_add(1, Ordering::Relaxed);
        Ok(shared.dial_direct(address, options, race, ADDRESS_LEAD * rank.min(8)).boxed())
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Connecting, ConnectError>> {
        let shared = &self.shared;
        let direct = Pin::new(&mut *shared.sockets.lock()).poll(context);
        let event = match direct {
            Poll::Ready(event) => event,
            Poll::Pending => {
                let event = std::task::ready!(Pin::new(&mut *shared.circuits.lock()).poll(context));
                let socket = |circuit: Result<_, _>| {
                    circuit.map(|it| Box::new(it) as Socket).map_err(io::Error::other)
                };
                event.map_upgrade(|it| it.map(socket).boxed()).map_err(io::Error::other)
            }
        };
        let point = match &event {
            TransportEvent::Incoming { local_addr, send_back_addr, .. } => {
                let (local_addr, send_back_addr) = (local_addr.clone(), send_back_addr.clone());
                Some(ConnectedPoint::Listener { local_addr, send_back_addr })
            }
            _ => None,
        };
        let admit = |socket: BoxFuture<'static, io::Result<Socket>>| {
            let shared = shared.clone();
            async move {
                let point = point.ok_or(io::Error::other("a connection has no origin"))?;
                shared.admit(socket.await?, point).await
            }
            .boxed()
        };
        Poll::Ready(event.map_upgrade(admit).map_err(ConnectError::Io))
    }
}

impl Race {
    async fn wait_for_turn(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        tokio::time::timeout(TURN_PATIENCE, self.turn.lock()).await.ok()
    }
}

impl Shared {
    fn patience(&self) -> Duration {
        self.admission.patience.into()
    }

    async fn admit(
        &self,
        socket: Socket,
        point: ConnectedPoint,
    ) -> Result<Connection, ConnectError> {
        let (peer, muxer) = admit_in_time(Arc::clone(&self.admission), socket, point).await?;
        let Some(meter) = self.meter.clone() else { return Ok((peer, muxer)) };
        Ok((peer, StreamMuxerBox::new(MeteredMuxer { muxer, meter })))
    }

    /// Dials at once, because the other end does so at the same moment.
    async fn punch(
        self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Connection, ConnectError> {
        let socket = self.sockets.connect(address.clone(), options, self.patience()).await?;
        self.admit(socket, dialler(address, options)).await
    }

    async fn dial_direct(
        self,
        address: Multiaddr,
        mut options: DialOpts,
        race: Arc<Race>,
        delay: Duration,
    ) -> Result<Connection, ConnectError> {
        pause(delay).await;
        // Beyond a router, a connection from the listening port creates the mapping that a punch
        // needs. On a subnet, it could only cross another one.
        if self.interfaces.current().is_near(&address) {
            options.port_use = PortUse::New;
        }
        loop {
            let has_crossed = Arc::new(AtomicBool::new(false));
            let mut socket =
                self.sockets.connect(address.clone(), options, 2 * self.patience()).await?;
            if options.port_use == PortUse::Reuse {
                let mesh = self.admission.membership.lock().mesh();
                socket = Box::new(CrossingWatch::new(socket, mesh, Arc::clone(&has_crossed)));
            }
            let _turn = race.wait_for_turn().await;
            let admitted = self.admit(socket, dialler(address.clone(), options)).await;
            if !has_crossed.load(Ordering::Relaxed) {
                return admitted;
            }
            options.port_use = PortUse::New;
        }
    }

    async fn dial_circuit(
        self,
        address: Multiaddr,
        race: Arc<Race>,
        delay: Duration,
    ) -> Result<Connection, ConnectError> {
        if peer_of(&relay_of(&address)) == to_libp2p(self.admission.membership.lock().own()) {
            return Err(io::Error::other("it has left its relay, which is this node").into());
        }
        pause(delay).await;
        if self.ticket_for(&address).is_some() {
            let _turn = race.wait_for_turn().await;
            // Another attempt may have redeemed it meanwhile.
            if let Some(ticket) = self.ticket_for(&address) {
                openings::redeem(&self.sockets, &self.admission, &address, ticket).await?;
            }
        }
        let socket = tokio::time::timeout(2 * self.patience(), self.open_circuit(&address)).await;
        let socket = socket.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
        let _turn = race.wait_for_turn().await;
        self.admit(socket, dialler(address, PLAIN)).await
    }

    /// Returns the issuer and the secret of the ticket that this node would show at the address.
    fn ticket_for(&self, address: &Multiaddr) -> Option<(mesh_protocol::peer::PeerId, Secret)> {
        let peer = from_libp2p(&peer_of(address)?)?;
        match self.admission.membership.lock().credentials(peer, now_s())? {
            Credentials::Ticket { secret, .. } => Some((peer, secret)),
            _ => None,
        }
    }

    /// Requests a circuit. libp2p drops the request while the relay is being dialled, or while ten
    /// others are under way, so it is repeated.
    async fn open_circuit(&self, address: &Multiaddr) -> io::Result<Socket> {
        let (mut tries, (if_busy, if_absent)) = (0, CIRCUIT_TRIES);
        loop {
            let dialled = self.circuits.lock().dial(address.clone(), PLAIN);
            let opening = dialled.map_err(|_| io::Error::other("not the address of a circuit"))?;
            let (reason, most) = match opening.await {
                Ok(circuit) => return Ok(Box::new(circuit)),
                Err(CircuitError::ResponseFromBehaviourCanceled(_)) => {
                    ("its relay cannot be reached", if_absent)
                }
                Err(CircuitError::Connect(HopError::ResourceLimitExceeded)) => {
                    ("its relay has no room for another circuit", if_busy)
                }
                Err(CircuitError::Connect(HopError::NoReservation)) => {
                    ("it is not connected to its relay", 0)
                }
                Err(error) => return Err(io::Error::other(error)),
            };
            tries += 1;
            if tries >= most {
                return Err(io::Error::other(reason));
            }
            // Workers that answer one offer must not return together.
            let [lot] = random()?;
            pause(CIRCUIT_PAUSE * (1 << (tries - 1)) * (128 + u32::from(lot)) / 256).await;
        }
    }
}

fn dialler(address: Multiaddr, DialOpts { role, port_use }: DialOpts) -> ConnectedPoint {
    ConnectedPoint::Dialer { address, role_override: role, port_use }
}

async fn pause(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
