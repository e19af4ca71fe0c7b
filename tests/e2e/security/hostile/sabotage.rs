//! Builds with one honest worker and others that try to spoil them.

use libp2p::futures::future::join_all;
use mesh_tests::{Project, TestMesh, With, name};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::SLACK_BYTES;
use super::saboteur::{Saboteur, Way};

/// Variable with `each`, or with names of [`Way`]s separated by commas. Each of them then gets its own build,
/// instead of one build with all.
const WAYS_VARIABLE: &str = "MESH_TESTS_SABOTAGE";

/// Ways that run only on request: floods occupy the cores that the build needs, and delays cost half a minute.
const BY_HAND: [Way; 7] = [
    Way::Flood,
    Way::Huge,
    Way::Records,
    Way::Offers,
    Way::Withhold,
    Way::NeverBegin,
    Way::Trickle,
];

/// Number of compiles in one build: more than enough for each worker to get some.
const UNITS: usize = 24;

/// Maximum number of builds until each saboteur has had a lease. On a busy machine, few thunks are ready at a time.
const ATTEMPTS: usize = 5;

/// Memory for the messages of one member while they are read and checked: a few of the largest.
const MEMBER_BYTES: u64 = 4 * mesh_protocol::limits::CLAIM_BYTES;

/// Returns the saboteurs of each build.
fn builds() -> Vec<Vec<Way>> {
    let Ok(chosen) = std::env::var(WAYS_VARIABLE) else {
        return vec![Way::ALL.into_iter().filter(|way| !BY_HAND.contains(way)).collect()];
    };
    let is_chosen =
        |way: &Way| chosen == "each" || chosen.split(',').any(|name| name == format!("{way:?}"));
    Way::ALL.into_iter().filter(is_chosen).map(|way| vec![way]).collect()
}

#[test]
fn a_build_with_saboteurs_is_correct() {
    let (project, members) = (Project::units(UNITS), TestMesh::on_loopback(2));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let build = |with, round: usize| {
        project.reset();
        project.build(with, &format!("make ROUND={round}")).ok()
    };
    let elsewhere = With::Elsewhere(members.home(0));
    let held = || [0, 1].map(|number| members.usage(number).resident_bytes_max);
    // After this build, the requester knows the usual duration of a compile.
    build(elsewhere, 0);
    for (round, ways) in (1..).zip(builds()) {
        let (before, mut at_work) = (held(), JoinSet::new());
        let uses = ways.len().to_string();
        let ticket = members.home(0).ok(["invite", "--role", "member", "--uses", &uses]);
        let (done, mut doing): (Vec<_>, Vec<_>) =
            ways.iter().map(|_| mpsc::channel(1 << 16)).unzip();
        let joining = ways.iter().zip(done).map(|(way, done)| Saboteur::join(&ticket, *way, done));
        for saboteur in runtime.block_on(join_all(joining)) {
            at_work.spawn_on(saboteur.work(), runtime.handle());
        }
        for (_, does) in ways.iter().zip(&mut doing).filter(|(way, _)| !way.takes_leases()) {
            runtime.block_on(does.recv());
        }
        for attempt in 0..ATTEMPTS {
            let [plain, built] =
                [With::Plain, elsewhere].map(|with| build(with, round * ATTEMPTS + attempt));
            plain.snapshot.differences(&built.snapshot, &[]).assert_none(format_args!("{ways:?}"));
            eprintln!("{}", built.report().json);
            if ways.iter().zip(&doing).all(|(way, does)| !way.takes_leases() || !does.is_empty()) {
                break;
            }
        }
        let more = [0, 1].map(|number| held()[number].saturating_sub(before[number]));
        eprintln!("the nodes needed {more:?} bytes more");
        let enough = SLACK_BYTES + ways.len() as u64 * MEMBER_BYTES;
        assert!(more.iter().all(|more| *more <= enough), "the nodes needed {more:?} bytes more");
        let seen = members.seen_by(0);
        let suspicion = |name: &str| {
            let it = seen.iter().find(|seen| seen.name == name).unwrap();
            it.json["suspicion"].as_str().unwrap_or_default().to_owned()
        };
        for (way, mut does) in ways.into_iter().zip(doing) {
            let done = std::iter::from_fn(|| does.try_recv().ok()).count();
            let suspicion = suspicion(&way.name());
            eprintln!("{way:?}: acted {done} times; {suspicion}");
            assert!(done > 0 || !way.takes_leases(), "{way:?} received no lease");
            assert_eq!(suspicion.contains("lied"), way.is_provable(), "{way:?}: {suspicion}");
        }
        assert!(!suspicion(&name(1)).contains("lied"), "{}", suspicion(&name(1)));
        runtime.block_on(at_work.shutdown());
    }
}
