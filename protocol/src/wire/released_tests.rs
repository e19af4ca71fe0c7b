//! The bytes of every message, and of everything that is signed or stored.
//!
//! Each sample has another value in each field, so that exchanged fields change its bytes. A message changes only with the
//! version of admission. What is signed, stored or named by its content never changes.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;

use super::activity::{Claim, Contribution, Report};
use super::admission::*;
use super::cache::{CacheRequest, CacheResponse};
use super::card::*;
use super::claim::*;
use super::copies::{self, Attestation, Room, RunMark};
use super::forwarding::{self, Ask, Notice, Referral};
use super::offer::*;
use super::outboard;
use super::reach::*;
use super::records::*;
use super::reputation::Endorsement;
use super::roster::*;
use super::submission::*;
use super::transfer::*;
use super::upkeep::*;
use crate::codec::Message;
use crate::disclosure::Readers;
use crate::name::{Digest, OutputRef, ThunkName, ValueName};
use crate::overlay::differences::{Fingerprint, Held};
use crate::peer::PeerId;
use crate::sched::estimate::Kind;
use crate::sched::failover::{Lineup, Role, Status, Steadiness, Vote};
use crate::sched::force::FailureClass;
use crate::thunk::{
    DeviceCounts, Devices, Function, Input, InputMode, Isolation, Limits, Output, OutputObject,
    Platform, Reduction, Source, Thunk, ThunkSpec, Usage,
};
use crate::time::{Span, Time};
use crate::tree::{Tree, TreeEntry};

const MESH: MeshId = MeshId([0xa0; 32]);
const SIGNATURE: Signature = [[0xb0; 32], [0xb1; 32]];
const ADDRESS: &str = "/ip4/192.0.2.7/tcp/6374";

/// The bytes of the samples, by name.
#[derive(Default)]
struct Samples(BTreeMap<String, String>);

impl Samples {
    fn bytes(&mut self, name: &str, bytes: &[u8]) {
        assert_eq!(self.0.insert(name.to_owned(), HEXLOWER.encode(bytes)), None, "{name}");
    }

    /// Adds messages under the names `KIND.0`, `KIND.1` and so on.
    fn add<M: Message + PartialEq>(&mut self, kind: &str, all: impl IntoIterator<Item = M>) {
        for (number, message) in all.into_iter().enumerate() {
            let bytes = message.encode().unwrap();
            assert!(M::decode(&bytes).unwrap() == message, "{kind}.{number}");
            self.bytes(&format!("{kind}.{number}"), &bytes);
        }
    }
}

fn digest(byte: u8) -> Digest {
    Digest { sha256: [byte; 32], length: 1000 + u64::from(byte) }
}

fn value(byte: u8) -> ValueName {
    ValueName(digest(byte))
}

fn peer(byte: u8) -> PeerId {
    PeerId([byte; 32])
}

fn output() -> OutputRef {
    OutputRef { thunk: ThunkName(digest(9)), tag: "out".parse().unwrap() }
}

fn devices() -> Devices {
    [("example.org/gpu@1".to_owned(), 2)].into()
}

fn grant(byte: u8, roles: Roles) -> SignedGrant {
    let (peer, name) = (peer(byte), "desk".to_owned());
    let grant =
        Grant { mesh: MESH, peer, roles, name, issued_s: 1000, expires_s: 2000, ticket: None };
    SignedGrant { grant, signature: SIGNATURE }
}

fn certificate(roles: Roles) -> Certificate {
    Certificate { member: grant(1, roles), admin: Some(grant(2, Roles::ADMIN)) }
}

fn revocation() -> Revocation {
    let admin = Some(grant(2, Roles::ADMIN));
    Revocation { mesh: MESH, peer: peer(3), at_s: 1500, admin, signature: SIGNATURE }
}

fn reduction() -> Reduction {
    let outputs = [
        ("file", OutputObject::File { name: value(1), executable: true }),
        ("tree", OutputObject::Tree(value(2))),
        ("thunk", OutputObject::Thunk(ThunkName(digest(3)))),
    ];
    let (wall_time, cpu_time) = (Span::from_us(7), Span::from_us(8));
    Reduction {
        thunk: ThunkName(digest(4)),
        outputs: outputs.map(|(tag, object)| (tag.parse().unwrap(), object)).into(),
        stdout: value(5),
        stderr: value(6),
        usage: Usage { wall_time, cpu_time, memory_peak_bytes: 9 },
        executor: "lab".to_owned(),
        finished_at_s: 10,
    }
}

