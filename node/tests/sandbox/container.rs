//! The differences between the container engine and sandboxes. All other cases hold for both.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

use mesh_protocol::thunk::{Input, Isolation, Output};
use mesh_sandbox::{EngineError, Exit, SandboxOptions};
use rustix::io::Errno;

use super::Case;
use super::hostile::Wanted::{Fails, Gives};
use super::hostile::check_all;
use super::isolation::python;
use super::world::{World, path, tag, value};

/// Cases that hold only in a sandbox. [`CASES`] has their counterparts.
pub(crate) const DIFFERENT: &[&str] = &[
    // The job is declined.
    "hostile::sockets",
    "hostile::what_is_shared",
    "isolation::no_network",
    "isolation::no_other_process",
    "isolation::only_processes_in_proc",
    "termination::networks_are_separate_and_unused",
    // Each file has a limit, and does not count as memory.
    "hostile::memory",
    "hostile::outputs",
    // The job sees real control groups and limits, and lists a copy of its descriptors.
    "hostile::rights_and_limits",
    "isolation::a_constant_identity",
    "isolation::no_other_descriptor",
    // Nothing is prepared.
    "termination::init_processes_are_created_ahead",
];

pub(crate) const CASES: &[Case] = &[
    ("declines_what_it_cannot_isolate", declines_what_it_cannot_isolate),
    ("no_way_out", no_way_out),
    ("limits_and_outputs", limits_and_outputs),
];

fn declines_what_it_cannot_isolate() {
    let world = World::new();
    for script in [
        "import _socket; _socket.socket()",
        "import _socket; _socket.socket(1).bind('\\0name')",
        "import _socket, ctypes; s = _socket.socket(1); ctypes.CDLL(None).ioctl(s.fileno(), 0x8912, bytes(16))",
        "import os; os.execv('/proc/self/exe', ['again'])",
        "import os; os.chdir('/proc')",
        "import os; os.listdir('/proc')",
        "open('/proc/self/net/dev')",
        "import ctypes; ctypes.CDLL(None).shmget(0, 4096, 0o1600)",
    ] {
        let ended = world.try_run(python(&world, script).unwrap());
        assert!(matches!(ended, Err(EngineError::NeedsSandbox(_))), "{script}: {ended:?}");
    }
    let mut spec = world.script("true", &[]);
    spec.limits.isolation = Isolation::Sandbox;
    assert!(world.try_run(spec).is_err());
}

fn no_way_out() {
    let _inherited = rustix::io::dup(rustix::stdio::stderr()).unwrap();
    let (world, node) = (World::new(), std::process::id());
    let name = format!("mesh-test-{node}");
    let _socket = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let status =
        "[l.split()[1] for l in open('/proc/self/status') if l[:6] in ('CapPrm', 'NoNewP')]";
    let mut checks = vec![
        (
            "identity",
            "(os.getuid(), os.getgid(), os.uname()[1])".to_owned(),
            Gives("(1000, 1000, 'mesh')"),
        ),
        ("privileges", status.to_owned(), Gives("['0000000000000000', '1']")),
        (
            "descriptors",
            "[n for n in range(1024) if c.fcntl(n, 1) >= 0]".to_owned(),
            Gives("[0, 1, 2]"),
        ),
        ("above the root", "os.listdir('/..') == os.listdir('/')".to_owned(), Gives("True")),
    ];
    let mut refused = |name, what: &str, errno| checks.push((name, what.to_owned(), Fails(errno)));
    refused("the node's variables", &format!("open('/proc/{node}/environ')"), Errno::NOENT);
    refused("the same by a detour", &format!("open('/proc/self/../{node}/environ')"), Errno::NOENT);
    refused("the broker's descriptors", "os.listdir('/proc/%d/fd' % os.getppid())", Errno::NOENT);
    refused("a signal for the node", &format!("os.kill({node}, 0)"), Errno::PERM);
    refused(
        "tracing the broker",
        &format!("call({}, 16, os.getppid(), 0, 0)", libc::SYS_ptrace),
        Errno::PERM,
    );
    refused("another user", "os.setuid(0)", Errno::INVAL);
    refused("/proc/sys", "os.listdir('/proc/sys')", Errno::NOENT);
    refused("the mode of a device", "os.fchmod(os.open('/dev/null', 0), 0o666)", Errno::PERM);
    refused("an attribute of a device", "os.getxattr('/dev/null', 'user.x')", Errno::NODATA);
    refused("kmsg", "open('/dev/kmsg')", Errno::NOENT);
    refused("a file in /", "open('/x', 'w')", Errno::ACCESS);
    refused("an input, written to", "open('/in/large', 'w')", Errno::ACCESS);
    refused("the mode of an input", "os.chmod('/in/large', 0o666)", Errno::PERM);
    refused("the mode of standard input", "os.fchmod(0, 0o666)", Errno::PERM);
    refused("standard input, written to", "os.open('/dev/stdin', os.O_WRONLY)", Errno::ACCESS);
    if has_landlock_scopes() {
        refused(
            "an abstract socket",
            &format!("__import__('_socket').socket(1).connect('\\0{name}')"),
            Errno::PERM,
        );
    }
    let stored = world.put(vec![b'x'; 200_000]);
    check_all(&world, &checks, |spec| {
        spec.inputs.insert(path("/in/large"), Input::file(stored));
        spec.stdin = Some(value(stored));
    });
    assert_eq!(world.bytes(stored), vec![b'x'; 200_000]);
}

fn has_landlock_scopes() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).ge([6, 12])
}

fn limits_and_outputs() {
    let world = World::with(SandboxOptions { files_bytes: 32 << 20, ..SandboxOptions::default() });
    let script = "exec > out; head -c 64M /dev/zero; while :; do :; done";
    std::assert_matches!(
        world.try_run(world.script(script, &["head"])),
        Err(EngineError::Limit(_))
    );
    let mut spec = python(&world, "b = []\nwhile True: b.append(bytearray(1 << 20))").unwrap();
    spec.limits.memory_bytes = Some(64 << 20);
    assert_eq!(world.run(spec).exit, Exit::OutOfMemory);
    for (script, output) in [
        ("mkfifo out", "/out/out"),
        ("ln -s /etc/passwd out", "/out/out"),
        ("ln -s ../../../../../../../../etc/passwd out", "/out/out"),
        ("rmdir etc; ln -s /etc etc", "/out/etc/passwd"),
    ] {
        let mut spec = world.script(script, &["ln", "mkfifo", "rmdir"]);
        spec.outputs.insert(tag("out"), Output::optional(path(output)));
        assert!(world.run(spec).outputs.is_empty(), "{script}");
    }
}
