//! Slow steps: fetching a lease's inputs, running its thunk, and fetching a receipt's outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_node_cache::TeamCache;
use mesh_node_net::identity::NodeKey;
use mesh_node_net::in_place::in_place;
use mesh_node_transfer::{Sources, Transfers};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::relocation::is_converted;
use mesh_protocol::sched::force::Failure;
use mesh_protocol::thunk::OutputObject;
use mesh_protocol::thunk::{Reduction, Thunk};
use mesh_protocol::wire::claim::{InlineObject, KeptOutputs, Lease, SignedReduction};
use mesh_sandbox::{Engine, EngineError, Outcome, SandboxJob, StartGate, early, query};
use mesh_store::{Store, StoreError};
use parking_lot::Mutex;

use super::compose::inline;
use super::queries::{JobPipes, Queries};
use super::sign;
use crate::outcome;
use crate::stored::contains_common_root;

/// Reason for a task that panicked.
pub(super) const BROKEN: &str = "mesh had an internal error there; see the log of that node";

/// Returns a failure of this machine with the reason [`BROKEN`].
pub(super) fn broken() -> Failure {
    Failure::of_machine(BROKEN)
}

/// Components that jobs need; clones share them.
#[derive(Clone)]
pub(super) struct ThunkExecutor {
    pub(super) store: Store,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) transfers: Transfers,
    pub(super) cache: Option<TeamCache>,
    pub(super) key: Arc<NodeKey>,
    pub(super) own: PeerId,
    pub(super) reruns: Reruns,
    pub(super) queries: Queries,
    /// Member that answers the queries of the jobs that this clone runs; `None` if it has disconnected.
    pub(super) requester: Option<PeerId>,
    /// True if the jobs that this clone runs are the work of another member.
    pub(super) is_guest: bool,
}

/// Thunks that a requester wants run again, until they start. The own result stays in the memo until there is a new
/// one, so that no other member can remove it.
#[derive(Clone, Default)]
pub(super) struct Reruns(Arc<Mutex<BTreeSet<ThunkName>>>);

impl Reruns {
    fn insert(&self, thunk: ThunkName) {
        let mut thunks = self.0.lock();
        // Leases that were cancelled before they started leave their thunks here.
        if thunks.len() >= limits::CLAIM_LEASES * limits::CLAIM_STREAMS {
            thunks.clear();
        }
        thunks.insert(thunk);
    }

    fn take(&self, thunk: ThunkName) -> bool {
        self.0.lock().remove(&thunk)
    }
}

/// Result of running another member's thunk.
pub(super) struct JobResult {
    pub(super) end: Result<SignedReduction, Failure>,
    /// Small outputs to inline.
    pub(super) objects: Vec<InlineObject>,
    pub(super) kept: KeptOutputs,
}

impl JobResult {
    pub(super) fn failed(failure: Failure) -> Self {
        Self { end: Err(failure), objects: Vec::new(), kept: KeptOutputs::new() }
    }
}

/// Inputs of a lease by the workers that have them.
type InputPlaces = BTreeMap<PeerId, BTreeSet<ValueName>>;

/// Result of running an own thunk: the outcome for people, and the reduction for the state
/// machines.
pub(super) type LocalResult = (Result<Outcome, String>, Result<Reduction, Failure>);

impl ThunkExecutor {
    /// Fetches the thunk of a lease and all its inputs. They stay in the store until the thunk is dropped.
    pub(super) async fn fetch(
        self,
        requester: PeerId,
        lease: Lease,
        places: InputPlaces,
    ) -> Result<Arc<Thunk>, Failure> {
        self.transfers.caps().settle().await;
        self.fetch_inputs(requester, lease, places).await
    }

