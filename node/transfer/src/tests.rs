//! Tests of transfers between several members in one process, with real stores.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::time::{Duration, SystemTime};

use mesh_node_net::frame;
use mesh_node_net::memory::MemoryMesh;
use mesh_node_net::{NetworkEvent, Service};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::outboard::{self, Outboard};
use mesh_protocol::time::Span;
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_protocol::wire::transfer::{Answer, Encoding, Want};
use mesh_store::StoreOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::*;

struct Member {
    peer: PeerId,
    store: Store,
    transfers: Transfers,
    network: Arc<dyn Network>,
    _directory: tempfile::TempDir,
}

impl Member {
    /// Starts a member that handles transfer streams with `serve`.
    async fn with(
        mesh: &MemoryMesh,
        number: u8,
        serve: impl Fn(&Transfers, PeerId, BoxStream) + Send + 'static,
    ) -> Self {
        let peer = PeerId([number; 32]);
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(directory.path())).unwrap();
        let (network, mut events) = mesh.join(peer).await;
        let transfers = Transfers::new(store.clone(), Arc::clone(&network));
        let serving = transfers.clone();
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                if let NetworkEvent::Incoming { peer, service: Service::Transfer, stream } = event {
                    serve(&serving, peer, stream);
                }
            }
        });
        Self { peer, store, transfers, network, _directory: directory }
    }

    async fn new(mesh: &MemoryMesh, number: u8) -> Self {
        Self::with(mesh, number, |transfers, peer, stream| transfers.serve(peer, stream)).await
    }

    fn put(&self, bytes: &[u8]) -> ValueName {
        ValueName(self.store.put_bytes(bytes).unwrap())
    }

    /// Changes a byte of an object on the disk, and restores the modification time.
    fn falsify(&self, name: ValueName, at: u64) {
        let path = self.store.root().join(mesh_store::relative_blob_path(name.digest()));
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        std::fs::set_permissions(&path, permissions).unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"\xff", at).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000)).unwrap();
    }

    fn received_from(&self, peer: PeerId) -> u64 {
        let all = self.transfers.traffic();
        all.iter().find(|(other, _)| *other == peer).map_or(0, |(_, t)| t.received_bytes)
    }

    async fn fetch(&self, names: &[ValueName], sources: &Sources) -> Result<(), FetchError> {
        self.transfers.fetch(names.iter().copied().collect(), sources).await
    }

    fn liars(&self) -> Vec<PeerId> {
        let suspicions = self.transfers.suspicions().into_iter();
        let liars = suspicions.filter(|(_, why)| matches!(why, Suspicion::Lied(_)));
        liars.map(|(peer, _)| peer).collect()
    }
}

/// Returns bytes that cannot be compressed.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = mesh_protocol::random::Random::new(seed);
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend(random.bits().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

fn both(first: &Member, second: &Member) -> Sources {
    Sources { origin: Some(first.peer), hints: vec![second.peer] }
}

const LARGE: usize = 3 * limits::TRANSFER_PART_BYTES as usize + 12_345;

#[tokio::test]
async fn objects_and_trees_are_fetched_completely_and_once() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let file = |name| TreeEntry::File { name, executable: false };
    let tree = |entries: Vec<(String, TreeEntry)>| {
        a.store.trees().put_tree_value(&Tree::new(entries.into_iter().collect()).unwrap()).unwrap()
    };
    let small = (0..300_u32).map(|i| (format!("{i}"), file(a.put(&i.to_le_bytes()))));
    let deep = tree(small.chain([("empty".to_owned(), file(a.put(b"")))]).collect());
    let large = a.put(&noise(1, LARGE));
    let link = TreeEntry::Symlink("large".to_owned());
    let root = tree(vec![
        ("deep".to_owned(), TreeEntry::Directory(deep)),
        ("again".to_owned(), TreeEntry::Directory(deep)),
        ("large".to_owned(), file(large)),
        ("link".to_owned(), link),
    ]);
    let sources = Sources::only(a.peer);
    b.transfers.fetch_trees(BTreeSet::from([root]), &sources).await.unwrap();
    assert!(b.store.closures().contains_tree(root));
    assert_eq!(b.store.read(large.digest(), u64::MAX).unwrap(), noise(1, LARGE));
    let bytes = root.digest().length + deep.digest().length + LARGE as u64 + 300 * 4;
    assert_eq!(b.received_from(a.peer), bytes);
    b.transfers.fetch_trees(BTreeSet::from([root]), &sources).await.unwrap();
    b.fetch(&[large, deep], &sources).await.unwrap();
    assert_eq!(b.received_from(a.peer), bytes, "nothing was missing");
}

