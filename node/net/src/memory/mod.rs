//! A network within one process, for tests. Bytes arrive in order and immediately, unless the test
//! cuts the link.
//!
//! Goals: the same contract as the real network; an order of events that depends only on the calls;
//! and both ways in which a peer disappears: [`MemoryMesh::cut`] (both ends receive an event) and
//! [`MemoryMesh::silence`] (neither does, and nothing arrives any more). Non-goals: delay,
//! bandwidth and reordering, which the simulator has.

mod link;

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::link::{LinkState, LinkStream, SimulatedLink};
use super::{BoxStream, Network, NetworkError, NetworkEvent, OpenFuture, Service, Topic};

/// Maximum number of bytes in transit in one direction of a stream.
const STREAM_BUFFER_BYTES: usize = 64 * 1024;

/// All nodes of one process, with a link between each two.
#[derive(Clone, Default)]
pub struct MemoryMesh(Arc<Mutex<Nodes>>);

#[derive(Default)]
struct Nodes {
    events: BTreeMap<PeerId, mpsc::Sender<NetworkEvent>>,
    /// Links by their lower and higher end. Cut links are removed.
    links: BTreeMap<(PeerId, PeerId), Arc<SimulatedLink>>,
}

/// The network as one node sees it.
pub struct MemoryNetwork {
    own: PeerId,
    mesh: MemoryMesh,
}

impl MemoryMesh {
    /// Returns a mesh without nodes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a node and links it to all others, which emits events at both ends. A node that joins
    /// again counts as restarted: its old links are cut.
    ///
    /// Like all methods that change links, this waits for space in the event channels, which have
    /// [`limits::NETWORK_EVENTS`] entries. So a node that does not receive its events blocks the
    /// others eventually.
    pub async fn join(&self, own: PeerId) -> (Arc<dyn Network>, mpsc::Receiver<NetworkEvent>) {
        self.leave(own).await;
        let (sender, receiver) = mpsc::channel(limits::NETWORK_EVENTS);
        let others: Vec<PeerId> = {
            let mut nodes = self.0.lock();
            let others = nodes.events.keys().copied().collect();
            nodes.events.insert(own, sender);
            others
        };
        for other in others {
            self.heal(own, other).await;
        }
        (Arc::new(MemoryNetwork { own, mesh: self.clone() }), receiver)
    }

    /// Removes a node as if its process had ended. The others receive events.
    pub async fn leave(&self, own: PeerId) {
        let linked: Vec<PeerId> = self.0.lock().events.keys().copied().collect();
        for other in linked {
            self.cut(own, other).await;
        }
        self.0.lock().events.remove(&own);
    }

    /// Closes the link between two nodes. Their streams fail, and both receive an event.
    pub async fn cut(&self, a: PeerId, b: PeerId) {
        let link = self.0.lock().links.remove(&ends(a, b));
        if let Some(link) = link {
            link.set(LinkState::Cut);
            self.emit(a, NetworkEvent::Disconnected(b)).await;
            self.emit(b, NetworkEvent::Disconnected(a)).await;
        }
    }

    /// Stops all traffic between two nodes without an event. Written bytes wait until
    /// [`MemoryMesh::heal`], or are lost by [`MemoryMesh::cut`]. Gossip and streams opened
    /// meanwhile are lost.
    pub fn silence(&self, a: PeerId, b: PeerId) {
        if let Some(link) = self.0.lock().links.get(&ends(a, b)) {
            link.set(LinkState::Silent);
        }
    }

    /// Links two nodes again after a cut, which emits events at both ends, or lets their traffic
    /// continue after a silence.
    pub async fn heal(&self, a: PeerId, b: PeerId) {
        let is_new = {
            let mut nodes = self.0.lock();
            let both = nodes.events.contains_key(&a) && nodes.events.contains_key(&b);
            match nodes.links.get(&ends(a, b)) {
                Some(link) => {
                    link.set(LinkState::Up);
                    false
                }
                None if both && a != b => {
                    nodes.links.insert(ends(a, b), Arc::default());
                    true
                }
                None => false,
            }
        };
        if is_new {
            self.emit(a, NetworkEvent::Connected(b)).await;
            self.emit(b, NetworkEvent::Connected(a)).await;
        }
    }

