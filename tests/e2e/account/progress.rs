//! Progress on a terminal, and the plain output that a file gets instead.

mod interactive;
mod summary;

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::process::Stdio;

use mesh_tests::{MeshHome, Project, TestMesh, With, binary};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use serde_json::json;

use crate::thunks::force::{script, shell};

/// Maximum time without output.
const PATIENCE: Timespec = Timespec { tv_sec: 60, tv_nsec: 0 };

/// A minimal terminal, which supports text, line ends, colours, and the escapes for cursor up and erase
/// below.
struct Terminal {
    master: File,
    unread: Vec<u8>,
    raw: String,
    lines: Vec<String>,
    row: usize,
    column: usize,
}

/// Returns the two ends of a new terminal of 80 columns and 24 lines, the program's last.
pub(super) fn open_terminal() -> (File, File) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&master).unwrap();
    unlockpt(&master).unwrap();
    let name = ptsname(&master, Vec::new()).unwrap();
    let path = std::ffi::OsStr::from_bytes(name.to_bytes());
    let slave = OpenOptions::new().read(true).write(true).open(path).unwrap();
    resize(&slave, 80);
    (OwnedFd::into(master), slave)
}

fn resize(terminal: &File, columns: u16) {
    let size = Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(terminal, size).unwrap();
}

impl Terminal {
    fn new() -> (Self, File) {
        let (master, slave) = open_terminal();
        let terminal = Self {
            master,
            unread: Vec::new(),
            raw: String::new(),
            lines: vec![String::new()],
            row: 0,
            column: 0,
        };
        (terminal, slave)
    }

    fn resize(&self, columns: u16) {
        resize(&self.master, columns);
    }

    /// Shows output until the screen satisfies the condition. Returns false if the program ends before that.
    fn show_until(&mut self, satisfied: impl Fn(&Self) -> bool) -> bool {
        while !satisfied(self) {
            let mut ready = [PollFd::new(&self.master, PollFlags::IN)];
            assert_eq!(
                poll(&mut ready, Some(&PATIENCE)),
                Ok(1),
                "no output for a minute after {:?}",
                self.raw
            );
            let mut bytes = [0; 4096];
            // On Linux, reading fails when the other end is closed everywhere.
            let Ok(count @ 1..) = self.master.read(&mut bytes) else { return false };
            self.unread.extend_from_slice(&bytes[..count]);
            self.show();
        }
        true
    }

    fn show(&mut self) {
        let whole = match std::str::from_utf8(&self.unread) {
            Ok(_) => self.unread.len(),
            Err(error) => error.valid_up_to(),
        };
        let mut text = String::from_utf8(self.unread.drain(..whole).collect()).unwrap();
        self.raw.push_str(&text);
        while let Some(first) = text.chars().next() {
            let length = if first == '\x1b' {
                let Some(end) = text[1..].find(|c: char| c.is_ascii_alphabetic()) else { break };
                self.obey(&text[1..end + 2]);
                end + 2
            } else {
                self.put(first);
                first.len_utf8()
            };
            text.drain(..length);
        }
        // An incomplete escape waits for its rest.
        self.raw.truncate(self.raw.len() - text.len());
        self.unread.splice(..0, text.into_bytes());
    }

    fn put(&mut self, c: char) {
        match c {
            '\r' => self.column = 0,
            '\n' => {
                self.row += 1;
                if self.row == self.lines.len() {
                    self.lines.push(String::new());
                }
            }
            c => {
                let line = &mut self.lines[self.row];
                let at = line.char_indices().nth(self.column).map_or(line.len(), |(at, _)| at);
                line.truncate(at);
                line.push(c);
                self.column += 1;
            }
        }
    }

    fn obey(&mut self, escape: &str) {
        let number = escape[1..escape.len() - 1].parse().unwrap_or(1);
        match escape.as_bytes() {
            [b'[', .., b'm'] => {}
            [b'[', .., b'A'] => self.row = self.row.checked_sub(number).expect("below the top"),
            [b'[', b'J'] => {
                assert_eq!(self.column, 0);
                self.lines.truncate(self.row);
                self.lines.push(String::new());
            }
            _ => panic!("{escape:?} in {:?}", self.raw),
        }
    }

    fn line(&self, found: impl Fn(&str) -> bool) -> Option<&str> {
        self.lines.iter().map(String::as_str).find(|line| found(line))
    }
}

