//! Workers that return false results, and peers that violate the protocol.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;

use mesh_node::net::memory::MemoryMesh;
use mesh_node::net::{BoxStream, Network, Service};
use mesh_node::transfer::Suspicion;
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::membership::SigningKey as _;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::lease::LeaseEvent;
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_protocol::wire::claim::{
    Capabilities, FromRequester, FromWorker, InlineObject, Open, Receipt, SignedReduction,
    Timeline, Window,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::members::Hashing;
use crate::world::{Node, PLATFORM, answers, build, many, peer, tag, until};

async fn send(stream: &mut BoxStream, message: &FromWorker) -> std::io::Result<()> {
    send_bytes(stream, &message.encode().unwrap()).await
}

async fn send_bytes(stream: &mut BoxStream, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_all(&(bytes.len() as u32).to_le_bytes()).await?;
    stream.write_all(bytes).await
}

async fn receive(stream: &mut BoxStream) -> std::io::Result<FromRequester> {
    let mut bytes = vec![0; stream.read_u32_le().await? as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(FromRequester::decode(&bytes).unwrap())
}

fn open(slots: u32) -> FromWorker {
    let capabilities = Capabilities::new(PLATFORM, 8, 1024);
    let window = Window { slots, prefetch: 0 };
    FromWorker::Open(Open { capabilities, window, holds: BTreeSet::new() })
}

fn misbehaved(node: &Node) -> BTreeSet<PeerId> {
    let events = node.events.lock();
    let peers = events.iter().filter_map(|event| match event {
        LeaseEvent::Misbehaved(peer, _) => Some(*peer),
        _ => None,
    });
    peers.collect()
}

/// The outputs exist and are signed, so that only a second run can expose them.
#[tokio::test(start_paused = true)]
async fn an_audit_detects_false_outputs() {
    let net = MemoryMesh::new();
    let requester = Node::start_auditing(&net, 1, 0).await;
    let (liar, honest) = (Node::start(&net, 2, 4).await, Node::start(&net, 3, 4).await);
    liar.engine.falsifies.store(true, SeqCst);
    let driver = requester.driver(0);
    build(&requester, &driver, many(&requester, 60, 50)).await;
    assert!(liar.engine.runs() > 0 && honest.engine.runs() >= 60);
    assert!(requester.engine.runs() >= 60, "the requester runs each thunk again");
    assert_eq!(misbehaved(&requester), BTreeSet::from([liar.peer]));
    let lied = liar.engine.runs();
    let suspicions = requester.transfers.suspicions();
    std::assert_matches!(&suspicions[..], [(peer, Suspicion::Lied(_))] if *peer == liar.peer);
    build(&requester, &driver, many(&requester, 90, 60)).await;
    assert_eq!(liar.engine.runs(), lied, "the liar gets no more work");
}

#[tokio::test(start_paused = true)]
async fn nondeterministic_outputs_are_not_blamed_on_the_worker() {
    let net = MemoryMesh::new();
    let requester = Node::start_auditing(&net, 1, 0).await;
    let worker = Node::start(&net, 2, 4).await;
    worker.engine.varies.store(true, SeqCst);
    requester.engine.varies.store(true, SeqCst);
    // The outputs depend on the number of the run, and differ within a node and between the two.
    worker.engine.runs.store(1000, SeqCst);
    let answers = answers(&requester.driver(0), &many(&requester, 10, 50)).await;
    assert!(answers.iter().all(Result::is_ok));
    assert_eq!(misbehaved(&requester), BTreeSet::new());
    assert_eq!((worker.engine.runs(), requester.engine.runs()), (1010, 20));
}

#[tokio::test(start_paused = true)]
async fn results_whose_outputs_do_not_exist_are_rejected() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (liar, honest) = (Node::start(&net, 2, 4).await, Node::start(&net, 3, 4).await);
    liar.engine.lies.store(true, SeqCst);
    let driver = requester.driver(0);
    build(&requester, &driver, many(&requester, 60, 50)).await;
    assert!(liar.engine.runs() > 0);
    assert_eq!(honest.engine.runs(), 60);
    let blamed = |event: &LeaseEvent| {
        matches!(event, LeaseEvent::Requeued(_, Some(peer), reason)
        if *peer == liar.peer && reason.contains("cannot fetch its outputs"))
    };
    assert!(requester.events.lock().iter().any(blamed));
    let failed = requester.leasing.status().await.scores;
    assert!(failed.iter().any(|(peer, score)| *peer == Some(liar.peer) && score.failed > 0));
}

/// Defect of a false receipt.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lie {
    /// The signature is from another key.
    Signature,
    /// The executor is another peer.
    Executor,
    /// The included bytes do not match their name.
    Inline,
}

