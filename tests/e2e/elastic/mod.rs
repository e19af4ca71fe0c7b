//! Workers that come and go: containers, functions and batch systems. docs/reference/elastic.md describes them.

mod archives;
mod burst;
mod containers;
mod devices;
mod functions;
mod images;
mod invocations;
mod kubernetes;
mod newcomers;
mod platforms;
mod walled;

use std::hash::{BuildHasher, RandomState};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mesh_tests::{Finished, MeshHome, NodeProcess, finished, skip};
use serde_json::Value;

use crate::scheduling::leasing::Cluster;

/// A requester without workers.
struct Desk(Cluster);

impl Desk {
    fn new() -> Self {
        Self(Cluster::with(0, "worker"))
    }

    fn home(&self) -> &MeshHome {
        self.0.home()
    }

    fn node(&mut self) -> &mut NodeProcess {
        &mut self.0.requester.1
    }

    fn ticket(&self) -> String {
        self.home().ok(["invite", "--role", "worker", "--uses", "100"])
    }

    fn members(&self) -> Vec<Value> {
        json_of(&self.home().ok(["peers", "--json"]))["members"].as_array().unwrap().clone()
    }

    /// Starts `mesh burst`, and waits until it is ready.
    fn burst(&self, arguments: &[&str], environment: &[(&str, &str)]) -> NodeProcess {
        let mut command = self.home().command_with_parent(["burst"].iter().chain(arguments));
        let mut burst = NodeProcess::start(command.envs(environment.iter().copied()));
        burst.wait_for_line("waiting for work");
        burst
    }

    /// Starts more commands for other members than this machine can run during a test.
    fn demand(&self) -> NodeProcess {
        let words = ["xargs", "-j2", "--remote-only", "--", "sh", "-c", "sleep 1", ":::"];
        let mut command = self.home().command_with_parent(words);
        NodeProcess::start(command.args((0..1000).map(|number| number.to_string())))
    }

    /// Starts `count` commands for other members. Each sleeps for this
    /// many seconds, and prints its number.
    fn start_sleeps(&self, count: usize, seconds: &str) -> Sleeps {
        let directory = tempfile::tempdir().unwrap();
        let numbers: String = (0..count).map(|number| format!("{number}\n")).collect();
        std::fs::write(directory.path().join("numbers"), &numbers).unwrap();
        let script = format!("sleep {seconds}; echo $0");
        let words = [
            "xargs",
            "--remote-only",
            "-kj2",
            "--joblog=log",
            "-a",
            "numbers",
            "--",
            "sh",
            "-c",
            &script,
            "{}",
        ];
        let mut command = self.home().command_with_parent(words);
        // Neither may keep the commands on this machine.
        command.env("TMPDIR", self.home().home()).env("MESH_FUNCTION_TOKEN", "secret");
        command.current_dir(&directory).stdout(Stdio::piped()).stderr(Stdio::piped());
        Sleeps { child: command.spawn().unwrap(), numbers, directory }
    }

    /// Checks that a burst starts a worker for such commands, and that it runs at least half of them.
    ///
    /// A requester runs its commands itself after ten seconds, and a worker may need longer to start. The demand
    /// therefore continues until a worker has joined. Commands that begin after that have no excuse.
    #[track_caller]
    fn assert_served(&self, count: usize, seconds: &str) {
        mesh_tests::wait_until("a worker of the burst", || {
            let had_worker = !self.members().is_empty();
            let placement = self.start_sleeps(count, seconds).wait();
            assert!(placement.is_ok() || !had_worker, "{}", placement.unwrap_err());
            placement.is_ok()
        });
    }
}

struct Sleeps {
    child: Child,
    numbers: String,
    directory: tempfile::TempDir,
}

impl Sleeps {
    fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Checks the output, and that other members have run at least half of the commands.
    #[track_caller]
    fn assert_complete(self) {
        self.wait().unwrap_or_else(|log| panic!("{log}"));
    }

    /// Checks the output. Returns the log as an error if this machine has run more than half of the commands.
    #[track_caller]
    fn wait(self) -> Result<(), String> {
        assert_eq!(finished(self.child.wait_with_output().unwrap()).ok(), self.numbers.trim());
        let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap();
        let here = log.lines().filter(|line| line.split('\t').nth(1) == Some(":")).count();
        if here <= self.numbers.lines().count() / 2 { Ok(()) } else { Err(log) }
    }
}

#[track_caller]
fn json_of(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns whether the tests run as root with these programs. Otherwise records a skipped test.
fn is_root_with(programs: &[&str]) -> bool {
    if !rustix::process::geteuid().is_root() {
        skip::unable(format_args!("only root can use {}", programs[0]));
        return false;
    }
    programs.iter().all(|program| skip::has_program(program))
}

/// Returns a command that gets this signal when the test ends for any reason.
fn with_parent(signal: &str, program: impl AsRef<Path>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", signal, "--"]).arg(program.as_ref()).stdin(Stdio::null());
    command
}

/// Returns a command that runs a script in a directory, with `mesh` in its `PATH`.
fn script(mesh: &MeshHome, directory: &Path, text: &str) -> Command {
    let own = mesh_tests::binary();
    let path = format!("{}:{}", own.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = with_parent("KILL", "sh");
    command
        .args(["-ec", text])
        .current_dir(directory)
        .env("PATH", path)
        .env("MESH_HOME", mesh.home());
    command
}

fn run(command: &mut Command) -> Finished {
    finished(command.output().unwrap())
}

/// Reserves a TCP port for a program that cannot choose one. It is below those that the kernel assigns.
///
/// A program may bind its port much later, as the emulator of AWS does at its first invocation. Tests therefore
/// lock a number until their process ends, by binding the UDP port of that number.
fn free_port() -> u16 {
    loop {
        let port = 10_000 + (RandomState::new().hash_one(()) % 20_000) as u16;
        let address = ("127.0.0.1", port);
        if let Ok(lock) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            std::mem::forget(lock);
            return port;
        }
    }
}

fn wait_for_port(port: u16) {
    mesh_tests::wait_until("a port to open", || {
        std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
}
