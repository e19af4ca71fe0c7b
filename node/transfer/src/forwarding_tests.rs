//! Tests of forwarded transfers of large objects, over a link whose bytes the test releases.

use mesh_node_net::NetworkEvent;
use mesh_node_net::memory::MemoryMesh;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

use super::*;

const PIECE: u64 = limits::TRANSFER_PIECE_BYTES as u64;

/// Size of an object with one part.
const BYTES: u64 = 12 * PIECE;

struct Member {
    peer: PeerId,
    transfers: Transfers,
    _directory: tempfile::TempDir,
}

impl Member {
    /// Starts a member. Of its forwarded answers to the member `slow`, the first pieces pass at once,
    /// and the others when `link` has a permit.
    async fn start(mesh: &MemoryMesh, number: u8, slow: u8, link: &Arc<Semaphore>) -> Self {
        let (peer, directory) = (PeerId([number; 32]), tempfile::tempdir().unwrap());
        let store = Store::open(mesh_store::StoreOptions::new(directory.path())).unwrap();
        let (network, mut events) = mesh.join(peer).await;
        let transfers = Transfers::new(store, network);
        let (served, link) = (transfers.clone(), Arc::clone(link));
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                let NetworkEvent::Incoming { peer, service, stream } = event else { continue };
                match service {
                    Service::Relay if peer.0[0] == slow => {
                        served.serve_forwarded(peer, throttled(stream, Arc::clone(&link)));
                    }
                    Service::Relay => served.serve_forwarded(peer, stream),
                    _ => served.serve(peer, stream),
                }
            }
        });
        Self { peer, transfers, _directory: directory }
    }

    fn fetch(&self, name: ValueName, origin: PeerId) -> JoinHandle<Result<(), FetchError>> {
        let transfers = self.transfers.clone();
        tokio::spawn(async move {
            transfers.fetch_forwarded([name].into(), &Sources::only(origin)).await
        })
    }

    async fn wait_for_bytes(&self, bytes: u64) {
        let mut changes = self.transfers.0.in_flight.arrivals.changes();
        while self.transfers.traffic().iter().map(|(_, it)| it.received_bytes).sum::<u64>() < bytes
        {
            changes.changed().await.unwrap();
        }
    }

    fn received_from(&self, peer: PeerId) -> u64 {
        self.transfers
            .traffic()
            .iter()
            .filter(|it| it.0 == peer)
            .map(|it| it.1.received_bytes)
            .sum()
    }
}

fn throttled(outer: BoxStream, link: Arc<Semaphore>) -> BoxStream {
    let (inner, served) = tokio::io::duplex(64 * 1024);
    let ((mut requests, mut answers), (mut from, mut to)) =
        (tokio::io::split(outer), tokio::io::split(inner));
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to).await });
    tokio::spawn(async move {
        tokio::io::copy(&mut (&mut from).take(5 * PIECE), &mut answers).await?;
        let _open = link.acquire().await;
        tokio::io::copy(&mut from, &mut answers).await?;
        answers.shutdown().await
    });
    Box::new(served)
}

/// Returns an origin and workers that have received the first pieces of an object, of which
/// no member but the origin has more, with their fetches and the link to the first worker.
async fn half_way(
    mesh: &MemoryMesh,
    workers: u8,
) -> (Vec<Member>, Vec<JoinHandle<Result<(), FetchError>>>, Arc<Semaphore>) {
    let (link, mut members, mut fetches) = (Arc::new(Semaphore::new(0)), Vec::new(), Vec::new());
    for number in 0..=workers {
        members.push(Member::start(mesh, number, 1, &link).await);
    }
    let mut random = mesh_protocol::random::Random::new(1);
    let bytes: Vec<u8> = (0..BYTES / 8).flat_map(|_| random.bits().to_le_bytes()).collect();
    let name = ValueName(members[0].transfers.0.store.put_bytes(&bytes).unwrap());
    for worker in &members[1..] {
        fetches.push(worker.fetch(name, members[0].peer));
        worker.wait_for_bytes(3 * PIECE).await;
    }
    (members, fetches, link)
}

#[tokio::test]
async fn workers_get_pieces_from_one_that_is_still_receiving_them() {
    let mesh = MemoryMesh::new();
    let (members, fetches, link) = half_way(&mesh, 3).await;
    assert!(fetches.iter().all(|fetch| !fetch.is_finished()));
    link.add_permits(1);
    for fetch in fetches {
        fetch.await.unwrap().unwrap();
    }
    let uploads: Vec<u64> = members.iter().map(|it| it.received_from(members[0].peer)).collect();
    assert_eq!(uploads, [0, BYTES, 0, 0]);
}

#[tokio::test]
async fn another_worker_replaces_a_forwarder_whose_fetch_ends() {
    let mesh = MemoryMesh::new();
    let (members, mut fetches, _link) = half_way(&mesh, 3).await;
    fetches.remove(0).abort();
    for fetch in fetches {
        fetch.await.unwrap().unwrap();
    }
    let uploads: u64 = members[2..].iter().map(|it| it.received_from(members[0].peer)).sum();
    assert!(uploads < BYTES, "the rest went up once: {uploads}");
    assert!(members.iter().all(|it| it.transfers.suspicions().is_empty()));
}

/// Workers in the third level and below get pieces from forwarders that wait for forwarders.
#[tokio::test]
async fn no_worker_sends_more_than_a_few_copies() {
    let mesh = MemoryMesh::new();
    let (members, fetches, link) = half_way(&mesh, 16).await;
    link.add_permits(1);
    for fetch in fetches {
        fetch.await.unwrap().unwrap();
    }
    let sent = |from: &Member| members.iter().map(|it| it.received_from(from.peer)).sum::<u64>();
    assert_eq!(sent(&members[0]), BYTES);
    assert_eq!(members.iter().map(sent).max(), Some(u64::from(limits::FORWARDING_FAN_OUT) * BYTES));
}

#[tokio::test]
async fn the_subtree_of_a_forwarder_whose_fetch_ends_still_gets_the_object() {
    let mesh = MemoryMesh::new();
    let (members, mut fetches, link) = half_way(&mesh, 16).await;
    let second = fetches.remove(1);
    second.abort();
    assert!(second.await.is_err());
    link.add_permits(1);
    for fetch in fetches {
        fetch.await.unwrap().unwrap();
    }
    let uploads: u64 = members.iter().map(|it| it.received_from(members[0].peer)).sum();
    assert_eq!(uploads, BYTES);
    assert!(members.iter().all(|it| it.transfers.suspicions().is_empty()));
}
