//! Tests that all messages on the socket have the same bytes as when their version was introduced.
//!
//! If they fail, a message has changed: raise [`VERSION`], let insta write the bytes of the new
//! version (`INSTA_UPDATE=always`), and remove those of the old one.

use std::fmt::Write as _;

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::failover::{Group, Vote};
use mesh_protocol::sched::force::FailureClass;
use mesh_protocol::sched::kept_outputs::OutputPolicy;
use mesh_protocol::sched::level::Level;
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_protocol::sched::sharing::Rest;
use mesh_protocol::sched::sharing::SharingLimit;
use mesh_protocol::thunk::{Isolation, OutputObject, Usage};
use mesh_protocol::time::Time;
use mesh_protocol::wire::admission::Refusal;
use mesh_protocol::wire::claim::Timeline;
use mesh_protocol::wire::roster::Profile;
use mesh_protocol::wire::submission::ThunkCounts;
use mesh_sandbox::{Excess, Exit, Outcome};
use mesh_store::privacy::Cleared;
use mesh_tests::Fuzz;

use super::session::{TO_BUILD, TO_NODE, ToBuild, ToNode};
use super::*;
use crate::leasing::{LeaseTimes, LeaseUpdate};
use crate::submissions::SavedSubmission;

const PEER: PeerId = PeerId([7; 32]);
const TICKET: TicketId = TicketId([8; 16]);

fn thunk() -> ThunkName {
    ThunkName::of(b"a thunk")
}

fn value() -> ValueName {
    ValueName::of(b"a value")
}

fn outputs() -> std::collections::BTreeMap<mesh_protocol::name::Tag, OutputObject> {
    let objects = [
        OutputObject::File { name: value(), executable: true },
        OutputObject::Tree(value()),
        OutputObject::Thunk(thunk()),
    ];
    let tags = ["file", "tree", "thunk"].map(|tag| tag.parse().unwrap());
    tags.into_iter().zip(objects).collect()
}

fn usage() -> Usage {
    Usage { wall_time: Span::from_us(1), cpu_time: Span::from_us(2), memory_peak_bytes: 3 }
}

fn requests() -> Vec<Request> {
    vec![
        Request::Peers,
        Request::Invite { roles: Roles::MEMBER, uses: 2, life_s: 3 },
        Request::Revoke(PEER),
        Request::Tickets,
        Request::Withdraw(TICKET),
        Request::Forget(PEER),
        Request::Status,
        Request::Pause(Span::MAX),
        Request::Find(RecordKey::Reduction(thunk())),
        Request::Find(RecordKey::Provider(value().digest())),
        Request::FindStep(Cleared::received(thunk()), Box::default()),
        Request::Bring(RecordKey::Provider(value().digest())),
        Request::Stored(vec![Cleared::received(value().digest())]),
        Request::Build(Box::default()),
        Request::Stop,
        Request::Submit(Cleared::received(SubmissionId(value()))),
        Request::Submissions,
        Request::RemoveSubmission(SubmissionId(value())),
        Request::Dismiss(PEER),
        Request::Answer(ThunkName::of(b"thunk")),
        Request::CacheUse,
        Request::Width(Box::new(Audience {
            builders: Some(vec!["ci".into()]),
            ..Audience::default()
        })),
        Request::Details,
        Request::FindResults(Cleared::received(thunk()), Readers::default()),
        Request::FetchFrom(vec![PEER], vec![value().digest()]),
        Request::Credit,
        Request::Watch,
        Request::Uploads(SubmissionId(value())),
        Request::ShareResults(Cleared::received(thunk()), Readers::default()),
        Request::WithdrawResults(vec![]),
        Request::HandOver(Span::from_us(1)),
        Request::WithdrawOtherResults(Cleared::received(thunk())),
    ]
}

