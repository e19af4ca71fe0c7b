//! Nodes and commands of different versions of mesh.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use mesh_tests::{MeshHome, NodeProcess, skip};

use crate::scheduling::leasing::Cluster;

/// A node of another version. It answers each request in its own format, and exits on `SIGTERM`.
const OTHER: &str = r"
import fcntl, os, signal, socket, struct, sys, threading
home = sys.argv[1]
lock = open(home + '/node.lock', 'w')
fcntl.flock(lock, fcntl.LOCK_EX)
s = socket.socket(socket.AF_UNIX)
s.bind(home + '/node.sock')
s.listen()
# Python would not run a handler for a signal that arrives just before accept(2).
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
end = lambda: (signal.sigwait([signal.SIGTERM]), os.unlink(home + '/node.sock'), os._exit(42))
threading.Thread(target=end).start()
print('mesh: listening', file=sys.stderr, flush=True)
while True:
    c, _ = s.accept()
    if c.recv(65536):
        c.sendall(struct.pack('<I', 9) + b'\x89MREPLY\xff\x04')
    c.close()
";

#[test]
fn commands_report_a_node_of_another_version_and_can_stop_it() {
    if Command::new("python3").arg("--version").output().is_err() {
        return skip::missing("python3 is not installed: run tests/prepare/setup");
    }
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let mut command = Command::new("python3");
    command.args(["-c", OTHER]).arg(mesh.home()).stdin(Stdio::null());
    let mut other = NodeProcess::start(&mut command);
    other.wait_for_line("listening");
    for question in ["status", "peers", "pause"] {
        let asked = mesh.run([question]);
        assert_eq!(asked.code, Some(69), "{asked:?}");
        let told = "mesh: this machine's node runs another version of mesh\n\
                    hint: restart it: mesh stop, then mesh join\n";
        assert_eq!(asked.stderr, told);
    }
    let put = mesh.run_with(["put", "-"], b"text");
    assert_eq!(put.code, Some(0), "put must store the object without the node");
    assert!(
        put.stderr.contains("could not be notified: this machine's node runs another"),
        "{put:?}"
    );
    mesh.ok(["stop"]);
    assert_eq!(other.wait().code, Some(42));
    assert_eq!(mesh.run(["stop"]).code, Some(69));
}

#[test]
fn a_node_answers_a_command_of_another_version_with_its_own() {
    let mesh = MeshHome::new();
    mesh.ok(["init"]);
    let mut node = NodeProcess::join(&mesh, &[]);
    node.wait_for_line("listening on");
    let mut stream = UnixStream::connect(mesh.home().join("node.sock")).unwrap();
    stream.write_all(&[&9_u32.to_le_bytes(), b"\x89MASK\0\0\xff\x09".as_slice()].concat()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    assert!(answer[4..].starts_with(b"\x89MREPLY"), "{answer:?}");
    assert_ne!(answer[11], 0xff, "the answer must have the version of the node");
}

/// Returns a copy of the program in which all occurrences of a text are replaced by another of the same length.
fn patched(mesh: &MeshHome, old: &str, new: &str) -> Command {
    let copy = mesh.home().join("patched");
    std::fs::copy(mesh_tests::binary(), &copy).unwrap();
    let edit = Command::new("perl")
        .args(["-0777", "-pi", "-e", &format!("s/{old}/{new}/g or die")])
        .arg(&copy)
        .status();
    assert!(edit.unwrap().success());
    let mut command = Command::new(copy);
    command.env("MESH_HOME", mesh.home()).args(["join", "--ephemeral", "--idle-exit", "60s"]);
    command.args(["--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"]);
    command
}

#[test]
fn nodes_of_two_versions_work_together_or_say_which_to_upgrade() {
    let (cluster, other) = (Cluster::with(0, "worker"), MeshHome::new());
    let desk = cluster.home();
    let ticket = desk.ok(["invite", "--role", "worker", "--uses", "3"]);
    for (version, advice) in [(r"\x01", "upgrade mesh on this machine"), (r"\x7f", "older version")]
    {
        let refused =
            NodeProcess::start(patched(&other, r"\x89MADMIT\K.", version).arg(&ticket)).wait();
        assert!(refused.code != Some(0) && refused.stderr.contains(advice), "{refused:?}");
    }
    let own = env!("CARGO_PKG_VERSION");
    let next = own.replacen(
        concat!(".", env!("CARGO_PKG_VERSION_MINOR")),
        &format!(".{}", "9".repeat(env!("CARGO_PKG_VERSION_MINOR").len())),
        1,
    );
    let worker = NodeProcess::start(patched(&other, &format!(r"\Q{own}\E"), &next).arg(&ticket));
    assert_eq!(desk.ok(["run", "--remote-only", "-i", "/bin/sh", "--", "echo", "hi"]), "hi");
    assert!(desk.ok(["peers"]).contains(&next));
    worker.interrupt();
}
