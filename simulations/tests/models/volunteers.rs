//! A requester's lease machine among volunteers, some of which lie and collude.
//!
//! Each volunteer has one slot, each run takes one round, and the requester runs only checks. Colluders know when they
//! are proven, return the same false result, and repeat it when they get the replica of another's lie.

pub mod public_ticket;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::random::Random;
use mesh_protocol::sched::audit::{Answer, AuditResult, Reputations, Trial, TrialStep, Volunteers};
use mesh_protocol::sched::force::{FailureClass, RunId};
use mesh_protocol::sched::lease::Ready;
use mesh_protocol::sched::lease::{Dispute, Effect, Input, LeasePolicy, Leases, Verification};
use mesh_protocol::sched::level::Level;
use mesh_protocol::thunk::{
    Function, Limits, Output, OutputObject, Platform, Reduction, Thunk, ThunkSpec, Usage,
};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Cohort, Grant, MeshId, Roles, TicketId};
use mesh_protocol::wire::claim::{
    Capabilities, FromWorker, LeaseFailure, LeaseId, Open, Receipt, SignedReduction, Timeline,
    Window,
};

const MACHINE: Capabilities = Capabilities::new(Platform::X86_64Linux, 64, 1024);

/// Number of thunks that are ready at a time. With more, the lease machine would skip its invariants.
const READY: usize = 24;

/// A pool of volunteers, and the work for it. Shares are in thousandths.
#[derive(Clone, Copy, Debug)]
pub struct Pool {
    /// Number of volunteers.
    pub volunteers: u8,
    /// Number of those that collude.
    pub liars: u8,
    /// Number of tickets, which the volunteers use in turn.
    pub tickets: u8,
    /// True if the liars are honest until they are proven.
    pub earns_trust: bool,
    /// Share of its results that a liar falsifies.
    pub lies: u64,
    /// Maximum number of thunks. No more are added when the last liar is convicted.
    pub thunks: u64,
    /// Share of results that the owner wants checked, as with `mesh join --check`.
    pub checks: u32,
    /// True if the project has the setting `workers.confirm`.
    pub confirms_all: bool,
    /// Share of the thunks of another project that has not opted in, of those that are not deterministic, and of the
    /// runs on volunteers that fail. If it is not zero, the requester also has a slot.
    pub trouble: u64,
}

/// Totals of one simulation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Number of thunks.
    pub thunks: u64,
    /// Runs on all machines, without those of trials.
    pub runs: u64,
    /// False results that a build received.
    pub accepted_lies: u64,
    /// Those of them that were not withdrawn later.
    pub lasting_lies: u64,
    /// Liars that were excluded.
    pub convicted: u64,
}

struct Task {
    run: RunId,
    is_private: bool,
    varies: bool,
    /// True if a liar has falsified it.
    has_lie: bool,
}

impl Task {
    /// Returns the output of an honest run.
    fn output(&self, random: &mut Random) -> ValueName {
        ValueName::of(&if self.varies { random.bits() } else { self.run.0 }.to_le_bytes())
    }
}

struct Simulation {
    pool: Pool,
    leases: Leases,
    random: Random,
    now: Time,
    tasks: BTreeMap<ThunkName, Task>,
    /// Leases that end in the next round, with their volunteers.
    running: Vec<(LeaseId, ThunkName, Option<u8>)>,
    /// Inputs for the next round.
    later: Vec<Input>,
    /// Volunteers on whose word each accepted lie rests.
    lies: Vec<Vec<PeerId>>,
    authors: BTreeMap<RunId, Vec<PeerId>>,
    tally: Tally,
}

fn peer(number: u8) -> PeerId {
    PeerId([number; 32])
}

fn lie() -> ValueName {
    ValueName::of(b"a lie")
}

fn thunk(program: &str, number: u64) -> Option<Thunk> {
    let function = Function {
        executable: program.parse().ok()?,
        arguments: vec![number.to_string()],
        environment: BTreeMap::new(),
        working_directory: "/".parse().ok()?,
    };
    let spec = ThunkSpec {
        function,
        inputs: BTreeMap::from([(
            "/bin".parse().ok()?,
            mesh_protocol::thunk::Input::tree(ValueName::of(b"tools")),
        )]),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([(
            "out".parse().ok()?,
            Output::required("/out/a.o".parse().ok()?),
        )]),
        stdin: None,
        limits: Limits::for_platform(Platform::X86_64Linux),
    };
    Thunk::try_from(spec).ok()
}

