//! Performs the comparisons and sweeps of [`Repair`]: reads stored copies, and asks their keepers which they have.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use libp2p::futures::future::join_all;
use mesh_node_net::in_place::in_place;
use mesh_node_net::membership::now_s;
use mesh_protocol::codec::Message as _;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::copies::{Checked, Repair, Replicator};
use mesh_protocol::time::Time;
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use mesh_protocol::wire::copies::{Attestation, CopyId};
use mesh_protocol::wire::summaries::{Day, Summary, day_of};
use mesh_store::files;
use tokio::task::spawn_blocking;

use crate::client::unfit;
use crate::copies::summary_of;
use crate::{CHECK_PATIENCE, State};

/// File in a store with the state after the last sweep. Without it, all days are swept.
const CHECKED: &str = "checked";

pub(crate) struct Sweeps {
    pub(crate) machine: Repair,
    state: Arc<State>,
    running: Option<Sweep>,
}

struct Sweep {
    days: BTreeSet<Day>,
    /// Position of the next page; `None` after the last.
    next: Option<u16>,
    /// Copies that are not read yet.
    left: u64,
    /// Copies that could not be read.
    unread: u64,
    /// Members that have not answered, and are not asked again.
    silent: BTreeSet<PeerId>,
    /// Results of steps that no other member has taken.
    alone: BTreeSet<CopyId>,
}

impl Sweeps {
    pub(crate) fn new(state: Arc<State>) -> Self {
        let saved = files::read(&state.store.root().join(CHECKED), Checked::FORMAT.bytes_max);
        let checked = saved.ok().and_then(|it| Checked::decode(&it).ok()).unwrap_or_default();
        Self { machine: Repair::new(checked, Time::ZERO), state, running: None }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns true if a sweep has copies left to read.
    pub(crate) fn has_pages(&self) -> bool {
        self.running.as_ref().is_some_and(|it| it.next.is_some())
    }

    /// Returns the number of copies that have yet to be checked. A comparison that comes soon counts as one.
    pub(crate) fn waiting(&self) -> usize {
        let left = self.running.as_ref().map_or(0, |it| it.left.max(1));
        left.max(self.machine.urgent_at().is_some().into()) as usize
    }

    /// Returns the summary of this node, those of the keepers, and the keepers that have not answered in time.
    async fn summaries(&self) -> (Summary, BTreeMap<PeerId, Summary>, BTreeSet<PeerId>) {
        let (state, own) = (&self.state, in_place(|| summary_of(&self.state.store).at(now_s())));
        let ask = |peer| async move {
            (peer, state.client.ask(peer, &CacheRequest::Summarize, CHECK_PATIENCE).await)
        };
        // Asking the others would connect all members of a large mesh with each other.
        let connected = BTreeSet::from_iter(state.terms.lock().keys().copied());
        let asked = self
            .machine
            .keepers()
            .filter(|it| own.days().next().is_some() && connected.contains(it));
        let (mut others, mut silent) = (BTreeMap::new(), BTreeSet::new());
        for (peer, answer) in join_all(asked.map(ask)).await {
            match answer {
                Ok(CacheResponse::Summary(summary)) => _ = others.insert(peer, summary),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => _ = silent.insert(peer),
                _ => {}
            }
        }
        (own, others, silent)
    }

    /// Compares the summaries, and begins to sweep the days that need it.
    pub(crate) async fn begin(&mut self, now: Time, is_leaving: bool) {
        let (own, others, silent) = self.summaries().await;
        let days = self.machine.begin(now, &own, &others, is_leaving);
        let left = days.iter().map(|day| own.of(*day).copies).sum();
        let next = (!days.is_empty()).then_some(0);
        self.running = Some(Sweep { days, next, left, unread: 0, silent, alone: BTreeSet::new() });
    }

    /// Gives the replicator the next page of the sweep, with the members that have its results.
    pub(crate) async fn feed(&mut self, now: Time, replicator: &mut Replicator) {
        let Some(sweep) = &mut self.running else { return };
        let Some(first) = sweep.next.take() else { return };
        let (store, days) = (self.state.store.clone(), sweep.days.clone());
        let read = spawn_blocking(move || {
            let mut page = Vec::<(CopyId, u64, Readers)>::new();
            let take = |it: Attestation| page.push((it.id(), it.bytes, it.readers));
            store
                .copies()
                .read_page(first, |day| days.contains(&day), take)
                .map(|next| (page, next))
        });
        let page;
        (page, sweep.next) = match read
            .await
            .map_err(|it| it.to_string())
            .and_then(|it| it.map_err(|it| it.to_string()))
        {
            Ok(read) => read,
            Err(error) => {
                tracing::warn!(%error, "cannot read the copies");
                // The next sweep has these days again.
                sweep.days.iter().for_each(|day| self.machine.on_alone(*day));
                sweep.unread = sweep.left;
                return;
            }
        };
        sweep.left = sweep.left.saturating_sub(page.len() as u64);
        let mut questions = BTreeMap::<PeerId, Vec<CopyId>>::new();
        for (id, bytes, readers) in page {
            for keeper in replicator.possible_keepers(id.thunk, &readers) {
                questions.entry(keeper).or_default().push(id);
            }
            replicator.hold_stored(now, id, bytes, Arc::new(readers));
        }
        questions.retain(|peer, _| !sweep.silent.contains(peer));
        let answers =
            join_all(questions.iter().map(|(peer, ids)| kept_by(&self.state, *peer, ids)));
        for ((peer, ids), answers) in questions.iter().zip(answers.await) {
            let Ok(answers) = answers else {
                sweep.silent.insert(*peer);
                continue;
            };
            let kept = ids.iter().zip(answers).filter(|(_, has)| *has);
            kept.for_each(|(id, _)| replicator.on_kept(*id, *peer));
        }
    }

    /// Notes results that no other member has taken.
    pub(crate) fn on_alone(&mut self, ids: Vec<CopyId>) {
        for id in ids {
            self.machine.on_alone(day_of(id.made_s));
            self.running
                .iter_mut()
                .filter(|_| id.is_of_step())
                .for_each(|it| _ = it.alone.insert(id));
        }
    }

    /// Ends a sweep that has read everything. Returns the number of its results that no other member has taken.
    pub(crate) async fn finish(&mut self, is_leaving: bool) -> Option<usize> {
        let sweep = self.running.take_if(|it| it.next.is_none())?;
        if !sweep.days.is_empty() && !is_leaving {
            let (own, others, _) = self.summaries().await;
            self.machine.confirm(&own, &others);
        }
        if self.machine.finish()
            && let Ok(bytes) = self.machine.checked().encode()
        {
            // A missing or damaged file costs one sweep.
            let _ = in_place(|| std::fs::write(self.state.store.root().join(CHECKED), bytes));
        }
        Some(sweep.alone.len() + sweep.unread as usize)
    }
}

/// Returns for each copy whether a member has it.
async fn kept_by(state: &State, peer: PeerId, ids: &[CopyId]) -> io::Result<Vec<bool>> {
    let mut all = Vec::new();
    for some in ids.chunks(limits::BRIEF_IDS) {
        let request = CacheRequest::Have(some.iter().map(CopyId::brief).collect());
        match state.client.ask(peer, &request, CHECK_PATIENCE).await? {
            CacheResponse::Kept(answers) if answers.len() == some.len() => all.extend(answers),
            _ => return Err(unfit()),
        }
    }
    Ok(all)
}
