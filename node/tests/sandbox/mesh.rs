//! A requester without slots, two workers with real sandboxes, and a simulated network.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_events::Events;
use mesh_node::driver::{Driver, DriverParts};
use mesh_node::leasing::{Leasing, LeasingParts};
use mesh_node::net::memory::MemoryMesh;
use mesh_node::net::{NetworkEvent, Service};
use mesh_node::transfer::Transfers;
use mesh_protocol::membership::SigningKey;
use mesh_protocol::name::{OutputRef, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ForcePolicy;
use mesh_protocol::sched::lease::{LeaseEvent, LeasePolicy};
use mesh_protocol::thunk::{Input, OutputObject, Platform, Thunk};
use mesh_protocol::wire::admission::Verifier;
use mesh_protocol::wire::claim::Capabilities;
use mesh_sandbox::{Engine, SandboxEngine, SandboxOptions};
use mesh_store::{Store, StoreOptions};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::Case;
use crate::world::{World, path, tag};

pub(crate) const CASES: &[Case] = &[
    ("thunks_run_on_other_members", thunks_run_on_other_members),
    ("a_build_survives_the_death_of_a_worker", a_build_survives_the_death_of_a_worker),
];

/// Signs with zeros: other tests cover signatures.
struct Unsigned;

impl SigningKey for Unsigned {
    fn public(&self) -> [u8; 32] {
        [0; 32]
    }

    fn sign(&self, _: &[u8]) -> [[u8; 32]; 2] {
        [[0; 32]; 2]
    }
}

impl Verifier for Unsigned {
    fn verify(&self, _: &[u8; 32], _: &[u8], signature: &[[u8; 32]; 2]) -> bool {
        *signature == [[0; 32]; 2]
    }
}

struct Member {
    peer: PeerId,
    leasing: Leasing,
    /// Number of leases that it granted to others.
    leased: watch::Receiver<u32>,
    pump: JoinHandle<()>,
}

async fn join(
    net: &MemoryMesh,
    number: u8,
    slots: u32,
    store: &Store,
    engine: Arc<dyn Engine>,
) -> Member {
    let peer = PeerId([number; 32]);
    let (network, mut events) = net.join(peer).await;
    let transfers = Transfers::new(store.clone(), Arc::clone(&network));
    let (sender, leased) = watch::channel(0);
    let capabilities = Capabilities::new(Platform::host().unwrap(), 2, 1024);
    let leasing = Leasing::start(LeasingParts {
        store: store.clone(),
        engine,
        network,
        transfers: transfers.clone(),
        cache: None,
        key: Arc::new(Unsigned),
        capabilities,
        slots,
        policy: LeasePolicy::default(),
        check_permille: 0,
        seed: u64::from(number),
        watcher: Box::new(move |event| {
            if matches!(event, LeaseEvent::Leased(..)) {
                sender.send_modify(|leased| *leased += 1);
            }
        }),
    });
    let deliverer = leasing.clone();
    let pump = tokio::spawn(async move {
        while let Some(event) = events.recv().await {
            if let Some(NetworkEvent::Incoming { peer, service: Service::Transfer, stream }) =
                deliverer.deliver(event).await
            {
                transfers.serve(peer, stream);
            }
        }
    });
    Member { peer, leasing, leased, pump }
}

/// Starts a worker. Returns the directory of its store, and the worker.
async fn worker(net: &MemoryMesh, number: u8) -> (tempfile::TempDir, Member) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(StoreOptions::new(directory.path().join("store"))).unwrap();
    let engine = SandboxEngine::start(store.clone(), SandboxOptions::default()).unwrap();
    let member = join(net, number, 2, &store, Arc::new(engine)).await;
    (directory, member)
}

/// Creates thunks that each read a small file of their own and a large one that all share. Returns them with
/// their expected outputs.
fn thunks(world: &World, count: u32) -> Vec<(Thunk, Vec<u8>)> {
    let large = world.put(vec![b'x'; 3_000_000]);
    let script = world.script("cat in > out; wc -c < large >> out", &["cat", "wc"]);
    let make = |i: u32| {
        let mut spec = script.clone();
        let text = format!("thunk {i}\n");
        spec.inputs.insert(path("/out/in"), Input::file(world.put(&text)));
        spec.inputs.insert(path("/out/large"), Input::file(large));
        (Thunk::try_from(spec).unwrap(), format!("{text}3000000\n").into_bytes())
    };
    (0..count).map(make).collect()
}

/// Demands the outputs of all thunks, and checks each in the requester's store.
async fn build(world: &World, driver: &Driver, thunks: Vec<(Thunk, Vec<u8>)>) {
    let mut demands = JoinSet::new();
    for (thunk, wanted) in thunks {
        let (name, _) = thunk.encode().unwrap();
        driver.add(name, Arc::new(thunk)).await;
        let driver = driver.clone();
        let output = OutputRef { thunk: name, tag: tag("out") };
        demands.spawn(async move { (driver.demand(output).await, wanted) });
    }
    while let Some(end) = demands.join_next().await {
        let (answer, wanted) = end.unwrap();
        let OutputObject::File { name, .. } = answer.unwrap() else { panic!("no file") };
        assert_eq!(ValueName::of(&wanted), name);
        assert_eq!(world.bytes(name), wanted);
    }
}

fn executors(world: &World, thunks: &[(Thunk, Vec<u8>)]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for (thunk, _) in thunks {
        let reduction = world.store.find_reduction(thunk.encode().unwrap().0).unwrap().unwrap();
        *counts.entry(reduction.executor.clone()).or_insert(0) += 1;
    }
    counts
}

/// Creates a runtime with several threads, to allow races.
fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(3).enable_all().build().unwrap()
}

struct Never;

impl Engine for Never {
    fn run(&self, job: mesh_sandbox::SandboxJob) -> mesh_sandbox::RunFuture<'_> {
        panic!("{:?} ran at the requester", job.name)
    }
}

fn thunks_run_on_other_members() {
    let world = World::new();
    let all = thunks(&world, 200);
    runtime().block_on(async {
        let net = MemoryMesh::new();
        let requester = join(&net, 1, 0, &world.store, Arc::new(Never)).await;
        let workers = [worker(&net, 2).await, worker(&net, 3).await];
        let driver = driver(&world, &requester);
        build(&world, &driver, all.clone()).await;
        let by = executors(&world, &all);
        assert_eq!(by.values().sum::<usize>(), 200);
        for (_, worker) in &workers {
            assert!(by.get(&worker.peer.to_string()).is_some_and(|runs| *runs > 20), "{by:?}");
        }
    });
}

fn driver(world: &World, member: &Member) -> Driver {
    let policy = ForcePolicy::default();
    Driver::open(
        DriverParts::new(world.store.clone(), Events::new(|_| ()), policy, 0)
            .within(&member.leasing),
    )
}

fn a_build_survives_the_death_of_a_worker() {
    let world = World::new();
    let all = thunks(&world, 100);
    runtime().block_on(async {
        let net = MemoryMesh::new();
        let mut requester = join(&net, 1, 0, &world.store, Arc::new(Never)).await;
        let (_directory, victim) = worker(&net, 2).await;
        let (_other_directory, _other) = worker(&net, 3).await;
        let driver = driver(&world, &requester);
        let building = build(&world, &driver, all.clone());
        let killing = async {
            requester.leased.wait_for(|leased| *leased > 30).await.unwrap();
            victim.pump.abort();
            net.leave(victim.peer).await;
            drop(victim.leasing);
        };
        tokio::join!(building, killing);
        assert_eq!(executors(&world, &all).values().sum::<usize>(), 100);
    });
}
