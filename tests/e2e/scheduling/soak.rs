//! Soak: members work for each other while faults come and go. Every result is right, nothing hangs, and afterwards the
//! mesh is whole and its nodes have not grown.
//!
//! `n0` founds the mesh and has no faults, so that its node shows growth. It and `n1` are the requesters.

use std::fs::{self, File};
use std::path::Path;
use std::process::Child;
use std::time::{Duration, Instant};

use mesh_tests::{Chaos, Fault, Network, Random, TestMesh, binary, name};
use serde_json::json;
use tempfile::TempDir;

use super::submitted::jobs;

const MEMBERS: usize = 5;

/// Variable with the time for which faults occur, and its usual value. `tests/extended/soak` sets it.
const SECONDS: (&str, u64) = ("MESH_SOAK_SECONDS", 60);

/// Maximum time between two changes of the faults, and of one command. Most faults then outlast the timeouts of links
/// and leases.
const STEP_S_MAX: u64 = 12;

/// Time after which work counts as hanging, or the mesh as not healing.
const HANG: Duration = Duration::from_secs(300);

/// Time between two looks at the running work.
const POLL: Duration = Duration::from_millis(250);

/// Exit code of a command that finds no node or no member.
const UNAVAILABLE: i32 = 69;

const FAULTS: [Fault; 10] = [
    Fault::Killed,
    Fault::Restarted,
    Fault::Stopped,
    Fault::Suspended,
    Fault::Moved,
    Fault::CutOff,
    Fault::Lossy(3),
    Fault::Lossy(20),
    Fault::Narrow(1),
    Fault::Collected,
];

