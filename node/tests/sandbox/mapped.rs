//! The engine that only maps paths: a job has the result of a sandbox, or it is declined.

use mesh_protocol::thunk::{Isolation, Output, OutputObject};
use mesh_protocol::tree::TreeEntry;
use mesh_sandbox::{EngineChoice, EngineError, Exit, SandboxEngine, SandboxOptions};

use super::Case;
use super::isolation::python;
use super::world::{World, path, tag};

/// Returns true for a case of the sandbox that holds here too.
pub(crate) fn shares(name: &str) -> bool {
    let holds = ["inputs::", "outputs::", "lookups::", "warm::", "termination::", "isolation::"];
    let differs = [
        // The job is declined.
        "inputs::links_in_trees_stay_inside",
        "isolation::no_network",
        "isolation::no_other_process",
        "isolation::only_processes_in_proc",
        "outputs::links_do_not_lead_out_of_the_sandbox",
        "termination::daemons_do_not_outlive_the_program",
        "termination::networks_are_separate_and_unused",
        "termination::timeout_kills_the_whole_tree",
        // It has no control group, no filter, and no limit on its processes.
        "isolation::a_constant_identity",
        "isolation::no_rare_system_call",
        "termination::fork_bomb",
        "termination::memory",
        // Nothing is prepared.
        "termination::init_processes_are_created_ahead",
        // It finds processes by their programs, which are those of the loader here.
        "warm::resting_programs_end",
    ];
    holds.iter().any(|it| name.starts_with(it)) && !differs.iter().any(|it| name.starts_with(it))
}

pub(crate) const CASES: &[Case] = &[
    ("declines_what_it_cannot_map", declines_what_it_cannot_map),
    ("no_path_leads_to_the_machine", no_path_leads_to_the_machine),
    (
        "programs_scripts_and_links_have_their_own_paths",
        programs_scripts_and_links_have_their_own_paths,
    ),
    ("limits_end_all_processes", limits_end_all_processes),
    ("runs_only_on_temporary_workers", runs_only_on_temporary_workers),
];

fn declines_what_it_cannot_map() {
    let world = World::new();
    let assert_declined = |spec, reason: &str| match world.try_run(spec) {
        Err(EngineError::NeedsSandbox(what)) => assert!(what.contains(reason), "{what}"),
        other => panic!("{reason}: {other:?}"),
    };
    for (script, reason) in [
        ("import _socket; _socket.socket()", "network"),
        ("import _socket; _socket.socket(1).bind('\\0name')", "abstract"),
        ("import os; os.listdir('/proc')", "lists processes"),
        ("open('/proc/1/environ')", "/proc"),
        ("open('/proc/self/root/etc/passwd')", "/proc"),
        ("open(f'/proc/self/task/{__import__(\"os\").getpid()}/root/etc/passwd')", "/proc"),
        ("import os; os.open('root/etc/passwd', 0, dir_fd=os.open('/proc/self/.', 0))", "lists"),
        ("import os; os.symlink('/proc/self/status', 'status')", "link into /proc"),
        ("import os; os.symlink('../proc', 'all')", "link into /proc"),
        ("import _socket; _socket.socket(1, 2).sendto(b'', '/out/log')", "datagrams"),
        ("import os; os.fork() or os.setsid(); os.wait()", "process group"),
        ("import os; os.symlink('../../..', 'up')", "link"),
        ("import os; os.chmod(os.open('/proc/self/exe', 0), 0o777)", "changes an input"),
        ("import os; os.link('/bin/sh', 'sh'); open('sh', 'a')", "writes to an input"),
        ("import ctypes; ctypes.CDLL(None).shmget(0, 4096, 0o1600)", "IPC"),
    ] {
        assert_declined(python(&world, script).unwrap(), reason);
    }
}

fn no_path_leads_to_the_machine() {
    let world = World::new();
    let script = r#"
import ctypes, os, pwd, time, _locale
libc, up = ctypes.CDLL(None), '../' * 40
os.symlink('/etc', 'link')
paths = ['/etc/passwd', '//etc/passwd', f'/{up}etc/passwd', f'{up}etc/passwd', 'link/passwd', f'/usr/lib/{up}etc/passwd']
for path in paths:
    path = path.encode()
    found = [os.access(path, 0), libc.fopen(path, b'r'), libc.syscall(2, path, 0) >= 0, os.access(path, 0, dir_fd=os.open('.', 0))]
    assert not any(found), (path, found)
assert os.listdir(up) == os.listdir('/') and os.path.realpath(up) == '/'
assert not os.access('/bin/sh', os.W_OK)
os.link('/bin/sh', 'shell')
assert not os.access('shell', os.W_OK)
# glibc opens these files for itself.
assert not pwd.getpwall()
os.environ['TZ'] = 'Europe/Berlin'
time.tzset()
assert time.timezone == 0
assert not libc.setlocale(_locale.LC_ALL, b'C.UTF-8')
assert not libc.dlopen(b'libresolv.so.2', 1)
print(os.getcwd(), os.getuid(), os.stat('/').st_uid, os.uname().nodename, sorted(os.environ))
"#;
    assert_eq!(
        world.stdout_of(python(&world, script).unwrap()),
        "/out 1000 1000 mesh ['PATH', 'TZ']\n"
    );
}

fn programs_scripts_and_links_have_their_own_paths() {
    let world = World::new();
    let script = "mkdir tree; ln -s /bin/sh tree/shell; readlink tree/shell /proc/self/exe
        printf '#!/out/tree/shell -e\\necho $0 $1' > script; chmod +x script; ./script word; kill -9 -1 2> /dev/null; echo $?";
    let mut spec = world.script(script, &["mkdir", "ln", "readlink", "chmod"]);
    spec.outputs.insert(tag("tree"), Output::required(path("/out/tree")));
    let outcome = world.run(spec);
    assert_eq!(world.text(outcome.stdout), "/bin/sh\n/bin/readlink\n./script word\n1\n");
    let expected = world.tree(&[("shell", TreeEntry::Symlink("/bin/sh".to_owned()))]);
    assert_eq!(outcome.outputs[&tag("tree")], OutputObject::Tree(expected));
}

fn limits_end_all_processes() {
    let world = World::new();
    // The child keeps the streams open, for whose end the engine waits.
    let mut endless = world.script("while :; do :; done & wait", &[]);
    endless.limits.timeout_ms = 1000;
    assert_eq!(world.run(endless).exit, Exit::TimedOut);
    assert_eq!(world.stdout_of(world.script("while :; do :; done & echo left", &[])), "left\n");
    let mut greedy = world.script("a=x; while :; do a=$a$a; done", &[]);
    greedy.limits.memory_bytes = Some(32 << 20);
    assert_eq!(world.run(greedy).exit, Exit::OutOfMemory);
}

fn runs_only_on_temporary_workers() {
    let world = World::new();
    let options = SandboxOptions {
        engine: EngineChoice::Only(Isolation::Mapped),
        ..SandboxOptions::default()
    };
    assert!(matches!(
        SandboxEngine::start(world.store.clone(), options),
        Err(EngineError::NotTemporary)
    ));
}
