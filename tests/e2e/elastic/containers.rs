//! Workers in containers of podman, with its default capabilities and filters, and nothing but mesh in the image.

use std::fs;
use std::process::{Child, Command};

use mesh_tests::{MeshHome, NodeProcess, Project, Random, wait_until};

use super::{Desk, is_root_with, run, script};
use crate::scheduling::leasing;

/// Works without systemd and without the right to raise limits. The nodes of tests listen on loopback.
const CONFIGURATION: &str = r#"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"]
netns = "host"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
"#;

/// podman with a storage of its own, which has the image of a worker. Its containers are removed on drop.
pub(super) struct Podman {
    home: MeshHome,
    environment: [(&'static str, String); 2],
}

impl Podman {
    pub(super) fn new() -> Option<Self> {
        is_root_with(&["podman", "runc", "skopeo", "umoci"]).then_some(())?;
        // It records a skipped test where containers cannot start.
        let home = MeshHome::contained()?;
        let at = home.home().display();
        let storage =
            format!("[storage]\ndriver = 'vfs'\ngraphroot = '{at}/graph'\nrunroot = '{at}/run'\n");
        let files = [
            ("CONTAINERS_CONF", format!("{CONFIGURATION}tmp_dir = '{at}/state'")),
            ("CONTAINERS_STORAGE_CONF", storage),
        ];
        let environment = files.map(|(variable, text)| {
            fs::write(home.home().join(variable), text).unwrap();
            (variable, format!("{at}/{variable}"))
        });
        let podman = Self { home, environment };
        podman.ok("mesh image build -o mesh.tar && podman load -i mesh.tar");
        Some(podman)
    }

    pub(super) fn environment(&self) -> [(&str, &str); 2] {
        self.environment.each_ref().map(|(name, value)| (*name, value.as_str()))
    }

    pub(super) fn script(&self, text: &str) -> Command {
        let mut command = script(&self.home, self.home.home(), text);
        command.envs(self.environment());
        command
    }

    #[track_caller]
    pub(super) fn ok(&self, text: &str) -> String {
        run(&mut self.script(text)).ok()
    }

    fn worker(&self, desk: &Desk, name: &str) -> NodeProcess {
        let line = format!(
            "exec podman run --rm --name {name} -e MESH_TICKET localhost/mesh \
             join --ephemeral --idle-exit 60s --max-lifetime 15m --slots 1"
        );
        let mut worker = NodeProcess::start(self.script(&line).env("MESH_TICKET", desk.ticket()));
        worker.wait_for_line("desk connected");
        worker
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        let _ = self.script("podman rm --all --force --time 0").output();
    }
}

#[test]
fn eight_containers_that_come_and_go_build_as_plain_and_leave_nothing() {
    let (Some(podman), Some(project)) = (Podman::new(), Project::source("lua5.4")) else { return };
    let line = "make -C src a CFLAGS=-O0";
    let (expected, desk, mut random) = (leasing::plain(&project, line), Desk::new(), Random::new());
    let mut names = (0..).map(|number| format!("w{number}"));
    let mut start = || names.next().map(|name| (podman.worker(&desk, &name), name)).unwrap();
    let mut workers: Vec<_> = (0..8).map(|_| start()).collect();
    wait_until("the profiles", || {
        desk.members().iter().all(|it| it["profile"]["isolation"] == "container")
    });
    let mut disturb = |job: &mut Child| {
        wait_until("a lease", || {
            super::json_of(&desk.home().ok(["status", "--json"]))["leases"] != 0
                || job.try_wait().unwrap().is_some()
        });
        for signal in ["KILL", "TERM"].repeat(mesh_tests::rounds(1) as usize) {
            let (worker, name) = workers.swap_remove(random.below(8) as usize);
            podman.ok(&format!("podman kill --signal {signal} {name}"));
            workers.push(start());
            assert_eq!(worker.wait().code, Some(if signal == "KILL" { 137 } else { 0 }));
        }
    };
    let mut build = leasing::start(&project, desk.home(), &["--slots", "0"], line);
    disturb(&mut build);
    let (said, _) = leasing::end(&project, build);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    let mut sleeps = desk.start_sleeps(32, "0.5");
    disturb(&mut sleeps.child);
    sleeps.assert_complete();

    let secrets = format!(
        "{}/identity/node.key /usr/bin/mesh /proc/1/environ /etc/hosts",
        desk.home().home().display()
    );
    let spy = format!(
        "for f in {secrets}; do test -e $f && echo $f; done; echo \"[$MESH_TICKET]\" /tmp/mesh-*"
    );
    let words = ["run", "--remote-only", "-i", "/bin/sh", "--", "sh", "-c", &spy];
    assert_eq!(desk.home().ok(words), "[] /tmp/mesh-*");

    podman.ok("podman stop --all");
    workers.into_iter().for_each(|(worker, _)| assert_eq!(worker.wait().code, Some(0)));

    let burst =
        desk.burst(&["podman", "--max", "1", "--once", "--idle-exit", "3s"], &podman.environment());
    desk.assert_served(4, "0");
    burst.wait().ok();
    assert_eq!(podman.ok("podman ps --all --quiet"), "");
    wait_until("all workers to be forgotten", || desk.members().is_empty());
}

#[test]
fn a_thunk_gets_no_less_isolation_than_it_demands() {
    if !is_root_with(&["chroot"]) {
        return;
    }
    let (mut desk, other) = (Desk::new(), MeshHome::new());
    let join = |desk: &mut Desk, engine: &str| {
        let worker = NodeProcess::join(
            &other,
            &[&desk.ticket(), "--ephemeral", "--engine", engine, "--name", engine],
        );
        desk.node().wait_for_line(&format!("{engine} connected"));
        worker
    };
    // Only a sandbox has process numbers of its own.
    let start = |desk: &Desk, options: &str, check: &str| {
        let line = format!("mesh run --remote-only {options} -i /bin/sh -- sh -c '{check}'");
        NodeProcess::start(&mut script(desk.home(), other.home(), &line))
    };
    let workers = [join(&mut desk, "bare"), join(&mut desk, "container")];
    let demanding = start(&desk, "--isolation sandbox", "test $PPID = 1");
    let declined = start(&desk, "", "cd /proc; test $PPID = 1").wait();
    assert!(declined.code == Some(0) && declined.stderr.contains("1 retried"), "{declined:?}");
    start(&desk, "", "test $PPID != 1").wait().ok();
    let sandbox = join(&mut desk, "sandbox");
    demanding.wait().ok();
    for number in 0..3 {
        start(&desk, "", &format!("cd /proc; test $PPID = 1 # {number}")).wait().ok();
    }
    let status = super::json_of(&desk.home().ok(["status", "--json"]));
    let mut peers = status["peers"].as_array().unwrap().iter();
    assert!(
        peers.all(|it| it["failed"] == 0 && (it["name"] != "bare" || it["succeeded"] == 0)),
        "{status}"
    );
    workers.into_iter().chain([sandbox]).for_each(NodeProcess::interrupt);
}