#[test]
fn a_terminal_shows_running_thunks_and_then_a_summary() {
    let mesh = MeshHome::new();
    let shell = shell(&mesh);
    let quick = script(&shell, "echo warned >&2; echo > /out", json!({}));
    // This thunk runs until its time limit, so that it appears on the terminal.
    let limits = json!({"limits": {"timeout_ms": 3000}});
    let endless = script(&shell, "while :; do :; done", limits);
    let (mut terminal, slave) = Terminal::new();
    let mut command = mesh.command(["force", "-k", "-"]);
    command.env("TERM", "xterm").env_remove("NO_COLOR");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(slave);
    let mut child = command.spawn().unwrap();
    drop(command);
    let mut stdin = child.stdin.take().unwrap();
    writeln!(stdin, "{quick}\n{endless}").unwrap();

    let step = |line: &str| line.ends_with("s sh -c 'while :; do :; done'");
    let status = |line: &str| line.starts_with("[") && line.contains(" 0 cached");
    let both = |terminal: &Terminal| terminal.line(step).and(terminal.line(status)).is_some();
    assert!(terminal.show_until(both), "{:?}", terminal.raw);
    // While more thunks may come, the block remains and adapts to the width of the terminal.
    terminal.resize(15);
    let narrow = |line: &str| line.starts_with("[") && line.chars().count() == 14;
    assert!(terminal.show_until(|terminal| terminal.line(narrow).is_some()), "{:?}", terminal.raw);
    assert!(terminal.show_until(|terminal| terminal.line(|l| l.contains("failed:")).is_some()));
    drop(stdin);
    assert!(!terminal.show_until(|_| false));
    assert_eq!(child.wait().unwrap().code(), Some(1));

    let lines: Vec<&str> = terminal.lines.iter().map(String::as_str).collect();
    let [warned, failed, closing, error, ""] = lines[..] else { panic!("{lines:#?}") };
    assert_eq!(warned, "warned");
    assert!(failed.ends_with("failed: it ran out of time"), "{failed}");
    assert!(
        closing.starts_with("mesh: 2 steps in ")
            && closing.ends_with(" s: 0 cached, 1 here, 1 failed"),
        "{closing}"
    );
    assert_eq!(error, "mesh: no result for 1 line");
    assert!(terminal.raw.contains("\x1b[1m[") && terminal.raw.contains("\x1b[J"));
}

#[test]
fn the_output_of_a_build_appears_above_the_progress_block() {
    let (project, mesh) = (Project::own("slow"), MeshHome::new());
    let (mut terminal, slave) = Terminal::new();
    let mut command = project.command(binary());
    command.env("MESH_HOME", mesh.home()).env("TERM", "xterm").args(["build", "--", "make"]);
    let own = slave.try_clone().unwrap();
    let mut child = command.stdin(Stdio::null()).stdout(own).stderr(slave).spawn().unwrap();
    drop(command);
    let status = |line: &str| line.starts_with("[") && line.contains(" 0 cached");
    let step = |line: &str| line.ends_with("s cc many.c");
    let both = |terminal: &Terminal| terminal.line(step).and(terminal.line(status)).is_some();
    assert!(terminal.show_until(both), "{:?}", terminal.raw);
    assert!(!terminal.show_until(|_| false));
    assert!(child.wait().unwrap().success());

    let lines: Vec<&str> = terminal.lines.iter().map(String::as_str).collect();
    let [commands @ .., closing, ""] = &lines[..] else { panic!("{lines:#?}") };
    let plain = project.build(With::Plain, "make -B").ok().finished.stdout;
    assert_eq!(commands, plain.lines().collect::<Vec<_>>());
    assert!(
        closing.starts_with("mesh: 6 steps in ") && closing.ends_with(" s: 0 cached, 6 here"),
        "{closing}"
    );
}

/// Typed text cannot be read twice, so a build must not read it while it may still be rolled back.
#[test]
fn a_build_reads_typed_text_only_once() {
    let late = "int f(int n) { return n; }\n__asm__(\"no_such_instruction\");\n";
    let recipe = "all: ok.o\n\t@printf 'name? '; read name; echo \"[$$name]\"\n\
        \tgcc -c bad.c\nok.o: ok.c\n\tgcc -c ok.c\n";
    let files = [("Makefile", recipe), ("ok.c", "int ok;\n"), ("bad.c", late)];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    for _ in ["cold", "warm"] {
        project.edit("rm -f ok.o");
        let (mut terminal, slave) = Terminal::new();
        let mut command = project.command(binary());
        command.env("MESH_HOME", mesh.home()).env("TERM", "xterm").args(["build", "--", "make"]);
        let (input, output) = (slave.try_clone().unwrap(), slave.try_clone().unwrap());
        let mut child = command.stdin(input).stdout(output).stderr(slave).spawn().unwrap();
        drop(command);
        let asks = |terminal: &Terminal| terminal.line(|line| line == "name? ").is_some();
        assert!(terminal.show_until(asks), "{:?}", terminal.raw);
        terminal.master.write_all(b"bob\n").unwrap();
        assert!(!terminal.show_until(|_| false));
        assert_eq!(child.wait().unwrap().code(), Some(2), "{:?}", terminal.raw);
        let answers = terminal.lines.iter().filter(|line| line.as_str() == "[bob]").count();
        assert_eq!(answers, 1, "{:#?}", terminal.lines);
        assert!(terminal.line(|line| line == "name? bob").is_some(), "{:#?}", terminal.lines);
    }
}