fn replies() -> Vec<Reply> {
    vec![
        Reply::Peers(peers()),
        Reply::Status(Box::new(status())),
        Reply::Whereabouts(locations()),
        Reply::Ticket("ticket".to_owned()),
        Reply::Tickets(vec![TicketInfo {
            ticket: TICKET,
            roles: Roles::WORKER,
            uses_left: 1,
            expires_s: 2,
            redeemed: vec!["lab".to_owned()],
        }]),
        Reply::Done,
        Reply::Failed("reason".to_owned()),
        Reply::Full("reason".to_owned()),
        Reply::Submitted(vec!["reason".to_owned()]),
        Reply::Submissions(vec![submission()]),
        Reply::Width(64),
        Reply::Details(Box::new(Details {
            membership: MembershipDetails { reach: Some(Default::default()), ..Default::default() },
            ..Details::default()
        })),
        Reply::Credit(Ledger::default()),
        Reply::CacheUse(CacheUse::default()),
        Reply::Uploads(vec![]),
        Reply::HandedOver(CopyCounts::default()),
        Reply::Redeemed(Ok(true)),
        Reply::Results(vec![SharedResult {
            builder: PEER,
            name: "lab".to_owned(),
            ticket: Some(mesh_protocol::wire::admission::Cohort(1)),
            object: value().digest(),
            holders: vec![PEER],
        }]),
    ]
}

fn submission() -> SubmissionInfo {
    let saved = SavedSubmission {
        id: SubmissionId(value()),
        title: "title".to_owned(),
        submitted_us: 1,
        expires_s: 2,
        group: Group::choose(PEER, &[]),
        vote: Vote { term: 3, accepted: Some((4, value())), committed: Some(value()) },
    };
    let counts = ThunkCounts { finished: 5, left: 6 };
    SubmissionInfo {
        saved,
        leader: Some(PEER),
        is_lost: false,
        counts,
        problem: Some("reason".to_owned()),
    }
}

const BACKLOG: Backlog = Backlog { thunks: 1, run_time: Span::from_us(2), slots: 3 };

fn profile() -> Profile {
    let devices = [("a/gpu@1".to_owned(), 2)].into();
    Profile { version: "0.1.0".to_owned(), isolation: Isolation::Container, devices }
}

fn peers() -> Peers {
    let member = MemberInfo {
        peer: PEER,
        name: "lab".to_owned(),
        roles: Roles::WORKER,
        addresses: vec!["/ip4/10.0.0.1".to_owned()],
        is_connected: true,
        round_trip: Some(Span::from_us(1)),
        met_s: 2,
        seen_s: 3,
        is_ephemeral: true,
        profile: Some(profile()),
        incompatibility: Some(Refusal::Newer),
    };
    Peers {
        mesh: MeshId([1; 32]),
        own: PEER,
        name: "desk".to_owned(),
        listening: vec!["/ip4/10.0.0.2".to_owned()],
        members: vec![member],
    }
}

fn status() -> NodeStatus {
    let peer = PeerStatus {
        peer: Some(PEER),
        name: Some("lab".to_owned()),
        works: Some((1, 2)),
        slots: 2,
        served: Some((3, 4)),
        succeeded: 5,
        failed: 6,
        busy: Span::from_us(7),
        speed_permille: 8,
        received_bytes: 9,
        sent_bytes: 10,
        sent_wire_bytes: 11,
        suspicion: Some("it lied".to_owned()),
    };
    let rest = Rest { reason: SharingLimit::InUse, detail: None, until_s: Some(1), freezes: true };
    NodeStatus {
        rest: Some(rest),
        waiting: 18,
        own_runs: [RunCounts { succeeded: 19, failed: 20 }; 2],
        claims: (21, 22),
        served: Default::default(),
        traffic: [23, 24, 25],
        own: PEER,
        name: "desk".to_owned(),
        metrics: Some(([127, 0, 0, 1], 1).into()),
        slots: 1,
        given: 2,
        held: Some(SharingLimit::InUse),
        revoked: Some(RevokedBy::Word(PEER)),
        own_cores: 3,
        others_cores: 4,
        policies: PolicyNames::default(),
        builds: 5,
        leases: 6,
        wanted: 7,
        backlog: BACKLOG,
        profile: profile(),
        counts: LeaseCounts {
            leased: 8,
            speculated: 9,
            moved: 10,
            put_back: 11,
            wasted: Span::from_us(12),
        },
        recalls_waiting: 13,
        recalls_dropped: 14,
        records: RecordCounts { published: 15, refused: 16, kept: 17 },
        peers: vec![peer],
    }
}