#[tokio::test]
async fn concurrent_fetches_of_an_object_transfer_it_once() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let names = [a.put(&noise(1, LARGE)), a.put(b"small"), a.put(&noise(2, 500_000))];
    let mut jobs = JoinSet::new();
    for _ in 0..100 {
        let (transfers, sources) = (b.transfers.clone(), Sources::only(a.peer));
        jobs.spawn(async move { transfers.fetch(BTreeSet::from(names), &sources).await });
    }
    for end in jobs.join_all().await {
        end.unwrap();
    }
    assert_eq!(b.received_from(a.peer), LARGE as u64 + 5 + 500_000);
}

#[tokio::test]
async fn a_large_object_comes_from_several_sources_and_survives_the_loss_of_one() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let c = Member::new(&mesh, 3).await;
    let length = 10 * limits::TRANSFER_PART_BYTES as usize;
    let name = a.put(&noise(1, length));
    b.put(&noise(1, length));
    let (transfers, sources) = (c.transfers.clone(), both(&a, &b));
    let fetch =
        tokio::spawn(async move { transfers.fetch(BTreeSet::from([name]), &sources).await });
    while c.received_from(b.peer) == 0 {
        assert!(!fetch.is_finished(), "it came from one source alone");
        tokio::task::yield_now().await;
    }
    mesh.cut(b.peer, c.peer).await;
    fetch.await.unwrap().unwrap();
    assert_eq!(c.store.read(name.digest(), u64::MAX).unwrap(), noise(1, length));
    let (from_a, from_b) = (c.received_from(a.peer), c.received_from(b.peer));
    assert!(from_a > 0 && from_b < length as u64, "{from_a} and {from_b}");
    let piece = u64::from(limits::TRANSFER_PIECE_BYTES);
    assert!(from_a + from_b <= length as u64 + piece, "all but a piece counted");
}

#[tokio::test(start_paused = true)]
async fn a_silent_source_is_replaced_and_asked_again_when_it_is_the_only_one() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let c = Member::new(&mesh, 3).await;
    let names = [a.put(&noise(1, LARGE)), a.put(b"small")];
    b.put(&noise(1, LARGE));
    b.put(b"small");
    mesh.silence(a.peer, c.peer);
    let start = tokio::time::Instant::now();
    c.fetch(&names, &both(&a, &b)).await.unwrap();
    assert!(start.elapsed() <= limits::TRANSFER_SILENCE.saturating_mul(3).into());
    std::assert_matches!(&c.transfers.suspicions()[..], [(peer, Suspicion::Failing(_))] if *peer == a.peer);
    // It is the only source, so it is asked although it failed, and works again.
    let other = a.put(b"other");
    mesh.heal(a.peer, c.peer).await;
    c.fetch(&[other], &Sources::only(a.peer)).await.unwrap();
    assert_eq!(c.transfers.suspicions(), []);
}

/// The source accepts streams and never answers.
#[tokio::test(start_paused = true)]
async fn a_source_that_never_answers_is_replaced() {
    let mesh = MemoryMesh::new();
    let held = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let keep = Arc::clone(&held);
    let a = Member::with(&mesh, 1, move |_, _, stream| keep.lock().push(stream)).await;
    let (b, c) = (Member::new(&mesh, 2).await, Member::new(&mesh, 3).await);
    let names = [b.put(&noise(1, LARGE)), b.put(b"small")];
    c.fetch(&names, &both(&a, &b)).await.unwrap();
    assert!(!held.lock().is_empty() && c.liars().is_empty());
}

