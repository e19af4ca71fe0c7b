//! The builds of maintainers whose volunteers all have one ticket, in virtual time.
//!
//! A maintainer keeps its lease machine from one build to the next. A build consists of independent compiles that take
//! about a second each. Messages and transfers take no time.

use mesh_protocol::sched::lease::Ready;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::random::Random;
use mesh_protocol::sched::audit::{AuditResult, Reputations, Volunteers};
use mesh_protocol::sched::force::RunId;
use mesh_protocol::sched::lease::{Effect, Input, LeasePolicy, Leases, Verification};
use mesh_protocol::sched::level::Level;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Cohort, Grant, MeshId, Roles, TicketId};
use mesh_protocol::wire::claim::{
    FromRequester, FromWorker, LeaseId, Open, Receipt, SignedReduction, Timeline, Window,
};

use super::{MACHINE, lie, peer, reduction, thunk};

/// Number of slots of a maintainer's own machine.
const OWN_SLOTS: u32 = 2;

const COMPILE: Span = Span::from_s(1);
const TRIAL: Span = Span::from_s(5);

/// A machine on the ticket.
#[derive(Clone, Copy, Debug)]
pub struct Volunteer {
    /// Identifies it across builds.
    pub number: u8,
    /// Number of thunks that it runs at once.
    pub slots: u32,
    /// True if it falsifies every result, and answers without computing.
    pub lies: bool,
}

/// Totals of one build.
#[derive(Clone, Copy, Debug, Default)]
pub struct Built {
    /// Time that the maintainer's machine would need alone, divided by that of the build.
    pub speed_up: f64,
    /// False results that the build received.
    pub accepted_lies: u64,
    /// Those of them that were not withdrawn.
    pub lasting_lies: u64,
    /// Liars that were excluded.
    pub convicted: u64,
}

/// A trusted member that builds with volunteers.
pub struct Maintainer {
    leases: Leases,
    random: Random,
    now: Time,
    next_run: u64,
}

enum Event {
    Ends(LeaseId),
    Input(Input),
}

struct Build<'a> {
    maintainer: &'a mut Maintainer,
    volunteers: BTreeMap<StreamId, Volunteer>,
    unfinished: BTreeSet<RunId>,
    running: BTreeMap<LeaseId, (ThunkName, Option<StreamId>)>,
    events: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
    authors: BTreeMap<RunId, Vec<PeerId>>,
    lies: Vec<Vec<PeerId>>,
    built: Built,
}

impl Maintainer {
    /// Returns a maintainer that knows no volunteer.
    pub fn new(seed: u64) -> Self {
        let (mut leases, mut random) =
            (Leases::new(LeasePolicy::default(), MACHINE), Random::new(seed));
        let volunteers = Box::new(Volunteers::new(Reputations::default(), 0, random.bits()));
        for input in [
            Input::Volunteers(volunteers),
            Input::OwnSlots(OWN_SLOTS),
            Input::CheckSlots(OWN_SLOTS),
        ] {
            leases.handle(Time::ZERO, input, &mut Vec::new());
        }
        Self { leases, random, now: Time::ZERO, next_run: 0 }
    }

    /// Receives the reputation that another maintainer shares.
    pub fn meet(&mut self, other: &Self) {
        let endorsement = Box::new(other.leases.volunteers().endorsement());
        self.leases.handle(self.now, Input::Endorsement(endorsement), &mut Vec::new());
    }

    /// Returns true if a volunteer has earned the trust of this maintainer.
    pub fn trusts(&self, volunteer: &Volunteer) -> bool {
        self.leases.volunteers().is_proven(peer(volunteer.number))
    }

    /// Runs a build to its end, and then the trials that are still open.
    ///
    /// # Panics
    /// If a thunk fails, an honest volunteer is blamed, or the build does not end.
    pub fn build(&mut self, volunteers: &[Volunteer], thunks: u64) -> Built {
        let (start, first) = (self.now, self.next_run);
        self.next_run += thunks;
        let stream = |it: &Volunteer| StreamId(first << 8 | u64::from(it.number));
        let mut build = Build {
            maintainer: self,
            volunteers: volunteers.iter().map(|it| (stream(it), *it)).collect(),
            unfinished: BTreeSet::new(),
            running: BTreeMap::new(),
            events: BTreeMap::new(),
            scheduled: 0,
            authors: BTreeMap::new(),
            lies: Vec::new(),
            built: Built::default(),
        };
        (first..first + thunks).for_each(|run| build.add(RunId(run)));
        volunteers.iter().for_each(|it| build.claim(stream(it), it));
        let alone = COMPILE.saturating_mul(thunks) / u64::from(OWN_SLOTS);
        while !build.unfinished.is_empty() {
            assert!(build.maintainer.now < start + alone + alone + TRIAL, "the build does not end");
            build.step();
        }
        build.built.speed_up = alone.us() as f64 / (build.maintainer.now - start).us() as f64;
        while !build.events.is_empty() {
            build.step();
        }
        volunteers.iter().for_each(|it| build.send(Input::Closed(stream(it))));
        Built { lasting_lies: build.lies.len() as u64, ..build.built }
    }
}

