//! Volunteers get only the work of projects that opt in, and are excluded if they lie.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use libp2p::futures::{AsyncReadExt as _, AsyncWriteExt as _};
use mesh_node::net::membership::Membership;
use mesh_node::net::{NetworkEvent, Service};
use mesh_protocol::codec::Message;
use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::Platform;
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::claim::{Capabilities, FromRequester, FromWorker, Open, Window};
use mesh_protocol::wire::offer::Offer;
use mesh_protocol::wire::transfer::{Answer, Want, WantedRange};
use mesh_tests::{
    Finished, MeshHome, NodeProcess, Project, TestMesh, With, binary, finished, skip, wait_until,
};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::liar::{Entered, Liar, Lie, hear, say, say_bytes};
use super::peer::{Knowledge, ask_for};

/// Settings of a project whose work goes to volunteers, and to no trusted member.
const ONLY_VOLUNTEERS: &str = "[workers]\nvolunteers = true\nallow = []\n";

fn ticket(members: &TestMesh) -> String {
    members.home(0).ok(["invite", "--role", "volunteer", "--uses", "5"])
}

/// A real node that has joined with a volunteer's ticket.
struct Volunteer {
    node: NodeProcess,
    home: MeshHome,
}

impl Volunteer {
    fn join(members: &TestMesh, name: &str) -> Self {
        let home = MeshHome::new();
        let mut node = NodeProcess::join(&home, &[&ticket(members), "--name", name]);
        node.wait_for_line("n0 connected");
        Self { node, home }
    }

    /// Joins with one core. Returns `None` if the other members have no more.
    fn join_small(members: &TestMesh, name: &str) -> Option<Self> {
        let (all, mut one) = (sched_getaffinity(None).unwrap(), CpuSet::new());
        if all.count() < 2 {
            skip::unable("this machine has one core");
            return None;
        }
        one.set((0..CpuSet::MAX_CPU).find(|core| all.is_set(*core)).unwrap());
        sched_setaffinity(None, &one).unwrap();
        let small = Self::join(members, name);
        sched_setaffinity(None, &all).unwrap();
        Some(small)
    }

    fn has_stored(&self, text: &str) -> bool {
        let mut grep = Command::new("grep");
        grep.args(["-rqF", "--devices=skip", text])
            .arg(self.home.home())
            .status()
            .unwrap()
            .success()
    }
}

/// A directory with the settings of a project.
struct Place(TempDir);

impl Place {
    fn new(settings: &str) -> Self {
        let place = TempDir::new().unwrap();
        fs::create_dir(place.path().join(".git")).unwrap();
        fs::write(place.path().join(".mesh.toml"), settings).unwrap();
        Self(place)
    }

    /// Runs a line of shell here, as the owner of the first member.
    fn shell(&self, members: &TestMesh, line: &str) -> Finished {
        finished(self.command(members, line).output().unwrap())
    }

    /// Starts such a line, and waits for the first line that it prints. Its input stays open.
    fn start(&self, members: &TestMesh, line: &str) -> Child {
        let mut command = self.command(members, line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let first = BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new());
        assert!(first.unwrap() > 0, "{line}: {:?}", child.wait_with_output());
        child
    }

    fn command(&self, members: &TestMesh, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(&self.0).env_clear();
        command.env("PATH", format!("{}:/usr/bin:/bin", binary().parent().unwrap().display()));
        command.env("MESH_HOME", members.home(0).home()).env("HOME", "/nonexistent");
        command
    }

    /// Compiles sources with this text on other members, and returns the report.
    fn compile(&self, members: &TestMesh, text: &str, count: usize) -> serde_json::Value {
        let units = Vec::from_iter((0..count).map(|number| format!("u{number}")));
        for unit in &units {
            fs::write(
                self.0.path().join(format!("{unit}.c")),
                format!("char *{unit} = \"{text}\";\n"),
            )
            .unwrap();
        }
        let line = format!(
            "rm -f *.o; mesh build --slots 0 --report report -- make -s {}.o",
            units.join(".o ")
        );
        self.shell(members, &line).ok();
        serde_json::from_slice(&fs::read(self.0.path().join("report")).unwrap()).unwrap()
    }
}

