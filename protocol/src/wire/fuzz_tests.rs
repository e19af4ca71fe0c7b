//! Every format that a peer can send, damaged in many ways. Each result is refused or is a valid
//! message, and never allocates more memory than was sent.

use std::collections::BTreeMap;

use mesh_tests::Fuzz;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::activity::Report;
use super::admission::{
    Certificate, Cohort, Farewell, FromDialer, FromListener, Grant, MeshId, Refusal, Revocation,
    Roles, SignedGrant, TicketId,
};
use super::cache::{CacheRequest, CacheResponse};
use super::cache_tests::{requests, responses};
use super::card::{Announcement, Card, CardFace, RosterMessage};
use super::claim::{FromRequester, FromWorker};
use super::copies::Attestation;
use super::forwarding::{self, Ask, Notice, Referral};
use super::offer::Offer;
use super::reach::{Introduction, ReachMessage, Sighting};
use super::reputation::Endorsement;
use super::roster::{Profile, Roster, RosterMember, RosterNote};
use super::submission::{
    Charter, Destination, KeeperNote, KeeperReply, KeeperRequest, Submission, SubmissionId,
    ThunkCounts,
};
use super::tests::{from_requesters, from_workers, offers, reductions, values};
use super::transfer::{Answer, Encoding, Want, WantedRange};
use super::upkeep::{Declined, Greeting, RenewalRequest, UpkeepReply, UpkeepRequest};
use crate::codec::{CodecError, Message};
use crate::limits;
use crate::name::{OutputRef, ThunkName};
use crate::overlay::differences::{Fingerprint, Held};
use crate::peer::PeerId;
use crate::pool::tests::reports;
use crate::sched::failover::{Role, Status, Vote};
use crate::thunk::{Reduction, Thunk};
use crate::tree::{Tree, TreeEntry};

