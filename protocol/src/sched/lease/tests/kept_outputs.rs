//! Tests of kept outputs alone, without leases.

use super::verifier::volunteer;
use super::*;
use crate::random::Random;
use crate::sched::kept_outputs::OutputPolicy;
use crate::sched::lease::outputs::OutputHolders;

/// Returns a task, and a result whose worker keeps the only output.
fn kept_result(name: ValueName, outputs: OutputPolicy) -> (Task, SignedReduction, KeptOutputs) {
    let task = Task { wish: Wish { outputs, known_at: None }, ..task(0, thunk("a", "tree")) };
    let mut signed = reduced(task.name);
    signed.reduction.outputs.insert(out(), OutputObject::File { name, executable: false });
    (task, signed, KeptOutputs::from([(name, false)]))
}

#[test]
fn only_a_trusted_keeper_keeps_outputs_and_only_on_request() {
    let mut kept_outputs = OutputHolders::default();
    kept_outputs.add_keeper(peer(1));
    for (claimant, policy, keeps) in [
        (worker(1), OutputPolicy::Keep, true),
        (worker(1), OutputPolicy::Fetch, false),
        (worker(2), OutputPolicy::Keep, false),
        (volunteer(1), OutputPolicy::Keep, false),
    ] {
        let (task, signed, kept) = kept_result(ValueName::of(b"object"), policy);
        assert_eq!(kept_outputs.terms(LeaseId(0), &task, &claimant).is_some(), keeps);
        let accepted = kept_outputs.accept_kept(&task, &claimant, (&signed.reduction, &kept), true);
        assert_eq!(accepted.len(), usize::from(keeps));
    }
}

#[test]
fn a_worker_that_loses_an_output_keeps_no_more() {
    let mut kept_outputs = OutputHolders::default();
    let mut effects = Vec::new();
    let name = ValueName::of(b"object");
    let (task, signed, kept) = kept_result(name, OutputPolicy::Copy);
    kept_outputs.add_keeper(peer(1));
    kept_outputs.record_outputs(Time::ZERO, &task, Some(peer(1)), (&signed, &kept), &mut effects);
    let Some(Effect::Copy(copy)) = effects.pop() else { panic!("no copy") };
    assert_eq!(kept_outputs.on_copied(&copy, &[name].into(), &mut effects), 0);
    assert_eq!(effects, [Effect::Kept(task.name, kept), Effect::Lost(vec![name])]);
    assert!(kept_outputs.keepers().is_empty());
}

#[test]
fn each_kept_output_arrives_or_is_lost_exactly_once() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut kept_outputs = OutputHolders::default();
        let mut absent = BTreeSet::new();
        let mut copies = Vec::new();
        for step in 0..300_u32 {
            let mut effects = Vec::new();
            let holder = peer(random.below(3));
            // The last steps only end copies and disconnect workers.
            match random.below(if step < 150 { 5 } else { 2 }) {
                0 => kept_outputs.on_left(holder, &mut effects),
                1 => {
                    if let Some(copy) = copies.pop() {
                        let missing =
                            absent.iter().copied().filter(|_| random.permille(200)).collect();
                        kept_outputs.on_copied(&copy, &missing, &mut effects);
                    }
                }
                2 => kept_outputs.copy(
                    Time::ZERO,
                    absent.iter().copied().take(3),
                    None,
                    &mut effects,
                ),
                _ => {
                    let name = ValueName::of(&step.to_le_bytes());
                    let (task, signed, kept) = kept_result(name, OutputPolicy::Keep);
                    kept_outputs.record_outputs(
                        Time::ZERO,
                        &task,
                        Some(holder),
                        (&signed, &kept),
                        &mut effects,
                    );
                }
            }
            for effect in effects {
                match effect {
                    Effect::Kept(_, kept) => absent.extend(kept.into_keys()),
                    Effect::Copy(copy) => copies.push(copy),
                    Effect::Arrived(names) | Effect::Lost(names) => {
                        assert!(names.iter().all(|name| absent.remove(name)), "seed {seed}")
                    }
                    other => panic!("{other:?}"),
                }
            }
            let known = kept_outputs.absent_among(absent.iter().copied());
            assert_eq!(BTreeSet::from_iter(known.into_values().flatten()), absent, "seed {seed}");
            kept_outputs.check_invariants();
        }
        assert!(absent.is_empty(), "seed {seed}");
    }
}
