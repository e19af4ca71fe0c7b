//! The task of one job: performs the effects of its [`Replica`].

use std::ops::ControlFlow;

use mesh_events::Events;
use mesh_node_net::in_place::in_place;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::credit;
use mesh_protocol::sched::failover::{Effect, Group, Input, Lineup, Replica, Role, Status, Vote};
use mesh_protocol::sched::force::ForcePolicy;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::submission::{
    Charter, KeeperNews, KeeperNote, KeeperRequest, ThunkCounts,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::forcing::{Tally, force};
use super::links::QUEUE_MAX;
use super::objects::{Effort, roots};
use super::replacing::Replacing;
use super::{
    JobHandle, Mail, SavedSubmission, SubmissionError, SubmissionInfo, Submissions, heartbeats,
    read_submission,
};
use crate::driver::{Driver, DriverParts};
use crate::net::membership::now_s;
use crate::transfer::Sources;

const START: Time = Time::from_us(0);

/// Number of earlier results that a leader announces to new keepers per heartbeat.
const BACKLOG_AT_ONCE: usize = QUEUE_MAX / 4;

/// At most one task that leads to a result. Replacing the set stops it.
type ResultTask = JoinSet<Result<ValueName, SubmissionError>>;

/// Starts the task of a saved job.
pub(super) fn spawn(
    submissions: &Submissions,
    saved: SavedSubmission,
    mut charter: Option<Charter>,
) -> JobHandle {
    let (inbox, mut notes) = mpsc::channel(QUEUE_MAX);
    let (shown, info) = watch::channel(SubmissionInfo {
        saved,
        leader: None,
        is_lost: false,
        counts: ThunkCounts::default(),
        problem: None,
    });
    let submissions = submissions.clone();
    tokio::spawn(async move {
        let mut is_failing = false;
        while let Err(error) =
            JobLoop::new(&submissions, &shown, &mut charter, is_failing).serve(&mut notes).await
        {
            tracing::warn!(job = %shown.borrow().saved.id, %error, "cannot continue a job");
            shown.send_modify(|info| (info.leader, info.problem) = (None, Some(error.to_string())));
            is_failing = true;
        }
    });
    JobHandle { inbox, info }
}

/// Fetches the variables of a job until this node has them, and shows meanwhile that it waits.
async fn recover_variables(
    submissions: Submissions,
    shown: watch::Sender<SubmissionInfo>,
    found: watch::Sender<bool>,
) {
    let (id, own) = (shown.borrow().saved.id, submissions.parts.swarm.own());
    let queries = &submissions.parts.leasing.queries;
    // Forcing reports a job that cannot be read.
    let is_needed = submissions.needs_variables(id).unwrap_or(false);
    let mut problem = None;
    while is_needed && queries.held(id).is_none() && shown.borrow().saved.vote.result().is_none() {
        let group = shown.borrow().saved.group.clone();
        match submissions.find_variables(id, &Vec::from_iter(group.others(own))).await {
            Ok(environments) => queries.hold(id, environments),
            // A member on standby receives the variables when it gets a seat.
            Err(_) if own != group.owner && !group.keepers.contains(&own) => {
                tokio::time::sleep(limits::LEADER_TIMEOUT.into()).await;
            }
            Err(error) => {
                problem = Some(error.to_string());
                shown.send_modify(|info| info.problem.clone_from(&problem));
                tokio::time::sleep(limits::LEADER_TIMEOUT.into()).await;
            }
        }
    }
    shown.send_modify(|info| drop(info.problem.take_if(|it| problem.as_ref() == Some(it))));
    found.send_replace(true);
}

/// Returns the members that may get the results of a job's steps, and pass them on to a later leader. Its owner may have
/// named private files, so these are not all members.
fn readers_of(group: &Group) -> Readers {
    let ids = group.keepers.iter().chain([&group.owner]).map(PeerId::to_string);
    Readers { allowed: Some(ids.collect()), denied: Vec::new() }
}

struct JobLoop<'a> {
    submissions: &'a Submissions,
    shown: &'a watch::Sender<SubmissionInfo>,
    saved: SavedSubmission,
    /// `None` if the keepers cannot be replaced.
    charter: &'a mut Option<Charter>,
    replacing: Replacing,
    /// Results that this leader has yet to announce to keepers that came after them.
    backlog: Vec<(PeerId, ThunkName)>,
    own: PeerId,
    /// Start of the replica's clock. The replica gets no statuses before.
    began: Instant,
    replica: Replica,
    /// Each keeper leaves a failure to the others only once, so that a job that fails everywhere ends.
    may_resign: bool,
    /// Forces the graph on the leader, and copies the results of thunks on other keepers.
    driver: Option<Driver>,
    tally: Tally,
    forcing: ResultTask,
    fetching: ResultTask,
    /// Looks for the variables of the job after a restart. Ends once this node has them, or needs none.
    _recovering: JoinSet<()>,
    has_variables: watch::Receiver<bool>,
}

