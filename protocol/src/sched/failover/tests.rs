//! Runs the members of a job on a simulated network. Every attempt to force the graph has another result.

use super::*;
use crate::random::Random;
use crate::time::Span;

const OWNER: usize = 0;
const WORK: Span = Span::from_s(3);

fn peer(member: usize) -> PeerId {
    PeerId([member as u8; 32])
}

#[derive(Default)]
struct Member {
    /// `None` while the member is switched off, and after it has removed the job.
    replica: Option<Replica>,
    saved: Vote,
    is_removed: bool,
    is_cut_off: bool,
    /// Result of the running attempt.
    forcing: Option<ValueName>,
    files: BTreeSet<ValueName>,
}

struct Cluster {
    now: Time,
    group: Group,
    members: Vec<Member>,
    events: BTreeMap<(Time, u64), (usize, Input)>,
    random: Random,
    work: Span,
    delay: Span,
    loss_permille: u64,
    attempts: u64,
    committed: Option<ValueName>,
}

impl Cluster {
    fn new(others: usize, seed: u64) -> Self {
        let mut cluster = Self {
            now: Time::from_us(0),
            group: Group::choose(peer(OWNER), &Vec::from_iter((1..=others).map(peer))),
            members: (0..=others).map(|_| Member::default()).collect(),
            events: BTreeMap::new(),
            random: Random::new(seed),
            work: WORK,
            delay: Span::from_ms(100),
            loss_permille: 0,
            attempts: 0,
            committed: None,
        };
        cluster.repair_all();
        cluster
    }

    fn kill(&mut self, at: usize) {
        (self.members[at].replica, self.members[at].forcing) = (None, None);
    }

    fn cut_off(&mut self, at: usize) {
        self.members[at].is_cut_off = true;
    }

    fn remove(&mut self, at: usize) {
        self.kill(at);
        self.members[at].is_removed = true;
    }

    fn repair(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.is_cut_off = false;
        if member.replica.is_none() && !member.is_removed {
            member.replica =
                Some(Replica::new(self.now, peer(at), self.group.clone(), member.saved));
        }
    }

    fn repair_all(&mut self) {
        (0..self.members.len()).for_each(|at| self.repair(at));
    }

    fn schedule(&mut self, after: Span, at: usize, input: Input) {
        let time = self.now + after + self.random.span_below(self.delay);
        self.events.insert((time, self.random.bits()), (at, input));
    }

    fn send(&mut self, from: usize, to: usize, input: Input) {
        let is_cut = self.members[from].is_cut_off || self.members[to].is_cut_off;
        if !is_cut && !self.random.permille(self.loss_permille) {
            self.schedule(Span::from_ms(1), to, input);
        }
    }

    /// Handles the next event or timeout. Returns false if there is none.
    fn step(&mut self) -> bool {
        let members = self.members.iter().enumerate();
        let timeout =
            members.filter_map(|(at, it)| Some((it.replica.as_ref()?.next_deadline()?, at))).min();
        let event =
            self.events.first_entry().filter(|it| timeout.is_none_or(|(due, _)| it.key().0 <= due));
        let event = event.map(|it| (it.key().0, it.get().0, Some(it.remove().1)));
        let Some((now, at, input)) = event.or(timeout.map(|(due, at)| (due, at, None))) else {
            return false;
        };
        self.now = now;
        let (member, mut effects) = (&mut self.members[at], Vec::new());
        match (&mut member.replica, input) {
            (Some(_), Some(Input::Forced(result))) if member.forcing != Some(result) => {}
            (Some(replica), Some(input)) => {
                if let Input::Forced(result) | Input::Fetched(result) = input {
                    member.files.insert(result);
                    member.forcing.take_if(|forcing| *forcing == result);
                }
                replica.handle(now, input, &mut effects);
            }
            (Some(replica), None) => replica.handle_timeout(now, &mut effects),
            (None, Some(Input::Status(from, _))) if member.is_removed => {
                self.send(at, from.0[0].into(), Input::Unknown(peer(at)));
            }
            (None, _) => {}
        }
        effects.into_iter().for_each(|effect| self.perform(at, effect));
        true
    }

