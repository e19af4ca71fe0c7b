//! Runs the members of a job whose keepers are replaced, in rounds of one heartbeat.

use super::*;
use crate::random::Random;
use crate::time::Span;

const OWNER: usize = 0;

fn peer(member: usize) -> PeerId {
    PeerId([member as u8; 32])
}

fn number(peer: PeerId) -> usize {
    peer.0[0].into()
}

struct Holder {
    replica: Replica,
    succession: Succession,
    lineup: Lineup,
    /// Members outside the lineup that expect an answer.
    outsiders: BTreeSet<PeerId>,
    /// Result of the running attempt, and the time of its end.
    forcing: Option<(ValueName, Time)>,
}

struct Office {
    now: Time,
    holders: BTreeMap<usize, Holder>,
    /// Side of the network of each member; `None` while it is suspended.
    sides: Vec<Option<u64>>,
    /// Members with a lower number may keep the job. The others are workers.
    members: usize,
    work: Span,
    attempts: u64,
}

impl Office {
    fn new(members: usize, workers: usize, work_s: u64) -> Self {
        let mut office = Self {
            now: Time::ZERO,
            holders: BTreeMap::new(),
            sides: vec![Some(0); members + workers],
            members,
            work: Span::from_s(work_s),
            attempts: 0,
        };
        let keepers = Group::choose(peer(OWNER), &Vec::from_iter((1..members).map(peer))).keepers;
        let lineup = Lineup { generation: 0, keepers };
        for at in lineup.keepers.iter().copied().map(number).chain([OWNER]) {
            office.copy_to(at, &lineup);
        }
        office.run(5);
        office
    }

    fn copy_to(&mut self, at: usize, lineup: &Lineup) {
        let group = Group { owner: peer(OWNER), keepers: lineup.keepers.clone() };
        self.holders.entry(at).or_insert(Holder {
            replica: Replica::new(self.now, peer(at), group, Vote::default()),
            succession: Succession::new(self.now),
            lineup: lineup.clone(),
            outsiders: BTreeSet::new(),
            forcing: None,
        });
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.sides[from].is_some() && self.sides[from] == self.sides[to]
    }

    /// Changes a holder, if the member is one, and performs the effects.
    fn act(&mut self, at: usize, change: impl FnOnce(&mut Holder, &mut Vec<Effect>)) {
        let mut effects = Vec::new();
        let Some(holder) = self.holders.get_mut(&at) else { return };
        let committed = holder.replica.status.vote.committed;
        change(holder, &mut effects);
        assert!(committed.is_none() || committed == holder.replica.status.vote.committed);
        assert_eq!(holder.lineup.keepers, holder.replica.group.keepers);
        crate::wire::submission::check_keepers(&holder.lineup.keepers).unwrap();
        self.perform(at, effects);
    }

