//! Oversight of workers: audits of trusted members; offers, trials, convictions and withdrawals for volunteers; and the
//! file with the reputation of all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use mesh_node_cache::Acceptance;
use mesh_node_net::Topic;
use mesh_node_net::membership::{ReputationFile, now_s};
use mesh_node_net::swarm::SwarmHandle;
use mesh_protocol::codec::Message as _;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::audit::{
    AuditRecords, AuditResult, Audits, Finding, Judgement, Reputations, Summary, Volunteers,
};
use mesh_protocol::sched::lease::{Dispute, Input, Leases, PendingResult, Verification};
use mesh_protocol::sched::offer::{self, Offerer};
use mesh_protocol::time::Time;
use mesh_protocol::wire::reputation::Endorsement;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, oneshot, watch};

use super::checks::{Audit, AuditOutcome, Summarizer, hold_trial};
use super::client::{ClientId, LeaseUpdate};
use super::executor::ThunkExecutor;
use super::runs::Runs;
use super::streams::ClaimStreams;
use super::tasks::{TaskResult, Tasks, VolunteerEvent};
use super::withdrawals::{BuildStart, Ledger};
use super::{Leasing, LeasingMessage};
use crate::credit::Credit;

/// Maximum length of a command in a warning, in characters.
const COMMAND_CHARS: usize = 80;

/// Components that a node needs to work with volunteers, and to remember its audits.
pub struct Oversight {
    /// The network, which convicts.
    pub swarm: SwarmHandle,
    /// File of the reputation.
    pub file: ReputationFile,
    /// Reads results.
    pub summarize: Option<Summarizer>,
    /// Receives the reputation that other members should know.
    pub endorsement: watch::Sender<Endorsement>,
}

impl Oversight {
    fn testify(&self, volunteers: &Volunteers) {
        let new = volunteers.endorsement();
        self.endorsement.send_if_modified(|known| std::mem::replace(known, new) != *known);
    }
}

impl Leasing {
    /// Passes on the reputation of volunteers that a member has shared.
    pub async fn adopt(&self, member: PeerId, endorsement: Endorsement) {
        let event = VolunteerEvent::Testified(member, Box::new(endorsement));
        self.send(LeasingMessage::Volunteers(event)).await;
    }
}

/// Content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    audits: AuditRecords,
    reputations: Reputations,
    ledger: Ledger,
}

/// Performs the audits and trials that the state machines ask for, and saves their results.
pub(super) struct Overseer {
    executor: ThunkExecutor,
    credit: Credit,
    /// Selects results for audits, and remembers peers that returned false ones.
    audits: Audits,
    /// Limits the runs of audits and trials to the slots of this machine.
    permits: Arc<Semaphore>,
    /// Liars that the lease machine does not know yet.
    liars: Vec<PeerId>,
    oversight: Option<Oversight>,
    audiences: BTreeMap<ClientId, (Arc<Audience>, BuildStart)>,
    offerer: Offerer,
    /// Volunteers whose trials run.
    on_trial: BTreeSet<PeerId>,
    ledger: Ledger,
    /// True if the audits or the ledger differ from the file.
    has_unsaved: bool,
    /// Version of the reputations in the file.
    saved_version: u64,
    is_saving: bool,
    is_sweep_due: bool,
    is_sweeping: bool,
}