    fn perform(&mut self, at: usize, effect: Effect) {
        match effect {
            Effect::Save(vote) => {
                self.members[at].saved = vote;
                assert!(vote.result().is_none_or(|it| self.members[at].files.contains(&it)));
                if let Some(result) = vote.committed {
                    assert_eq!(*self.committed.get_or_insert(result), result, "two results");
                    let copies = self.members.iter().filter(|it| it.saved.result() == Some(result));
                    assert!(self.group.is_majority(copies.count()));
                }
            }
            Effect::Send(to, status) => {
                assert_eq!(
                    status.vote, self.members[at].saved,
                    "a vote is saved before it is sent"
                );
                self.send(at, to.0[0].into(), Input::Status(peer(at), status));
            }
            Effect::Force => {
                self.attempts += 1;
                let result = ValueName::of(&self.attempts.to_le_bytes());
                assert_eq!(self.members[at].forcing.replace(result), None);
                self.schedule(self.work, at, Input::Forced(result));
            }
            Effect::Stop => self.members[at].forcing = None,
            Effect::Fetch(result, sources) => {
                let mut sources = sources.iter().map(|it| &self.members[usize::from(it.0[0])]);
                let works = sources
                    .any(|it| it.replica.is_some() && !it.is_cut_off && it.files.contains(&result));
                let input = if works { Input::Fetched(result) } else { Input::NotFetched };
                self.schedule(Span::from_ms(1), at, input);
            }
            Effect::Remove => self.remove(at),
        }
    }

    /// Runs for at most this many seconds. Returns true as soon as the condition holds.
    fn reaches(&mut self, seconds: u64, condition: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + Span::from_s(seconds);
        while !condition(self) && self.now < end && self.step() {}
        condition(self)
    }

    fn forcers(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].forcing.is_some()).collect()
    }

    fn are_others_free(&self) -> bool {
        self.members[1..].iter().all(|member| member.is_removed)
    }

    fn is_delivered(&self) -> bool {
        self.members[OWNER].saved.committed.is_some() && self.are_others_free()
    }
}

#[test]
fn a_job_survives_the_loss_of_any_member_at_any_step() {
    for others in 0..=3 {
        let mut undisturbed = Cluster::new(others, 1);
        let steps = (0..10_000).take_while(|_| undisturbed.step()).count();
        assert!(undisturbed.is_delivered() && undisturbed.attempts == 1 && steps < 10_000);
        for (step, victim) in (0..steps).flat_map(|step| (0..=others).map(move |at| (step, at))) {
            for fault in [Cluster::kill, Cluster::cut_off] {
                let case = format!("{others} others, step {step}, member {victim}");
                let mut cluster = Cluster::new(others, 1);
                assert!((0..step).all(|_| cluster.step()));
                fault(&mut cluster, victim);
                let continues = cluster.reaches(15, |it| {
                    assert!(it.forcers().len() <= 1, "{case}");
                    it.committed.is_some() || it.forcers().iter().any(|at| *at != victim)
                });
                let ends = cluster.reaches(5, |it| it.committed.is_some());
                assert!(continues && ends || cluster.group.keepers == [peer(victim)], "{case}");
                cluster.repair_all();
                assert!(cluster.reaches(90, Cluster::is_delivered), "{case}");
                assert!(cluster.attempts <= 2, "{case}");
            }
        }
    }
}