fn admission(samples: &mut Samples) {
    use Refusal::*;
    let boxed = |roles| Box::new(certificate(roles));
    let challenge = FromListener::Challenge { nonce: [1; 32], proof: [2; 32] };
    let (certificate, granted) = (boxed(Roles::MEMBER), Some(boxed(Roles::WORKER)));
    samples.add("listener", [challenge, FromListener::Welcome { certificate, granted }]);
    let refusals = [NotYet, Expired, Revoked, TicketUsedUp, TicketExpired, NotGranted];
    samples.add("refusal", refusals.map(FromListener::Refused));

    let secret = Secret([3; 32]);
    let redeem = FromDialer::Ticket {
        id: secret.id(),
        proof: secret.prove(MESH, &[4; 32], peer(5), peer(6)),
        name: "lab".to_owned(),
        lifetime: Some(Span::from_s(7)),
    };
    samples.add("dialer", [FromDialer::Certificate(boxed(Roles::SUBMITTER)), redeem]);
    samples.add("certificate", [*boxed(Roles::ADMIN)]);
    samples.add("revocation", [revocation()]);
    samples.bytes("preamble", &preamble(MESH, [8; 8]));
    samples.bytes("listener-proof", listener_proof(MESH, &[1; 32], peer(2), peer(3)).as_bytes());
    samples.bytes("signed.grant", &grant(1, Roles::MEMBER).grant.signed_bytes().unwrap());
    samples.bytes("signed.revocation", &revocation().signed_bytes().unwrap());

    let (issuer, addresses, roles) = (peer(1), vec![ADDRESS.to_owned()], Roles::WORKER);
    let ticket = Ticket { mesh: MESH, issuer, addresses, secret, roles, uses: 4, expires_s: 5 };
    assert_eq!(ticket.to_string().parse().as_ref(), Ok(&ticket));
    samples.0.insert("ticket".to_owned(), ticket.to_string());
}

fn rosters(samples: &mut Samples) {
    let farewell = Farewell { mesh: MESH, peer: peer(4), at_s: 1600, signature: SIGNATURE };
    samples.bytes("signed.farewell", &farewell.signed_bytes().unwrap());
    let (certificate, addresses) = (certificate(Roles::MEMBER), vec![ADDRESS.to_owned()]);
    let (version, isolation) = ("0.1.0".to_owned(), Isolation::Container);
    let profile = Profile { version, isolation, devices: devices() };
    let full = Roster {
        members: vec![RosterMember { certificate, addresses, seen_s: 1700 }],
        revocations: vec![revocation()],
        farewells: vec![farewell],
        note: Some(RosterNote::Introduction(profile, Some(b"offer".to_vec()))),
    };
    let note = Some(RosterNote::Dismissal);
    let dismissal = Roster { members: vec![], revocations: vec![], farewells: vec![], note };
    samples.add("roster", [full, dismissal]);
}

fn leasing(samples: &mut Samples) {
    let (platform, devices) = (Platform::Aarch64Linux, DeviceCounts::of(&devices()));
    let (isolation, memory_mib_log2) = (Isolation::Bare, Some(3));
    let class = ResourceClass { platform, cores: 2, memory_mib_log2, isolation, devices };
    let ready = [(class, 4), (ResourceClass::for_platform(Platform::X86_64Linux), 5)].into();
    samples.add("offer", [Offer { number: 6, ready, trees: [value(7)].into() }]);

    let window = Window { slots: 1, prefetch: 2 };
    let leases = || BTreeSet::from([LeaseId(3), LeaseId(300)]);
    let objects = || vec![InlineObject { name: ValueName::of(b"x"), bytes: b"x".to_vec() }];
    let capabilities = Capabilities { devices, ..Capabilities::new(platform, 4, 5) };
    let worker = [
        FromWorker::Open(Open { capabilities, window, holds: [value(6)].into() }),
        FromWorker::Window(window),
        FromWorker::Started(LeaseId(7)),
        FromWorker::Heartbeat(leases()),
        FromWorker::HandBack(leases()),
    ];
    samples.add("worker", worker);

    let [fetched, started, ended] = [2, 3, 4].map(Span::from_us);
    let timeline = Timeline { arrived: Time::from_us(1), fetched, started, ended };
    let signed = SignedReduction { reduction: reduction(), signature: SIGNATURE, remembered: true };
    let failures = {
        use FailureClass::*;
        [Program, Machine, DiskFull, NeedsSandbox]
    };
    let failures = failures.map(|class| Err(LeaseFailure { class, reason: "why".to_owned() }));
    let receipt = |end| Box::new(Receipt { lease: LeaseId(5), end, objects: objects(), timeline });
    let receipts = [Ok(signed)].into_iter().chain(failures).map(receipt);
    samples.add("receipt", receipts.map(FromWorker::Receipt));

    let lease = Lease {
        lease: LeaseId(1),
        thunk: ThunkName::of(b"thunk"),
        bytes: Some(b"thunk".to_vec()),
        sources: vec![peer(2)],
        objects: objects(),
        rerun: true,
    };
    let requester = [
        FromRequester::Lease(lease),
        FromRequester::Cancel(leases()),
        FromRequester::Alive,
        FromRequester::Dry,
        FromRequester::Refuse(4),
    ];
    samples.add("requester", requester);
}