/// Name and magic of a kind of messages, and a function that decodes one and encodes it again.
type Kind = (&'static str, [u8; 8], fn(&[u8]) -> Result<Vec<u8>, CodecError>);

const fn kind<M: Message>(name: &'static str) -> Kind {
    (name, M::FORMAT.magic, |bytes| M::decode(bytes)?.encode())
}

/// All kinds: messages on streams and in gossip, and objects that are decoded on arrival. New
/// messages must be added here.
const KINDS: &[Kind] = &[
    kind::<Offer>("offer"),
    kind::<Report>("report"),
    kind::<FromWorker>("from worker"),
    kind::<FromRequester>("from requester"),
    kind::<Want>("want"),
    kind::<Answer>("answer"),
    kind::<Ask>("ask"),
    kind::<Notice>("notice"),
    kind::<ReachMessage>("reach message"),
    kind::<FromListener>("from listener"),
    kind::<FromDialer>("from dialer"),
    kind::<UpkeepRequest>("upkeep request"),
    kind::<UpkeepReply>("upkeep reply"),
    kind::<Certificate>("certificate"),
    kind::<Revocation>("revocation"),
    kind::<Attestation>("attestation"),
    kind::<CacheRequest>("cache request"),
    kind::<CacheResponse>("cache response"),
    kind::<Roster>("roster"),
    kind::<RosterMessage>("roster message"),
    kind::<Announcement>("announcement"),
    kind::<KeeperRequest>("keeper request"),
    kind::<KeeperReply>("keeper reply"),
    kind::<Submission>("submission"),
    kind::<Endorsement>("testimony"),
    kind::<Tree>("tree"),
    kind::<Thunk>("thunk"),
    kind::<Reduction>("reduction"),
];

fn grants() -> impl Strategy<Value = SignedGrant> {
    let roles = prop_oneof![Just(Roles::WORKER), Just(Roles::MEMBER), Just(Roles::ADMIN)];
    let grant = (
        any::<[u8; 32]>(),
        any::<[u8; 32]>(),
        roles,
        "[a-z]{1,20}",
        any::<(u64, u64, Option<u32>)>(),
    );
    let grant = grant.prop_map(|(mesh, peer, roles, name, (issued_s, expires_s, ticket))| Grant {
        mesh: MeshId(mesh),
        peer: PeerId(peer),
        roles,
        name,
        issued_s,
        expires_s,
        ticket: ticket.map(Cohort),
    });
    (grant, any::<[[u8; 32]; 2]>()).prop_map(|(grant, signature)| SignedGrant { grant, signature })
}

fn certificates() -> impl Strategy<Value = Certificate> {
    (grants(), proptest::option::of(grants()))
        .prop_map(|(member, admin)| Certificate { member, admin })
}

fn revocations() -> impl Strategy<Value = Revocation> {
    let admin = proptest::option::of(grants());
    (any::<[u8; 32]>(), any::<[u8; 32]>(), any::<u64>(), admin, any::<[[u8; 32]; 2]>()).prop_map(
        |(mesh, peer, at_s, admin, signature)| Revocation {
            mesh: MeshId(mesh),
            peer: PeerId(peer),
            at_s,
            admin,
            signature,
        },
    )
}

fn listeners() -> impl Strategy<Value = FromListener> {
    let challenge = any::<([u8; 32], [u8; 32])>()
        .prop_map(|(nonce, proof)| FromListener::Challenge { nonce, proof });
    let welcome = (certificates(), proptest::option::of(certificates())).prop_map(
        |(certificate, granted)| FromListener::Welcome {
            certificate: Box::new(certificate),
            granted: granted.map(Box::new),
        },
    );
    prop_oneof![challenge, welcome, Just(FromListener::Refused(Refusal::Expired))]
}

fn dialers() -> impl Strategy<Value = FromDialer> {
    let ticket = (any::<[u8; 16]>(), any::<[u8; 32]>(), "[a-z]{1,20}", any::<Option<u64>>())
        .prop_map(|(id, proof, name, lifetime)| FromDialer::Ticket {
            id: TicketId(id),
            proof,
            name,
            lifetime: lifetime.map(crate::time::Span::from_us),
        });
    let certificate = certificates().prop_map(|one| FromDialer::Certificate(Box::new(one)));
    prop_oneof![ticket, certificate, renewals().prop_map(FromDialer::Renewal)]
}

fn renewals() -> impl Strategy<Value = Box<RenewalRequest>> {
    (certificates(), certificates(), any::<u64>()).prop_map(|(certificate, origin, now_s)| {
        Box::new(RenewalRequest { certificate, origin, now_s })
    })
}

fn greetings() -> impl Strategy<Value = Greeting> {
    any::<(u64, u64)>().prop_map(|(instance, now_s)| Greeting { instance, now_s })
}

fn upkeep_requests() -> impl Strategy<Value = UpkeepRequest> {
    let (greet, renew) =
        (greetings().prop_map(UpkeepRequest::Greet), renewals().prop_map(UpkeepRequest::Renew));
    prop_oneof![greet, renew, Just(UpkeepRequest::Cloned)]
}

fn upkeep_replies() -> impl Strategy<Value = UpkeepReply> {
    let renewed = certificates().prop_map(|it| UpkeepReply::Renewed(Box::new(it)));
    let declined = Just(UpkeepReply::Declined(Declined::Clock));
    prop_oneof![greetings().prop_map(UpkeepReply::Greeting), renewed, declined]
}

fn rosters() -> impl Strategy<Value = Roster> {
    let addresses = vec("/ip4/10\\.0\\.0\\.[1-9]/tcp/[1-9]{1,4}", 0..3);
    let member =
        (certificates(), addresses, any::<u64>()).prop_map(|(certificate, addresses, seen_s)| {
            RosterMember { certificate, addresses, seen_s }
        });
    let farewell = any::<([u8; 32], [u8; 32], u64, [[u8; 32]; 2])>().prop_map(
        |(mesh, peer, at_s, signature)| Farewell {
            mesh: MeshId(mesh),
            peer: PeerId(peer),
            at_s,
            signature,
        },
    );
    let introduction =
        ("[a-z]/[a-z]@[0-9]", any::<Option<Vec<u8>>>()).prop_map(|(device, offer)| {
            let (isolation, devices) = (crate::thunk::Isolation::Container, [(device, 2)].into());
            Some(RosterNote::Introduction(
                Profile { version: "0.1.0".to_owned(), isolation, devices },
                offer,
            ))
        });
    let note = prop_oneof![Just(None), Just(Some(RosterNote::Dismissal)), introduction];
    (vec(member, 0..3), vec(revocations(), 0..3), vec(farewell, 0..3), note).prop_map(
        |(members, revocations, farewells, note)| Roster { members, revocations, farewells, note },
    )
}

fn cards() -> impl Strategy<Value = Card> {
    let addresses = vec("/ip6/fd00::[1-9]/tcp/[1-9]{1,4}", 0..3);
    (certificates(), addresses, any::<(u64, [[u8; 32]; 2], u64)>()).prop_map(
        |(certificate, addresses, (number, signature, seen_s))| {
            let face = CardFace { number, addresses, profile: None, signature };
            Card { certificate, face, seen_s }
        },
    )
}

fn announcements() -> impl Strategy<Value = Announcement> {
    (cards(), any::<Option<Vec<u8>>>()).prop_map(|(card, offer)| Announcement { card, offer })
}

fn roster_messages() -> impl Strategy<Value = RosterMessage> {
    let held = (vec(any::<u64>().prop_map(Fingerprint), 0..9), vec(any::<u64>(), 1..5));
    prop_oneof![
        rosters().prop_map(RosterMessage::Entries),
        vec(cards(), 0..3).prop_map(RosterMessage::Cards),
        vec(any::<u64>(), 1..9).prop_map(RosterMessage::Buckets),
        held.prop_map(|(own, sums)| RosterMessage::Held(Held::new(&own, &sums))),
        any::<u64>().prop_map(RosterMessage::Total),
    ]
}

fn wants() -> impl Strategy<Value = Want> {
    let real = values().prop_filter("no bytes", |name| name.digest().length > 0);
    let range = real.prop_map(|name| {
        let length = name.digest().length.min(limits::TRANSFER_PIECE_BYTES.into());
        WantedRange { name, start: 0, length }
    });
    vec(range, 1..5).prop_map(|items| Want { items })
}

fn answers() -> impl Strategy<Value = Answer> {
    let proofs = vec(any::<[u8; 32]>(), 0..=limits::TRANSFER_PROOF_HASHES);
    let items = 0..limits::TRANSFER_WANTS as u32;
    let piece =
        (items, 1..=limits::TRANSFER_PIECE_BYTES, proofs).prop_map(|(item, length, proof)| {
            Answer::Piece { item, length, encoding: Encoding::Plain, proof }
        });
    prop_oneof![piece, (0..limits::TRANSFER_WANTS as u32).prop_map(|item| Answer::Missing { item })]
}

fn asks() -> impl Strategy<Value = Ask> {
    let origin = any::<([u8; 32], Option<u64>)>().prop_map(|(peer, bytes_per_s)| {
        forwarding::Role::Origin { avoid: [PeerId(peer)].into(), bytes_per_s }
    });
    let forwarder = any::<bool>().prop_map(|is_announced| forwarding::Role::Relay { is_announced });
    (wants(), prop_oneof![origin, forwarder]).prop_map(|(want, role)| Ask { want, role })
}

fn notices() -> impl Strategy<Value = Notice> {
    let referred = any::<(u32, [u8; 32], bool, Option<[u8; 32]>)>().prop_map(
        |(item, peer, is_announced, root)| Notice::Referred {
            item,
            referral: Referral { relay: PeerId(peer), is_announced },
            root,
        },
    );
    prop_oneof![referred, Just(Notice::Waiting)]
}

fn reach_messages() -> impl Strategy<Value = ReachMessage> {
    const ADDRESS: &str = "/ip4/10\\.0\\.0\\.[1-9]/tcp/[1-9]{1,4}";
    let sighting = (ADDRESS, any::<[bool; 2]>()).prop_map(|(address, [relays, is_hidden])| {
        ReachMessage::Sighting(Sighting { address, relays, is_hidden })
    });
    let check = (any::<[u8; 32]>(), vec(ADDRESS, 0..3))
        .prop_map(|(peer, addresses)| ReachMessage::Check { peer: PeerId(peer), addresses });
    let introduction = any::<([[u8; 32]; 3], [u8; 16])>().prop_map(|([from, to, proof], id)| {
        let (holder, inviter, ticket) = (PeerId(from), PeerId(to), TicketId(id));
        ReachMessage::Introduction(Introduction { holder, inviter, ticket, proof })
    });
    prop_oneof![sighting, check, introduction, any::<bool>().prop_map(ReachMessage::Answer)]
}

fn keeper_notes() -> impl Strategy<Value = KeeperRequest> {
    let status = (any::<u64>(), values()).prop_map(|(term, result)| {
        let vote = Vote { term, accepted: Some((term, result)), committed: None };
        KeeperNote::Status(Status { vote, role: Role::Leader }, ThunkCounts::default())
    });
    (values(), prop_oneof![status, Just(KeeperNote::Unknown)])
        .prop_map(|(id, note)| KeeperRequest::Note(SubmissionId(id), note))
}

fn keeper_requests() -> impl Strategy<Value = KeeperRequest> {
    let keepers = vec(any::<[u8; 32]>().prop_map(PeerId), 1..=limits::KEEPERS);
    let keep = (values(), any::<u64>(), keepers).prop_map(|(id, generation, keepers)| {
        let charter = Charter {
            owner: keepers[0],
            isolation: crate::thunk::Isolation::Sandbox,
            eligible: Some(keepers.iter().copied().collect()),
            lineup: crate::sched::failover::Lineup { generation, keepers },
        };
        KeeperRequest::Keep(SubmissionId(id), charter, limits::SUBMISSION_LIFE)
    });
    prop_oneof![keep, keeper_notes(), Just(KeeperRequest::Describe)]
}

fn keeper_replies() -> impl Strategy<Value = KeeperReply> {
    prop_oneof![
        any::<u64>().prop_map(KeeperReply::Working),
        ".{0,20}".prop_map(KeeperReply::Interrupted)
    ]
}

fn submissions() -> impl Strategy<Value = Submission> {
    let target = "[a-z]{1,9}".prop_map(|name| {
        let output =
            OutputRef { thunk: ThunkName::of(name.as_bytes()), tag: name.parse().unwrap() };
        (output, Destination::Placeholder(name))
    });
    ("[a-z ]{0,20}", any::<u64>(), vec(target, 0..4)).prop_map(|(title, submitted_us, targets)| {
        Submission {
            title,
            submitted_us,
            life: limits::SUBMISSION_LIFE,
            targets,
            continuation: Vec::new(),
        }
    })
}

fn endorsements() -> impl Strategy<Value = Endorsement> {
    (vec(any::<([u8; 32], u32, u32)>(), 0..4), vec("[a-z]{1,9}", 0..3)).prop_map(
        |(peers, tools)| Endorsement {
            proven: peers.iter().map(|it| (PeerId(it.0), (Cohort(it.1), it.2))).collect(),
            kinds: tools.iter().map(|it| crate::sched::estimate::Kind::new(it, None)).collect(),
            breaches: peers.iter().map(|it| (Cohort(it.2), it.1)).collect(),
        },
    )
}

fn trees() -> impl Strategy<Value = Tree> {
    let entry = prop_oneof![
        (values(), any::<bool>())
            .prop_map(|(name, executable)| TreeEntry::File { name, executable }),
        values().prop_map(TreeEntry::Directory),
        "[a-z/]{1,9}".prop_map(TreeEntry::Symlink),
    ];
    proptest::collection::btree_map("[a-z]{1,9}", entry, 0..5)
        .prop_map(|entries: BTreeMap<String, TreeEntry>| Tree::new(entries).unwrap())
}

fn encoded(message: impl Message) -> Vec<u8> {
    message.encode().unwrap()
}

/// A valid message of any kind.
fn messages() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        offers().prop_map(encoded),
        reports().prop_map(encoded),
        from_workers().prop_map(encoded),
        from_requesters().prop_map(encoded),
        wants().prop_map(encoded),
        answers().prop_map(encoded),
        asks().prop_map(encoded),
        notices().prop_map(encoded),
        reach_messages().prop_map(encoded),
        listeners().prop_map(encoded),
        dialers().prop_map(encoded),
        upkeep_requests().prop_map(encoded),
        upkeep_replies().prop_map(encoded),
        certificates().prop_map(encoded),
        revocations().prop_map(encoded),
        rosters().prop_map(encoded),
        roster_messages().prop_map(encoded),
        announcements().prop_map(encoded),
        requests().prop_map(encoded),
        responses().prop_map(encoded),
        Just(
            super::cache_tests::attestation(&crate::membership::fixtures::founder(), 9)
                .encode()
                .unwrap()
        ),
        keeper_requests().prop_map(encoded),
        keeper_replies().prop_map(encoded),
        submissions().prop_map(encoded),
        endorsements().prop_map(encoded),
        trees().prop_map(encoded),
        reductions().prop_map(encoded),
    ]
}