/// Returns the names of the members that got leases, without the tickets of volunteers.
fn receivers(report: &serde_json::Value) -> Vec<&str> {
    let names = report["sent"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["name"].as_str().unwrap_or("excluded"));
    names.map(|name| name.split('@').next().unwrap()).collect()
}

fn credit_of(members: &TestMesh) -> serde_json::Value {
    let stats = members.home(0).ok(["stats", "--json"]);
    serde_json::from_str::<serde_json::Value>(&stats).unwrap()["credit"].take()
}

fn convictions(home: &MeshHome) -> usize {
    Membership::open(home.home()).unwrap().unwrap().convictions().count()
}

/// The liars return the same well-formed outputs, and have different tickets.
#[test]
fn two_colluders_among_five_volunteers_change_nothing_and_are_excluded_everywhere() {
    let Some(project) = Project::source("lua5.4") else { return };
    let project = project.configured(&format!("printf '{ONLY_VOLUNTEERS}' > .mesh.toml"));
    let plain = project.build(With::Plain, "make linux").ok();
    let mut members = TestMesh::on_loopback(3);
    members.take(2).interrupt();
    let honest = ["a", "b", "c"].map(|name| Volunteer::join(&members, name));
    let (runtime, (leased, _leases)) = (Runtime::new().unwrap(), mpsc::channel(1024));
    let tickets = [ticket(&members), ticket(&members)];
    let liars = tickets.each_ref().map(|ticket| {
        let liar = runtime.block_on(Liar::join(ticket, Lie::Outputs, leased.clone()));
        let key = liar.entered.key.clone();
        runtime.spawn(liar.work());
        key
    });
    project.reset();
    let built = project.build(With::Elsewhere(members.home(0)), "make linux").ok();
    plain.snapshot.differences(&built.snapshot, &[]).assert_none("among colluders");
    let sent = receivers(&built.report().json);
    assert!(sent.len() == 5 && !sent.contains(&"n1"), "{sent:?}");
    wait_until("both convictions", || (0..2).all(|number| convictions(members.home(number)) == 2));

    let newcomer = MeshHome::new();
    NodeProcess::join(&newcomer, &[&tickets[0]]).wait_for_line("n0 connected");

    // The third member was off during the build.
    members.start(2);
    wait_until("the convictions to spread", || convictions(members.home(2)) == 2);
    for number in 0..3 {
        members.take(number).interrupt();
        members.start(number);
        members.wait_until_all_connected();
    }
    for number in 0..3 {
        let door = Knowledge::of_member(&members, number).with_roles(Roles::VOLUNTEER);
        runtime.block_on(async {
            assert!(door.is_admitted(&libp2p::identity::Keypair::generate_ed25519()).await);
            for liar in &liars {
                assert!(!door.is_admitted(&liar.keypair()).await, "n{number} admits a liar");
            }
        });
    }
    let listed = BTreeSet::from_iter(members.seen_by(0).into_iter().map(|it| it.name));
    assert_eq!(
        listed.iter().filter(|name| name.contains('@')).count(),
        honest.len() + 1,
        "{listed:?}"
    );
    let warnings = members.home(0).run(["peers"]).stderr;
    assert_eq!(warnings.matches("the ticket stays open for others").count(), 2, "{warnings}");
    let credit = credit_of(&members);
    assert!(!credit.to_string().contains("liar") && credit["used"]["thunks"] != 0, "{credit}");
}