async fn lie(network: std::sync::Arc<dyn Network>, requester: u8, lie: Lie) -> std::io::Result<()> {
    let own = network.own();
    let mut stream = network.open(peer(requester), Service::Claim).await.unwrap();
    send(&mut stream, &open(2)).await?;
    loop {
        let FromRequester::Lease(lease) = receive(&mut stream).await? else { continue };
        let name = ValueName::of(b"what it should be");
        let object = OutputObject::File { name, executable: false };
        let executor = if lie == Lie::Executor { peer(77) } else { own };
        let reduction = Reduction {
            thunk: lease.thunk,
            outputs: [(tag(), object)].into(),
            stdout: name,
            stderr: name,
            usage: Usage::default(),
            executor: executor.to_string(),
            finished_at_s: 0,
        };
        let key = if lie == Lie::Signature { peer(78) } else { own };
        let signature = Hashing(key).sign(&reduction.encode().unwrap());
        let bytes = match lie {
            Lie::Inline => b"what it is".to_vec(),
            _ => b"what it should be".to_vec(),
        };
        let receipt = Receipt {
            lease: lease.lease,
            end: Ok(SignedReduction { reduction, signature, remembered: false }),
            objects: vec![InlineObject { name, bytes }],
            timeline: Timeline::default(),
        };
        send(&mut stream, &FromWorker::Started(lease.lease)).await?;
        send(&mut stream, &FromWorker::Receipt(Box::new(receipt))).await?;
    }
}

#[tokio::test(start_paused = true)]
async fn false_receipts_are_rejected() {
    for (how, wanted) in [
        (Lie::Signature, "its signature is invalid"),
        (Lie::Executor, "its signature is invalid"),
        (Lie::Inline, "it sent false bytes"),
    ] {
        let net = MemoryMesh::new();
        let requester = Node::start(&net, 1, 0).await;
        let (network, mut events) = net.join(peer(2)).await;
        tokio::spawn(async move { while events.recv().await.is_some() {} });
        let driver = requester.driver(0);
        tokio::spawn(lie(network, 1, how));
        let thunks = many(&requester, 20, 50);
        let building = build(&requester, &driver, thunks);
        let joining = async {
            let was_refused = |event: &LeaseEvent| matches!(event, LeaseEvent::Requeued(_, _, reason) if reason.contains(wanted));
            until("the receipt is rejected", || requester.events.lock().iter().any(was_refused))
                .await;
            Node::start(&net, 3, 4).await
        };
        let ((), honest) = tokio::join!(building, joining);
        assert_eq!(honest.engine.runs(), 20, "{how:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn garbage_and_too_many_streams_do_not_stop_a_build() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (network, mut events) = net.join(peer(2)).await;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    let open_stream = || network.open(requester.peer, Service::Claim);
    // A first message that is not `Open`, bytes that are no message, and a message with trailing bytes;
    // below, a frame of 4 GiB.
    let endless = (u32::MAX).to_le_bytes();
    for bytes in [
        FromWorker::Heartbeat(BTreeSet::new()).encode().unwrap(),
        b"garbage".to_vec(),
        [open(1).encode().unwrap().as_slice(), b"\0"].concat(),
    ] {
        let mut stream = open_stream().await.unwrap();
        send_bytes(&mut stream, &bytes).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "the stream is closed");
    }
    let mut stream = open_stream().await.unwrap();
    stream.write_all(&endless).await.unwrap();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    // Streams beyond the limit per peer are closed at once, and silent ones after a timeout.
    let mut streams = Vec::new();
    for _ in 0..100 {
        streams.push(open_stream().await.unwrap());
    }
    let start = tokio::time::Instant::now();
    for stream in streams.iter_mut().rev() {
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }
    assert!(start.elapsed() <= limits::CLAIM_TIMEOUT.saturating_mul(2).into());
    let _worker = Node::start(&net, 3, 2).await;
    build(&requester, &requester.driver(0), many(&requester, 10, 10)).await;
}

/// The worker claims work for the maximum number of cores, and reads none of its leases.
#[tokio::test(start_paused = true)]
async fn a_worker_that_does_not_read_is_disconnected() {
    let net = MemoryMesh::new();
    let requester = Node::start(&net, 1, 0).await;
    let (network, mut events) = net.join(peer(2)).await;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    let mut stream = network.open(requester.peer, Service::Claim).await.unwrap();
    send(&mut stream, &open(limits::CLAIM_CORES)).await.unwrap();
    let thunks = many(&requester, 300, 10);
    let driver = requester.driver(0);
    let building = build(&requester, &driver, thunks);
    let joining = async {
        let is_leased = |event: &LeaseEvent| matches!(event, LeaseEvent::Leased(..));
        until("the worker has leases", || requester.events.lock().iter().any(is_leased)).await;
        let honest = Node::start(&net, 3, 8).await;
        // The worker still sends heartbeats.
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            let heartbeat = FromWorker::Heartbeat(BTreeSet::new());
            if send(&mut stream, &heartbeat).await.is_err() {
                return honest;
            }
        }
    };
    let ((), honest) = tokio::join!(building, joining);
    assert_eq!(honest.engine.runs(), 300);
}
