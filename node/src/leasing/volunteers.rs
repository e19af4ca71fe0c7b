//! The requester's dealings with volunteers: offers, trials, convictions and withdrawals; and the file with the standing
//! of all workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use mesh_protocol::codec::Message as _;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::audit::{
    AuditRecords, AuditResult, Audits, Standings, Summary, Volunteers,
};
use mesh_protocol::sched::lease::{Dispute, Input, Leases, Verification};
use mesh_protocol::sched::offer::{self, Offerer};
use mesh_protocol::time::Time;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::checks::{Summarizer, hold_trial};
use super::client::{ClientId, LeaseUpdate};
use super::event_loop::LeasingLoop;
use super::withdrawals::{BuildStart, Ledger, Notices};
use super::worker::TaskResult;
use crate::net::Topic;
use crate::net::membership::{StandingFile, now_s};
use crate::net::swarm::SwarmHandle;

/// Maximum length of a command in a warning, in characters.
const COMMAND_CHARS: usize = 80;

/// Components that a node needs to work with volunteers, and to remember its audits.
pub(crate) struct Oversight {
    pub(crate) swarm: SwarmHandle,
    pub(crate) file: StandingFile,
    pub(crate) summarize: Option<Summarizer>,
}

/// Content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    audits: AuditRecords,
    standings: Standings,
    ledger: Ledger,
}

/// Message to the leasing task, or result of one of its tasks.
pub(crate) enum VolunteerEvent {
    /// A driver has this choice of workers.
    Audience(ClientId, Audience),
    /// There are new convictions or revocations.
    Exclusions,
    Notices(oneshot::Sender<Notices>),
    Decided(Arc<Dispute>, Option<AuditResult>),
    /// The memo was searched for withdrawn results. No more can follow if `is_final`.
    Swept {
        has_succeeded: bool,
        is_final: bool,
    },
    Saved,
    Done,
}

/// State of the dealings with volunteers.
pub(super) struct VolunteerState {
    oversight: Option<Oversight>,
    audiences: BTreeMap<ClientId, (Arc<Audience>, BuildStart)>,
    offerer: Offerer,
    ledger: Ledger,
    /// True if the audits or the ledger differ from the file.
    pub(super) has_unsaved: bool,
    /// Version of the standings in the file.
    saved_version: u64,
    is_saving: bool,
    is_sweep_due: bool,
    is_sweeping: bool,
}

impl VolunteerState {
    pub(super) fn new(first_offer: u64) -> Self {
        Self {
            oversight: None,
            audiences: BTreeMap::new(),
            offerer: Offerer::new(first_offer),
            ledger: Ledger::default(),
            has_unsaved: false,
            saved_version: 0,
            is_saving: false,
            is_sweep_due: false,
            is_sweeping: false,
        }
    }

    /// Returns a driver's choice of workers, unless it has the default.
    pub(super) fn audience(&self, client: ClientId) -> Option<&Arc<Audience>> {
        self.audiences.get(&client).map(|(audience, _)| audience)
    }

    /// Returns a function that is true for the trusted members whose published results a driver uses.
    pub(super) fn admission(&self, client: ClientId) -> impl Fn(PeerId) -> bool + use<> {
        let lists = self.audience(client).filter(|it| it.has_lists()).cloned();
        let swarm = self.oversight.as_ref().map(|it| it.swarm.clone());
        move |peer| {
            lists.as_ref().is_none_or(|lists| {
                // Without its name, a denied member could not be recognised.
                let name = swarm.as_ref().and_then(|swarm| swarm.name_of(peer));
                name.is_some_and(|name| lists.admits(peer, &name, false))
            })
        }
    }

    /// Returns the reader of watched commands. Without one, an audit replaces their results, and judges nobody.
    pub(super) fn summarizer(&self) -> Summarizer {
        self.oversight.as_ref().and_then(|it| it.summarize).unwrap_or(|_, _, _| Summary::Chance)
    }

    /// Forgets a driver. It may have derived more from withdrawn results since the last sweep.
    pub(super) fn leave(&mut self, client: ClientId) {
        let Some((audience, build)) = self.audiences.remove(&client) else { return };
        self.has_unsaved |= audience.accepts_unconfirmed() && self.ledger.record_reuse(&build);
        self.is_sweep_due |= self.ledger.is_memo_stale;
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.offerer.next_deadline()
    }