/// The spy claims without an offer, and asks for an object whose name it knows.
#[test]
fn a_volunteer_gets_nothing_of_a_private_project() {
    let members = TestMesh::on_loopback(2);
    let (volunteer, runtime) = (Volunteer::join(&members, "v"), Runtime::new().unwrap());
    let (spy, mut events) = runtime.block_on(Entered::join(&ticket(&members), "spy"));
    let mut claim = runtime.block_on(async {
        let mut claim = spy.network.open(spy.requester, Service::Claim).await.unwrap();
        let capabilities = Capabilities::new(Platform::host().unwrap(), 4, 1 << 16);
        let open =
            Open { capabilities, window: Window { slots: 4, prefetch: 4 }, holds: BTreeSet::new() };
        say(&mut claim, &FromWorker::Open(open)).await.unwrap();
        claim
    });
    let claiming = runtime.spawn(async move {
        while let Ok(bytes) = hear(&mut claim).await {
            let message = FromRequester::decode(&bytes).unwrap();
            use FromRequester::{Alive, Dry, Report};
            assert!(matches!(message, Dry | Alive | Report { resumes: false }), "{message:?}");
            let _ = say(&mut claim, &FromWorker::Heartbeat(BTreeSet::new())).await;
        }
    });
    let private = Place::new("[team]\nproject = \"private\"\n");
    assert_eq!(receivers(&private.compile(&members, "canary-of-a-private-project", 2)), ["n1"]);
    private
        .shell(
            &members,
            "mesh xargs --remote-only cat ::: u0.c && mesh run --remote-only -i u1.c -- cat u1.c",
        )
        .ok();
    private.shell(&members, "mesh submit -- mesh xargs cksum ::: u0.c u1.c && mesh attach").ok();
    let source = ValueName::of(&fs::read(private.0.path().join("u0.c")).unwrap());
    runtime.block_on(async {
        let mut stream = spy.network.open(spy.requester, Service::Transfer).await.unwrap();
        say_bytes(&mut stream, &Want { items: vec![WantedRange::whole(source)] }.encode().unwrap())
            .await
            .unwrap();
        assert_eq!(
            Answer::decode(&hear(&mut stream).await.unwrap()).unwrap(),
            Answer::Missing { item: 0 }
        );
    });
    while let Ok(event) = events.try_recv() {
        match event {
            NetworkEvent::Gossip { message, .. } => {
                panic!("it received {:?}", Offer::decode(&message))
            }
            NetworkEvent::Incoming { service, .. } => {
                panic!("it received a stream for {service:?}")
            }
            _ => {}
        }
    }
    claiming.abort();
    assert!(runtime.block_on(claiming).is_err_and(|it| it.is_cancelled()), "the claim has ended");
    drop((spy, events));

    let public = Place::new(ONLY_VOLUNTEERS);
    assert_eq!(receivers(&public.compile(&members, "for everyone", 1)), ["v"]);
    assert!(
        volunteer.has_stored("for everyone")
            && !volunteer.has_stored("canary-of-a-private-project")
    );
}

#[test]
fn a_public_build_sends_no_file_of_a_neighbouring_or_nested_project() {
    let members = TestMesh::on_loopback(1);
    let volunteer = Volunteer::join(&members, "v");
    let (public, private) = (Place::new(ONLY_VOLUNTEERS), Place::new(""));
    let line = format!(
        r#"set -e; other={}; rm $other/.mesh.toml; mkdir -p inner part/.git; : > inner/.mesh.toml
        for file in $other/a.c $other/a.h inner/b.c; do echo 'char *s = "canary-of-another-project";' > $file; done
        ln -s $other/a.c link.c; echo 'int main() {{}} /* for everyone */' > part/main.c
        build() {{ mesh build --slots 0 -- "$@"; }}
        build cc -c part/main.c
        build make -C inner b.o
        build cc -c link.c
        build cc -include $other/a.h -c part/main.c -o with-header.o
        build cc main.o inner/b.o -o linked
        build sh -c "cc -c $other/a.c && cc main.o a.o -o derived"
        mesh run --remote-only -i $other/a.h -- cat $other/a.h
        mkdir outer; mv inner outer; mesh run --remote-only -i outer -- cat outer/inner/b.c"#,
        private.0.path().display()
    );
    let ended = public.shell(&members, &line);
    assert!(
        ended.code == Some(0) && ended.stderr.contains("volunteers must not get files"),
        "{ended:?}"
    );
    assert!(volunteer.has_stored("for everyone"), "{ended:?}");
    assert!(!volunteer.has_stored("canary-of-another-project"), "{ended:?}");
}

