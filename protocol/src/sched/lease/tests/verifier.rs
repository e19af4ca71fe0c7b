//! Tests of the verifier alone, without leases.

use super::*;
use crate::random::Random;
use crate::sched::audit::{Answer, Ballot, Need};
use crate::sched::lease::claimant::Claimant;
use crate::sched::lease::verification::Verifier;
use crate::wire::admission::{Cohort, MeshId, Roles, TicketId};

/// Returns the grant of a volunteer with one of three tickets.
pub(super) fn grant(number: u64) -> Grant {
    Grant {
        mesh: MeshId([0; 32]),
        peer: peer(number),
        roles: Roles::VOLUNTEER,
        name: Cohort::name(TicketId([number as u8 % 3; 16]), "volunteer"),
        issued_s: 0,
        expires_s: u64::MAX,
        ticket: None,
    }
}

pub(super) fn volunteer(number: u64) -> Claimant {
    Claimant { cohort: grant(number).cohort(), ..worker(number) }
}

pub(super) fn public() -> Arc<Audience> {
    Arc::new(Audience {
        has_volunteers: true,
        directories: Some(vec!["/".into()]),
        ..Audience::default()
    })
}

fn open(verifier: &mut Verifier, run: u64) -> Task {
    let task = task(run, thunk("a.o", "tree"));
    verifier.open(task.run, &task.thunk, public());
    task
}

/// Returns true if the verifier accepts the result of a volunteer.
fn cast(verifier: &mut Verifier, task: &Task, number: u64, is_lie: bool) -> bool {
    let mut reduction = reduced(task.name).reduction;
    if is_lie {
        reduction.outputs.clear();
    }
    let ballot = Ballot {
        peer: peer(number),
        cohort: volunteer(number).cohort.unwrap(),
        answer: Answer::of(&reduction),
        leased: Time::ZERO,
        earned: Span::ZERO,
    };
    let is_accepted = verifier.accept(Time::ZERO, task.run, ballot, &mut reduction, &mut vec![]);
    assert_eq!(reduction.unconfirmed_by().is_some(), is_accepted);
    is_accepted
}

fn run_trusted(verifier: &mut Verifier, task: &Task) -> Vec<Effect> {
    let mut effects = Vec::new();
    verifier.compare(task, &reduced(task.name).reduction, &mut effects);
    verifier.close(task.run, false);
    effects
}

#[test]
fn volunteers_get_a_run_only_while_its_audience_and_its_need_allow_it() {
    let mut verifier = Verifier::default();
    let admitted = |it: &Verifier| [worker(1), volunteer(2)].map(|who| it.admits(RunId(0), &who));
    assert_eq!(admitted(&verifier), [true, false]);
    open(&mut verifier, 0);
    assert_eq!(admitted(&verifier), [true, true]);
    verifier.require(Time::ZERO, RunId(0), Need::Trusted);
    assert_eq!(admitted(&verifier), [true, false]);
    assert!(verifier.is_kept_from_volunteers(RunId(0)));
}

#[test]
fn the_result_of_a_new_volunteer_waits_for_a_trusted_run() {
    let mut verifier = Verifier::default();
    let task = open(&mut verifier, 0);
    assert!(!cast(&mut verifier, &task, 1, false));
    assert_eq!(verifier.doubts().next(), Some((task.run, Time::ZERO)));
    let confirmed = Effect::Verify(Verification::Confirmed(peer(1), Span::ZERO));
    assert_eq!(run_trusted(&mut verifier, &task), [confirmed]);
    verifier.check_invariants(|_| false);
}

#[test]
fn a_trial_discredits_the_volunteer_or_hides_the_program_from_all() {
    for result in [AuditResult::FalseResult, AuditResult::Varies] {
        let mut verifier = Verifier::default();
        let [task, next] = [0, 1].map(|run| open(&mut verifier, run));
        assert!(!cast(&mut verifier, &task, 1, true));
        let mut effects = run_trusted(&mut verifier, &task);
        let Some(Effect::Verify(Verification::Dispute(dispute))) = effects.pop() else {
            panic!("no dispute")
        };
        let hidden =
            verifier.decide(Time::ZERO, (peer(1), dispute.work), Some(result), &mut effects);
        let varies = result == AuditResult::Varies;
        assert_eq!(hidden, Vec::from_iter(varies.then_some(next.run)));
        assert_eq!(effects.contains(&Effect::Verify(Verification::Discredited(peer(1)))), !varies);
        assert_eq!(verifier.admits(next.run, &volunteer(2)), !varies);
        assert!(!verifier.admits(next.run, &volunteer(1)));
    }
}

#[test]
fn only_proven_volunteers_end_runs_and_no_ticket_confirms_itself() {
    for seed in 0..10 {
        let mut random = Random::new(seed);
        let mut verifier = Verifier::default();
        let mut accepted = 0;
        for run in 0..300 {
            let task = open(&mut verifier, run);
            let mut tickets = BTreeSet::new();
            loop {
                let number = random.below(6);
                if !verifier.admits(task.run, &volunteer(number)) {
                    run_trusted(&mut verifier, &task);
                    break;
                }
                assert!(tickets.insert(number % 3), "seed {seed}");
                let was_proven = verifier.volunteers().is_proven(peer(number));
                if cast(&mut verifier, &task, number, false) {
                    assert!(was_proven, "seed {seed}");
                    accepted += 1;
                    verifier.close(task.run, false);
                    break;
                }
                verifier.check_invariants(|run| *run == task.run);
            }
            verifier.check_invariants(|_| false);
        }
        assert!(accepted > 0, "seed {seed}");
    }
}