#[test]
fn a_job_has_one_result_whatever_the_network_does() {
    let mut contested = 0;
    for seed in 0..1000 {
        let mut cluster = Cluster::new(2 + seed as usize % 2, seed);
        cluster.delay = Span::from_s(1 + cluster.random.below(20));
        cluster.loss_permille = cluster.random.below(800);
        let mut accepted = BTreeSet::new();
        for _ in 0..30 {
            let faults = [
                Cluster::kill,
                Cluster::cut_off,
                Cluster::repair,
                Cluster::repair,
                Cluster::repair,
            ];
            let [fault, at, seconds] =
                [5, cluster.members.len() as u64, 15].map(|it| cluster.random.below(it));
            faults[fault as usize](&mut cluster, at as usize);
            cluster.reaches(seconds, |_| false);
            accepted.extend(cluster.members.iter().filter_map(|member| member.saved.result()));
        }
        contested += usize::from(accepted.len() > 1);
        (cluster.delay, cluster.loss_permille) = (Span::from_ms(100), 0);
        cluster.repair_all();
        assert!(cluster.reaches(200, Cluster::is_delivered), "seed {seed}");
    }
    assert!(contested > 5, "only {contested} runs had competing results");
}

#[test]
fn a_keeper_that_returns_does_not_disturb_the_leader() {
    let mut cluster = Cluster { work: Span::from_s(200), ..Cluster::new(2, 1) };
    cluster.cut_off(OWNER);
    cluster.reaches(100, |_| false);
    cluster.repair_all();
    assert!(cluster.reaches(110, Cluster::is_delivered));
    assert_eq!(cluster.attempts, 1);
}

#[test]
fn a_cancelled_job_stops_even_on_a_leader_that_is_cut_off() {
    let mut cluster = Cluster { work: Span::from_s(200), ..Cluster::new(3, 1) };
    assert!(cluster.reaches(1, |it| it.forcers() == [1]));
    cluster.cut_off(1);
    cluster.remove(OWNER);
    assert!(cluster.reaches(8, |it| it.forcers().is_empty()));
    cluster.repair_all();
    assert!(cluster.reaches(2, Cluster::are_others_free));
    assert_eq!((cluster.attempts, cluster.committed), (1, None));
}

#[test]
fn no_status_of_a_dishonest_keeper_causes_a_panic() {
    let mut random = Random::new(1);
    for own in (0..4).cycle().take(2000) {
        let mut replica = Cluster::new(3, 1).members.remove(own).replica.unwrap();
        for second in 0..30 {
            let [term, accepted] =
                [(); 2].map(|()| [0, 1, 2, u64::MAX - 1, u64::MAX][random.below(5) as usize]);
            let result = ValueName::of(&[random.below(3) as u8]);
            let accepted = random.permille(500).then_some((accepted, result));
            let vote = Vote { term, accepted, committed: random.permille(20).then_some(result) };
            let role = [Role::Leader, Role::Follower, Role::Candidate][random.below(3) as usize];
            let status = Input::Status(peer(random.below(5) as usize), Status { vote, role });
            let input = [status, status, Input::Fetched(result), Input::Forced(result)]
                [random.below(4) as usize];
            replica.handle(Time::from_us(0) + Span::from_s(second), input, &mut Vec::new());
        }
    }
}

#[test]
fn a_job_is_lost_when_a_majority_has_dropped_it() {
    let mut cluster = Cluster { work: Span::from_s(200), ..Cluster::new(3, 1) };
    let is_lost = |it: &Cluster| it.members[OWNER].replica.as_ref().unwrap().is_lost();
    cluster.remove(1);
    cluster.kill(2);
    assert!(!cluster.reaches(60, is_lost));
    cluster.remove(3);
    assert!(cluster.reaches(15, is_lost));
}

#[test]
fn a_job_whose_result_has_arrived_is_not_lost() {
    let mut owner = Cluster::new(1, 1).members.remove(OWNER).replica.unwrap();
    let result = ValueName::of(b"result");
    let vote = Vote { committed: Some(result), ..Vote::default() };
    let status = Input::Status(peer(1), Status { vote, role: Role::Follower });
    for (second, input) in
        [(20, status), (21, Input::Fetched(result)), (40, Input::Unknown(peer(1)))]
    {
        owner.handle(Time::from_us(0) + Span::from_s(second), input, &mut Vec::new());
    }
    assert_eq!((owner.status.vote.committed, owner.is_lost()), (Some(result), false));
}