fn transfer(samples: &mut Samples) {
    let range = WantedRange { name: value(1), start: 0, length: digest(1).length };
    samples.add("want", [Want { items: vec![range] }]);
    let piece = |encoding| Answer::Piece { item: 1, length: 900, encoding, proof: vec![[2; 32]] };
    let missing = Answer::Missing { item: 3 };
    samples.add("answer", [piece(Encoding::Plain), piece(Encoding::Zstd(4)), missing]);
    samples.bytes("piece-hash", &outboard::piece(0, b"piece"));
}

fn jobs(samples: &mut Samples) {
    let destinations = [
        Destination::Name,
        Destination::Placeholder("/p/a.o".to_owned()),
        Destination::Path { path: "/p/b".to_owned(), required: true },
        Destination::Nowhere,
    ];
    let submission = Submission {
        title: "title".to_owned(),
        submitted_us: 1,
        life: Span::from_s(2),
        targets: destinations.map(|destination| (output(), destination)).into(),
        continuation: b"more".to_vec(),
    };
    samples.add("submission", [submission]);
    let vote = Vote { term: 4, accepted: Some((3, value(1))), committed: Some(value(2)) };
    let counts = ThunkCounts { finished: 5, left: 6 };
    let status = |role| KeeperNote::Status(Status { vote, role }, counts);
    let notes = [
        status(Role::Leader),
        status(Role::Follower),
        status(Role::Candidate),
        KeeperNote::Finished(ThunkName(digest(7))),
        KeeperNote::Unknown,
    ];
    samples.add("keeper", notes.map(|note| KeeperRequest::Note(SubmissionId(value(8)), note)));
}

fn thunk(limits: Limits) -> Thunk {
    let path = |text: &str| text.parse().unwrap();
    let input = |source, mode| Input { source, mode };
    let function = Function {
        executable: path("/bin/t"),
        arguments: vec!["t".to_owned(), "-x".to_owned()],
        environment: [("K".to_owned(), "v".to_owned())].into(),
        working_directory: path("/w"),
    };
    let inputs = [
        (path("/bin/t"), input(Source::Value(value(1)), InputMode::Executable)),
        (path("/in"), input(Source::Output(output()), InputMode::File)),
        (path("/usr"), input(Source::Value(value(2)), InputMode::Tree)),
    ];
    let out = Output { path: path("/w/out"), required: false, dynamic: true };
    let spec = ThunkSpec {
        function,
        inputs: inputs.into(),
        symlinks: [(path("/lib"), "usr/lib".to_owned())].into(),
        directories: [path("/empty")].into(),
        outputs: [("out".parse().unwrap(), out)].into(),
        stdin: Some(Source::Value(value(3))),
        limits,
    };
    spec.try_into().unwrap()
}

fn objects(samples: &mut Samples) {
    samples.add("reduction", [reduction()]);
    let entries = [
        ("directory", TreeEntry::Directory(value(1))),
        ("file", TreeEntry::File { name: value(2), executable: true }),
        ("link", TreeEntry::Symlink("file".to_owned())),
    ];
    let entries = BTreeMap::from(entries.map(|(name, entry)| (name.to_owned(), entry)));
    let with_modes = Tree::with_modes(entries.clone(), [("file".to_owned(), 0o755)].into());
    samples.add("tree", [Tree::new(entries).unwrap(), with_modes.unwrap()]);
    let (memory_bytes, platform) = (Some(1 << 30), Platform::X86_64Linux);
    let plain =
        || Limits { timeout_ms: 4000, memory_bytes, cpus: 5, ..Limits::for_platform(platform) };
    let limits = [
        plain(),
        Limits { platform: Platform::Aarch64Linux, ..plain() },
        Limits { isolation: Isolation::Container, devices: devices(), ..plain() },
        Limits { only_outputs: true, ..plain() },
    ];
    samples.add("thunk", limits.map(thunk));
}