/// Users: the member of each, and the kinds of work that it starts in turn.
type Users = [(usize, &'static [Kind]); 4];

/// The users of a short run. Submitted items are missing, because each keeper would first copy the `mesh` binary.
const QUICK_USERS: Users = [
    (0, &[Kind::Build]),
    (1, &[Kind::Items]),
    (0, &[Kind::Command]),
    (1, &[Kind::SubmittedCommand]),
];

const USERS: Users = [
    (0, &[Kind::Build, Kind::Items, Kind::Command]),
    (1, &[Kind::Command, Kind::Build, Kind::Items]),
    (0, &[Kind::SubmittedItems, Kind::SubmittedCommand]),
    (1, &[Kind::SubmittedCommand, Kind::SubmittedItems]),
];

/// Kind of work. Each writes the file `out` from inputs that no earlier work had.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Build,
    Items,
    Command,
    SubmittedItems,
    SubmittedCommand,
}

impl Kind {
    /// Writes the inputs. Returns the line that starts the work, the line that completes `out`, and its right content.
    fn prepare(
        self,
        directory: &Path,
        random: &mut Random,
        step_s: u64,
    ) -> (String, &'static str, Vec<u8>) {
        let write = |name: &str, bytes: &[u8]| fs::write(directory.join(name), bytes).unwrap();
        let numbers = [(); 6].map(|()| random.below(1 << 30));
        let items = || {
            (0..)
                .zip(numbers)
                .for_each(|(at, it)| write(&format!("{at}.txt"), format!("{it}\n").as_bytes()));
            "xargs 'sleep 2; rev {} > {}.rev' ::: ?.txt"
        };
        let reversed =
            numbers.map(|it| format!("{}\n", String::from_iter(it.to_string().chars().rev())));
        let mut command = || {
            let bytes = Vec::from_iter(
                (0..300_000 + random.below(2_000_000)).map(|_| random.below(256) as u8),
            );
            write("in", &bytes);
            let script =
                format!("sleep {}; cat in > out; echo end >> out", 1 + random.below(step_s));
            let words = format!("-i in -i /bin/sleep -i /bin/cat -o out -- sh -c '{script}'");
            (words, [&bytes[..], b"end\n"].concat())
        };
        match self {
            Self::Build => {
                for (at, number) in numbers.iter().enumerate() {
                    write(
                        &format!("part{at}.c"),
                        format!("long part{at} = {number};\n").as_bytes(),
                    );
                }
                write("sum.c", b"#include <stdio.h>\nextern long part0, part1, part2, part3, part4, part5;\nint main(void) { printf(\"%ld\", part0 + part1 + part2 + part3 + part4 + part5); }\n");
                write("Makefile", b"sum: $(patsubst %.c,%.o,$(wildcard *.c))\n");
                let sum = numbers.iter().sum::<u64>().to_string();
                ("build --slots 0 -- make".to_owned(), "./sum > out", sum.into())
            }
            Self::Items => (items().to_owned(), "cat ?.txt.rev > out", reversed.concat().into()),
            Self::SubmittedItems => (
                format!("submit -- mesh {}", items()),
                "cat ?.txt.rev > out",
                reversed.concat().into(),
            ),
            Self::Command | Self::SubmittedCommand => {
                let (words, expected) = command();
                let verb = if self == Self::Command { "run --remote-only" } else { "submit" };
                (format!("{verb} {words}"), "true", expected)
            }
        }
    }

    fn is_submitted(self) -> bool {
        matches!(self, Self::SubmittedItems | Self::SubmittedCommand)
    }
}

/// Process of a node and the number of its suspends. Either changes when the node fails to answer its commands.
type Incarnation = (u32, u32);

/// Work that a user has started. Its command is killed on drop.
struct Work {
    kind: Kind,
    requester: usize,
    directory: TempDir,
    completion: &'static str,
    expected: Vec<u8>,
    began: Instant,
    child: Child,
    /// The requester's node when the command started.
    node: Option<Incarnation>,
    /// The job, once its submission has succeeded.
    job: Option<String>,
}

#[derive(PartialEq, Eq, Debug)]
enum End {
    Right,
    /// Mesh said that it cannot do the work now, with a reason that is true.
    Refused,
}

impl Work {
    fn start(kind: Kind, requester: usize, soak: &mut Soak) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(".git")).unwrap();
        let (line, completion, expected) =
            kind.prepare(directory.path(), &mut soak.random, soak.step_s);
        let (child, node) = soak.spawn(requester, directory.path(), &line);
        let began = Instant::now();
        Self { kind, requester, directory, completion, expected, began, child, node, job: None }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap()
    }

    /// Returns the end of the work if it has ended. Panics if it is wrong or hangs.
    fn poll(&mut self, soak: &mut Soak) -> Option<End> {
        let what = format!("{:?} of {}", self.kind, name(self.requester));
        assert!(
            self.began.elapsed() < HANG,
            "{what} hangs: {}\n{}",
            self.read("stderr"),
            soak.describe()
        );
        let code = self.child.try_wait().unwrap()?.code();
        let had_node = self.node.is_some() && self.node == soak.node_of(self.requester);
        if self.kind.is_submitted() && self.job.is_none() && code == Some(0) {
            self.job = Some(self.read("stdout").trim().to_owned());
        } else if code == Some(0) {
            let mut complete = std::process::Command::new("sh");
            complete
                .args(["-c", self.completion])
                .current_dir(self.directory.path())
                .status()
                .unwrap();
            let out = fs::read(self.directory.path().join("out")).unwrap_or_default();
            assert!(out == self.expected, "{what} is wrong: {}", self.read("stderr"));
            return Some(End::Right);
        } else if self.job.is_none() {
            // Builds and items can always run on their own machine.
            let needs_others = self.kind == Kind::Command || self.kind.is_submitted();
            let stderr = self.read("stderr");
            let is_excused =
                !had_node || code == Some(UNAVAILABLE) || stderr.contains("did not take the job");
            assert!(needs_others && is_excused, "{what} ended with {code:?}: {stderr}");
            return Some(End::Refused);
        } else {
            assert!(!had_node, "{what} is lost: {code:?}: {}", self.read("stderr"));
            soak.node_of(self.requester)?;
        }
        // A job outlives the node of its owner.
        let line = format!("attach --keep {}", self.job.as_ref()?);
        (self.child, self.node) = soak.spawn(self.requester, self.directory.path(), &line);
        None
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A user that starts one work after another.
struct User {
    requester: usize,
    kinds: &'static [Kind],
    started: usize,
    /// Kinds that have had a right result.
    right: Vec<Kind>,
    work: Option<Work>,
}

impl User {
    fn advance(&mut self, soak: &mut Soak, is_over: bool) {
        if let Some(work) = &mut self.work {
            let Some(end) = work.poll(soak) else { return };
            let seconds = work.began.elapsed().as_secs();
            eprintln!("{}: {:?} after {seconds} s: {end:?}", name(self.requester), work.kind);
            self.right.extend((end == End::Right).then_some(work.kind));
            // The jobs that remain go at the end.
            if let Some(job) = work.job.as_ref().filter(|_| soak.node_of(self.requester).is_some())
            {
                soak.members.home(self.requester).ok(["cancel", job]);
            }
        }
        let next = match is_over {
            true => self.kinds.iter().find(|kind| !self.right.contains(kind)),
            false => self.kinds.get(self.started % self.kinds.len()),
        };
        let next = next.filter(|_| soak.node_of(self.requester).is_some());
        self.work = next.map(|kind| Work::start(*kind, self.requester, soak));
        self.started += usize::from(self.work.is_some());
    }
}

/// Resources of a node that must not grow with the work that it has done.
#[derive(Clone, Copy, Debug)]
struct Footprint {
    resident_mib: u64,
    descriptors: usize,
    threads: usize,
}

impl Footprint {
    fn of(pid: u32) -> Self {
        let count = |what: &str| fs::read_dir(format!("/proc/{pid}/{what}")).unwrap().count();
        let resident_mib = mesh_tests::usage(pid).unwrap().resident_bytes >> 20;
        Self { resident_mib, descriptors: count("fd"), threads: count("task") }
    }

    fn is_near(self, first: Self) -> bool {
        self.resident_mib <= first.resident_mib + 100
            && self.descriptors <= first.descriptors + 32
            && self.threads <= first.threads + 12
    }
}

struct Soak {
    members: TestMesh,
    random: Random,
    chaos: Option<Chaos>,
    /// Maximum time of one command, in seconds.
    step_s: u64,
    /// Number of times that each node has been found suspended. A command may time out meanwhile.
    suspends: [u32; MEMBERS],
}

impl Soak {
    /// Returns the node of a member, if it answers commands.
    fn node_of(&mut self, number: usize) -> Option<Incarnation> {
        let fault = self.chaos.as_ref().and_then(|chaos| chaos.fault_of(number));
        let answers = self.members.runs(number) && fault != Some(Fault::Suspended);
        answers.then(|| (self.members.node(number).pid(), self.suspends[number]))
    }

    fn spawn(
        &mut self,
        requester: usize,
        directory: &Path,
        line: &str,
    ) -> (Child, Option<Incarnation>) {
        let home = self.members.home(requester);
        let mut command = home.host().unwrap().command("setpriv");
        command
            .args(["--pdeathsig", "KILL", "--", "sh", "-c", &format!("exec \"$0\" {line}")])
            .arg(binary());
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("MESH_HOME", home.home());
        let [stdout, stderr] =
            ["stdout", "stderr"].map(|it| File::create(directory.join(it)).unwrap());
        command
            .current_dir(directory)
            .stdin(std::process::Stdio::null())
            .stdout(stdout)
            .stderr(stderr);
        (command.spawn().unwrap(), self.node_of(requester))
    }

    fn describe(&self) -> String {
        let ask = |at: usize| {
            ["status", "peers", "jobs"].map(|it| self.members.home(at).run([it]).stdout).concat()
        };
        (0..MEMBERS).map(|at| format!("--- {}\n{}", name(at), ask(at))).collect()
    }

    /// Changes one fault, and returns the time of the next change.
    fn disturb(&mut self) -> Option<Instant> {
        let chaos = self.chaos.as_mut()?;
        chaos.step(&mut self.members);
        for (number, suspends) in self.suspends.iter_mut().enumerate() {
            *suspends += u32::from(chaos.fault_of(number) == Some(Fault::Suspended));
        }
        Some(Instant::now() + chaos.pause())
    }

    /// Applies faults and starts work until `end`. Each user then finishes its work, and tries again the kinds that
    /// have had no right result yet.
    fn work_until(&mut self, end: Instant, users: Users) {
        let mut users = users.map(|(requester, kinds)| User {
            requester,
            kinds,
            started: 0,
            right: Vec::new(),
            work: None,
        });
        let mut next_fault = self.disturb();
        loop {
            let is_over = Instant::now() >= end;
            if let Some(chaos) = self.chaos.take_if(|_| is_over) {
                chaos.end(&mut self.members);
            } else if next_fault.is_some_and(|at| at <= Instant::now()) {
                next_fault = self.disturb();
            }
            users.iter_mut().for_each(|user| user.advance(self, is_over));
            if is_over && users.iter().all(|user| user.work.is_none()) {
                return;
            }
            assert!(Instant::now() < end + 2 * HANG, "work is still refused\n{}", self.describe());
            std::thread::sleep(POLL);
        }
    }

    /// Returns true if a member runs a command of another one that allows no other worker.
    fn takes_work(&mut self, worker: usize) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let settings = format!("[workers]\nallow = [\"{}\"]\n", name(worker));
        fs::write(directory.path().join(".mesh.toml"), settings).unwrap();
        let line = format!("run --remote-only --sandbox -- echo {}", self.random.below(u64::MAX));
        let (mut child, _) = self.spawn((worker + 1) % MEMBERS, directory.path(), &line);
        self.wait_for("a command", |_| child.try_wait().unwrap().is_some());
        child.wait().unwrap().success()
    }

    #[track_caller]
    fn wait_for(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) {
        let began = Instant::now();
        while !is_so(self) {
            assert!(began.elapsed() < HANG, "waited in vain for {what}\n{}", self.describe());
            std::thread::sleep(4 * POLL);
        }
    }
}

