//! `mesh join` as a process: its output, and the signals that tests send to it.

use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::{Finished, MeshHome, Usage, usage};

/// Maximum time of one step on a slow machine. A longer wait will not succeed.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Port of a node on a [`Host`](crate::Host). On loopback, a node listens on any free port.
const PORT: u16 = 4001;

/// Maximum number of a node's last lines that are shown when its test fails.
const LINES_SHOWN: usize = 40;

/// A running node. It is killed on drop, and when the thread that started it ends.
#[derive(Debug)]
pub struct NodeProcess {
    child: Child,
    receiver: Receiver<String>,
    /// All lines received so far, and the number of those that [`NodeProcess::wait_for_line`] has searched.
    received: Vec<String>,
    searched: usize,
}

impl NodeProcess {
    /// Starts `mesh join` with these arguments, without mDNS, at the address of its home's host.
    pub fn join(mesh: &MeshHome, arguments: &[&str]) -> Self {
        let (ip, port) = match mesh.host() {
            Some(host) => (host.address(), PORT),
            None => (Ipv4Addr::LOCALHOST, 0),
        };
        let listen = format!("/ip4/{ip}/tcp/{port}");
        let first = ["join", "--no-mdns", "--listen", &listen];
        Self::start(&mut mesh.command_with_parent(first.iter().chain(arguments)))
    }

    /// Starts any long-running command, so that it can be used like a node.
    pub fn start(command: &mut Command) -> Self {
        let mut child = command.stderr(Stdio::piped()).spawn().expect("mesh starts");
        let lines = BufReader::new(child.stderr.take().expect("stderr is a pipe")).lines();
        let (sender, receiver) = mpsc::channel();
        // The thread ends with the node.
        std::thread::spawn(move || {
            lines.map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Self { child, receiver, received: Vec::new(), searched: 0 }
    }

    /// Waits for a line that contains this text, and skips the lines before it.
    #[track_caller]
    pub fn wait_for_line(&mut self, what: &str) {
        loop {
            while let Some(line) = self.received.get(self.searched) {
                self.searched += 1;
                if line.contains(what) {
                    return;
                }
            }
            assert!(self.receive_line(PATIENCE), "the node did not print {what:?}");
        }
    }

    /// Waits until the condition is true. Checks it now and after each line that the node prints.
    #[track_caller]
    pub fn wait_until(&mut self, what: &str, mut is_so: impl FnMut() -> bool) {
        loop {
            self.received.extend(self.receiver.try_iter());
            if is_so() {
                return;
            }
            assert!(self.receive_line(PATIENCE), "waited for {what} without success");
        }
    }

    /// Waits for the end of its output, and returns whether that came within this time.
    pub fn falls_silent(&mut self, within: Duration) -> bool {
        let until = Instant::now() + within;
        loop {
            match self.receiver.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) => self.received.push(line),
                Err(error) => return error == RecvTimeoutError::Disconnected,
            }
        }
    }

    /// Waits until it exits. Returns its exit code, signal and output.
    #[track_caller]
    pub fn wait(mut self) -> Finished {
        assert!(self.falls_silent(PATIENCE), "the node did not exit");
        let status = self.child.wait().expect("a child can be waited for");
        let stderr = std::mem::take(&mut self.received).join("\n");
        Finished { code: status.code(), signal: status.signal(), stdout: String::new(), stderr }
    }

    /// Waits for one line, and returns whether one came.
    fn receive_line(&mut self, patience: Duration) -> bool {
        let line = self.receiver.recv_timeout(patience).ok();
        self.received.extend(line.clone());
        line.is_some()
    }

    /// Returns the number of its process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the resources that it has used so far.
    #[track_caller]
    pub fn usage(&self) -> Usage {
        usage(self.pid()).expect("the node runs")
    }

    /// Returns its exit status if it has exited by itself.
    pub fn has_ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// Kills it without a chance to clean up, and waits until it is gone.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends `SIGSTOP`: its connections stay open and silent.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// Sends `SIGCONT`.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends `SIGINT`: the node shuts down regularly.
    pub fn ask_to_end(&self) {
        self.signal(Signal::INT);
    }

    /// Sends `SIGINT` and waits for a successful exit.
    #[track_caller]
    pub fn interrupt(mut self) {
        self.ask_to_end();
        assert!(self.child.wait().expect("a child can be waited for").success());
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a child can be signalled");
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            self.received.extend(self.receiver.try_iter());
            let from = self.received.len().saturating_sub(LINES_SHOWN);
            eprintln!(
                "--- last output of process {}:\n{}",
                self.pid(),
                self.received[from..].join("\n")
            );
        }
    }
}