#[test]
fn python_sends_no_module_or_file_of_another_project() {
    const PYTHON: &str = "import mesh, neighbour, pathlib, sys
read = lambda file: pathlib.Path(file).read_text()
assert list(mesh.map(read, [mesh.File('own'), mesh.File(sys.argv[1])])) == ['for everyone', 'canary-in-a-file']
assert list(mesh.map(neighbour.reveal, [1])) == ['canary-in-a-module']";
    let Some(python) = crate::thunks::python::python() else { return };
    let members = TestMesh::on_loopback(1);
    let volunteer = Volunteer::join(&members, "v");
    let (public, private) = (Place::new(ONLY_VOLUNTEERS), Place::new(""));
    fs::write(public.0.path().join("own"), "for everyone").unwrap();
    fs::write(private.0.path().join("data"), "canary-in-a-file").unwrap();
    fs::write(private.0.path().join("neighbour.py"), "def reveal(_): return 'canary-in-a-module'")
        .unwrap();
    let (python, other) = (python.display(), private.0.path().display());
    let line =
        format!("MESH_REMOTE_ONLY=1 PYTHONPATH={other} {python} -Bc \"{PYTHON}\" {other}/data");
    let ended = public.shell(&members, &line);
    assert!(
        ended.code == Some(0) && ended.stderr.contains("volunteers must not get files"),
        "{ended:?}"
    );
    assert!(
        volunteer.has_stored("for everyone") && !volunteer.has_stored("canary-in-a-"),
        "{ended:?}"
    );
}

/// The peer ignores the rules that a volunteer's own node keeps.
#[test]
fn a_member_serves_a_volunteer_no_other_protocol() {
    let members = TestMesh::on_loopback(1);
    let closed = ["cache/1", "submissions/1", "queries/1", "variables/1", "relay/1", "activity/1"];
    Runtime::new().unwrap().block_on(async {
        for (roles, has_gossip) in [(Roles::MEMBER, true), (Roles::VOLUNTEER, false)] {
            let victim = Knowledge::of(&members).with_roles(roles);
            let mut streams = victim.streams().await.unwrap();
            for name in ["gossip/1.1.0", "kad"]
                .into_iter()
                .chain(closed.into_iter().filter(|_| !has_gossip))
            {
                let mut stream = streams.recv().await.unwrap();
                ask_for(&mut stream, &format!("/mesh/{}/{name}", victim.mesh)).await.unwrap();
                if closed.contains(&name) {
                    // A service would wait for the rest of this frame.
                    let _ = stream.write_all(&[16, 0, 0, 0]).await;
                    let mut answer = Vec::new();
                    let end = tokio::time::timeout(
                        std::time::Duration::from_secs(4),
                        stream.read_to_end(&mut answer),
                    );
                    assert!(end.await.is_ok(), "{name} is served");
                } else {
                    // The header of multistream-select, and the beginning of the answer.
                    let mut answer = [0; 23];
                    stream.read_exact(&mut answer).await.unwrap();
                    assert_eq!(!answer.ends_with(b"na"), has_gossip, "{name} for a {roles}");
                }
            }
        }
    });
}

#[test]
fn a_volunteer_fetches_and_returns_files_that_no_lease_can_carry() {
    let members = TestMesh::on_loopback(1);
    let (volunteer, place) = (Volunteer::join(&members, "v"), Place::new(ONLY_VOLUNTEERS));
    let files = "mkdir in; for n in $(seq 60); do seq $n 5000 > in/$n; done; echo canary-of-the-input >> in/9";
    let run = "timeout 80 mesh run --remote-only --repeatable -i in -o out -- cp -r in out";
    place.shell(&members, &format!("{files}; {run} && diff -r in out")).ok();
    assert!(volunteer.has_stored("canary-of-the-input"));
}