impl<'a> JobLoop<'a> {
    fn new(
        submissions: &'a Submissions,
        shown: &'a watch::Sender<SubmissionInfo>,
        charter: &'a mut Option<Charter>,
        is_failing: bool,
    ) -> Self {
        let (saved, own) = (shown.borrow().saved.clone(), submissions.parts.swarm.own());
        // After an error, such as a full disk, this node stays silent until another keeper can take over.
        let silence = limits::LEADER_TIMEOUT.saturating_mul(if is_failing { 2 } else { 0 });
        let (found, has_variables) = watch::channel(false);
        let mut recovering = JoinSet::new();
        recovering.spawn(recover_variables(submissions.clone(), shown.clone(), found));
        Self {
            _recovering: recovering,
            has_variables,
            submissions,
            shown,
            charter,
            replacing: Replacing::new(START),
            backlog: Vec::new(),
            own,
            began: Instant::now() + silence.into(),
            replica: Replica::new(START, own, saved.group.clone(), saved.vote),
            may_resign: !is_failing && saved.group.keepers.len() > 1,
            saved,
            driver: None,
            tally: Tally::default(),
            forcing: JoinSet::new(),
            fetching: JoinSet::new(),
        }
    }

    /// Runs until the job is removed or the node stops.
    async fn serve(
        mut self,
        notes: &mut mpsc::Receiver<(PeerId, Mail)>,
    ) -> Result<(), SubmissionError> {
        let mut checks = heartbeats();
        loop {
            let deadline =
                self.replica.next_deadline().map(|due| self.began + (due - START).into());
            let mut effects = Vec::new();
            let input = tokio::select! {
                () = mesh_node_net::deadline::sleep_until(deadline) => {
                    self.replica.handle_timeout(self.now(), &mut effects);
                    None
                }
                _ = checks.tick() => {
                    self.replace_keepers(&mut effects).await?;
                    self.check().await
                }
                note = notes.recv() => match note {
                    Some((peer, Mail::Note(note))) => self.on_note(peer, note).await,
                    Some((peer, Mail::News(news))) => self.on_news(peer, news, &mut effects)?,
                    None => return Ok(()),
                },
                Some(Ok(forced)) = self.forcing.join_next() => Some(Input::Forced(forced?)),
                Some(Ok(fetched)) = self.fetching.join_next() => {
                    let problem = fetched.as_ref().err().map(ToString::to_string);
                    self.shown.send_modify(|info| info.problem = problem);
                    Some(fetched.map_or(Input::NotFetched, Input::Fetched))
                }
            };
            if notes.is_closed() {
                return Ok(());
            }
            if let Some(input) = input {
                self.replica.handle(self.now(), input, &mut effects);
            }
            for effect in effects {
                if self.perform(effect)?.is_break() {
                    return Ok(());
                }
            }
            self.shown.send_modify(|info| {
                (info.leader, info.is_lost) = (self.replica.leader(), self.replica.is_lost());
                if info.leader == Some(self.own) {
                    info.counts = self.tally.counts();
                }
            });
        }
    }

    fn now(&self) -> Time {
        START + self.began.elapsed().into()
    }

    /// Follows the sharing policy, and cancels a job that has expired or whose owner is no longer a member.
    async fn check(&self) -> Option<Input> {
        if let Some(driver) = &self.driver {
            driver.set_slots(self.slots()).await;
        }
        let owner = self.saved.group.owner;
        let has_owner =
            owner == self.own || self.submissions.parts.swarm.has_roles(owner, Roles::SUBMITTER);
        (!has_owner || now_s() > self.saved.expires_s).then_some(Input::Unknown(owner))
    }

    /// Replaces keepers that have left, and brings the others up to date.
    async fn replace_keepers(&mut self, effects: &mut Vec<Effect>) -> Result<(), SubmissionError> {
        let now = self.now();
        let Some(charter) = self.charter.as_ref().filter(|_| self.began <= Instant::now()) else {
            return Ok(());
        };
        let job = (&self.saved, charter);
        self.replacing.spread(self.submissions, job, self.replica.status(), self.tally.counts());
        if let Some(lineup) = self.replacing.check(now, self.submissions, job, &self.replica).await
        {
            self.adopt(lineup, true, effects)?;
        }
        for (peer, thunk) in
            self.backlog.split_off(self.backlog.len().saturating_sub(BACKLOG_AT_ONCE))
        {
            self.submissions.parts.cache.expect(thunk, readers_of(&self.saved.group));
            self.send(peer, KeeperNote::Finished(thunk));
        }
        Ok(())
    }