    async fn emit(&self, peer: PeerId, event: NetworkEvent) {
        let sender = self.0.lock().events.get(&peer).cloned();
        if let Some(sender) = sender {
            // A node that dropped its events counts as gone.
            let _ = sender.send(event).await;
        }
    }

    /// Returns the event channels of all nodes that gossip of `own` reaches now, in the order of
    /// their ids.
    fn reached_by(&self, own: PeerId) -> Vec<mpsc::Sender<NetworkEvent>> {
        let nodes = self.0.lock();
        let up = |peer: &PeerId| {
            nodes.links.get(&ends(own, *peer)).is_some_and(|link| link.state() == LinkState::Up)
        };
        let reached = nodes.events.iter().filter(|(peer, _)| up(peer));
        reached.map(|(_, sender)| sender.clone()).collect()
    }
}

impl MemoryNetwork {
    async fn open_stream(&self, peer: PeerId, service: Service) -> Result<BoxStream, NetworkError> {
        let (link, sender) = {
            let nodes = self.mesh.0.lock();
            let link = nodes.links.get(&ends(self.own, peer)).cloned();
            (link, nodes.events.get(&peer).cloned())
        };
        let (link, sender) =
            link.zip(sender).ok_or_else(|| NetworkError::Unreachable(peer.to_owned()))?;
        if link.state() == LinkState::Silent {
            return Err(NetworkError::TimedOut(peer));
        }
        let (ours, theirs) = tokio::io::duplex(STREAM_BUFFER_BYTES);
        let stream = Box::new(LinkStream::new(theirs, link.clone()));
        let event = NetworkEvent::Incoming { peer: self.own, service, stream };
        sender.send(event).await.map_err(|_| NetworkError::Unreachable(peer))?;
        Ok(Box::new(LinkStream::new(ours, link)))
    }
}

impl Network for MemoryNetwork {
    fn own(&self) -> PeerId {
        self.own
    }

    fn open(&self, peer: PeerId, service: Service) -> OpenFuture<'_> {
        Box::pin(self.open_stream(peer, service))
    }

    fn publish(&self, topic: Topic, message: Vec<u8>) {
        if message.len() > topic.bytes_max() {
            return;
        }
        for sender in self.mesh.reached_by(self.own) {
            let message = message.clone();
            // Gossip may be lost if the channel is full.
            let _ = sender.try_send(NetworkEvent::Gossip { from: self.own, topic, message });
        }
    }
}