impl Overseer {
    pub(super) fn new(
        executor: ThunkExecutor,
        credit: Credit,
        audits: Audits,
        slots: u32,
        first_offer: u64,
    ) -> Self {
        Self {
            executor,
            credit,
            audits,
            permits: Arc::new(Semaphore::new(slots.max(1) as usize)),
            liars: Vec::new(),
            oversight: None,
            audiences: BTreeMap::new(),
            offerer: Offerer::new(first_offer),
            on_trial: BTreeSet::new(),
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

    /// Returns the rule for the stored results that a driver uses. With audits, only those of proven peers count.
    pub(super) fn acceptance(&self, client: ClientId) -> Acceptance {
        Acceptance { audience: self.audience(client).cloned(), proven: self.proven() }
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

    pub(super) fn is_auditing(&self) -> bool {
        self.audits.is_on()
    }

    /// Returns the peers whose results count without a run here; `None` if nothing is audited.
    pub(super) fn proven(&self) -> Option<BTreeSet<PeerId>> {
        self.audits.is_on().then(|| self.audits.proven())
    }

    pub(super) fn take_liars(&mut self) -> Vec<PeerId> {
        std::mem::take(&mut self.liars)
    }

    /// Returns the audit of a result, if it needs one.
    pub(super) fn audit(&mut self, result: &PendingResult, is_volunteer: bool) -> Option<Audit> {
        let summarize = self.oversight.as_ref().and_then(|it| it.summarize);
        self.audits.selects(result.peer, is_volunteer).then(|| Audit {
            peer: result.peer,
            name: result.reduction.thunk,
            thunk: Arc::clone(&result.thunk),
            reported: result.reduction.clone(),
            // Without a reader of watched commands, an audit replaces their results, and judges nobody.
            summarize: summarize.unwrap_or(|_, _, _| Summary::Random),
            executor: self.executor.clone(),
            permits: Arc::clone(&self.permits),
        })
    }

    /// Records the finding of an audit.
    pub(super) fn judge(
        &mut self,
        &AuditOutcome { peer, name, finding, .. }: &AuditOutcome,
    ) -> Judgement {
        let judgement = self.audits.judge(peer, finding);
        self.has_unsaved |= judgement.must_save;
        if judgement.is_liar {
            self.executor.transfers.lied(peer, format!("running {name} here gave other outputs"));
            self.liars.push(peer);
        }
        match finding {
            Finding::Audited(AuditResult::Varies) => {
                tracing::info!(%name, "cannot audit a result: it varies between runs")
            }
            Finding::Audited(_) => {}
            Finding::Doubt | Finding::Open => {
                tracing::warn!(%peer, %name, "a command had another result here; checking all results of its member again");
            }
        }
        judgement
    }

    /// Continues with the saved reputation of the workers, and returns that of the volunteers.
    pub(super) fn restore(
        &mut self,
        oversight: Oversight,
        check_permille: u32,
        seed: u64,
        tasks: &mut Tasks,
    ) -> Volunteers {
        let saved = oversight.file.read().map(Option::unwrap_or_default).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the reputation of the workers; all of them are new");
            let mut saved = Saved::default();
            saved.ledger.is_memo_stale = true;
            saved
        });
        self.audits = Audits::new(check_permille, seed).with_records(saved.audits);
        self.liars = self.audits.liars();

        (self.is_sweep_due, self.has_unsaved) =
            (saved.ledger.is_memo_stale, saved.ledger.is_memo_stale);
        (self.ledger, self.oversight) = (saved.ledger, Some(oversight));
        // No trial has excused them.
        saved.reputations.disputed().for_each(|peer| self.withdraw(peer));
        let volunteers = Volunteers::new(saved.reputations, check_permille, seed);
        self.oversight.iter().for_each(|it| it.testify(&volunteers));
        volunteers.liars().for_each(|peer| self.convict(peer, tasks));
        volunteers
    }

    /// Applies an event, and returns the inputs for the lease machine.
    pub(super) fn on_event(
        &mut self,
        event: VolunteerEvent,
        volunteers: &Volunteers,
    ) -> Vec<Input> {
        match event {
            VolunteerEvent::Audience(client, audience) => {
                let start = BuildStart { at_s: now_s(), project: audience.project.clone() };
                self.audiences.insert(client, (Arc::new(audience), start));
            }
            VolunteerEvent::Exclusions => return self.on_exclusions(volunteers),
            // The caller may have stopped waiting.
            VolunteerEvent::Notices(reply) => {
                drop(reply.send(self.ledger.notices(&self.on_trial, now_s())));
            }
            VolunteerEvent::Testified(member, endorsement) => {
                return Vec::from_iter(self.screen(member, endorsement).map(Input::Endorsement));
            }
            VolunteerEvent::Adjourned(peer) => self.withdraw(peer),
            VolunteerEvent::Decided(dispute, result) => {
                let peer = dispute.ballot.peer;
                self.on_trial.remove(&peer);
                tracing::info!(%peer, ?result, "the trial of a volunteer has ended");
                if result == Some(AuditResult::FalseResult) && !dispute.work.is_portable() {
                    self.warn_of(&dispute);
                }
                return vec![Input::Decided(peer, dispute.work, result)];
            }
            VolunteerEvent::Swept { has_succeeded, is_final } => {
                self.is_sweeping = false;
                if has_succeeded && !self.is_sweep_due {
                    self.ledger.record_removal(SystemTime::now());
                    self.ledger.is_memo_stale &= !is_final;
                    self.has_unsaved = true;
                }
            }
            VolunteerEvent::Saved => self.is_saving = false,
            VolunteerEvent::Done => {}
        }
        Vec::new()
    }

    /// Returns the part of a member's endorsement that counts.
    fn screen(
        &self,
        member: PeerId,
        mut endorsement: Box<Endorsement>,
    ) -> Option<Box<Endorsement>> {
        let swarm = &self.oversight.as_ref()?.swarm;
        endorsement.proven.retain(|volunteer, _| !swarm.is_excluded(*volunteer));
        // An owner who verifies the results of members does not believe their endorsements either.
        self.proven().is_none_or(|proven| proven.contains(&member)).then_some(endorsement)
    }

    fn on_exclusions(&mut self, volunteers: &Volunteers) -> Vec<Input> {
        let Some(Oversight { swarm, .. }) = &self.oversight else { return Vec::new() };
        let known = volunteers.known().chain(self.ledger.volunteers());
        let excluded: BTreeSet<PeerId> = known.filter(|peer| swarm.is_excluded(*peer)).collect();
        excluded.iter().for_each(|peer| self.withdraw(*peer));
        excluded.into_iter().map(Input::Excluded).collect()
    }

    pub(super) fn perform(
        &mut self,
        now: Time,
        effect: Verification,
        runs: &mut Runs,
        tasks: &mut Tasks,
    ) {
        match effect {
            Verification::Doubted(name) => runs.send_update(name, &LeaseUpdate::Checked(name)),
            Verification::Confirmed(peer, earned) => {
                self.credit.change(|ledger| ledger.record_used(now_s(), peer, earned));
            }
            Verification::Unconfirmed(run, authors) => {
                let Self { oversight, audiences, ledger, has_unsaved, .. } = self;
                let client = runs.client_of(run);
                let Some((_, build)) = client.and_then(|client| audiences.get(&client)) else {
                    return;
                };
                for peer in authors {
                    let name = || oversight.as_ref().and_then(|it| it.swarm.name_of(peer));
                    *has_unsaved |=
                        ledger.record(peer, || name().unwrap_or_else(|| peer.to_string()), build);
                }
            }
            Verification::Dispute(dispute) => self.dispute(now, *dispute, tasks),
            Verification::Discredited(peer) => self.withdraw(peer),
            Verification::Convicted(peer) => self.convict(peer, tasks),
        }
    }

    fn dispute(&mut self, now: Time, dispute: Dispute, tasks: &mut Tasks) {
        let (peer, age) = (dispute.ballot.peer, now - dispute.ballot.leased);
        self.on_trial.insert(peer);
        let (adjourn, adjourned) = oneshot::channel();
        // Few tools print the minute, and redoing a build is cheaper than a minute's wait for every trial.
        if dispute.work.is_portable() {
            tasks.spawn(TaskResult::Volunteers(VolunteerEvent::Done), async move {
                let event = adjourned.await.map(|()| VolunteerEvent::Adjourned(peer));
                TaskResult::Volunteers(event.unwrap_or(VolunteerEvent::Done))
            });
        }
        let dispute = Arc::new(dispute);
        let executor = self.executor.clone();
        let permits = Arc::clone(&self.permits);
        let decided =
            |dispute, result| TaskResult::Volunteers(VolunteerEvent::Decided(dispute, result));
        tasks.spawn(decided(Arc::clone(&dispute), None), async move {
            let result = hold_trial(executor, permits, &dispute, age, adjourn).await;
            decided(dispute, result)
        });
    }

    fn convict(&self, peer: PeerId, tasks: &mut Tasks) {
        let Some(swarm) = self.oversight.as_ref().map(|it| it.swarm.clone()) else {
            return;
        };
        tasks.spawn(TaskResult::Volunteers(VolunteerEvent::Done), async move {
            let name = swarm.name_of(peer).unwrap_or_default();
            match swarm.convict(peer).await {
                Ok(()) => tracing::warn!(%peer, name, "excluded a volunteer for a false result"),
                // It gets no more work here, and the next start tries again.
                Err(error) => tracing::error!(%peer, name, %error, "cannot save a conviction"),
            }
            TaskResult::Volunteers(VolunteerEvent::Done)
        });
    }

    /// Publishes the offer for volunteers, if it has changed or is due.
    pub(super) fn publish_offer(&mut self, now: Time, leases: &Leases, streams: &ClaimStreams) {
        let ready = leases.public_thunks();
        self.offerer.set_workers(leases.workers());
        let mut offers = Vec::new();
        self.offerer.handle(now, offer::Input::UnleasedThunks(ready, BTreeSet::new()), &mut offers);
        for offer::Effect::Publish(offer) in offers {
            match offer.encode() {
                Ok(message) => streams.network.publish(Topic::PublicOffers, message),
                Err(error) => tracing::warn!(%error, "cannot encode an offer"),
            }
        }
    }

    /// Removes withdrawn results from the memo, if that is due.
    pub(super) fn sweep(&mut self, tasks: &mut Tasks) {
        if !self.is_sweep_due || self.is_sweeping {
            return;
        }
        (self.is_sweep_due, self.is_sweeping) = (false, true);
        let valid: BTreeSet<String> =
            self.ledger.volunteers().map(|peer| peer.to_string()).collect();
        let (store, is_final) = (self.executor.store.clone(), self.audiences.is_empty());
        let swept = move |has_succeeded| {
            TaskResult::Volunteers(VolunteerEvent::Swept { has_succeeded, is_final })
        };
        tasks.spawn_blocking(swept(false), move || {
            let withdrawn =
                store.trust().withdraw_unconfirmed(|volunteer| valid.contains(volunteer));
            let withdrawn =
                withdrawn.inspect_err(|error| tracing::error!(%error, "cannot withdraw results"));
            swept(withdrawn.is_ok())
        });
    }

    /// Writes the file, if its content has changed.
    pub(super) fn save(&mut self, volunteers: &Volunteers, tasks: &mut Tasks) {
        let Some(oversight) = &self.oversight else { return };
        let (reputations, version) = volunteers.reputations();
        if self.is_saving || !self.has_unsaved && version == self.saved_version {
            return;
        }
        (self.is_saving, self.has_unsaved, self.saved_version) = (true, false, version);
        oversight.testify(volunteers);
        let (file, ledger) = (oversight.file.clone(), self.ledger.clone());
        let saved =
            Saved { audits: self.audits.records(), reputations: reputations.clone(), ledger };
        tasks.spawn_blocking(TaskResult::Volunteers(VolunteerEvent::Saved), move || {
            if let Err(error) = file.write(&saved) {
                tracing::error!(%error, "cannot save the reputation of the workers");
            }
            TaskResult::Volunteers(VolunteerEvent::Saved)
        });
    }
}