/// Returns the kinds that decode these bytes. Each must encode them again, byte for byte.
fn takers(bytes: &[u8]) -> Vec<&'static str> {
    let taken = KINDS.iter().filter_map(|(kind, _, again)| Some((*kind, again(bytes).ok()?)));
    let check = |(kind, again): (&'static str, Vec<u8>)| {
        assert_eq!(again, bytes, "{kind} decodes what it would not encode");
        kind
    };
    taken.map(check).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1024))]

    /// Includes bytes after a valid magic, which random bytes hardly have.
    #[test]
    fn arbitrary_bytes_are_refused_or_canonical(kind in 0..KINDS.len(), rest in vec(any::<u8>(), 0..400)) {
        takers(&rest);
        takers(&[KINDS[kind].1.as_slice(), &rest].concat());
    }

    #[test]
    fn a_valid_message_decodes_as_one_kind_only(message in messages()) {
        prop_assert_eq!(takers(&message).len(), 1);
    }
}

/// A hundred good messages, always the same.
fn samples() -> impl Iterator<Item = Vec<u8>> {
    let (mut runner, messages) = (TestRunner::deterministic(), messages());
    (0..100).map(move |_| messages.new_tree(&mut runner).unwrap().current())
}

#[test]
fn damaged_messages() {
    Fuzz::new("wire").with(samples()).run(|bytes| !takers(bytes).is_empty());
}

/// Messages longer than their format allows are refused before they are decoded.
#[test]
fn oversized_messages_are_refused_unread() {
    let mut bytes = vec![0; limits::THUNK_BYTES as usize + 9];
    for (kind, magic, again) in KINDS {
        bytes[..8].copy_from_slice(magic);
        assert!(matches!(again(&bytes), Err(CodecError::TooLong { .. })), "{kind}");
    }
}
