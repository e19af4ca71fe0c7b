//! Tests of the team cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_node::cache::{Acceptance, TeamCache};
use mesh_node::net::membership::now_s;
use mesh_node::net::memory::MemoryMesh;
use mesh_node::net::{NetworkEvent, Service, frame};
use mesh_protocol::codec::Message as _;
use mesh_protocol::disclosure::{Audience, Readers};
use mesh_protocol::limits;
use mesh_protocol::membership::SigningKey as _;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::Target;
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_protocol::time::Span;
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use mesh_protocol::wire::copies::Attestation;
use parking_lot::Mutex;

use crate::members::{Hashing, certificate};
use crate::world::{Node, peer, tag, until};

const SILENCE: Span = Span::from_s(60);

/// Starts the members with the numbers from 1 on, and waits until each sees all.
async fn team<const N: usize>(net: &MemoryMesh) -> [Node; N] {
    let mut all = Vec::new();
    for number in 1..=N {
        all.push(Node::start_with_cache(net, number as u8, 0).await);
    }
    for node in &all {
        until("all are connected", || node.members.1.lock().len() >= N - 1).await;
    }
    all.try_into().ok().unwrap()
}

impl Node {
    fn cache(&self) -> &TeamCache {
        self.cache.as_ref().unwrap()
    }

    /// Records a result, as if this node had run a thunk.
    fn result(&self, label: &str) -> Reduction {
        let output = OutputObject::File { name: self.put(label.as_bytes()), executable: false };
        let reduction = Reduction {
            thunk: ThunkName(self.put(format!("thunk {label}").as_bytes()).digest()),
            outputs: BTreeMap::from([(tag(), output)]),
            stdout: self.put(b""),
            stderr: self.put(b""),
            usage: Usage::default(),
            executor: self.peer.to_string(),
            finished_at_s: 1,
        };
        self.store.record(&reduction).unwrap();
        reduction
    }

    async fn holder_of(&self, thunk: ThunkName) -> Option<PeerId> {
        Some(self.cache().find_reduction(thunk, None, &Acceptance::default()).await?.holder)
    }

    async fn knows(&self, count: usize) {
        until("it stores the records", || self.cache().provider_records() >= count).await;
    }

    async fn sees(&self, count: usize) {
        until("it sees the members", || self.members.1.lock().len() == count).await;
    }
}

fn text(reduction: &Reduction) -> Digest {
    reduction.values().next().unwrap().digest()
}