#[test]
fn output_without_a_capable_terminal_has_no_escapes() {
    let mesh = MeshHome::new();
    let thunk = script(&shell(&mesh), "echo warned >&2; echo > /out", json!({}));
    let input = mesh.home().join("thunks");
    std::fs::write(&input, format!("{thunk}\n")).unwrap();
    let run = |arguments: &[&str], term: &str| {
        let (mut terminal, slave) = Terminal::new();
        let mut command = mesh.command(arguments);
        command.env("TERM", term).stdin(File::open(&input).unwrap()).stdout(Stdio::null());
        let mut child = command.stderr(slave).spawn().unwrap();
        drop(command);
        assert!(!terminal.show_until(|_| false));
        assert!(child.wait().unwrap().success());
        terminal.raw
    };
    let dumb = run(&["force", "-"], "dumb");
    assert!(
        dumb.starts_with("warned\r\nmesh: 1 step in ") && dumb.ends_with("0 cached, 1 here\r\n"),
        "{dumb:?}"
    );
    assert!(!dumb.contains('\x1b'), "{dumb:?}");
    assert_eq!(run(&["force", "--quiet", "-"], "xterm"), "");
    let piped = mesh.run_with(["force", "-"], format!("{thunk}\n").as_bytes());
    assert!(piped.stderr.starts_with("mesh: 1 thunk, 0 run, 1 reused, 0 local, "), "{piped:?}");
    assert!(!piped.stderr.contains('\x1b'), "{piped:?}");
}

#[test]
fn a_node_shows_the_thunks_that_it_runs_and_their_requesters() {
    let (members, worker) = (TestMesh::on_loopback(1), MeshHome::new());
    let requester = members.home(0);
    let ticket = requester.ok(["invite"]);
    let (mut terminal, slave) = Terminal::new();
    terminal.resize(120);
    let mut command = worker.command_with_parent(["join", "--no-mdns", "--name", "attic"]);
    command.args(["--listen", "/ip4/127.0.0.1/tcp/0", &ticket]).env("TERM", "xterm");
    let mut node = command.env_remove("NO_COLOR").stderr(slave).spawn().unwrap();
    drop(command);
    let shows =
        |line: &'static str| move |terminal: &Terminal| terminal.line(|l| l == line).is_some();
    assert!(terminal.show_until(shows("0 running for others  0 done  1 member connected")));

    let shell = shell(requester);
    let limits = json!({"limits": {"timeout_ms": 3000}});
    let endless = script(&shell, "while :; do :; done", limits);
    let mut command = requester.command(["force", "--slots", "0", "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut forcing = command.spawn().unwrap();
    writeln!(forcing.stdin.take().unwrap(), "{endless}").unwrap();
    let step = |line: &str| line.ends_with("s n0: sh -c 'while :; do :; done'");
    let status = |line: &str| line.starts_with("1 running for others  0 done");
    let both = |terminal: &Terminal| terminal.line(step).and(terminal.line(status)).is_some();
    assert!(terminal.show_until(both), "{:?}", terminal.raw);
    worker.ok(["pause"]);
    let held = |line: &str| line.contains("for others  accepts no steps: paused by its owner  ");
    assert!(terminal.show_until(|terminal| terminal.line(held).is_some()), "{:?}", terminal.raw);
    assert_eq!(forcing.wait().unwrap().code(), Some(1));
    let nothing = |line: &str| line.ends_with(" 1 without result  1 member connected");
    assert!(terminal.show_until(|terminal| terminal.line(nothing).is_some()), "{:?}", terminal.raw);

    worker.ok(["stop"]);
    assert!(!terminal.show_until(|_| false));
    assert!(node.wait().unwrap().success());
    let lines: Vec<&str> = terminal.lines.iter().map(String::as_str).collect();
    assert!(lines[..lines.len() - 1].iter().all(|line| line.starts_with("mesh: ")), "{lines:#?}");
    for told in ["mesh: accepts no steps from others: paused by its owner", "mesh: stopping"] {
        assert!(lines.contains(&told), "{told}: {lines:#?}");
    }
}
