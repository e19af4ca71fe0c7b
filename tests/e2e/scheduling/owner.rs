//! Guests give way to the owner of a machine, whose choices and credit survive a restart.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_tests::{MeshHome, NodeProcess, Project, TestMesh, binary, finished, usage, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde_json::{Value, json};

use crate::members::renewal::libfaketime;

fn json_of(mesh: &MeshHome, command: &str) -> Value {
    serde_json::from_str(&mesh.ok(command.split(' ').chain(["--json"]))).unwrap()
}

/// Returns a mesh whose first member runs no thunks, and whose second one has this home and these options.
fn requester_and_worker(worker: MeshHome, options: &[&str]) -> TestMesh {
    let homes = vec![MeshHome::new(), worker];
    fs::write(homes[0].home().join("config.toml"), "join.slots = 0").unwrap();
    TestMesh::of(homes, options)
}

/// Starts a script on another member. `$0` is unique to the home.
fn start_guest(requester: &MeshHome, options: &[&str], script: &str) -> Child {
    let run = ["run", "--remote-only", "--sandbox", "-i", "/usr/bin/setsid"];
    let script = ["--", "sh", "-c", script, requester.home().to_str().unwrap()];
    let mut command = requester.command_with_parent([&run[..], options, &script].concat());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits for the shells of [`start_guest`], and returns their process ids.
fn guests_of(requester: &MeshHome, count: usize) -> Vec<u32> {
    let end = format!("\0{}\0", requester.home().display());
    let is_guest = |pid: &u32| {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.starts_with("sh\0") && line.ends_with(&end)
    };
    let mut found = Vec::new();
    wait_until("the processes of the guest", || {
        let entries = fs::read_dir("/proc").unwrap().flatten();
        found = entries
            .filter_map(|it| it.file_name().to_str()?.parse().ok())
            .filter(is_guest)
            .collect();
        found.len() == count
    });
    found
}

fn is_stopped(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") T ")
}

fn to_pid(number: u32) -> Pid {
    Pid::from_raw(number as i32).unwrap()
}

#[test]
fn idle_priority_is_the_default_unless_there_are_more_slots_than_cores() {
    let (mesh, cores) = (MeshHome::new(), std::thread::available_parallelism().unwrap().get());
    for (slots, priority) in [(cores, "idle"), (cores + 1, "normal")] {
        fs::write(mesh.home().join("config.toml"), format!("join.slots = {slots}")).unwrap();
        let settings = mesh.ok(["config", "check"]);
        assert!(settings.contains(&format!("join.guest-priority = \"{priority}\"")), "{settings}");
    }
}

#[test]
fn guests_have_idle_priority_and_own_thunks_do_not() {
    let members = requester_and_worker(MeshHome::new().with_real_load(), &IDLE);
    // The niceness and the policy in proc_pid_stat(5), and the class of I/O.
    let script = "cut -d ' ' -f 19,41 /proc/self/stat; ionice";
    let priority = |member: usize, place: &[&str]| {
        let run = ["run", "--sandbox", "-i", "/usr/bin/cut", "-i", "/usr/bin/ionice"];
        let script = ["--", "sh", "-c", script, &member.to_string()];
        members.home(member).ok([&run[..], place, &script].concat())
    };
    assert_eq!(priority(0, &["--remote-only"]), "19 5\nidle");
    assert_eq!(
        priority(1, &[]),
        finished(Command::new("sh").args(["-c", script]).output().unwrap()).ok()
    );
}

#[test]
fn choices_and_a_pause_survive_a_restart() {
    let mut members = TestMesh::of(
        vec![MeshHome::new()],
        &[
            "--volunteer",
            "--slots",
            "1",
            "--hours",
            "0-24",
            "--upload-rate",
            "8Mbit/s",
            "--disk",
            "1G",
        ],
    );
    members.pass(&[]);
    members.home(0).ok(["pause", "2h"]);
    members.take(0).kill();
    members.start(0);
    let mesh = members.home(0);
    let status = mesh.ok(["status"]);
    assert!(status.contains("others: paused by its owner; resumes in 2 h"), "{status}");
    mesh.ok(["resume"]);
    assert_ne!(json_of(mesh, "status")["cores"]["held"], "paused by its owner");
    let setting = |key: &str| json_of(mesh, "config check")["settings"][key].clone();
    for (key, value) in [
        ("join.slots", json!(1)),
        ("join.hours", json!("0-24")),
        ("join.upload-rate", json!("1000000 B/s")),
        ("join.disk", json!("1073741824 B")),
    ] {
        assert_eq!(setting(key), json!({"from": "remembered", "value": value}));
    }
    assert_eq!(setting("join.only-when-idle")["value"], true);
    fs::write(mesh.home().join("config.toml"), "join.hours = 'sun'").unwrap();
    assert_eq!(setting("join.hours")["value"], "sun", "the later choice counts");
    for words in ["pause 2", "join --hours 8-8", "join --disk 5", "join --upload-rate 1kB/s"] {
        assert_eq!(mesh.run(words.split(' ')).code, Some(64), "{words}");
    }
}