/// Starts a member that answers every look-up with these results. Returns all bytes that it has received.
async fn stranger(net: &MemoryMesh, number: u8, results: Vec<Attestation>) -> Arc<Mutex<Vec<u8>>> {
    let ((_network, mut events), heard) =
        (net.join(peer(number)).await, Arc::<Mutex<Vec<u8>>>::default());
    let log = Arc::clone(&heard);
    tokio::spawn(async move {
        while let Some(event) = events.recv().await {
            let NetworkEvent::Incoming { mut stream, service: Service::Cache, .. } = event else {
                continue;
            };
            let (results, log) = (results.clone(), Arc::clone(&log));
            tokio::spawn(async move {
                while let Ok(Some(request)) =
                    frame::read_message::<CacheRequest>(&mut stream, SILENCE).await
                {
                    log.lock().extend(request.encode().unwrap());
                    let answer = match request {
                        CacheRequest::Provide(all) => CacheResponse::Provided(all.len() as u32),
                        _ => {
                            CacheResponse::Found { results: results.clone(), providers: Vec::new() }
                        }
                    };
                    frame::send_message(&mut stream, &answer, SILENCE).await.unwrap();
                }
            });
        }
    });
    heard
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_used_a_result_answers_for_its_builder() {
    let net = MemoryMesh::new();
    let [a, b] = team(&net).await;
    let reduction = a.result("hello");
    a.cache().expect(reduction.thunk, Readers::default());
    assert_eq!(*b.cache().fetch_reduction(reduction.thunk).await.unwrap(), reduction);
    a.kill(&net).await;
    b.sees(0).await;
    let c = Node::start_with_cache(&net, 3, 0).await;
    c.sees(1).await;
    assert_eq!(c.cache().providers(text(&reduction)).await, [b.peer], "a is disconnected");
    assert_eq!(*c.cache().fetch_reduction(reduction.thunk).await.unwrap(), reduction);
    assert_eq!(c.store.copies().builder_of(&reduction).unwrap().unwrap().peer, peer(1));
    assert_eq!(c.store.read(text(&reduction), 100).unwrap(), b"hello");
}

/// Its requester may have readers that the worker does not know.
#[tokio::test(start_paused = true)]
async fn a_result_of_a_worker_is_not_passed_on() {
    let net = MemoryMesh::new();
    let [worker, b, c] = team(&net).await;
    let thunk = worker.result("hello").thunk;
    assert_eq!(worker.cache().search_result(thunk).await.unwrap().holder, worker.peer);
    assert!(b.cache().fetch_reduction(thunk).await.is_some());
    worker.kill(&net).await;
    c.sees(1).await;
    assert_eq!((c.holder_of(thunk).await, b.cache().copy_counts().kept), (None, 0));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_asked_first_prevails() {
    let net = MemoryMesh::new();
    let [gone, leader, follower, other] = team(&net).await;
    let ([_, _, result], left) = ([&gone, &leader, &other].map(|it| it.result("hello")), gone.peer);
    gone.kill(&net).await;
    follower.sees(2).await;
    let all = Acceptance::default();
    let find = async |first| follower.cache().find_reduction(result.thunk, Some(first), &all).await;
    assert_eq!(find(leader.peer).await.unwrap().holder, leader.peer);
    assert_eq!(find(other.peer).await.unwrap().holder, other.peer);
    assert!(find(left).await.is_some(), "the search follows");
}

#[tokio::test(start_paused = true)]
async fn results_of_a_recent_build_are_found_before_they_are_published() {
    let net = MemoryMesh::new();
    let nodes: [Node; 10] = team(&net).await;
    let mut thunks = Vec::new();
    for label in (0..40).map(|number| number.to_string()) {
        assert_eq!(
            nodes[0].holder_of(ThunkName::of(format!("thunk {label}").as_bytes())).await,
            None
        );
        thunks.push(nodes[0].result(&label).thunk);
    }
    for thunk in thunks {
        assert_eq!(nodes[1].holder_of(thunk).await, Some(nodes[0].peer));
    }
}

#[tokio::test(start_paused = true)]
async fn provider_records_lead_to_results_that_have_no_copies() {
    let net = MemoryMesh::new();
    let nodes: [Node; 16] = team(&net).await;
    let results = Vec::from_iter((0..20).map(|number| nodes[0].result(&number.to_string())));
    let found = async || {
        let mut count = 0;
        for result in &results {
            count += usize::from(nodes[1].holder_of(result.thunk).await == Some(nodes[0].peer));
        }
        count
    };
    assert!(found().await < 15, "a look-up asks only some members");
    results.iter().for_each(|it| nodes[0].cache().publish_reduction(it));
    let stored = || nodes.iter().map(|it| it.cache().provider_records()).sum::<usize>();
    until("all are stored", || stored() == 20 * 3 * limits::RECORD_REPLICAS).await;
    // The asker may be one of those that store a record, but never the only one.
    assert_eq!(found().await, 20);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_a_project_denies_learns_no_name_and_gets_no_answer() {
    let net = MemoryMesh::new();
    let [builder, reader, denied] = team(&net).await;
    let heard = stranger(&net, 4, Vec::new()).await;
    builder.sees(3).await;
    reader.sees(3).await;
    let audience =
        Audience { denied: vec!["m3".to_owned(), "m4".to_owned()], ..Audience::default() };
    let result = builder.result("secret");
    builder.cache().expect(result.thunk, audience.readers());
    builder.cache().publish_reduction(&result);
    let rule = Acceptance { audience: Some(Arc::new(audience)), proven: None };
    let found = reader.cache().find_reduction(result.thunk, None, &rule).await.unwrap();
    assert!(reader.cache().adopt_reduction(found).await.is_some());
    denied.knows(5).await;
    until("it stores records", || heard.lock().len() > 5 * 16).await;
    let has_heard = |name: Digest| heard.lock().windows(32).any(|it| it == name.sha256);
    assert!(!has_heard(result.thunk.digest()) && !has_heard(text(&result)));
    assert_eq!(denied.holder_of(result.thunk).await, None, "not even if it knows the name");
    assert!(has_heard(result.thunk.digest()), "the test would see it");
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_member_is_no_provider() {
    let net = MemoryMesh::new();
    let [a, b, c] = team(&net).await;
    let reduction = a.result("hello");
    a.cache().publish_reduction(&reduction);
    b.knows(3).await;
    net.cut(a.peer, c.peer).await;
    c.sees(1).await;
    assert!(c.cache().fetch_reduction(reduction.thunk).await.is_none());
    assert_eq!(c.cache().providers(text(&reduction)).await, []);
    net.heal(a.peer, c.peer).await;
    c.sees(2).await;
    assert_eq!(c.cache().providers(text(&reduction)).await, [a.peer]);
}

#[tokio::test(start_paused = true)]
async fn many_records_are_published_in_few_messages() {
    let net = MemoryMesh::new();
    let [a, b, c] = team(&net).await;
    let results = Vec::from_iter((0..400).map(|number| a.result(&number.to_string())));
    results.iter().for_each(|it| a.cache().publish_reduction(it));
    b.knows(1200).await;
    c.knows(1200).await;
    let counts = a.cache().counts().await;
    assert_eq!((counts.records, counts.sent), (1200, 2400));
    assert!(counts.messages <= 16 && counts.walks <= 4, "{counts:?}");
    b.cache().publish_provider(text(&results[0]));
    tokio::time::sleep(SILENCE.into()).await;
    assert_eq!(c.cache().providers(text(&results[0])).await, [a.peer], "b never had it");
}

#[tokio::test(start_paused = true)]
async fn earlier_results_and_puts_are_published_at_the_start() {
    let net = MemoryMesh::new();
    let [a] = team(&net).await;
    for number in 0..20 {
        a.result(&number.to_string());
    }
    let [pinned, put] = [b"pinned", b"put to"].map(|bytes| a.store.put_bytes(bytes).unwrap());
    a.store.pin(pinned, "").unwrap();
    a.store.note_puts(&[put]).unwrap();
    a.store.put_bytes(b"an input").unwrap();
    a.cache().publish_store().await.unwrap();
    let b = Node::start_with_cache(&net, 2, 0).await;
    b.knows(62).await;
    assert_eq!(a.cache().counts().await.records, 62, "inputs of builds are not published");
    for name in [pinned, put] {
        assert_eq!(b.cache().providers(name).await, [a.peer]);
    }
}

fn attested(builder: u8, signer: u8, reduction: &Reduction, made_s: u64) -> Attestation {
    let (sign, result) = (|bytes: &[u8]| Hashing(peer(signer)).sign(bytes), (reduction.clone(), 0));
    Attestation::sign(sign, certificate(peer(builder)), result, Readers::default(), made_s).unwrap()
}

#[tokio::test(start_paused = true)]
async fn false_results_are_ignored() {
    let net = MemoryMesh::new();
    let [a, asks] = team(&net).await;
    let (wanted, other, now_s) = (a.result("wanted"), a.result("other"), now_s());
    a.store.forget(wanted.thunk).unwrap();
    for lie in [
        attested(1, 9, &wanted, now_s),
        attested(200, 200, &wanted, now_s),
        attested(9, 9, &wanted, now_s - limits::COPY_LIFE.s()),
        attested(9, 9, &wanted, now_s + 10_000),
        attested(9, 9, &other, now_s),
    ] {
        stranger(&net, 9, vec![lie]).await;
        asks.sees(2).await;
        assert_eq!(asks.holder_of(wanted.thunk).await, None);
        net.leave(peer(9)).await;
        asks.sees(1).await;
    }
    // This one is valid, but nobody has the outputs.
    let output = OutputObject::File { name: ValueName::of(b"never seen"), executable: false };
    let false_outputs = Reduction { outputs: [(tag(), output)].into(), ..wanted.clone() };
    stranger(&net, 9, vec![attested(9, 9, &false_outputs, now_s)]).await;
    asks.sees(2).await;
    assert_eq!(asks.holder_of(wanted.thunk).await, Some(peer(9)));
    assert_eq!(asks.cache().fetch_reduction(wanted.thunk).await, None);
    assert!(asks.store.find_reduction(wanted.thunk).unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_results_of_ever_new_builders_do_not_pile_up_under_one_name() {
    let net = MemoryMesh::new();
    let [keeper, asks] = team(&net).await;
    let (result, now_s) = (keeper.result("suite"), now_s());
    keeper.store.forget(result.thunk).unwrap();
    for job in 10..60 {
        keeper
            .store
            .copies()
            .insert(&attested(job, job, &result, now_s - 60 + u64::from(job)))
            .unwrap();
    }
    let found = asks.cache().search_result(result.thunk).await.unwrap();
    assert_eq!(found.result.builder.peer(), peer(59));
    assert_eq!(keeper.store.copies().of(result.thunk).unwrap().len(), 32);
}

#[tokio::test(start_paused = true)]
async fn garbage_and_excess_streams_are_refused() {
    let net = MemoryMesh::new();
    let [a] = team(&net).await;
    let (network, _events) = net.join(peer(9)).await;
    let mut open = Vec::new();
    let mut is_served = async |bytes: &[u8]| {
        let mut stream = network.open(a.peer, Service::Cache).await.unwrap();
        let sent = frame::send(&mut stream, bytes, SILENCE).await;
        let answer = frame::read_message::<CacheResponse>(&mut stream, SILENCE).await;
        open.push(stream);
        sent.is_ok() && matches!(answer, Ok(Some(_)))
    };
    assert!(!is_served(&[&CacheRequest::FORMAT.magic[..], b"garbage"].concat()).await);
    for number in 0..=limits::RECORDS_SERVED_PER_PEER {
        let request = CacheRequest::Summarize.encode().unwrap();
        assert_eq!(is_served(&request).await, number < limits::RECORDS_SERVED_PER_PEER);
    }
}

#[test]
fn keys_and_peers_have_the_same_positions_as_in_kademlia() {
    use libp2p::kad::KBucketKey;
    use mesh_protocol::records::Position;
    let target = Target([7; 32]);
    for number in 1..100_u8 {
        let key = libp2p::identity::Keypair::ed25519_from_bytes([number; 32]).unwrap();
        let public = key.public().try_into_ed25519().unwrap().to_bytes();
        let ours = Position::of_peer(PeerId(public)).distance(&Position::of_target(target));
        let theirs = KBucketKey::from(key.public().to_peer_id())
            .distance(&KBucketKey::from(target.0.to_vec()));
        assert_eq!(theirs.0, libp2p::kad::U256::from_big_endian(&ours));
    }
}