/// Starts a member whose streams carry 32 KiB at a time with this pause, and break after `bytes_max`.
async fn behind_a_poor_line(mesh: &MemoryMesh, pause: Duration, bytes_max: usize) -> Member {
    Member::with(mesh, 1, move |transfers, peer, stream| {
        let (near, far) = tokio::io::duplex(1 << 20);
        transfers.serve(peer, Box::new(far));
        let (mut answers, mut to_server) = tokio::io::split(near);
        let (mut requests, mut to_client) = tokio::io::split(stream);
        let (queue, mut queued) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut bytes = vec![0; 32 << 10];
            while let Ok(length @ 1..) = answers.read(&mut bytes).await {
                let _ = queue.send(bytes[..length].to_vec());
            }
        });
        let carry = async move {
            let mut carried = 0;
            while let Some(bytes) = queued.recv().await.filter(|_| carried < bytes_max) {
                tokio::time::sleep(pause).await;
                to_client.write_all(&bytes).await?;
                carried += bytes.len();
            }
            Ok::<_, std::io::Error>(())
        };
        tokio::spawn(async move {
            let ask = async {
                let _ = tokio::io::copy(&mut requests, &mut to_server).await;
                std::future::pending().await
            };
            tokio::select! { carried = carry => carried, never = ask => never }
        });
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_slow_fetch_takes_as_long_as_it_needs() {
    let mesh = MemoryMesh::new();
    let a = behind_a_poor_line(&mesh, Duration::from_secs(8), usize::MAX).await;
    let (b, start) = (Member::new(&mesh, 2).await, tokio::time::Instant::now());
    let name = a.put(&noise(1, 3 << 20));
    b.fetch(&[name], &Sources::only(a.peer)).await.unwrap();
    assert!(start.elapsed() > limits::FETCH_TIMEOUT.into());
    assert_eq!((b.received_from(a.peer), b.transfers.suspicions()), (3 << 20, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_continues_over_streams_that_break() {
    let mesh = MemoryMesh::new();
    let a = behind_a_poor_line(&mesh, Duration::ZERO, 600_000).await;
    let b = Member::new(&mesh, 2).await;
    let small = (2..22).map(|seed| a.put(&noise(seed, 100_000)));
    let names = Vec::from_iter(small.chain([a.put(&noise(1, 3 << 20))]));
    b.fetch(&names, &Sources::only(a.peer)).await.unwrap();
    assert_eq!(b.received_from(a.peer), 2_000_000 + (3 << 20));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_resumes_one_that_failed_or_was_dropped_unless_that_was_long_ago() {
    let mesh = MemoryMesh::new();
    let a = behind_a_poor_line(&mesh, Duration::from_millis(10), usize::MAX).await;
    let (name, sources) = (a.put(&noise(1, LARGE)), Sources::only(a.peer));
    let (names, piece) = ([name], u64::from(limits::TRANSFER_PIECE_BYTES));
    let b = Member::new(&mesh, 2).await;
    let begun = tokio::time::timeout(Duration::from_secs(1), b.fetch(&names, &sources));
    assert!(begun.await.is_err() && b.received_from(a.peer) > 8 * piece);
    let outage = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        mesh.cut(a.peer, b.peer).await;
    };
    let (failed, ()) = tokio::join!(b.fetch(&names, &sources), outage);
    assert!(failed.unwrap_err().is_interruption());
    mesh.heal(a.peer, b.peer).await;
    b.fetch(&names, &sources).await.unwrap();
    assert_eq!(b.store.read(name.digest(), u64::MAX).unwrap(), noise(1, LARGE));
    assert!(b.received_from(a.peer) <= LARGE as u64 + 2 * piece && b.liars().is_empty());

    let c = Member::new(&mesh, 3).await;
    let files = || c.store.root().join("tmp").read_dir().unwrap().count();
    let begun = tokio::time::timeout(Duration::from_secs(1), c.fetch(&names, &sources));
    assert!(begun.await.is_err());
    let with_part = files();
    tokio::time::sleep(limits::TRANSFER_RESUME.saturating_mul(2).into()).await;
    assert_eq!(files(), with_part - 1);
}

/// False content that a member sends for objects: bytes, and the tree for their proofs.
#[derive(Clone, Default)]
struct Lies(Arc<parking_lot::Mutex<BTreeMap<ValueName, Lie>>>);

type Lie = (Arc<Vec<u8>>, Arc<Outboard>);

impl Lies {
    fn add(&self, name: ValueName, bytes: Vec<u8>, tree: Outboard) {
        self.0.lock().insert(name, (Arc::new(bytes), Arc::new(tree)));
    }

    /// Starts a member that sends only this content.
    async fn member(&self, mesh: &MemoryMesh, number: u8) -> Member {
        let lies = self.clone();
        Member::with(mesh, number, move |_, _, stream| {
            drop(tokio::spawn(lies.clone().serve(stream)))
        })
        .await
    }

    async fn serve(self, mut stream: BoxStream) -> std::io::Result<()> {
        let read = async |stream: &mut _| {
            frame::read(stream, limits::TRANSFER_WANT_BYTES, Span::from_s(60)).await
        };
        while let Some(want) = read(&mut stream).await? {
            for (item, wanted) in (0..).zip(Want::decode(&want).unwrap().items) {
                let (bytes, tree) = self.0.lock()[&wanted.name].clone();
                let mut start = wanted.start as usize;
                let end = start + wanted.length as usize;
                while start < end {
                    let next = end.min(start + limits::TRANSFER_PIECE_BYTES as usize);
                    let proof =
                        if wanted.is_proven() { tree.proof(start as u64) } else { Vec::new() };
                    stream.write_all(&piece(item, &bytes[start..next], proof)).await?;
                    start = next;
                }
            }
        }
        Ok(())
    }
}

fn tree(bytes: &[u8]) -> Outboard {
    let starts = (0..).step_by(limits::TRANSFER_PIECE_BYTES as usize);
    let pieces = starts.zip(bytes.chunks(limits::TRANSFER_PIECE_BYTES as usize));
    Outboard::new(pieces.map(|(start, bytes)| outboard::piece(start, bytes)).collect())
}

/// Returns the encoding of a piece.
fn piece(item: u32, bytes: &[u8], proof: Vec<outboard::NodeHash>) -> Vec<u8> {
    let header =
        Answer::Piece { item, length: bytes.len() as u32, encoding: Encoding::Plain, proof };
    let mut answer = Vec::new();
    frame::append(&mut answer, &header.encode().unwrap());
    frame::append(&mut answer, bytes);
    answer
}

/// Changes the last byte.
fn falsified(mut bytes: Vec<u8>) -> Vec<u8> {
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

#[tokio::test]
async fn a_liar_is_named_and_the_object_comes_from_others() {
    let (mesh, lies) = (MemoryMesh::new(), Lies::default());
    let (liar, good) = (lies.member(&mesh, 1).await, Member::new(&mesh, 2).await);
    let (small, large) = (b"small".to_vec(), noise(1, LARGE));
    for bytes in [small, large] {
        let c = Member::new(&mesh, 3).await;
        let name = good.put(&bytes);
        let others = falsified(bytes.clone());
        lies.add(name, others.clone(), tree(&others));
        let alone = c.fetch(&[name], &Sources::only(liar.peer)).await;
        assert!(matches!(alone, Err(FetchError::Nowhere { .. })), "{alone:?}");
        assert_eq!(c.liars(), [liar.peer]);
        assert!(!c.store.contains(name.digest()));
        let before = c.received_from(liar.peer);
        c.fetch(&[name], &both(&liar, &good)).await.unwrap();
        assert_eq!(c.store.read(name.digest(), u64::MAX).unwrap(), bytes);
        assert_eq!(c.received_from(liar.peer), before, "it is not asked again");
    }
}

/// The liars send the same bytes, and outnumber the honest source.
#[tokio::test]
async fn liars_among_several_sources_are_found() {
    let (mesh, lies) = (MemoryMesh::new(), Lies::default());
    let (liar, other) = (lies.member(&mesh, 1).await, lies.member(&mesh, 2).await);
    let (good, c) = (Member::new(&mesh, 3).await, Member::new(&mesh, 4).await);
    let bytes = noise(1, 8 * limits::TRANSFER_PART_BYTES as usize);
    let name = good.put(&bytes);
    let others = falsified(bytes.clone());
    lies.add(name, others.clone(), tree(&others));
    let sources = Sources { origin: None, hints: vec![liar.peer, good.peer, other.peer] };
    c.fetch(&[name], &sources).await.unwrap();
    assert_eq!(c.store.read(name.digest(), u64::MAX).unwrap(), bytes);
    let liars = c.liars();
    assert!(liars.contains(&liar.peer) && !liars.contains(&good.peer), "{liars:?}");
}

/// A piece that contradicts earlier ones of its sender is detected at once. Other pieces are kept.
#[tokio::test]
async fn a_false_piece_is_detected_on_arrival() {
    let (mesh, lies) = (MemoryMesh::new(), Lies::default());
    let (bad, good) = (lies.member(&mesh, 1).await, Member::new(&mesh, 2).await);
    let c = Member::new(&mesh, 4).await;
    let bytes = noise(1, 8 * limits::TRANSFER_PART_BYTES as usize);
    let name = good.put(&bytes);
    let (piece, mut others) = (u64::from(limits::TRANSFER_PIECE_BYTES), bytes.clone());
    for part in 0..8 {
        others[(part * limits::TRANSFER_PART_BYTES + piece) as usize] ^= 1;
    }
    lies.add(name, others, tree(&bytes));
    let alone = c.fetch(&[name], &Sources::only(bad.peer)).await.unwrap_err().to_string();
    assert!(alone.contains("a false piece of"), "{alone}");
    assert_eq!(c.liars(), [bad.peer]);
    assert!(c.received_from(bad.peer) < limits::TRANSFER_PART_BYTES, "the rest was not asked for");

    let d = Member::new(&mesh, 5).await;
    d.fetch(&[name], &both(&good, &bad)).await.unwrap();
    assert_eq!(d.store.read(name.digest(), u64::MAX).unwrap(), bytes);
    assert_eq!(d.liars(), [bad.peer]);
    let (from_good, from_bad) = (d.received_from(good.peer), d.received_from(bad.peer));
    assert!(from_good <= bytes.len() as u64 && from_bad <= 3 * piece, "{from_good} {from_bad}");
}

/// The owner verifies an object before it sends any of it.
#[tokio::test]
async fn a_rotten_object_is_missing_and_its_owner_is_no_liar() {
    let mesh = MemoryMesh::new();
    let (owner, c) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let was_served = Member::new(&mesh, 3).await;
    for bytes in [b"small".to_vec(), noise(1, 600_000), noise(2, LARGE)] {
        let name = owner.put(&bytes);
        was_served.fetch(&[name], &Sources::only(owner.peer)).await.unwrap();
        owner.falsify(name, bytes.len() as u64 - 1);
        let lacks = c.fetch(&[name], &Sources::only(owner.peer)).await.unwrap_err().to_string();
        assert!(lacks.contains("it does not have the object"), "{lacks}");
        assert_eq!(c.transfers.suspicions(), []);
        let quarantine = owner.store.root().join("quarantine").read_dir().unwrap();
        let prefix = name.digest().hex().to_string();
        let is_it =
            |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().starts_with(&prefix);
        assert!(quarantine.flatten().any(is_it));
        owner.put(&bytes);
        c.fetch(&[name], &Sources::only(owner.peer)).await.unwrap();
    }
}

/// The source sends a byte every nine seconds, so that it never counts as silent.
#[tokio::test(start_paused = true)]
async fn a_trickling_source_delays_a_fetch_only_briefly() {
    let mesh = MemoryMesh::new();
    let trickle = Member::with(&mesh, 1, |_, _, mut stream| {
        tokio::spawn(async move {
            let header = piece(0, &[0; 5], Vec::new());
            for byte in header.iter().cycle() {
                tokio::time::sleep(Duration::from_secs(9)).await;
                stream.write_all(&[*byte]).await?;
            }
            Ok::<_, std::io::Error>(())
        });
    });
    let (trickle, good) = (trickle.await, Member::new(&mesh, 2).await);
    let brief = Duration::from(limits::TRANSFER_BRIEF);
    for bytes in [b"small".to_vec(), noise(1, LARGE)] {
        let c = Member::new(&mesh, 3).await;
        let name = good.put(&bytes);
        // The slow source is asked first, or at the same time.
        let start = tokio::time::Instant::now();
        c.fetch(&[name], &both(&trickle, &good)).await.unwrap();
        let start_again = tokio::time::Instant::now();
        assert!(start_again - start <= 2 * brief);
        let other = good.put(&noise(3, LARGE));
        c.fetch(&[other], &both(&trickle, &good)).await.unwrap();
        assert!(start_again.elapsed() < brief / 2, "it is not asked again");
        // A fetch that knows only the slow source does not delay one that knows another.
        let names = BTreeSet::from([good.put(&falsified(bytes))]);
        let (transfers, alone) = (c.transfers.clone(), Sources::only(trickle.peer));
        let wanted = names.clone();
        let leads = tokio::spawn(async move { transfers.fetch(wanted, &alone).await });
        tokio::time::sleep(Duration::from_secs(1)).await;
        let start = tokio::time::Instant::now();
        c.transfers.fetch(names, &Sources::only(good.peer)).await.unwrap();
        assert!(start.elapsed() <= 2 * brief && !leads.is_finished());
        leads.abort();
    }
}

/// Sends one piece of false bytes, and then nothing more.
async fn lie_and_stall(mut stream: BoxStream, bytes: Arc<Vec<u8>>) -> std::io::Result<()> {
    let want = frame::read(&mut stream, limits::TRANSFER_WANT_BYTES, Span::MAX).await?;
    let start = Want::decode(&want.unwrap()).unwrap().items[0].start;
    let end = bytes.len().min(start as usize + limits::TRANSFER_PIECE_BYTES as usize);
    let answer = piece(0, &bytes[start as usize..end], tree(&bytes).proof(start));
    stream.write_all(&answer).await?;
    std::future::pending().await
}

#[tokio::test(start_paused = true)]
async fn a_source_that_lies_and_stalls_does_not_delay_a_fetch() {
    let mesh = MemoryMesh::new();
    let (true_bytes, false_bytes) = (noise(1, LARGE), Arc::new(noise(2, LARGE)));
    let (lied, has_lied) = tokio::sync::watch::channel(false);
    let liar = Member::with(&mesh, 1, move |_, _, stream| {
        tokio::spawn(lie_and_stall(stream, Arc::clone(&false_bytes)));
        lied.send_replace(true);
    });
    let liar = liar.await;
    let good = Member::with(&mesh, 2, move |transfers, peer, stream| {
        let (transfers, mut has_lied) = (transfers.clone(), has_lied.clone());
        tokio::spawn(async move {
            has_lied.wait_for(|lied| *lied).await.unwrap();
            transfers.serve(peer, stream);
        });
    });
    let (good, c) = (good.await, Member::new(&mesh, 3).await);
    let name = good.put(&true_bytes);
    let start = tokio::time::Instant::now();
    c.fetch(&[name], &both(&good, &liar)).await.unwrap();
    assert!(start.elapsed() < limits::TRANSFER_SILENCE.into());
    assert_eq!(c.store.read(name.digest(), u64::MAX).unwrap(), true_bytes);
    assert_eq!(c.liars(), [liar.peer]);
}

#[tokio::test]
async fn an_invalid_answer_makes_its_sender_a_suspect() {
    let mesh = MemoryMesh::new();
    let answers: [&[u8]; 3] = [
        b"\xff\xff\xff\xff\xff\xff",
        b"\x08\x00\x00\x00\x89MPIECE\x01",
        &[9, 0, 0, 0, 0x89, b'M', b'P', b'I', b'E', b'C', b'E', 1, 77],
    ];
    for answer in answers {
        let bad = Member::with(&mesh, 1, move |_, _, mut stream| {
            tokio::spawn(async move {
                let _ = stream.write_all(answer).await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            });
        });
        let bad = bad.await;
        let (good, c) = (Member::new(&mesh, 2).await, Member::new(&mesh, 3).await);
        let name = good.put(b"x");
        c.fetch(&[name], &both(&bad, &good)).await.unwrap();
        assert_eq!(c.transfers.suspicions().first().map(|(peer, _)| *peer), Some(bad.peer));
    }
}

#[tokio::test]
async fn the_error_for_an_object_that_nobody_has_gives_the_reason() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let c = Member::new(&mesh, 3).await;
    for name in [ValueName::of(b"nowhere"), ValueName::of(&noise(9, LARGE))] {
        let error = c.fetch(&[name], &both(&a, &b)).await.unwrap_err();
        assert!(matches!(error, FetchError::Nowhere { asked: 2, .. }), "{error}");
        assert!(error.to_string().ends_with("it does not have the object)"), "{error}");
    }
    let mut huge = ValueName::of(b"huge");
    huge.0.length = limits::TRANSFER_OBJECT_BYTES + 1;
    let error = c.fetch(&[huge], &both(&a, &b)).await.unwrap_err();
    assert!(matches!(error, FetchError::TooMuch(..)), "{error}");
    assert_eq!(c.transfers.suspicions(), []);
}

#[tokio::test]
async fn a_follower_takes_over_when_the_leader_is_dropped() {
    let mesh = MemoryMesh::new();
    let stalls = Member::with(&mesh, 1, |_, _, mut stream| {
        tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await });
    });
    let (stalls, good) = (stalls.await, Member::new(&mesh, 2).await);
    let c = Member::new(&mesh, 3).await;
    let name = good.put(b"x");
    let fetch = |sources: Sources| {
        let transfers = c.transfers.clone();
        tokio::spawn(async move { transfers.fetch(BTreeSet::from([name]), &sources).await })
    };
    let leader = fetch(Sources::only(stalls.peer));
    tokio::task::yield_now().await;
    let follower = fetch(Sources::only(good.peer));
    tokio::task::yield_now().await;
    leader.abort();
    follower.await.unwrap().unwrap();
}

#[tokio::test]
async fn invalid_requests_and_excess_streams_are_refused_and_others_are_served() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let name = a.put(b"x");
    let mut bad = b.network.open(a.peer, Service::Transfer).await.unwrap();
    let mut bytes = Vec::new();
    frame::append(&mut bytes, b"garbage");
    bad.write_all(&bytes).await.unwrap();
    assert_eq!(bad.read(&mut [0]).await.unwrap(), 0, "it was closed");
    let mut open = Vec::new();
    for _ in 0..limits::TRANSFER_SERVED_PER_PEER {
        open.push(b.network.open(a.peer, Service::Transfer).await.unwrap());
    }
    let mut one_more = b.network.open(a.peer, Service::Transfer).await.unwrap();
    assert_eq!(one_more.read(&mut [0]).await.unwrap(), 0, "too many are open");
    drop(open);
    let c = Member::new(&mesh, 3).await;
    c.fetch(&[name], &Sources::only(a.peer)).await.unwrap();
}

#[tokio::test]
async fn a_tree_that_is_too_deep_is_refused() {
    let mesh = MemoryMesh::new();
    let (a, b) = (Member::new(&mesh, 1).await, Member::new(&mesh, 2).await);
    let mut tree = a.store.trees().put_tree_value(&Tree::new(BTreeMap::new()).unwrap()).unwrap();
    for _ in 0..limits::TREE_DEPTH + 2 {
        let entries = BTreeMap::from([("d".to_owned(), TreeEntry::Directory(tree))]);
        tree = a.store.trees().put_tree_value(&Tree::new(entries).unwrap()).unwrap();
    }
    let fetched = b.transfers.fetch_trees(BTreeSet::from([tree]), &Sources::only(a.peer)).await;
    assert!(matches!(fetched, Err(FetchError::TooMuch(..))), "{fetched:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_to_a_stalled_peer_are_bounded_and_do_not_block_others() {
    let mesh = MemoryMesh::new();
    let held = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let keep = Arc::clone(&held);
    let a = Member::with(&mesh, 1, move |_, _, stream| keep.lock().push(stream)).await;
    let (b, c) = (Member::new(&mesh, 2).await, Member::new(&mesh, 3).await);
    let mut jobs = JoinSet::new();
    for i in 0..100_u32 {
        let name = ValueName::of(&i.to_le_bytes());
        let (transfers, sources) = (c.transfers.clone(), Sources::only(a.peer));
        jobs.spawn(async move { transfers.fetch(BTreeSet::from([name]), &sources).await });
    }
    while held.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    let name = b.put(b"x");
    c.fetch(&[name], &Sources::only(b.peer)).await.unwrap();
    assert!(held.lock().len() <= limits::TRANSFER_PER_PEER);
    jobs.shutdown().await;
}