fn cards(samples: &mut Samples) {
    use RosterMessage::*;
    let (version, isolation) = ("0.2.0".to_owned(), Isolation::Container);
    let profile = Some(Profile { version, isolation, devices: devices() });
    let face =
        CardFace { number: 3, addresses: vec![ADDRESS.to_owned()], profile, signature: SIGNATURE };
    samples.bytes("signed.card", &face.signed_bytes(MESH, peer(1)).unwrap());
    let card = Card { certificate: certificate(Roles::VOLUNTEER), face, seen_s: 4 };
    let print = Fingerprint::of_card(&card.certificate, &[[5; 32], [6; 32]]);
    samples
        .add("announcement", [Announcement { card: card.clone(), offer: Some(b"offer".to_vec()) }]);
    let conviction = Conviction {
        peer: peer(5),
        judge: certificate(Roles::MEMBER),
        at_s: 6,
        signature: SIGNATURE,
    };
    samples.bytes("signed.verdict", &conviction.signed_bytes().unwrap());
    let messages = [
        Entries(Roster { members: vec![], revocations: vec![], farewells: vec![], note: None }),
        Cards(vec![card]),
        Total(7),
        Pull,
        Buckets(vec![8, 9]),
        Held(self::Held { differs: vec![true, false], prints: [print].into() }),
        Release,
        Agreed,
        Convictions(vec![conviction]),
    ];
    samples.add("roster-message", messages);
}

fn upkeep(samples: &mut Samples) {
    use Declined::*;
    let greeting = || Greeting { instance: 1, now_s: 2 };
    let (current, origin) = (certificate(Roles::MEMBER), certificate(Roles::WORKER));
    let renewed = UpkeepReply::Renewed(Box::new(current.clone()));
    let renew =
        UpkeepRequest::Renew(Box::new(RenewalRequest { certificate: current, origin, now_s: 3 }));
    samples.add("upkeep-request", [UpkeepRequest::Greet(greeting()), UpkeepRequest::Cloned, renew]);
    samples.add("upkeep-reply", [UpkeepReply::Greeting(greeting()), renewed]);
    let reasons = [Clock, NotAdmin, Invalid, Revoked, NotDue, NoLonger, NotSaved];
    samples.add("declined", reasons.map(UpkeepReply::Declined));
}

fn reach(samples: &mut Samples) {
    let sighting = Sighting { address: ADDRESS.to_owned(), relays: true, is_hidden: false };
    let ticket = Secret([3; 32]).id();
    let introduction = Introduction { holder: peer(1), inviter: peer(2), ticket, proof: [4; 32] };
    let messages = [
        ReachMessage::Sighting(sighting),
        ReachMessage::Check { peer: peer(5), addresses: vec![ADDRESS.to_owned()] },
        ReachMessage::Introduction(introduction),
        ReachMessage::Answer(true),
    ];
    samples.add("reach", messages);
}

fn forwarders(samples: &mut Samples) {
    let ask = |role| Ask { want: Want { items: vec![WantedRange::whole(value(1))] }, role };
    let origin = forwarding::Role::Origin { avoid: [peer(2)].into(), bytes_per_s: Some(3) };
    samples.add("ask", [origin, forwarding::Role::Relay { is_announced: true }].map(ask));
    let referral = Referral { relay: peer(4), is_announced: true };
    let referred = Notice::Referred { item: 5, referral, root: Some([6; 32]) };
    samples.add("notice", [referred, Notice::Waiting]);
    samples.add("kept", [FromWorker::Kept(LeaseId(7), [(value(8), true)].into())]);
    let places = [(peer(1), [value(2)].into())].into();
    let terms = Terms { lease: LeaseId(3), keep_above: Some(4), places };
    samples.add("terms", [FromRequester::Terms(terms)]);
}

fn activity(samples: &mut Samples) {
    let [given, given_daily, used] = [10, 11, 12].map(Span::from_us);
    let report = Report {
        slots: 1,
        rest: Some("why".to_owned()),
        busy: [(peer(2), 3)].into(),
        workers: [(peer(4), Claim { slots: 5, cores: 6 })].into(),
        waiting: 7,
        received_per_s: 8,
        sent_per_s: 9,
        credit: Contribution { given, given_daily, used },
    };
    samples.add("report", [report]);
}