    async fn fetch_inputs(
        &self,
        origin: PeerId,
        lease: Lease,
        mut places: InputPlaces,
    ) -> Result<Arc<Thunk>, Failure> {
        let own = self.own;
        let hints = lease.sources.into_iter().filter(|peer| *peer != own).collect();
        let sources = Sources { origin: Some(origin), hints };
        let bytes = match lease.bytes {
            Some(bytes) => bytes,
            None => self.fetch_bytes(lease.thunk, &sources).await?,
        };
        if ThunkName::of(&bytes) != lease.thunk {
            return Err(Failure::of_machine("the step's content does not match its name"));
        }
        let thunk =
            Thunk::decode(&bytes).map_err(|error| Failure::of_program(error.to_string()))?;
        drop(bytes);
        if !thunk.dependencies().is_empty() {
            return Err(Failure::of_program("the step depends on other steps"));
        }
        let thunk = Arc::new(thunk);
        self.transfers.room().hold(&thunk);
        let new_toolchain = thunk
            .toolchain()
            .filter(|toolchain| !in_place(|| self.store.contains(toolchain.digest())));
        if !places.is_empty() {
            // Terms must not make this node fetch anything else.
            let (files, _) = thunk.files_and_trees();
            places.values_mut().for_each(|names| names.retain(|name| files.contains(name)));
            self.transfers.fetch_from_holders(places).await;
        }
        let fetched = self.transfers.fetch_inputs(&thunk, &sources).await;
        fetched.map_err(|error| outcome::failure(&error))?;
        if let (Some(cache), Some(toolchain)) = (&self.cache, new_toolchain) {
            cache.publish_provider(toolchain.digest());
        }
        if lease.rerun {
            self.reruns.insert(lease.thunk);
        }
        Ok(thunk)
    }

    async fn fetch_bytes(&self, name: ThunkName, sources: &Sources) -> Result<Vec<u8>, Failure> {
        let digest = name.digest();
        if digest.length > limits::THUNK_BYTES {
            return Err(Failure::of_program("the step exceeds the maximum size"));
        }
        let wanted = BTreeSet::from([ValueName(digest)]);
        let fetched = self.transfers.fetch(wanted, sources).await;
        fetched.map_err(|error| outcome::failure(&error))?;
        let store = self.store.clone();
        let read = tokio::task::spawn_blocking(move || store.read(digest, limits::THUNK_BYTES));
        read.await.map_err(|_| broken())?.map_err(|error| outcome::failure(&error))
    }

    /// Fetches the outputs in a worker's receipt, except those that it keeps.
    pub(super) async fn fetch_outputs(
        self,
        worker: PeerId,
        reduction: Reduction,
        kept: KeptOutputs,
    ) -> Result<(), String> {
        let (mut files, trees) = reduction.files_and_trees();
        files.retain(|name| !kept.contains_key(name));
        let sources = Sources::only(worker);
        let fetched = self.transfers.fetch_both(files, trees, &sources).await;
        fetched.map_err(|error| {
            format!("cannot fetch its outputs: {}", mesh_protocol::typed::text::error_chain(&error))
        })
    }

    /// Runs another member's thunk, once the gate opens if there is one. Reuses the result if this
    /// node already ran it, perhaps for a requester that disconnected.
    pub(super) async fn run(
        self,
        name: ThunkName,
        thunk: Arc<Thunk>,
        gate: Option<StartGate>,
        keep_above: Option<u64>,
    ) -> JobResult {
        let executor = sign::executor(self.own);
        let known = in_place(|| self.store.find_reduction(name)).ok().flatten();
        let must_run = self.reruns.take(name);
        let known = known.filter(|known| known.executor == executor && !must_run);
        let remembered = known.is_some();
        let reduction = match known {
            None => self.reduce(name, thunk, gate).await.1,
            Some(known) => {
                if let Some(gate) = gate {
                    gate.wait().await;
                }
                Ok((*known).clone())
            }
        };
        let sign = |reduction| in_place(|| self.sign(reduction, remembered, keep_above));
        reduction.and_then(sign).unwrap_or_else(JobResult::failed)
    }

    fn sign(
        &self,
        reduction: Reduction,
        remembered: bool,
        keep_above: Option<u64>,
    ) -> Result<JobResult, Failure> {
        let kept = keep_above.map(|bytes| choose_kept(&self.store, &reduction, bytes));
        let (kept, (mut files, trees)) = (kept.unwrap_or_default(), reduction.files_and_trees());
        files.retain(|name| !kept.contains_key(name));
        if let (Some(cache), Some(requester)) = (&self.cache, self.requester)
            && !kept.is_empty()
        {
            cache.hold_for(reduction.thunk, requester);
        }
        let objects = inline(&self.store, files.clone(), limits::CLAIM_INLINE_BYTES as u64);
        files.retain(|name| objects.iter().all(|object| object.name != *name));
        let in_trees =
            self.store.closures().reachable_objects(trees.iter().map(|it| it.digest()).collect());
        let in_trees = in_trees.map_err(|error| outcome::failure(&error))?;
        self.transfers.room().hold_until_sent(files.iter().map(|it| it.digest()).chain(in_trees));
        let signed = sign::signed(&*self.key, reduction, remembered);
        Ok(JobResult { end: Ok(signed.map_err(Failure::of_machine)?), objects, kept })
    }