#[test]
fn members_work_rightly_under_faults_and_then_heal() {
    run(std::env::var(SECONDS.0).map_or(SECONDS.1, |it| it.parse().unwrap()), USERS);
}

#[test]
fn work_is_right_after_a_few_brief_faults() {
    run(3, QUICK_USERS);
}

/// Applies faults for this number of seconds.
fn run(seconds: u64, users: Users) {
    let Some(network) = Network::new(MEMBERS) else { return };
    let step_s = (seconds / 4).clamp(1, STEP_S_MAX);
    let mut members = TestMesh::on(network, MEMBERS);
    // The usual address of a node is that of its host, which a move removes.
    members.pass(&["--slots", "2", "--listen", "/ip4/0.0.0.0/tcp/4002"]);
    members.found();
    (1..MEMBERS).for_each(|number| members.admit(number));
    members.wait_until_all_connected();
    let first = Vec::from_iter((0..MEMBERS).map(|at| Footprint::of(members.node(at).pid())));
    let random = Random::new();
    let chaos = Chaos::new(Random::of(random.seed()), (1..MEMBERS).collect());
    let chaos = Some(chaos.of(&FAULTS).paced(1000 * step_s, 2));
    let mut soak = Soak { members, random, chaos, step_s, suspends: [0; MEMBERS] };

    soak.work_until(Instant::now() + Duration::from_secs(seconds), users);

    soak.wait_for("all connections", |it| {
        (0..MEMBERS).all(|at| it.members.connected_to(at).len() == MEMBERS - 1)
    });
    for worker in 0..MEMBERS {
        soak.wait_for(&format!("work on {}", name(worker)), |it| it.takes_work(worker));
    }
    soak.wait_for("the removal of all jobs", |it| {
        for requester in [0, 1] {
            // The end of a node may have hidden the success of a submission.
            let (home, owner) = (it.members.home(requester), name(requester));
            for job in jobs(home).as_array().unwrap().iter().filter(|job| job["owner"] == *owner) {
                home.ok(["cancel", job["job"].as_str().unwrap()]);
            }
        }
        (0..MEMBERS).all(|at| jobs(it.members.home(at)) == json!([]))
    });
    for (at, first) in first.into_iter().enumerate() {
        assert_eq!(soak.members.node(at).has_ended(), None);
        let pid = soak.members.node(at).pid();
        let what = format!("{} to shrink from {:?} to {first:?}", name(at), Footprint::of(pid));
        soak.wait_for(&what, |_| Footprint::of(pid).is_near(first));
        eprintln!("{}: {first:?} became {:?}", name(at), Footprint::of(pid));
        soak.members.home(at).ok(["store", "verify"]);
        soak.members.node(at).ask_to_end();
        let ended = soak.members.take(at).wait();
        assert!(ended.code == Some(0) && !ended.stderr.contains("panicked"), "{ended:?}");
    }
}