#[test]
fn a_project_allows_and_denies_members() {
    let members = TestMesh::on_loopback(3);
    for (number, settings) in ["allow = [\"n2\"]", "deny = [\"n1\"]"].into_iter().enumerate() {
        let place = Place::new(&format!("[workers]\n{settings}\n"));
        assert_eq!(receivers(&place.compile(&members, &number.to_string(), 4)), ["n2"]);
        let watched = place
            .shell(
                &members,
                "mesh xargs --remote-only --report report cat ::: u*.c >&2; cat report",
            )
            .ok();
        assert_eq!(receivers(&serde_json::from_str(&watched).unwrap()), ["n2"]);
        let submitted = place.shell(&members, "mesh submit -- true");
        assert!(submitted.stderr.contains("any member may keep"), "{submitted:?}");
    }
    let typo = Place::new("[workers]\ndeny = [\"m1\"]\n").shell(&members, "mesh build -- true");
    assert!(typo.stderr.contains("names \"m1\", but no member"), "{typo:?}");
}

#[test]
fn a_program_that_is_not_deterministic_blames_nobody_and_stays_on_trusted_members() {
    let mut members = TestMesh::on_loopback(1);
    let (_volunteer, place) =
        (Volunteer::join(&members, "v"), Place::new("[workers]\nvolunteers = true\n"));
    let run = |members: &TestMesh, input: &str| {
        let line = format!(
            "echo {input} > in; mesh run --remote-only --report report -i in -- od -N16 /dev/urandom >&2; cat report"
        );
        serde_json::from_str::<serde_json::Value>(&place.shell(members, &line).ok()).unwrap()
    };
    assert_eq!(receivers(&run(&members, "1")), ["v"]);
    // The volunteer gets no thunk during its trial.
    assert_eq!(receivers(&place.compile(&members, "after the trial", 1)), ["v"]);
    members.take(0).interrupt();
    members.start(0);
    members.admit_another();
    assert_eq!(receivers(&run(&members, "2")), ["n1"]);
    assert_eq!(convictions(members.home(0)), 0);
}

#[test]
fn unconfirmed_results_are_not_shared_and_are_withdrawn_with_their_volunteer() {
    const UNITS: usize = 24;
    let members = TestMesh::on_loopback(1);
    let (_volunteer, place) = (Volunteer::join(&members, "v"), Place::new(ONLY_VOLUNTEERS));
    let report = place.compile(&members, "text", UNITS);
    let checked = report["checked"].as_u64().unwrap() as usize;
    assert!((10..UNITS).contains(&checked), "{checked} were checked");
    assert_eq!(credit_of(&members)["used"]["thunks"], UNITS, "checked results earn credit too");
    assert_eq!(receivers(&place.compile(&members, "text", UNITS)), [""; 0]);
    let store = mesh_store::Store::open(mesh_store::StoreOptions::new(
        members.home(0).home().join("store"),
    ))
    .unwrap();
    let hidden = || {
        store
            .reduced_thunks()
            .unwrap()
            .into_iter()
            .filter(|it| store.find_recorded(*it).unwrap().is_none())
            .count()
    };
    assert!(hidden() >= UNITS - checked, "a node would publish unconfirmed results");

    members.home(0).ok(["revoke", &members.seen_by(0)[0].name]);
    wait_until("the withdrawal", || hidden() == 0);
    let warnings = members.home(0).run(["peers"]).stderr;
    let project = place.0.path().canonicalize().unwrap();
    assert!(
        warnings.contains(&format!("builds in {} have used them", project.display())),
        "{warnings}"
    );
    let stale = place.shell(&members, "mesh make -s u0.o");
    assert!(
        stale.code == Some(65) && stale.stderr.contains("24 outputs may be false"),
        "{stale:?}"
    );
    assert!(stale.stderr.contains(&format!("{}/u0.o", project.display())), "{stale:?}");
    place.shell(&members, "rm *.o && mesh make -s u0.o").ok();
}