    /// Runs a thunk, once the gate opens if there is one. Does not record the result.
    pub(super) async fn execute(
        &self,
        name: ThunkName,
        thunk: Arc<Thunk>,
        gate: Option<StartGate>,
    ) -> LocalResult {
        let job = SandboxJob { is_guest: self.is_guest, ..SandboxJob::new(name, thunk) };
        let ended = self.run_job(job, gate).await;
        let reduction = match &ended {
            Ok(outcome) => in_place(|| {
                outcome::to_reduction(&self.store, name, outcome, &sign::executor(self.own))
            }),
            Err(error) => Err(outcome::failure(error)),
        };
        (ended.map_err(|error| mesh_protocol::typed::text::error_chain(&error)), reduction)
    }

    /// Runs a job, and serves its queries or announces its metadata meanwhile.
    async fn run_job(
        &self,
        job: SandboxJob,
        gate: Option<StartGate>,
    ) -> Result<Outcome, EngineError> {
        let run = |job| match gate {
            Some(gate) => self.engine.run_gated(job, gate),
            None => self.engine.run(job),
        };
        if let Some(requester) = self.requester.filter(|it| *it != self.own)
            && early::position(&job.thunk).is_some()
            && !query::has_queries(&job.thunk)
        {
            return tokio::select! {
                never = self.queries.announce(requester, job.name) => match never {},
                ended = run(job) => ended,
            };
        }
        let Some(requester) = self.requester.filter(|_| query::has_queries(&job.thunk)) else {
            return run(job).await;
        };
        let (ours, theirs) = JobPipes::new()?;
        tokio::select! {
            Err(error) = self.queries.serve_job(requester, job.name, ours) => Err(EngineError::Query(error)),
            ended = run(SandboxJob { pipes: Some(Arc::new(theirs)), ..job }) => ended,
        }
    }

    /// Runs a thunk, once the gate opens if there is one, and records its result.
    pub(super) async fn reduce(
        &self,
        name: ThunkName,
        thunk: Arc<Thunk>,
        gate: Option<StartGate>,
    ) -> LocalResult {
        let (ended, reduction) = self.execute(name, thunk, gate).await;
        let recorded = reduction.and_then(|reduction| {
            in_place(|| self.record(&reduction)).map_err(|error| outcome::failure(&error))?;
            Ok(reduction)
        });
        (ended, recorded)
    }

    /// Records a result, and publishes it to the mesh later. May wait for another process that
    /// writes to the log.
    fn record(&self, reduction: &Reduction) -> Result<(), StoreError> {
        self.store.record(reduction)?;
        // A record promises the outputs, which a worker may have kept.
        let is_complete = || reduction.values().all(|name| self.store.contains(name.digest()));
        if let Some(cache) = self.cache.as_ref().filter(|_| is_complete()) {
            cache.publish_reduction(reduction);
        }
        Ok(())
    }

    /// Records several results. After one timed out waiting for the log's lock, the others fail at
    /// once.
    pub(super) fn record_all(
        &self,
        reductions: &[Reduction],
    ) -> Vec<(ThunkName, Result<(), Failure>)> {
        let mut locked: Option<Failure> = None;
        let record = |reduction: &Reduction| {
            if let Some(failure) = &locked {
                return (reduction.thunk, Err(failure.clone()));
            }
            let recorded = self.record(reduction).map_err(|error| {
                let failure = outcome::failure(&error);
                if matches!(error, StoreError::Locked { .. }) {
                    locked = Some(failure.clone());
                }
                failure
            });
            (reduction.thunk, recorded)
        };
        reductions.iter().map(record).collect()
    }
}

/// Returns the outputs of a reduction that are longer than `bytes`, and that the requester can
/// record without reading them. Blocks.
fn choose_kept(store: &Store, reduction: &Reduction, bytes: u64) -> KeptOutputs {
    let mut kept = KeptOutputs::new();
    let mut needed = vec![reduction.stdout, reduction.stderr];
    for (tag, output) in &reduction.outputs {
        // The thunks and trees of a result may name its files.
        let OutputObject::File { name, .. } = output else { return KeptOutputs::new() };
        let is_long = name.digest().length > bytes;
        match is_long.then(|| contains_common_root(store, *name).ok()).flatten() {
            Some(has_root) if !(has_root && is_converted(tag)) => {
                kept.insert(*name, has_root);
            }
            _ => needed.push(*name),
        }
    }
    kept.retain(|name, _| !needed.contains(name));
    kept.into_iter().take(limits::KEPT_OUTPUTS).collect()
}