fn reduction(thunk: ThunkName, name: ValueName) -> Reduction {
    let output =
        "out".parse().ok().map(|tag| (tag, OutputObject::File { name, executable: false }));
    let (outputs, empty) = (output.into_iter().collect(), ValueName::of(b""));
    let (usage, executor) = (Usage::default(), String::new());
    Reduction { thunk, outputs, stdout: empty, stderr: empty, usage, executor, finished_at_s: 0 }
}

impl Pool {
    /// Runs all thunks.
    ///
    /// # Panics
    /// If a volunteer gets a private thunk, an honest one is blamed, a thunk fails, or the work does not end.
    pub fn simulate(self, seed: u64) -> Tally {
        let mut simulation = Simulation {
            pool: self,
            leases: Leases::new(LeasePolicy::default(), MACHINE),
            random: Random::new(seed),
            now: Time::ZERO,
            tasks: BTreeMap::new(),
            running: Vec::new(),
            later: Vec::new(),
            lies: Vec::new(),
            authors: BTreeMap::new(),
            tally: Tally::default(),
        };
        simulation.run();
        Tally { lasting_lies: simulation.lies.len() as u64, ..simulation.tally }
    }
}

impl Simulation {
    fn run(&mut self) {
        let volunteers =
            Volunteers::new(Reputations::default(), self.pool.checks, self.random.bits());
        self.send(Input::Volunteers(Box::new(volunteers)));
        self.send(Input::CheckSlots(MACHINE.cores));
        self.send(Input::OwnSlots((self.pool.trouble > 0).into()));
        (0..self.pool.volunteers).for_each(|number| self.claim(number));
        while self.has_more() || !self.tasks.is_empty() || !self.later.is_empty() {
            assert!(
                self.now < Time::ZERO + Span::from_s(100 * self.pool.thunks),
                "the work does not end"
            );
            while self.has_more() && self.tasks.len() < READY {
                self.add(RunId(self.tally.thunks));
                self.tally.thunks += 1;
            }
            self.now = self.now + Span::from_s(1);
            std::mem::take(&mut self.later).into_iter().for_each(|input| self.send(input));
            let mut ended = std::mem::take(&mut self.running);
            while !ended.is_empty() {
                let (lease, name, volunteer) =
                    ended.swap_remove(self.random.below(ended.len() as u64) as usize);
                self.end(lease, name, volunteer);
            }
        }
    }

    fn has_more(&self) -> bool {
        self.tally.thunks < self.pool.thunks && self.tally.convicted < self.pool.liars.max(1).into()
    }

    fn claim(&mut self, number: u8) {
        let name = Cohort::name(TicketId([number % self.pool.tickets; 16]), "volunteer");
        let (mesh, roles) = (MeshId([0; 32]), Roles::VOLUNTEER);
        let grant = Grant {
            mesh,
            peer: peer(number),
            roles,
            name,
            issued_s: 0,
            expires_s: u64::MAX,
            ticket: None,
        };
        let open = Open {
            capabilities: MACHINE,
            window: Window { slots: 1, prefetch: 0 },
            holds: BTreeSet::new(),
        };
        self.send(Input::OpenedBy(StreamId(number.into()), Box::new(grant), open));
    }

    fn add(&mut self, run: RunId) {
        let [is_private, varies] = [(); 2].map(|()| self.random.permille(self.pool.trouble));
        let thunk = thunk(if varies { "/bin/date" } else { "/bin/cc" }, run.0);
        let named = thunk.and_then(|thunk| Some((thunk.encode().ok()?.0, Arc::new(thunk))));
        let Some((name, thunk)) = named else { unreachable!("the thunk is valid") };
        self.tasks.insert(name, Task { run, is_private, varies, has_lie: false });
        let audience = Audience {
            has_volunteers: true,
            confirms_all: self.pool.confirms_all,
            directories: Some(vec!["/".into()]),
            ..Audience::default()
        };
        let audience = (!is_private).then(|| Arc::new(audience));
        let level = Level { thunks: 1, run_time: Span::from_s(1) };
        self.send(Ready { audience, ..Ready::new(run, name, thunk, level) }.into());
    }