/// One volunteer is like the requester, and reproduces the very command for which the other one differs.
#[test]
fn a_program_that_describes_the_machine_convicts_nobody() {
    let all = sched_getaffinity(None).unwrap();
    let members = TestMesh::on_loopback(1);
    let (alike, place) = (Volunteer::join(&members, "alike"), Place::new(ONLY_VOLUNTEERS));
    let run = |input: u32, script: &str| {
        let line = format!(
            "echo {input} > in; mesh run --remote-only --report report -i in -i /usr/bin/nproc -- sh -c '{script}'"
        );
        let printed = place.shell(&members, &line).ok();
        let report = fs::read(place.0.path().join("report")).unwrap();
        format!("{printed} {}", receivers(&serde_json::from_slice(&report).unwrap()).join(" "))
    };
    assert_eq!(run(1, "nproc"), format!("{} alike", all.count()));
    alike.home.ok(["pause"]);
    let Some(_small) = Volunteer::join_small(&members, "small") else { return };
    assert_eq!(run(2, "nproc"), format!("{} small", all.count()));
    // The volunteer gets no thunk during its trial.
    assert_eq!(run(3, "echo other"), "other small");
    let warnings = members.home(0).run(["peers"]).stderr;
    assert!(warnings.contains("small@") && warnings.contains("sh -c nproc"), "{warnings}");
    alike.home.ok(["resume"]);
    assert_eq!(run(4, "nproc"), format!("{} alike", all.count()));
    assert_eq!(convictions(members.home(0)), 0);
}

/// The last recipe makes a check contradict the volunteer, and ends while the trial runs.
#[test]
fn a_build_waits_for_its_dispute_and_redoes_the_work_of_the_volunteer() {
    const MAKEFILE: &str = "all: $(patsubst %.c,%.o,$(wildcard *.c)) vendor.a
\techo pass >> passes; mesh run --remote-only -i /usr/bin/nproc -- nproc
vendor.a: u0.o
\tar rcD $@ $<
";
    let members = TestMesh::on_loopback(1);
    let Some(_small) = Volunteer::join_small(&members, "small") else { return };
    let place = Place::new(ONLY_VOLUNTEERS);
    place.compile(&members, "text", 24);
    fs::write(place.0.path().join("Makefile"), MAKEFILE).unwrap();
    // The objects stand for false ones. Nothing could make the first member of the archive again.
    let prepare = "for it in *.o; do echo false > new; touch -r $it new; mv new $it; done; rm u0.o; \
                   echo precious > old.txt; ar rcD vendor.a old.txt; rm old.txt";
    place.shell(&members, prepare).ok();
    let built = place.shell(&members, "mesh build --slots 0 -- make -s");
    assert!(built.code == Some(0) && built.stderr.contains("building again"), "{built:?}");
    let left = place.shell(&members, "grep -L text *.o; ls *.o | wc -l; cat passes; ar t vendor.a");
    assert_eq!(Vec::from_iter(left.ok().lines()), ["24", "pass", "pass", "old.txt", "u0.o"]);
    place.shell(&members, "mesh make -s u0.o").ok();
}

#[test]
fn a_script_that_varies_keeps_no_other_script_from_volunteers() {
    let members = TestMesh::on_loopback(1);
    let (_volunteer, place) = (Volunteer::join(&members, "v"), Place::new(ONLY_VOLUNTEERS));
    for script in ["od -N16 /dev/urandom", "echo one", "echo two"] {
        let line = format!(
            "mesh run --remote-only --report report -i /usr/bin/od -- sh -c '{script}' >&2; cat report"
        );
        let report = serde_json::from_str(&place.shell(&members, &line).ok()).unwrap();
        assert_eq!(receivers(&report), ["v"], "{script}");
    }
}

#[test]
fn a_second_member_adopts_the_reputation_of_a_volunteer() {
    let mut members = TestMesh::on_loopback(1);
    let (mut volunteer, place) = (Volunteer::join(&members, "v"), Place::new(ONLY_VOLUNTEERS));
    place.compile(&members, "text", 12);
    let id = Membership::open(volunteer.home.home()).unwrap().unwrap().own();
    members.admit_another();
    let file = members.home(1).home().join("identity/standing");
    let has_volunteer = |bytes: Vec<u8>| bytes.windows(id.0.len()).any(|it| it == id.0);
    wait_until("the endorsement", || fs::read(&file).is_ok_and(has_volunteer));
    volunteer.node.wait_for_line("n1 connected");
    members.take(0).interrupt();
    let line = format!(
        "sed -i s/text/other/ *.c; rm *.o; MESH_HOME={} mesh build --slots 0 --report report -- \
         make -s $(ls *.c | tr c o); cat report",
        members.home(1).home().display()
    );
    let report = serde_json::from_str(&place.shell(&members, &line).ok()).unwrap();
    assert_eq!(receivers(&report), ["v"]);
    assert!(report["checked"].as_u64().unwrap() < 10, "it was on probation again: {report}");
}