fn ends(a: PeerId, b: PeerId) -> (PeerId, PeerId) {
    (a.min(b), a.max(b))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const A: PeerId = PeerId([1; 32]);
    const B: PeerId = PeerId([2; 32]);
    const C: PeerId = PeerId([3; 32]);

    type Events = mpsc::Receiver<NetworkEvent>;

    async fn incoming(events: &mut Events) -> BoxStream {
        loop {
            if let NetworkEvent::Incoming { stream, .. } = events.recv().await.unwrap() {
                return stream;
            }
        }
    }

    fn so_far(events: &mut Events) -> Vec<String> {
        let describe = |event| match event {
            NetworkEvent::Connected(peer) => format!("+{peer:?}"),
            NetworkEvent::Disconnected(peer) => format!("-{peer:?}"),
            NetworkEvent::Gossip { from, message, .. } => format!("{from:?} says {message:?}"),
            NetworkEvent::Incoming { peer, service, .. } => format!("{peer:?} {service:?}"),
            NetworkEvent::Route { .. } => "route".to_owned(),
        };
        std::iter::from_fn(|| events.try_recv().ok()).map(describe).collect()
    }

    #[tokio::test]
    async fn bytes_arrive_in_order_in_both_directions() {
        let mesh = MemoryMesh::new();
        let (a, _) = mesh.join(A).await;
        let (_b, mut b_events) = mesh.join(B).await;
        let mut ours = a.open(B, Service::Claim).await.unwrap();
        let mut theirs = incoming(&mut b_events).await;
        // More than the buffer of a stream, so both ends must work at the same time.
        let sent: Vec<u8> = (0..300_000_u32).map(|number| number as u8).collect();
        let write = async {
            ours.write_all(&sent).await.unwrap();
            ours.shutdown().await.unwrap();
            let mut answer = String::new();
            ours.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let read = async {
            let mut bytes = Vec::new();
            theirs.read_to_end(&mut bytes).await.unwrap();
            theirs.write_all(b"got it").await.unwrap();
            drop(theirs);
            bytes
        };
        let (answer, bytes) = tokio::join!(write, read);
        assert!(bytes == sent && answer == "got it");
    }

    #[tokio::test]
    async fn gossip_reaches_all_linked_nodes_except_its_author() {
        let mesh = MemoryMesh::new();
        let (a, mut a_events) = mesh.join(A).await;
        let (_b, mut b_events) = mesh.join(B).await;
        let (_c, mut c_events) = mesh.join(C).await;
        mesh.cut(A, C).await;
        a.publish(Topic::Offers, vec![7]);
        a.publish(Topic::Offers, vec![0; Topic::Offers.bytes_max() + 1]);
        assert_eq!(so_far(&mut a_events), ["+P02020202", "+P03030303", "-P03030303"]);
        assert_eq!(so_far(&mut b_events), ["+P01010101", "+P03030303", "P01010101 says [7]"]);
        assert_eq!(so_far(&mut c_events), ["+P01010101", "+P02020202", "-P01010101"]);
    }

    #[tokio::test]
    async fn a_cut_ends_waiting_reads_and_a_new_link_does_not_revive_old_streams() {
        let mesh = MemoryMesh::new();
        let (a, mut a_events) = mesh.join(A).await;
        let (_b, mut b_events) = mesh.join(B).await;
        let mut ours = a.open(B, Service::Claim).await.unwrap();
        let mut theirs = incoming(&mut b_events).await;
        let reading = tokio::spawn(async move { theirs.read_u8().await });
        mesh.cut(B, A).await;
        assert_eq!(reading.await.unwrap().unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        assert!(matches!(a.open(B, Service::Claim).await, Err(NetworkError::Unreachable(B))));
        mesh.heal(A, B).await;
        assert!(ours.write_all(b"old").await.is_err());
        assert!(a.open(B, Service::Claim).await.is_ok());
        assert_eq!(so_far(&mut a_events), ["+P02020202", "-P02020202", "+P02020202"]);
    }

    #[tokio::test]
    async fn silence_delays_bytes_without_an_event() {
        let mesh = MemoryMesh::new();
        let (a, mut a_events) = mesh.join(A).await;
        let (_b, mut b_events) = mesh.join(B).await;
        let mut ours = a.open(B, Service::Claim).await.unwrap();
        let mut theirs = incoming(&mut b_events).await;
        ours.write_all(b"x").await.unwrap();
        mesh.silence(A, B);
        let reading = tokio::spawn(async move { theirs.read_u8().await });
        tokio::task::yield_now().await;
        assert!(!reading.is_finished());
        assert!(matches!(a.open(B, Service::Claim).await, Err(NetworkError::TimedOut(B))));
        a.publish(Topic::Offers, vec![1]);
        mesh.heal(A, B).await;
        assert_eq!(reading.await.unwrap().unwrap(), b'x');
        assert_eq!(so_far(&mut b_events), Vec::<String>::new());
        assert_eq!(so_far(&mut a_events), ["+P02020202"]);
    }

    #[tokio::test]
    async fn a_node_that_left_is_unreachable_until_it_joins_again() {
        let mesh = MemoryMesh::new();
        let (a, mut a_events) = mesh.join(A).await;
        let (_old, mut old_events) = mesh.join(B).await;
        let mut ours = a.open(B, Service::Transfer).await.unwrap();
        let (_new, mut new_events) = mesh.join(B).await;
        assert!(ours.read_u8().await.is_err());
        assert_eq!(so_far(&mut a_events), ["+P02020202", "-P02020202", "+P02020202"]);
        assert_eq!(so_far(&mut old_events), ["+P01010101", "P01010101 Transfer", "-P01010101"]);
        assert_eq!(so_far(&mut new_events), ["+P01010101"]);
        mesh.leave(B).await;
        assert!(matches!(a.open(B, Service::Claim).await, Err(NetworkError::Unreachable(B))));
    }
}