    fn end(&mut self, lease: LeaseId, name: ThunkName, volunteer: Option<u8>) {
        self.tally.runs += 1;
        let Some(task) = self.tasks.get_mut(&name) else {
            unreachable!("no thunk has two runs at once")
        };
        let mut output = task.output(&mut self.random);
        let Some(number) = volunteer else {
            return self.send(Input::OwnReduced(lease, Box::new(reduction(name, output))));
        };
        let is_bold = !self.pool.earns_trust || self.leases.volunteers().is_proven(peer(number));
        if number < self.pool.liars
            && (task.has_lie || is_bold && self.random.permille(self.pool.lies))
        {
            (task.has_lie, output) = (true, lie());
        }
        let end = match self.random.permille(self.pool.trouble) {
            true => {
                let class = if self.random.permille(500) {
                    FailureClass::Program
                } else {
                    FailureClass::Machine
                };
                Err(LeaseFailure { class, reason: "it broke".to_owned() })
            }
            false => Ok(SignedReduction {
                reduction: reduction(name, output),
                signature: [[0; 32]; 2],
                remembered: false,
            }),
        };
        let receipt = Receipt { lease, end, objects: Vec::new(), timeline: Timeline::default() };
        self.send(Input::Received(StreamId(number.into()), FromWorker::Receipt(Box::new(receipt))));
    }

    fn send(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.leases.handle(self.now, input, &mut effects);
        effects.into_iter().for_each(|effect| self.perform(effect));
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Lease { stream, lease, name, .. } => {
                assert!(!self.tasks[&name].is_private, "a volunteer has a private thunk");
                self.running.push((lease, name, u8::try_from(stream.0).ok()));
            }
            Effect::Run { lease, name, .. } => self.running.push((lease, name, None)),
            Effect::FetchOutputs(pending) => {
                self.send(Input::OutputsFetched(pending.lease, Ok(())))
            }
            Effect::Close(stream) => {
                self.running.retain(|(.., at)| at.map(u64::from) != Some(stream.0))
            }
            Effect::Ended(run, end) => {
                let Ok(outputs) = end else { panic!("a thunk has failed: {end:?}") };
                let (authors, ended) = (
                    self.authors.remove(&run),
                    self.tasks.extract_if(.., |_, it| it.run == run).next(),
                );
                assert!(
                    authors.is_none() || ended.is_some_and(|(_, it)| !it.varies),
                    "a varying result is unconfirmed"
                );
                if outputs.values().any(|output| output.object() == lie()) {
                    self.tally.accepted_lies += 1;
                    self.lies.push(authors.unwrap_or_default());
                }
            }
            Effect::Verify(effect) => self.verify(effect),
            _ => {}
        }
    }

    /// Holds a trial within one round. Rounds have no wall clock, so that no hour ends between a lease and its trial.
    fn hold_trial(&self, dispute: &Dispute) -> Option<AuditResult> {
        let task = &self.tasks[&dispute.name];
        let mut noise = Random::new(task.run.0);
        let mut clock = Span::ZERO;
        let mut trial = Trial::new(dispute.expected, clock, clock);
        loop {
            let answer = Answer::of(&reduction(dispute.name, task.output(&mut noise)));
            match trial.record(Some(answer), clock) {
                TrialStep::Run(pause) => clock += pause,
                TrialStep::End(result) => return result,
            }
        }
    }

    fn verify(&mut self, effect: Verification) {
        match effect {
            Verification::Doubted(_) | Verification::Confirmed(..) => {}
            Verification::Unconfirmed(run, authors) => drop(self.authors.insert(run, authors)),
            Verification::Dispute(dispute) => {
                let result = self.hold_trial(&dispute);
                self.later.push(Input::Decided(dispute.ballot.peer, dispute.work, result));
            }
            Verification::Discredited(liar) => {
                assert!(liar.0[0] < self.pool.liars, "an honest volunteer is blamed");
                self.lies.retain(|authors| !authors.contains(&liar));
            }
            Verification::Convicted(liar) => {
                self.tally.convicted += 1;
                self.later.push(Input::Excluded(liar));
            }
        }
    }
}