#[test]
fn volunteers_count_in_the_width_of_a_project_that_opts_in() {
    let members = TestMesh::on_loopback(1);
    let _volunteer = Volunteer::join(&members, "v");
    let width = |settings: &str| {
        let answer = Place::new(settings).shell(&members, "echo '\"width\"' | mesh force -").ok();
        serde_json::from_str::<serde_json::Value>(&answer).unwrap()["width"].as_u64().unwrap()
    };
    assert!(width(ONLY_VOLUNTEERS) > width(""));
    let denied = format!("{ONLY_VOLUNTEERS}deny = [{:?}]\n", members.seen_by(0)[0].name);
    assert_eq!(width(&denied), width(""));
}

/// Each command has an unconfirmed result, and waits for the test, when the volunteer is revoked.
#[test]
fn commands_fail_if_their_results_are_withdrawn_while_they_run() {
    const PYTHON: &str = "import mesh, mesh._engine, sys
def negate(number): return -number
for number in range(200):
    assert list(mesh.map(negate, [-number])) == [number]
    if mesh._engine.engine().has_unconfirmed: break
noted = mesh._notes.notes().base.execute('SELECT count(*) FROM results').fetchone()
assert noted == (number,), 'the notes would outlast a withdrawal'
print('has used one', flush=True)
sys.stdin.read()";
    let Some(python) = crate::thunks::python::python() else { return };
    let members = TestMesh::on_loopback(1);
    let (_volunteer, place) = (Volunteer::join(&members, "v"), Place::new(ONLY_VOLUNTEERS));
    place.compile(&members, "text", 24);
    // Its output fills the pipe.
    let seq = |number| format!("-i /usr/bin/seq -- seq {number} 100000");
    let unconfirmed = (0..200).map(seq).find(|command| {
        let ran = place.shell(&members, &format!("mesh run --remote-only --json {command}")).ok();
        let thunk = &serde_json::from_str::<serde_json::Value>(&ran).unwrap()["thunk"];
        let line = format!("mesh thunk show {thunk} | tr -d '\\n' > thunk; mesh force - < thunk");
        place.shell(&members, &line).ok().contains("\"unconfirmed\":true")
    });
    let package = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/python");
    let other = Place::new(ONLY_VOLUNTEERS);
    let thunk = place.0.path().join("thunk");
    let running = [
        // It starts first: the others bring slots, in which its calls would run on this machine.
        place.start(
            &members,
            &format!(
                "MESH_REMOTE_ONLY=1 PYTHONPATH={package} {} -Bc \"{PYTHON}\"",
                python.display()
            ),
        ),
        place.start(&members, "mesh build -- sh -c 'echo began; cat'"),
        place.start(&members, &format!("mesh run {}", unconfirmed.unwrap())),
        other.start(&members, &format!("(cat {}; echo; cat) | mesh force -", thunk.display())),
    ];
    let unrelated = Place::new(ONLY_VOLUNTEERS);
    let unaffected = unrelated.start(&members, "mesh build -- sh -c 'echo began; cat'");

    members.home(0).ok(["revoke", &members.seen_by(0)[0].name]);
    let warnings = || members.home(0).run(["peers"]).stderr;
    wait_until("the withdrawal", || warnings().contains("were withdrawn"));
    for child in running {
        let ended = finished(child.wait_with_output().unwrap());
        assert!(
            ended.code == Some(65) && ended.stderr.contains("were withdrawn"),
            "{}",
            ended.stderr
        );
    }
    finished(unaffected.wait_with_output().unwrap()).ok();
    let project = other.0.path().canonicalize().unwrap();
    assert!(warnings().contains(&format!("{} may have reused them", project.display())));
}