    /// Warns of a result that differs, and may be honest. Only the user can know.
    fn warn_of(&mut self, Dispute { ballot, thunk, .. }: &Dispute) {
        let id = ballot.peer.to_string();
        let name = self.oversight.as_ref().and_then(|it| it.swarm.name_of(ballot.peer));
        let command: String =
            thunk.spec().function.arguments.join(" ").chars().take(COMMAND_CHARS).collect();
        let warning = format!(
            "the volunteer {} computed another result than a trusted member for {command:?}, and no longer gets that \
             command; if the result cannot depend on the machine, it has lied, and `mesh revoke {}` excludes it",
            name.as_ref().unwrap_or(&id),
            &id[..2 * limits::ID_DIGITS_MIN],
        );
        tracing::warn!("{warning}");
        self.ledger.record_difference(warning, now_s());
        self.has_unsaved = true;
    }

    fn withdraw(&mut self, volunteer: PeerId) {
        for (_, build) in self.audiences.values().filter(|(it, _)| it.accepts_unconfirmed()) {
            self.has_unsaved |= self.ledger.record_reuse(build);
        }
        if let Some(withdrawal) = self.ledger.withdraw(volunteer, now_s()) {
            tracing::warn!("{withdrawal}");
            (self.has_unsaved, self.is_sweep_due) = (true, true);
        }
    }
}