/// Starts a node with these options until it listens, and returns all that it has printed.
fn start_once(mesh: &MeshHome, options: &str) -> String {
    let words = ["join", "--detach"].into_iter().chain(options.split_whitespace());
    let started = mesh.run(words);
    assert_eq!(started.code, Some(0), "{started:?}");
    mesh.ok(["stop"]);
    started.stderr
}

const HERE: &str = "--no-mdns --listen /ip4/127.0.0.1/tcp/0";

#[test]
fn every_flag_of_join_is_remembered_and_can_be_forgotten() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let flags = format!(
        "{HERE} --announce /ip4/127.0.0.1/tcp/7 --no-relay --relay-members 3 --relay-circuits 4 \
         --relay-rate 1MB/s --view 9 --slots 1 --only-when-idle --check 100 --memory 1G --files 2G \
         --idle-exit never --grace 7s --engine sandbox --min-isolation bare --metrics 127.0.0.1:0 \
         --placement fifo --speculation late --volunteer --hours 0-24 --freeze-grace 9s \
         --guest-priority normal --download-rate 1MB/s --upload-rate 2MB/s --disk 3G --fair-share \
         --keep-all"
    );
    let others = "--name --detach --ephemeral --json --max-lifetime --forget";
    let help = mesh.ok(["join", "-h"]);
    for flag in
        help.lines().filter_map(|line| line.strip_prefix("      --")?.split([' ', '[']).next())
    {
        let mut known = flags.split(' ').chain(others.split(' '));
        assert!(known.any(|it| it == format!("--{flag}")), "this test lacks --{flag}");
    }
    let settings = |options: &str| {
        let words = "config check --json -- join".split(' ').chain(options.split_whitespace());
        serde_json::from_str::<Value>(&mesh.ok(words)).unwrap()["settings"].to_string()
    };
    let (defaults, chosen) = (settings(""), settings(&flags));
    start_once(&mesh, &flags);
    assert!(start_once(&mesh, "").contains("check = 100"));
    assert_eq!(settings(""), chosen.replace(r#""from":"flag""#, r#""from":"remembered""#));
    assert_eq!(settings("--forget all"), defaults);
    start_once(&mesh, "--forget announce,--no-relay --forget grace --check 5");
    let now = json_of(&mesh, "config check")["settings"].clone();
    let origins =
        ["announce", "relay", "grace", "slots"].map(|it| &now[format!("join.{it}")]["from"]);
    assert_eq!(origins, ["default", "default", "default", "remembered"]);
    assert_eq!(now["join.check"]["value"], 5);
    assert_eq!(mesh.run(["join", "--forget", "slot"]).code, Some(64));
    fs::write(mesh.home().join("owner/choices.toml"), "damaged").unwrap();
    start_once(&mesh, &format!("--forget all {HERE}"));
    assert_eq!(settings("--forget listen,mdns"), defaults);
}

#[test]
fn a_flag_counts_until_its_own_key_changes_and_only_if_the_node_starts() {
    let mesh = MeshHome::new();
    mesh.ok(["init", "--name", "desk"]);
    let write = |text: &str| fs::write(mesh.home().join("config.toml"), text).unwrap();
    let slots = || json_of(&mesh, "config check")["settings"]["join.slots"]["value"].clone();
    write("join.slots = 4");
    assert!(start_once(&mesh, &format!("{HERE} --slots 1 --name lab")).contains("keeps the name"));
    write("join.slots = 4\nbuild.quiet = true");
    assert_eq!(slots(), 1);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert_ne!(mesh.run(["join", "--slots", "2", "--metrics", &address]).code, Some(0));
    assert_eq!(slots(), 1);
    write("join.slots = 3");
    assert_eq!(slots(), 3);
    write("join.hours = 'weekdays 9-5'");
    let refused = mesh.run(["join"]);
    assert!(refused.code == Some(65) && refused.stderr.contains("09:00-17:00"), "{refused:?}");
    mesh.ok(["gc"]);
    start_once(&mesh, "--hours 09:00-17:00");
}

#[test]
fn the_cap_on_the_disk_holds_beside_a_long_step() {
    const MIB: usize = 1 << 20;
    let members = requester_and_worker(MeshHome::new(), &[]);
    let (ticket, small) = (members.home(0).ok(["invite"]), MeshHome::new());
    members.home(1).ok(["pause"]);
    let mut node = NodeProcess::join(&small, &[&ticket, "--disk", "24M", "--slots", "2"]);
    node.wait_for_line("n0 connected");
    let long = start_guest(members.home(0), &[], UNTIL_SIGNALLED);
    let pid = guests_of(members.home(0), 1)[0];
    let project = Project::made([("in", "")]);
    let steps = ["-i in -- wc -c in", "-i in -o out -- dd if=in of=out conv=ucase"];
    for (round, step) in (b'a'..).zip(steps.repeat(2)) {
        fs::write(project.directory().join("in"), vec![round; 6 * MIB]).unwrap();
        let mut run = project.command(binary());
        run.env("MESH_HOME", members.home(0).home()).args(["run", "--remote-only"]);
        finished(run.args(step.split(' ')).output().unwrap()).ok();
        wait_until("the store to be within the cap", || {
            let store = json_of(&small, "stats")["store"].clone();
            assert_eq!(store["quota_bytes"], 24 * MIB);
            store["bytes"].as_u64().unwrap() <= 24 * MIB as u64
        });
    }
    kill_process(to_pid(pid), Signal::USR1).unwrap();
    assert_eq!(finished(long.wait_with_output().unwrap()).ok(), "done");
    assert_eq!(json_of(&small, "stats")["credit"]["given"]["thunks"], 5);
    assert_eq!(json_of(members.home(0), "status")["put_back"], 0);
}

#[test]
fn credit_survives_a_restart_and_leaving_removes_the_data_of_others() {
    let mut members = requester_and_worker(MeshHome::new(), &[]);
    let project =
        Project::made([("in", "a text of the requester\n"), ("own", "a text of the owner\n")]);
    let in_project = |mesh: &MeshHome, words: &str| {
        let mut command = project.command(binary());
        finished(command.env("MESH_HOME", mesh.home()).args(words.split(' ')).output().unwrap())
            .ok()
    };
    in_project(members.home(0), "run --remote-only -i in -- cat in");
    in_project(members.home(0), "run --remote-only -- sort in");
    in_project(members.home(1), "put own");
    for (member, side, other) in [(0, "used", "n1"), (1, "given", "n0")] {
        let credit = json_of(members.home(member), "stats")["credit"].clone();
        assert_eq!(credit[side]["thunks"], 2, "{credit}");
        assert_eq!(credit["members"][0]["name"], other, "{credit}");
        members.take(member).interrupt();
        members.start(member);
        assert_eq!(json_of(members.home(member), "stats")["credit"][side], credit[side]);
    }
    let worker = members.home(1);
    let has = |text: &str| {
        let mut grep = Command::new("grep");
        grep.args(["-rq", "--devices=skip", text]).arg(worker.home()).status().unwrap().success()
    };
    assert!(has("of the requester"));
    worker.ok(["leave"]);
    assert!(!has("of the requester") && has("of the owner"));
    worker.ok(["store", "verify"]);
}

#[test]
fn a_submitted_job_earns_credit() {
    let members = requester_and_worker(MeshHome::new(), &[]);
    let project = Project::made([("in", "")]);
    let mut submit = project.command(binary());
    submit.env("MESH_HOME", members.home(0).home()).args(["submit", "-i", "in", "--", "echo"]);
    finished(submit.output().unwrap()).ok();
    wait_until("the credit for the job", || {
        let credit = json_of(members.home(1), "stats")["credit"].clone();
        credit["given"]["thunks"] == 1 && credit["members"][0]["name"] == "n0"
    });
    wait_until("the credit on the submitter", || {
        let credit = json_of(members.home(0), "stats")["credit"].clone();
        credit["used"]["thunks"] == 1 && credit["members"][0]["name"] == "n1"
    });
}

#[test]
fn a_thunk_whose_inputs_exceed_the_cap_on_the_disk_is_refused() {
    let members = requester_and_worker(MeshHome::new(), &[]);
    let (ticket, small) = (members.home(0).ok(["invite"]), MeshHome::new());
    members.home(1).ok(["pause"]);
    let mut node = NodeProcess::join(&small, &[&ticket, "--disk", "1M"]);
    node.wait_for_line("n0 connected");
    let guest = start_guest(members.home(0), &[], "echo ran");
    wait_until("the refusal", || json_of(members.home(0), "status")["put_back"] != 0);
    members.home(1).ok(["resume"]);
    assert_eq!(finished(guest.wait_with_output().unwrap()).ok(), "ran");
    assert_eq!(json_of(&small, "stats")["credit"]["given"]["thunks"], 0);
}

/// Checks the shares of the ticks on one core, for a guest whose shells all spin.
fn check_ticks(worker: MeshHome, script: &str, shells: usize) {
    let members = requester_and_worker(worker.with_real_load(), &IDLE);
    let mut guest = start_guest(members.home(0), &[], script);
    let guests = guests_of(members.home(0), shells);
    let mut owner = Command::new("setpriv");
    owner.args(["--pdeathsig", "KILL", "setsid", "sh", "-c", "while :; do :; done"]);
    let mut owner = owner.spawn().unwrap();
    let (allowed, mut core) = (sched_getaffinity(None).unwrap(), CpuSet::new());
    core.set((0..CpuSet::MAX_CPU).find(|core| allowed.is_set(*core)).unwrap());
    for pid in guests.iter().chain([&owner.id()]) {
        sched_setaffinity(Some(to_pid(*pid)), &core).unwrap();
    }
    let ticks = |pid: &u32| usage(*pid).unwrap().ticks;
    let [before, after] = [100, 500].map(|target| {
        wait_until("ticks of the owner", || ticks(&owner.id()) >= target);
        [ticks(&owner.id()), guests.iter().map(ticks).sum()]
    });
    for child in [&mut owner, &mut guest] {
        child.kill().unwrap();
        child.wait().unwrap();
    }
    let [of_owner, of_guests] = [0, 1].map(|at| after[at] - before[at]);
    assert!(of_owner >= 19 * of_guests, "{of_owner} ticks of the owner, {of_guests} of guests");
}

const IDLE: [&str; 2] = ["--guest-priority", "idle"];
const SPIN: &str = "while :; do :; done";
const SPIN_IN_SESSIONS: &str =
    r#"for i in 1 2 3; do setsid sh -c 'while :; do :; done' "$0" & done; while :; do :; done"#;

#[test]
fn the_owner_gets_95_percent_of_a_core() {
    let Some(ordinary) = MeshHome::ordinary() else { return };
    check_ticks(ordinary, SPIN, 1);
}

#[test]
fn the_owner_gets_95_percent_beside_new_sessions() {
    let Some(ordinary) = MeshHome::ordinary() else { return };
    check_ticks(ordinary, SPIN_IN_SESSIONS, 4);
}

#[test]
fn the_owner_gets_95_percent_beside_the_container_engine() {
    let Some(contained) = MeshHome::contained() else { return };
    check_ticks(contained, SPIN_IN_SESSIONS, 4);
}

/// A member whose hours end when the test moves its clock.
struct NightWorker {
    mesh: MeshHome,
    _node: NodeProcess,
}

impl NightWorker {
    fn join(requester: &MeshHome, grace: &str) -> Option<Self> {
        const DAYS: [&str; 7] = ["thu", "fri", "sat", "sun", "mon", "tue", "wed"];
        let today =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as usize / 86_400;
        let hours = format!("{}-{}", DAYS[today % 7], DAYS[(today + 1) % 7]);
        let (mesh, ticket) = (MeshHome::new(), requester.ok(["invite"]));
        fs::write(mesh.home().join("clock"), "+0d\n").unwrap();
        let mut command =
            mesh.command_with_parent(["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"]);
        command.args([
            &ticket,
            "--hours",
            &hours,
            "--freeze-grace",
            grace,
            "--guest-priority",
            "normal",
        ]);
        command.env("LD_PRELOAD", libfaketime()?).env("TZ", "UTC");
        command.env("FAKETIME_TIMESTAMP_FILE", mesh.home().join("clock"));
        let switches = [
            "FAKETIME_NO_CACHE",
            "FAKETIME_DONT_FAKE_MONOTONIC",
            "FAKETIME_DISABLE_SHM",
            "NO_FAKE_STAT",
        ];
        let mut node = NodeProcess::start(command.envs(switches.map(|name| (name, "1"))));
        node.wait_for_line("n0 connected");
        Some(Self { mesh, _node: node })
    }

    fn set_within_hours(&self, is_within: bool) {
        let fresh = self.mesh.home().join("clock.new");
        fs::write(&fresh, if is_within { "+0d\n" } else { "+3d\n" }).unwrap();
        fs::rename(fresh, self.mesh.home().join("clock")).unwrap();
    }
}

const UNTIL_SIGNALLED: &str = "trap 'echo done; exit' USR1; while :; do :; done";

#[test]
fn a_frozen_guest_moves_to_another_member_after_the_grace_period() {
    let members = requester_and_worker(MeshHome::new(), &[]);
    let (requester, other) = (members.home(0), members.home(1));
    other.ok(["pause"]);
    let Some(worker) = NightWorker::join(requester, "1s") else { return };
    let mut guest = start_guest(requester, &[], SPIN);
    let first = guests_of(requester, 1);
    worker.set_within_hours(false);
    // While no other member has a core, only the end of the grace period ends the run.
    guests_of(requester, 0);
    wait_until("the return of the lease", || json_of(requester, "status")["put_back"] != 0);
    other.ok(["resume"]);
    wait_until("the thunk on the other member", || {
        json_of(other, "status")["cores"]["others"] == 1
    });
    assert_ne!(guests_of(requester, 1), first);
    assert_eq!(json_of(&worker.mesh, "status")["cores"]["held"], "outside its hours");
    assert_eq!(json_of(requester, "status")["put_back"], 1);
    guest.kill().unwrap();
    guest.wait().unwrap();
}

#[test]
fn a_frozen_guest_moves_to_an_idle_member_within_the_grace_period() {
    let members = requester_and_worker(MeshHome::new(), &[]);
    let (requester, other) = (members.home(0), members.home(1));
    other.ok(["pause"]);
    let Some(worker) = NightWorker::join(requester, "1h") else { return };
    let mut guest = start_guest(requester, &[], SPIN);
    let first = guests_of(requester, 1);
    other.ok(["resume"]);
    worker.set_within_hours(false);
    wait_until("the thunk on the other member", || {
        json_of(other, "status")["cores"]["others"] == 1
    });
    wait_until("the end of the first run", || guests_of(requester, 1) != first);
    assert_eq!(json_of(&worker.mesh, "status")["cores"]["held"], "outside its hours");
    // Either the run is put back, or a second copy replaces it: whichever is due first.
    let status = json_of(requester, "status");
    let count = |key| status[key].as_u64().unwrap();
    assert_eq!(count("put_back") + count("speculated"), 1, "{status}");
    guest.kill().unwrap();
    guest.wait().unwrap();
}

#[test]
fn the_time_limit_of_a_frozen_guest_waits() {
    let members = TestMesh::of(vec![MeshHome::new()], &["--slots", "0"]);
    let requester = members.home(0);
    let Some(worker) = NightWorker::join(requester, "1h") else { return };
    let guest = start_guest(requester, &["--timeout", "8"], UNTIL_SIGNALLED);
    let pid = guests_of(requester, 1)[0];
    worker.set_within_hours(false);
    wait_until("the freeze", || is_stopped(pid));
    assert_eq!(json_of(&worker.mesh, "status")["cores"]["frozen"], true);
    // The owner's thunks are not frozen, so this one outlasts the limit of the guest.
    let own = worker.mesh.run(["run", "--sandbox", "--timeout", "9", "--", "sleep", "600"]);
    assert_eq!(own.code, Some(124), "{own:?}");
    worker.set_within_hours(true);
    wait_until("the thaw", || !is_stopped(pid));
    kill_process(to_pid(pid), Signal::USR1).unwrap();
    assert_eq!(finished(guest.wait_with_output().unwrap()).ok(), "done");
    assert_eq!(json_of(requester, "status")["leased"], 1);
}
