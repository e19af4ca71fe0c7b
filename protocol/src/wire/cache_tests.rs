//! Tests of attestations, and of the messages of the team cache.

use std::collections::BTreeSet;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::admission::{Refusal, Roles};
use super::cache::{CacheRequest, CacheResponse};
use super::copies::{Attestation, RunMark};
use super::records::{Marker, RecordKey};
use crate::codec::{self, Message};
use crate::disclosure::Readers;
use crate::limits;
use crate::membership::SigningKey as _;
use crate::membership::fixtures::{Node, TestKey, admit, day, founder, own};
use crate::name::{Digest, ThunkName, ValueName};
use crate::peer::PeerId;
use crate::thunk::{Reduction, Usage};
use crate::time::Span;

pub(super) fn attestation(builder: &Node, made_s: u64) -> Attestation {
    let reduction = Reduction {
        thunk: ThunkName::of(b"thunk"),
        outputs: [].into(),
        stdout: ValueName::of(b""),
        stderr: ValueName::of(b""),
        usage: Usage { wall_time: Span::from_us(7), ..Usage::default() },
        executor: "a worker".to_owned(),
        finished_at_s: made_s,
    };
    let sign = |bytes: &[u8]| builder.key().sign(bytes);
    Attestation::sign(sign, own(builder), (reduction, 0), Readers::default(), made_s).unwrap()
}

#[test]
fn an_attestation_outlives_its_certificate_and_cannot_be_changed() {
    let mut founder = founder();
    let [member, submitter] = [(1, Roles::MEMBER), (2, Roles::SUBMITTER)]
        .map(|(key, roles)| admit(&mut founder, key, roles));
    let verify = |it: &Attestation, now_s| it.verify(founder.mesh(), now_s, &TestKey(0));
    let end_s = own(&member).expires_s();
    let good = attestation(&member, end_s - 1);
    assert_eq!(verify(&good, end_s + 1000), Ok(()));
    assert_eq!(verify(&good, good.expires_s()), Err(Refusal::Expired));
    assert_eq!(verify(&good, day(1)), Err(Refusal::NotYet));
    assert_eq!(verify(&attestation(&member, end_s), end_s), Err(Refusal::Expired));
    assert_eq!(verify(&attestation(&submitter, day(1)), day(1)), Err(Refusal::Forged));
    let changes: [fn(&mut Attestation); 3] = [
        |it| it.reduction.stdout = ValueName::of(b"other"),
        |it| it.readers.denied.push("lab".to_owned()),
        |it| it.made_s -= 1,
    ];
    for change in changes {
        let mut changed = good.clone();
        change(&mut changed);
        assert_eq!(verify(&changed, end_s), Err(Refusal::Forged));
    }
    let stolen = Attestation { builder: own(&founder), ..good };
    assert_eq!(verify(&stolen, end_s), Err(Refusal::Forged));
}

#[test]
fn a_run_has_one_mark_under_all_its_names() {
    let run = attestation(&founder(), day(1)).reduction;
    let alias = Reduction { thunk: ThunkName::of(b"other"), ..run.clone() };
    let later = Reduction { finished_at_s: day(2), ..run.clone() };
    assert!(RunMark::of(&run) == RunMark::of(&alias) && RunMark::of(&run) != RunMark::of(&later));
    assert_eq!(RunMark::of(&Reduction { usage: Usage::default(), ..run }), None);
}

fn keys() -> impl Strategy<Value = RecordKey> {
    (any::<u8>(), any::<bool>()).prop_map(|(at, is_result)| match is_result {
        true => RecordKey::Reduction(ThunkName::of(&[at])),
        false => RecordKey::Provider(Digest::of(&[at])),
    })
}

fn results() -> impl Strategy<Value = Vec<Attestation>> {
    vec((1..9_u64).prop_map(|at| attestation(&founder(), day(at))), 1..3)
}

pub(super) fn requests() -> impl Strategy<Value = CacheRequest> {
    prop_oneof![
        vec(keys().prop_map(|it| it.marker()), 1..20).prop_map(CacheRequest::Provide),
        btree_set(keys(), 1..40).prop_map(CacheRequest::Ask),
        results().prop_map(|all| CacheRequest::Offer(all, true)),
    ]
}

pub(super) fn responses() -> impl Strategy<Value = CacheResponse> {
    let providers = vec((keys(), any::<[u8; 32]>().prop_map(PeerId)), 0..20);
    prop_oneof![
        (results(), providers)
            .prop_map(|(results, providers)| CacheResponse::Found { results, providers }),
        (0..=limits::RECORDS_BATCH as u32).prop_map(CacheResponse::Provided)
    ]
}

proptest! {
    #[test]
    fn messages_round_trip(request in requests(), response in responses()) {
        prop_assert_eq!(&CacheRequest::decode(&request.encode().unwrap()).unwrap(), &request);
        prop_assert_eq!(&CacheResponse::decode(&response.encode().unwrap()).unwrap(), &response);
    }
}

#[test]
fn messages_that_break_the_rules_are_neither_encoded_nor_decoded() {
    let mut unconfirmed = attestation(&founder(), day(1));
    unconfirmed.reduction.mark_unconfirmed(&[]);
    let many = (0..=limits::RECORDS_ASKED as u32)
        .map(|at| RecordKey::Provider(Digest::of(&at.to_le_bytes())));
    for request in [
        CacheRequest::Provide(vec![]),
        CacheRequest::Provide(vec![Marker([1; 16]); limits::RECORDS_BATCH + 1]),
        CacheRequest::Ask(BTreeSet::new()),
        CacheRequest::Ask(many.collect()),
        CacheRequest::Offer(vec![unconfirmed.clone()], true),
    ] {
        let bytes = codec::encode(CacheRequest::FORMAT, &request).unwrap();
        assert!(request.encode().is_err() && CacheRequest::decode(&bytes).is_err());
    }
    assert!(CacheResponse::Provided(limits::RECORDS_BATCH as u32 + 1).encode().is_err());
    let found = CacheResponse::Found { results: vec![unconfirmed], providers: vec![] };
    assert!(found.encode().is_err());
}

/// A false length allocates no memory.
#[test]
fn a_false_length_is_refused() {
    for variant in [1, 2, 3, 4, 6] {
        let mut bytes = CacheRequest::FORMAT.magic.to_vec();
        bytes.extend([variant, 253, 255, 255, 255, 255, 255, 255, 255, 127]);
        assert!(CacheRequest::decode(&bytes).is_err());
    }
}