impl LeasingLoop {
    /// Continues with the saved standing of the workers.
    pub(super) fn oversee(&mut self, oversight: Oversight, check_permille: u32, seed: u64) {
        let saved = oversight.file.read().map(Option::unwrap_or_default).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the standing of the workers; all of them are new");
            let mut saved = Saved::default();
            saved.ledger.is_memo_stale = true;
            saved
        });
        self.audits = Audits::new(check_permille, seed).with_records(saved.audits);
        self.liars = self.audits.liars();
        let state = &mut self.volunteers;
        (state.is_sweep_due, state.has_unsaved) =
            (saved.ledger.is_memo_stale, saved.ledger.is_memo_stale);
        (state.ledger, state.oversight) = (saved.ledger, Some(oversight));
        let volunteers = Volunteers::new(saved.standings, check_permille, seed);
        volunteers.liars().for_each(|peer| self.convict(peer));
        self.lease(Input::Volunteers(Box::new(volunteers)));
        self.on_exclusions();
    }

    pub(super) fn on_volunteer_event(&mut self, event: VolunteerEvent) {
        let state = &mut self.volunteers;
        match event {
            VolunteerEvent::Audience(client, audience) => {
                let start = BuildStart { at_s: now_s(), project: audience.project.clone() };
                state.audiences.insert(client, (Arc::new(audience), start));
            }
            VolunteerEvent::Exclusions => self.on_exclusions(),
            // The caller may have stopped waiting.
            VolunteerEvent::Notices(reply) => drop(reply.send(state.ledger.notices(now_s()))),
            VolunteerEvent::Decided(dispute, result) => {
                let peer = dispute.ballot.peer;
                tracing::info!(%peer, ?result, "the trial of a volunteer has ended");
                if result == Some(AuditResult::FalseResult) && !dispute.work.is_portable() {
                    state.warn_of(&dispute);
                }
                self.lease(Input::Decided(peer, dispute.work, result));
            }
            VolunteerEvent::Swept { has_succeeded, is_final } => {
                state.is_sweeping = false;
                if has_succeeded && !state.is_sweep_due {
                    state.ledger.record_removal(SystemTime::now());
                    state.ledger.is_memo_stale &= !is_final;
                    state.has_unsaved = true;
                }
            }
            VolunteerEvent::Saved => state.is_saving = false,
            VolunteerEvent::Done => {}
        }
    }

    fn on_exclusions(&mut self) {
        let Some(Oversight { swarm, .. }) = &self.volunteers.oversight else { return };
        let known = self.member.leases().into_iter().flat_map(|leases| leases.volunteers().known());
        let known = known.chain(self.volunteers.ledger.volunteers());
        let excluded: BTreeSet<PeerId> = known.filter(|peer| swarm.is_excluded(*peer)).collect();
        for peer in excluded {
            self.lease(Input::Excluded(peer));
            self.volunteers.withdraw(peer);
        }
    }

    pub(super) fn on_verification(&mut self, effect: Verification) {
        match effect {
            Verification::Doubted(name) => {
                self.requester.runs.send_update(name, &LeaseUpdate::Checked(name))
            }
            Verification::Confirmed(peer, earned) => {
                self.credit.change(|ledger| ledger.record_used(now_s(), peer, earned));
            }
            Verification::Unconfirmed(run, authors) => {
                let VolunteerState { oversight, audiences, ledger, has_unsaved, .. } =
                    &mut self.volunteers;
                let client = self.requester.runs.client_of(run);
                let Some((_, build)) = client.and_then(|client| audiences.get(&client)) else {
                    return;
                };
                for peer in authors {
                    let name = || oversight.as_ref().and_then(|it| it.swarm.name_of(peer));
                    *has_unsaved |=
                        ledger.record(peer, || name().unwrap_or_else(|| peer.to_string()), build);
                }
            }
            Verification::Dispute(dispute) => self.dispute(*dispute),
            Verification::Discredited(peer) => self.volunteers.withdraw(peer),
            Verification::Convicted(peer) => self.convict(peer),
        }
    }

    fn dispute(&mut self, dispute: Dispute) {
        let (age, dispute) = (self.now() - dispute.ballot.leased, Arc::new(dispute));
        let (executor, permits) = (self.executor.clone(), Arc::clone(&self.audit_permits));
        let decided =
            |dispute, result| TaskResult::Volunteers(VolunteerEvent::Decided(dispute, result));
        self.tasks.spawn(decided(Arc::clone(&dispute), None), async move {
            let result = hold_trial(executor, permits, &dispute, age).await;
            decided(dispute, result)
        });
    }

    fn convict(&mut self, peer: PeerId) {
        let Some(swarm) = self.volunteers.oversight.as_ref().map(|it| it.swarm.clone()) else {
            return;
        };
        self.tasks.spawn(TaskResult::Volunteers(VolunteerEvent::Done), async move {
            let name = swarm.name_of(peer).unwrap_or_default();
            match swarm.convict(peer).await {
                Ok(()) => tracing::warn!(%peer, name, "excluded a volunteer for a false result"),
                // It gets no more work here, and the next start tries again.
                Err(error) => tracing::error!(%peer, name, %error, "cannot save a conviction"),
            }
            TaskResult::Volunteers(VolunteerEvent::Done)
        });
    }

    /// Publishes the offer for volunteers, and starts the work on the disk that is due.
    pub(super) fn tend_volunteers(&mut self) {
        let ready = self.member.leases().map(Leases::public_thunks).unwrap_or_default();
        let (now, mut offers) = (self.now(), Vec::new());
        self.volunteers.offerer.handle(
            now,
            offer::Input::UnleasedThunks(ready, BTreeSet::new()),
            &mut offers,
        );
        for offer::Effect::Publish(offer) in offers {
            match offer.encode() {
                Ok(message) => self.streams.network.publish(Topic::PublicOffers, message),
                Err(error) => tracing::warn!(%error, "cannot encode an offer"),
            }
        }
        self.sweep();
        self.save_standing();
    }

    /// Removes withdrawn results from the memo, after those that are on their way there.
    fn sweep(&mut self) {
        let state = &mut self.volunteers;
        if !state.is_sweep_due || state.is_sweeping || self.requester.is_recording {
            return;
        }
        (state.is_sweep_due, state.is_sweeping) = (false, true);
        let valid: BTreeSet<String> =
            state.ledger.volunteers().map(|peer| peer.to_string()).collect();
        let (store, is_final) = (self.executor.store.clone(), state.audiences.is_empty());
        let swept = move |has_succeeded| {
            TaskResult::Volunteers(VolunteerEvent::Swept { has_succeeded, is_final })
        };
        self.tasks.spawn_blocking(swept(false), move || {
            let withdrawn = store.withdraw_unconfirmed(|volunteer| valid.contains(volunteer));
            let withdrawn =
                withdrawn.inspect_err(|error| tracing::error!(%error, "cannot withdraw results"));
            swept(withdrawn.is_ok())
        });
    }

    fn save_standing(&mut self) {
        let state = &mut self.volunteers;
        let Some((oversight, leases)) = state.oversight.as_ref().zip(self.member.leases()) else {
            return;
        };
        let (standings, version) = leases.volunteers().standings();
        if state.is_saving || !state.has_unsaved && version == state.saved_version {
            return;
        }
        (state.is_saving, state.has_unsaved, state.saved_version) = (true, false, version);
        let (file, ledger) = (oversight.file.clone(), state.ledger.clone());
        let saved = Saved { audits: self.audits.records(), standings: standings.clone(), ledger };
        self.tasks.spawn_blocking(TaskResult::Volunteers(VolunteerEvent::Saved), move || {
            if let Err(error) = file.write(&saved) {
                tracing::error!(%error, "cannot save the standing of the workers");
            }
            TaskResult::Volunteers(VolunteerEvent::Saved)
        });
    }
}