fn result_copies(samples: &mut Samples) {
    let attestation = Attestation {
        builder: certificate(Roles::MEMBER),
        reduction: reduction(),
        readers: Readers { allowed: Some(vec!["a".to_owned()]), denied: vec!["b".to_owned()] },
        bytes: 11,
        made_s: 12,
        signature: SIGNATURE,
    };
    samples.bytes("signed.attestation", &attestation.signed_bytes().unwrap());
    samples.add("attestation", [attestation.clone()]);
    let steadiness = Steadiness { sleeps: true, uptime: Span::from_us(3) };
    let greeting = |room| copies::Greeting {
        terms: copies::Terms { room, steadiness },
        withdrawn: vec![(RunMark::of(&reduction()).unwrap(), 4)],
    };
    let requests = [
        CacheRequest::Greet(greeting(Room::None)),
        CacheRequest::Greet(greeting(Room::Share)),
        CacheRequest::Check(vec![attestation.id()]),
        CacheRequest::Offer(vec![attestation.clone()], true),
        CacheRequest::Ask([RecordKey::Provider(digest(5))].into()),
        CacheRequest::Provide(vec![RecordKey::Reduction(ThunkName(digest(6))).marker()]),
        CacheRequest::Summarize,
        CacheRequest::Have(vec![attestation.id().brief()]),
        CacheRequest::Use,
    ];
    samples.add("cache-request", requests);
    let responses = [
        CacheResponse::Greeting(greeting(Room::All)),
        CacheResponse::Kept(vec![true, false]),
        CacheResponse::Later,
        CacheResponse::Found {
            results: vec![attestation],
            providers: vec![(RecordKey::Provider(digest(7)), peer(8))],
        },
        CacheResponse::Provided(9),
    ];
    samples.add("cache-response", responses);
}

fn keepers(samples: &mut Samples) {
    let (id, isolation) = (SubmissionId(value(1)), Isolation::Mapped);
    let lineup = Lineup { generation: 2, keepers: vec![peer(3)] };
    let charter = Charter {
        owner: peer(4),
        isolation,
        eligible: Some([peer(5)].into()),
        lineup: lineup.clone(),
    };
    samples.add("charter", [charter.clone()]);
    let status =
        Status { vote: Vote { term: 6, accepted: None, committed: None }, role: Role::Leader };
    let counts = ThunkCounts { finished: 7, left: 8 };
    let requests = [
        KeeperRequest::Describe,
        KeeperRequest::Copy(id, isolation),
        KeeperRequest::Keep(id, charter, Span::from_us(9)),
        KeeperRequest::News(id, KeeperNews { lineup, status, counts }),
    ];
    samples.add("keeper-request", requests);
    let replies = [
        KeeperReply::Steadiness(Steadiness { sleeps: true, uptime: Span::from_us(2) }),
        KeeperReply::Working(3),
        KeeperReply::Done,
        KeeperReply::Interrupted("how".to_owned()),
        KeeperReply::Refused("why".to_owned()),
    ];
    samples.add("keeper-reply", replies);
}

fn progress_and_reputation(samples: &mut Samples) {
    let orphans = [(ThunkHint::of(ThunkName(digest(3))), Span::from_us(4))].into();
    let progress = Progress { reserve: 1, starved: [LeaseId(2)].into(), orphans };
    samples.add("progress", [FromWorker::Progress(progress)]);
    samples.add("pacing", [FromRequester::Report { resumes: true }, FromRequester::Crowded(5)]);
    let endorsement = Endorsement {
        proven: [(peer(1), (Cohort(2), 3))].into(),
        kinds: [Kind::new("cc", None)].into(),
        breaches: [(Cohort(4), 5)].into(),
    };
    samples.add("testimony", [endorsement]);
}

#[test]
fn messages_have_the_bytes_of_the_release() {
    let mut samples = Samples::default();
    for add in [
        admission,
        rosters,
        leasing,
        transfer,
        jobs,
        objects,
        cards,
        upkeep,
        reach,
        forwarders,
        activity,
        result_copies,
        keepers,
        progress_and_reputation,
    ] {
        add(&mut samples);
    }
    for line in include_str!("released.txt").lines() {
        let (name, released) = line.split_once(' ').unwrap();
        assert_eq!(samples.0.remove(name).as_deref(), Some(released), "{name}");
    }
    let new = Vec::from_iter(samples.0.iter().map(|(name, bytes)| format!("{name} {bytes}")));
    assert!(new.is_empty(), "add these lines to released.txt:\n{}\n", new.join("\n"));
}