    /// Saves a later lineup, and continues with it.
    fn adopt(
        &mut self,
        lineup: Lineup,
        is_author: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<(), SubmissionError> {
        let Some(earlier) = self.charter.clone() else { return Ok(()) };
        let (keepers, parts) = (lineup.keepers.clone(), &self.submissions.parts);
        let charter = Charter { lineup, ..earlier };
        in_place(|| self.saved.write_charter(parts, &charter))?;
        *self.charter = Some(charter);
        let before = std::mem::replace(&mut self.saved.group.keepers, keepers.clone());
        self.shown.send_modify(|info| info.saved.group.keepers.clone_from(&keepers));
        in_place(|| self.saved.write(parts))?;
        let names = Vec::from_iter(keepers.iter().map(|it| self.submissions.name_of(*it)));
        tracing::info!(job = %self.saved.id, keepers = names.join(", "), "a job has new keepers");
        for newcomer in keepers.iter().filter(|it| !before.contains(it) && **it != self.own) {
            self.backlog.extend(self.tally.finished().into_iter().map(|thunk| (*newcomer, thunk)));
        }
        self.replica.regroup(self.now(), keepers, is_author, effects);
        if let Some(charter) = self.charter.as_ref().filter(|_| is_author) {
            self.replacing.audience.extend(self.saved.group.others(self.own));
            let (job, counts) = ((&self.saved, charter), self.tally.counts());
            // The new status is not saved yet, and so must not leave this node.
            let status = Status { vote: self.saved.vote, ..self.replica.status() };
            self.replacing.spread(self.submissions, job, status, counts);
        }
        Ok(())
    }

    fn on_news(
        &mut self,
        peer: PeerId,
        KeeperNews { lineup, status, counts }: KeeperNews,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Input>, SubmissionError> {
        let Some(charter) = self.charter.as_ref().filter(|it| self.hears(it, peer)) else {
            return Ok(None);
        };
        if lineup > charter.lineup && lineup.keepers.iter().all(|it| charter.admits(*it)) {
            self.adopt(lineup, false, effects)?;
        }
        Ok(Some(self.on_status(peer, status, counts)))
    }

    /// Returns true if the statuses of a member count, although it may have no seat.
    fn hears(&self, charter: &Charter, peer: PeerId) -> bool {
        self.began <= Instant::now() && self.submissions.may_speak_for(charter, peer)
    }

    fn on_status(&mut self, peer: PeerId, status: Status, counts: ThunkCounts) -> Input {
        if self.replica.leader() == Some(peer) && status.role == Role::Leader {
            self.shown.send_modify(|info| info.counts = counts);
        }
        if self.charter.as_ref().is_some_and(|it| self.hears(it, peer)) {
            self.replacing.succession.hear(self.now(), peer);
            self.replica.learn(self.now(), peer, status);
        }
        Input::Status(peer, status)
    }

    fn slots(&self) -> u32 {
        match self.saved.group.owner == self.own {
            true => crate::speed::cores(),
            false => self.submissions.parts.sharing.shared_slots(),
        }
    }

    async fn on_note(&mut self, peer: PeerId, note: KeeperNote) -> Option<Input> {
        match note {
            KeeperNote::Unknown => return Some(Input::Unknown(peer)),
            KeeperNote::Status(status, counts) if self.began <= Instant::now() => {
                if !self.saved.group.others(self.own).contains(&peer)
                    && self.charter.as_ref().is_some_and(|it| self.hears(it, peer))
                {
                    self.replacing.audience.insert(peer);
                }
                return Some(self.on_status(peer, status, counts));
            }
            KeeperNote::Finished(thunk) if self.copies_from(peer) => {
                let driver =
                    self.driver.take().unwrap_or_else(|| self.start_driver(Events::new(|_| ())));
                driver.ask_first(peer).await;
                self.driver.insert(driver).prefetch(thunk).await;
            }
            _ => {}
        }
        None
    }

    /// Returns true if this node copies the results that a member announces. The first ones may arrive before its status.
    fn copies_from(&self, peer: PeerId) -> bool {
        self.replica.leader().is_none_or(|leader| leader == peer)
            && self.saved.group.keepers.contains(&peer)
            && self.saved.vote.result().is_none()
    }

    fn perform(&mut self, effect: Effect) -> Result<ControlFlow<()>, SubmissionError> {
        match effect {
            Effect::Save(vote) => self.save(vote)?,
            Effect::Send(peer, status) => {
                if self
                    .charter
                    .as_ref()
                    .is_some_and(|it| it.lineup.generation > 0 && self.hears(it, peer))
                {
                    self.replacing.audience.insert(peer);
                }
                self.send(peer, KeeperNote::Status(status, self.tally.counts()))
            }
            Effect::Force => self.start_forcing(),
            Effect::Stop => (self.driver, self.forcing) = (None, JoinSet::new()),
            Effect::Fetch(result, hints) => {
                let transfers = self.submissions.parts.transfers.clone();
                self.fetching = JoinSet::new();
                self.fetching.spawn(async move {
                    transfers
                        .fetch_trees([result].into(), &Sources { origin: None, hints })
                        .await?;
                    Ok(result)
                });
            }
            Effect::Remove => {
                in_place(|| self.saved.remove(&self.submissions.parts));
                self.submissions.jobs.lock().as_mut().and_then(|jobs| jobs.remove(&self.saved.id));
                for peer in self.saved.group.others(self.own) {
                    self.send(peer, KeeperNote::Unknown);
                }
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn save(&mut self, vote: Vote) -> Result<(), SubmissionError> {
        let was_open = std::mem::replace(&mut self.saved.vote, vote).committed.is_none();
        in_place(|| self.saved.write(&self.submissions.parts))?;
        if let Some(result) =
            vote.committed.filter(|_| was_open && self.saved.group.owner == self.own)
            && let Err(error) = in_place(|| self.record_credit(result))
        {
            tracing::debug!(job = %self.saved.id, %error, "a job earns no credit");
        }
        self.shown.send_modify(|info| (info.saved.vote, info.problem) = (vote, None));
        self.driver.take_if(|_| vote.result().is_some());
        Ok(())
    }

    /// Counts the work for an own job that another member has led. This node has seen none of its receipts.
    fn record_credit(&self, result: ValueName) -> Result<(), SubmissionError> {
        let (store, saved) = (&self.submissions.parts.store, &self.saved);
        let Effort { leader, thunks, cpu_time } = Effort::read(store, result)?;
        if thunks == 0 || leader == self.own || !saved.group.keepers.contains(&leader) {
            return Ok(());
        }
        let Some(first) = roots(&read_submission(store, saved.id)?).pop_first() else {
            return Ok(());
        };
        let thunks = thunks.min(limits::SUBMISSION_THUNKS as u32);
        let passed = Span::from_s(now_s() + 1) - Span::from_us(saved.submitted_us);
        let cores = store.read_thunk(first)?.spec().limits.cpus;
        let earned = credit::earned(cpu_time, passed.saturating_mul(thunks.into()), cores);
        let credit = self.submissions.parts.leasing.credit();
        credit.change(|ledger| ledger.record_job(now_s(), leader, thunks, earned));
        Ok(())
    }

    fn send(&self, peer: PeerId, note: KeeperNote) {
        self.submissions.links.send(peer, KeeperRequest::Note(self.saved.id, note));
    }

    fn start_forcing(&mut self) {
        let (id, links) = (self.saved.id, self.submissions.links.clone());
        tracing::info!(job = %id, term = self.saved.vote.term, "forcing a submitted job");
        let (own, shown) = (self.own, self.shown.subscribe());
        self.tally = Tally::default();
        let (tally, cache) = (self.tally.clone(), self.submissions.parts.cache.clone());
        let driver = self.start_driver(Events::new(move |event| {
            let Some(thunk) = tally.record(event) else { return };
            let group = shown.borrow().saved.group.clone();
            cache.expect(thunk, readers_of(&group));
            for peer in group.keepers.iter().filter(|peer| **peer != own) {
                links.send(*peer, KeeperRequest::Note(id, KeeperNote::Finished(thunk)));
            }
        }));
        let store = self.submissions.parts.store.clone();
        let (tally, name) = (self.tally.clone(), self.submissions.parts.swarm.name());
        let forced = force(store, driver.clone(), tally, id, (self.own, name), self.may_resign);
        let is_changed = self.charter.as_ref().is_some_and(|it| it.lineup.generation > 0);
        // This node may have missed results of an earlier leader, which another keeper has copied.
        let follower = self.replica.follower().filter(|_| self.saved.vote.term > 0 || is_changed);
        let asking = driver.clone();
        let mut has_variables = self.has_variables.clone();
        self.forcing.spawn(async move {
            // The sender is dropped only after it has sent true, or with this task.
            let _ = has_variables.wait_for(|has_them| *has_them).await;
            if let Some(follower) = follower {
                asking.ask_first(follower).await;
            }
            forced.await
        });
        self.driver = Some(driver);
    }

    fn start_driver(&self, events: Events) -> Driver {
        let parts = &self.submissions.parts;
        // Nobody is there to repair a failure, so the job gets as far as it can.
        let policy = ForcePolicy { keep_going: true, ..ForcePolicy::default() };
        let leasing = match self.saved.group.owner == self.own {
            true => parts.leasing.clone(),
            false => parts.leasing.for_guest(self.saved.group.owner),
        };
        Driver::open(
            DriverParts::new(parts.store.clone(), events, policy, self.slots()).within(&leasing),
        )
    }
}