    fn perform(&mut self, at: usize, effects: Vec<Effect>) {
        let now = self.now;
        for effect in effects {
            let Some(holder) = self.holders.get_mut(&at) else { return };
            match effect {
                Effect::Save(_) => {}
                Effect::Send(to, _) => self.send(at, number(to), true),
                Effect::Force => {
                    self.attempts += 1;
                    let result = ValueName::of(&self.attempts.to_le_bytes());
                    holder.forcing = Some((result, now + self.work));
                }
                Effect::Stop => holder.forcing = None,
                Effect::Fetch(result, sources) => {
                    let works = sources.iter().any(|it| self.reaches(at, number(*it)));
                    let input = if works { Input::Fetched(result) } else { Input::NotFetched };
                    self.act(at, |it, effects| it.replica.handle(now, input, effects));
                }
                Effect::Remove => drop(self.holders.remove(&at)),
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, expects_answer: bool) {
        let Some(sender) = self.holders.get(&from).filter(|_| self.reaches(from, to)) else {
            return;
        };
        let (now, lineup, status) = (self.now, sender.lineup.clone(), sender.replica.status);
        if !self.holders.contains_key(&to) {
            let unknown = Input::Unknown(peer(to));
            return self.act(from, |it, effects| it.replica.handle(now, unknown, effects));
        }
        self.act(to, |it, effects| {
            if lineup > it.lineup {
                it.replica.regroup(now, lineup.keepers.clone(), false, effects);
                it.lineup = lineup;
            }
            if expects_answer && !it.lineup.keepers.contains(&peer(from)) {
                it.outsiders.insert(peer(from));
            }
            it.succession.hear(now, peer(from));
            it.replica.learn(now, peer(from), status);
            it.replica.handle(now, Input::Status(peer(from), status), effects);
        });
    }

    fn heartbeat(&mut self, at: usize) {
        let (now, mut outsiders) = (self.now, BTreeSet::new());
        self.act(at, |it, effects| {
            outsiders = std::mem::take(&mut it.outsiders);
            if let Some((result, _)) = it.forcing.take_if(|(_, end)| *end <= now) {
                it.replica.handle(now, Input::Forced(result), effects);
            }
            it.replica.handle_timeout(now, effects);
        });
        outsiders.into_iter().for_each(|to| self.send(at, number(to), false));
        let near = Vec::from_iter((0..self.sides.len()).filter(|to| self.reaches(at, *to)));
        let Some(holder) = self.holders.get_mut(&at) else { return };
        holder.succession.check(now, &holder.replica, 2 * near.len() > self.sides.len());
        let (wanted, lineup) =
            (holder.succession.vacancies(now, &holder.replica).len(), holder.lineup.clone());
        let free = near.into_iter().filter(|it| ![at, OWNER].contains(it) && *it < self.members);
        let free = free.map(peer).filter(|it| !lineup.keepers.contains(it));
        let recruits = Vec::from_iter(free.take(wanted));
        recruits.iter().for_each(|it| self.copy_to(number(*it), &lineup));
        self.act(at, |it, effects| {
            let recruits = (wanted > 0).then_some(&recruits[..]);
            if let Some(keepers) = it.succession.propose(now, &it.replica, recruits) {
                it.lineup = it.lineup.followed_by(keepers.clone());
                it.replica.regroup(now, keepers, true, effects);
            }
        });
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now + limits::KEEPER_HEARTBEAT;
            for at in 0..self.members {
                if self.sides[at].is_some() {
                    self.heartbeat(at);
                }
            }
        }
    }

    /// Returns the members that are awake and force the job.
    fn forcers(&self) -> Vec<usize> {
        let forcing = self.holders.iter().filter(|(_, it)| it.forcing.is_some());
        forcing.map(|(at, _)| *at).filter(|at| self.sides[*at].is_some()).collect()
    }

    fn keepers_known_to(&self, at: usize) -> Vec<usize> {
        self.holders[&at].lineup.keepers.iter().copied().map(number).collect()
    }

    fn delivers_once_all_are_back(&mut self) -> bool {
        self.sides.fill(Some(0));
        self.run(self.work.s() + 150);
        self.holders.len() == 1 && self.holders[&OWNER].replica.status.vote.committed.is_some()
    }
}

#[test]
fn the_owner_saves_the_lease_when_two_keepers_leave() {
    for pause_s in 0..30 {
        let mut office = Office::new(4, 1, 100);
        office.sides[2] = None;
        office.run(pause_s);
        office.sides[3] = None;
        office.run(100);
        assert!(office.holders[&OWNER].replica.status.vote.committed.is_some(), "{pause_s}");
        assert!(office.delivers_once_all_are_back() && office.attempts == 1, "{pause_s}");
    }
}

#[test]
fn a_job_outlives_all_its_first_keepers_while_its_owner_is_away() {
    let mut office = Office::new(7, 0, 200);
    office.sides[OWNER] = None;
    for leaving in [2, 3, 1] {
        office.sides[leaving] = None;
        office.run(40);
    }
    assert_eq!((office.keepers_known_to(4), office.forcers().len()), (vec![6, 4, 5], 1));
    office.run(200);
    office.sides[OWNER] = Some(0);
    office.run(61);
    assert!(office.holders[&OWNER].replica.status.vote.committed.is_some());
    assert!(office.delivers_once_all_are_back());
    assert_eq!(office.attempts, 2, "only the loss of the leader starts the work again");
}

#[test]
fn those_that_remain_take_over_when_most_keepers_leave_at_once() {
    for (members, workers, leaving, leader) in
        [(4, 0, &[1, 2][..], 3), (7, 0, &[0, 1, 2], 3), (4, 5, &[0, 1, 3], 2), (2, 1, &[1], 0)]
    {
        let mut office = Office::new(members, workers, 100);
        leaving.iter().for_each(|at| office.sides[*at] = None);
        office.run(45);
        assert_eq!(office.forcers(), [leader], "{leaving:?}");
        assert!(office.delivers_once_all_are_back());
    }
}

#[test]
fn a_member_that_is_cut_off_or_briefly_away_changes_nothing() {
    for (away, side, seconds) in [(OWNER, Some(1), 500), (OWNER, None, 500), (2, None, 15)] {
        let mut office = Office::new(6, 0, 600);
        office.sides[away] = side;
        office.run(seconds);
        office.sides[away] = Some(0);
        office.run(60);
        assert_eq!((office.keepers_known_to(away), office.attempts), (vec![1, 2, 3], 1));
    }
    let mut office = Office::new(6, 0, 600);
    office.sides[2] = Some(1);
    office.run(500);
    assert_eq!((office.keepers_known_to(2), office.forcers()), (vec![1, 2, 3], vec![1]));
}

#[test]
fn the_result_of_replaced_keepers_ends_the_job() {
    let mut office = Office::new(7, 0, 100);
    office.sides[1..=3].fill(Some(1));
    office.run(100);
    assert_eq!(office.keepers_known_to(OWNER), [4, 5, 6]);
    let result = office.holders[&1].replica.status.vote.committed.unwrap();
    office.work = Span::from_s(1000);
    office.holders.values_mut().flat_map(|it| &mut it.forcing).for_each(|it| it.1 = Time::MAX);
    office.sides.fill(Some(0));
    office.run(61);
    assert_eq!(office.holders[&OWNER].replica.status.vote.committed, Some(result));
}

#[test]
fn the_owner_gets_one_result_whatever_comes_and_goes() {
    let mut changed = 0;
    for seed in 0..40 {
        let mut random = Random::new(seed);
        let mut office = Office::new(2 + random.below(6) as usize, random.below(3) as usize, 120);
        for _ in 0..20 {
            let at = random.below(office.sides.len() as u64) as usize;
            office.sides[at] =
                *[None, Some(0), Some(0), Some(1)].get(random.below(4) as usize).unwrap();
            office.run(random.below(40));
        }
        changed += usize::from(office.holders.values().any(|it| it.lineup.generation > 1));
        assert!(office.delivers_once_all_are_back(), "seed {seed}");
    }
    assert!(changed > 4, "only {changed} runs replaced keepers repeatedly");
}

#[test]
fn machines_that_never_sleep_rank_first_and_then_those_that_have_run_longer() {
    let rank =
        |sleeps, hours: u64| Steadiness { sleeps, uptime: Span::from_s(hours * 3600) }.rank();
    assert!(rank(false, 0) > rank(true, 1000) && rank(false, 30) > rank(false, 3));
    assert_eq!(rank(false, 200), rank(false, 9000));
}