fn locations() -> ObjectLocations {
    let reduction = Reduction {
        thunk: thunk(),
        outputs: outputs(),
        stdout: value(),
        stderr: value(),
        usage: usage(),
        executor: "local".to_owned(),
        finished_at_s: 4,
    };
    ObjectLocations {
        is_here: true,
        providers: vec![(PEER, "lab".to_owned())],
        reduction: Some((Box::new(reduction), PEER)),
    }
}

fn to_node() -> Vec<ToNode> {
    let level = Level { thunks: 2, run_time: Span::from_us(3) };
    vec![
        ToNode::Ready {
            run: 1,
            name: Cleared::received(thunk()),
            thunk: b"a thunk".to_vec(),
            level,
        },
        ToNode::Levels(vec![(1, level)]),
        ToNode::Stop(3),
        ToNode::Slots(4),
        ToNode::LookUp(Cleared::received(thunk())),
        ToNode::Prefer(PEER),
        ToNode::Backlog(BACKLOG),
        ToNode::Outputs(OutputPolicy::Keep),
        ToNode::Bring(vec![value()]),
        ToNode::Share(Cleared::received(thunk())),
        ToNode::LookUpEither(Cleared::received(thunk()), thunk()),
    ]
}

fn to_build() -> Vec<ToBuild> {
    let excesses = [Excess::Bytes { bytes: 2, bytes_max: 1 }, Excess::Files { files_max: 1 }];
    let ends = [Exit::Code(1), Exit::Signal(2), Exit::TimedOut, Exit::OutOfMemory];
    let exits = ends.into_iter().chain(excesses.map(Exit::TooLarge));
    let outcome = |exit| Outcome {
        exit,
        outputs: outputs(),
        missing: vec!["log".parse().unwrap()],
        stdout: value(),
        stderr: value(),
        usage: usage(),
    };
    let (thunk, at) = (thunk(), Some(PEER));
    let [arrived, granted, received, settled] = [1, 5, 6, 7].map(Time::from_us);
    let [fetched, started, ended] = [2, 3, 4].map(Span::from_us);
    let timeline = Timeline { arrived, fetched, started, ended };
    let trip = LeaseTimes { granted, received, settled, timeline };
    let updates = [
        LeaseUpdate::Ran { thunk, at: None, busy: Span::from_us(1), trip: None },
        LeaseUpdate::Ran { thunk, at, busy: Span::from_us(1), trip: Some(trip) },
        LeaseUpdate::PutBack { thunk, at, reason: "reason".to_owned() },
        LeaseUpdate::Speculated(thunk),
        LeaseUpdate::Wasted(thunk, Span::from_us(2)),
        LeaseUpdate::Checked(thunk),
        LeaseUpdate::Leased(thunk, PEER),
    ];
    let failures = [FailureClass::Program, FailureClass::Machine];
    let failures = failures.map(|class| ToBuild::Ended(1, Err((class, "reason".to_owned()))));
    let tried = exits.map(|exit| ToBuild::Tried(thunk, Ok(outcome(exit))));
    let mut all = vec![
        ToBuild::Started(thunk, at),
        ToBuild::Tried(thunk, Err("reason".to_owned())),
        ToBuild::Ended(2, Ok(outputs())),
        ToBuild::Load(1, 2),
        ToBuild::Learned(thunk, outputs(), at),
        ToBuild::Kept([(value(), true)].into()),
        ToBuild::Arrived(vec![value()]),
        ToBuild::Lost(vec![value()]),
        ToBuild::LookedUp(thunk),
    ];
    all.extend(tried.into_iter().chain(failures).chain(updates.map(ToBuild::Update)));
    all
}