impl Build<'_> {
    fn add(&mut self, run: RunId) {
        let named =
            thunk("/bin/cc", run.0).and_then(|it| Some((it.encode().ok()?.0, Arc::new(it))));
        let Some((name, thunk)) = named else { unreachable!("the thunk is valid") };
        let directories = Some(vec!["/".into()]);
        let audience = Audience { has_volunteers: true, directories, ..Audience::default() };
        self.unfinished.insert(run);
        let ready = Ready::new(run, name, thunk, Level { thunks: 1, run_time: COMPILE });
        self.send(Ready { audience: Some(Arc::new(audience)), ..ready }.into());
    }

    fn claim(&mut self, stream: StreamId, volunteer: &Volunteer) {
        let grant = Grant {
            mesh: MeshId([0; 32]),
            peer: peer(volunteer.number),
            roles: Roles::VOLUNTEER,
            name: Cohort::name(TicketId([0; 16]), "volunteer"),
            issued_s: 0,
            expires_s: u64::MAX,
            ticket: None,
        };
        let window = Window { slots: volunteer.slots, prefetch: 0 };
        let open = Open { capabilities: MACHINE, window, holds: BTreeSet::new() };
        self.send(Input::OpenedBy(stream, Box::new(grant), open));
    }

    fn schedule(&mut self, after: Span, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.maintainer.now + after, self.scheduled), event);
    }

    /// Advances to the next event or deadline.
    fn step(&mut self) {
        let Maintainer { leases, now, .. } = self.maintainer;
        let deadline = leases.next_deadline();
        let next =
            self.events.first_entry().filter(|it| deadline.is_none_or(|at| it.key().0 <= at));
        let Some(((at, _), event)) = next.map(|it| it.remove_entry()) else {
            let Some(deadline) = deadline else { panic!("the build waits for nothing") };
            let mut effects = Vec::new();
            *now = deadline.max(*now);
            leases.handle_timeout(*now, &mut effects);
            return effects.into_iter().for_each(|effect| self.perform(effect));
        };
        *now = at;
        match event {
            Event::Ends(lease) => self.end(lease),
            Event::Input(input) => self.send(input),
        }
    }

    fn start(&mut self, lease: LeaseId, name: ThunkName, at: Option<StreamId>) {
        let took = match at.is_some_and(|it| self.volunteers[&it].lies) {
            true => Span::from_ms(1),
            false => COMPILE / 2 + self.maintainer.random.span_below(COMPILE),
        };
        self.running.insert(lease, (name, at));
        self.schedule(took, Event::Ends(lease));
        at.into_iter().for_each(|stream| self.reply(stream, FromWorker::Started(lease)));
    }

    fn reply(&mut self, stream: StreamId, message: FromWorker) {
        self.schedule(Span::ZERO, Event::Input(Input::Received(stream, message)));
    }

    fn end(&mut self, lease: LeaseId) {
        let Some((name, at)) = self.running.remove(&lease) else { return };
        let is_lie = at.is_some_and(|it| self.volunteers[&it].lies);
        let reduction = reduction(name, if is_lie { lie() } else { ValueName::of(b"an object") });
        let Some(stream) = at else { return self.send(Input::OwnReduced(lease, reduction.into())) };
        let end = Ok(SignedReduction { reduction, signature: [[0; 32]; 2], remembered: false });
        let receipt = Receipt { lease, end, objects: Vec::new(), timeline: Timeline::default() };
        self.send(Input::Received(stream, FromWorker::Receipt(Box::new(receipt))));
    }

    fn send(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.maintainer.leases.handle(self.maintainer.now, input, &mut effects);
        effects.into_iter().for_each(|effect| self.perform(effect));
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Lease { stream, lease, name, .. } => self.start(lease, name, Some(stream)),
            Effect::Run { lease, name, .. } => self.start(lease, name, None),
            Effect::StopOwn(lease) => drop(self.running.remove(&lease)),
            Effect::Send(_, FromRequester::Cancel(leases)) => {
                self.running.retain(|lease, _| !leases.contains(lease));
            }
            Effect::Send(stream, FromRequester::Alive) => {
                let own = self.running.iter().filter(|(_, (_, at))| *at == Some(stream));
                self.reply(stream, FromWorker::Heartbeat(own.map(|(lease, _)| *lease).collect()));
            }
            Effect::Close(stream) => self.running.retain(|_, (_, at)| *at != Some(stream)),
            Effect::FetchOutputs(pending) => {
                self.schedule(
                    Span::ZERO,
                    Event::Input(Input::OutputsFetched(pending.lease, Ok(()))),
                );
            }
            Effect::Ended(run, end) => {
                let Ok(outputs) = end else { panic!("a thunk has failed: {end:?}") };
                let authors = self.authors.remove(&run).unwrap_or_default();
                self.unfinished.remove(&run);
                if outputs.values().any(|output| output.object() == lie()) {
                    self.built.accepted_lies += 1;
                    self.lies.push(authors);
                }
            }
            Effect::Verify(effect) => self.verify(effect),
            _ => {}
        }
    }

    fn verify(&mut self, effect: Verification) {
        match effect {
            Verification::Doubted(_) | Verification::Confirmed(..) => {}
            Verification::Unconfirmed(run, authors) => drop(self.authors.insert(run, authors)),
            Verification::Dispute(it) => {
                let input = Input::Decided(it.ballot.peer, it.work, Some(AuditResult::FalseResult));
                self.schedule(TRIAL, Event::Input(input));
            }
            Verification::Discredited(liar) => {
                let lies = self.volunteers.values().any(|it| it.lies && peer(it.number) == liar);
                assert!(lies, "an honest volunteer is blamed");
                self.lies.retain(|authors| !authors.contains(&liar));
            }
            Verification::Convicted(liar) => {
                self.built.convicted += 1;
                self.schedule(Span::ZERO, Event::Input(Input::Excluded(liar)));
            }
        }
    }
}