fn list<T: Serialize>(format: Format, messages: impl IntoIterator<Item = T>) -> String {
    let mut lines = format!("{}\n", format.magic.escape_ascii());
    for message in messages {
        for byte in codec::encode(format, &message).unwrap().split_off(format.magic.len()) {
            let _ = write!(lines, "{byte:02x}");
        }
        lines.push('\n');
    }
    lines
}

#[test]
fn messages_have_the_bytes_of_their_version() {
    let all = [
        list(REQUEST, requests()),
        list(REPLY, replies()),
        list(TO_NODE, to_node()),
        list(TO_BUILD, to_build()),
    ];
    insta::assert_snapshot!(format!("version_{VERSION}"), all.concat());
}

/// Decodes a message of one kind and encodes it again.
fn again<T: Serialize + DeserializeOwned>(format: Format, bytes: &[u8]) -> Option<Vec<u8>> {
    codec::encode(format, &parse::<T>(format, bytes).ok()?).ok()
}

/// Decodes damaged messages of both ends, for requests and for builds.
#[test]
fn damaged_messages() {
    fn all<T: Serialize>(format: Format, messages: Vec<T>) -> impl Iterator<Item = Vec<u8>> {
        messages.into_iter().map(move |message| codec::encode(format, &message).unwrap())
    }
    let messages = all(REQUEST, requests()).chain(all(REPLY, replies()));
    let messages = messages.chain(all(TO_NODE, to_node())).chain(all(TO_BUILD, to_build()));
    Fuzz::new("socket").with(messages).run(|bytes| {
        let read = [
            again::<Request>(REQUEST, bytes),
            again::<Reply>(REPLY, bytes),
            again::<ToNode>(TO_NODE, bytes),
            again::<ToBuild>(TO_BUILD, bytes),
        ];
        let mut read = read.into_iter().flatten();
        read.next().is_some_and(|written| {
            assert_eq!(written, bytes);
            assert!(read.next().is_none(), "a message is of one kind");
            true
        })
    });
}

#[test]
fn the_longest_list_of_names_fits_into_a_request() {
    let longest = mesh_protocol::name::Digest { sha256: [255; 32], length: u64::MAX };
    let request = Request::Stored(vec![Cleared::received(longest); limits::STORED_NAMES]);
    assert_eq!(
        parse::<Request>(REQUEST, &codec::encode(REQUEST, &request).unwrap()).unwrap(),
        request
    );
}

/// Answers one request with these bytes, if any.
fn node_that_answers(home: &Path, answer: Option<Vec<u8>>) -> std::thread::JoinHandle<()> {
    let listener = std::os::unix::net::UnixListener::bind(socket(home)).unwrap();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        let asked = (&stream).take(u32::from_le_bytes(length).into());
        io::copy(&mut { asked }, &mut io::sink()).unwrap();
        stream.write_all(&answer.unwrap_or_default()).unwrap();
    })
}

#[test]
fn a_node_of_another_version_is_recognised_by_its_answer_or_silence() {
    let other = Format { magic: *b"\x89MREPLY\x01", ..REPLY };
    let home = tempfile::tempdir().unwrap();
    let node = node_that_answers(home.path(), Some(frame(other, &Reply::Done).unwrap()));
    std::assert_matches!(ask(home.path(), &Request::Status), Err(AskError::Version));
    node.join().unwrap();
    std::fs::remove_file(socket(home.path())).unwrap();
    let node = node_that_answers(home.path(), None);
    std::assert_matches!(ask(home.path(), &Request::Status), Err(AskError::Silent));
    node.join().unwrap();
    // A child that another test starts may also have the listener until it executes its program. A
    // request then ends without an answer.
    let is_gone = || matches!(ask(home.path(), &Request::Status), Ok(None));
    assert!((0..1_000).any(|_| is_gone()), "the node is gone");
}
