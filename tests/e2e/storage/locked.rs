//! A store whose lock another process holds, such as one that was stopped during an append.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, Project, finished, skip, wait_until};
use rustix::fs::{FlockOperation, flock};
use serde_json::Value;

use crate::scheduling::leasing::{Cluster, end, number, plain, start};

const BUILD: &str = "make -j4";

/// A lock that is released on drop, when its file is closed.
struct Lock {
    _file: File,
}

impl Lock {
    fn hold(path: PathBuf) -> Self {
        let file = File::options().read(true).write(true).open(path).unwrap();
        flock(&file, FlockOperation::LockExclusive).unwrap();
        Self { _file: file }
    }
}

fn project() -> Project {
    let makefile = "all: a.o b.o c.o d.o\n%.o: %.c\n\t$(CC) -c -o $@ $<\n";
    let sources = ["a.c", "b.c", "c.c", "d.c"];
    let text = |path: &str| format!("int {}(void) {{ return 1; }}\n", &path[..1]);
    let files = sources.iter().map(|path| ((*path).to_owned(), text(path)));
    Project::made(files.chain([("Makefile".to_owned(), makefile.to_owned())]))
}

fn json(mesh: &MeshHome, command: &str) -> Value {
    serde_json::from_str(&mesh.ok([command, "--json"])).unwrap()
}

/// The node cannot store the results of others, but does everything else.
#[test]
fn a_node_with_a_locked_store_answers_and_stays_connected() {
    let project = project();
    let expected = plain(&project, BUILD);
    let mut cluster = Cluster::joined(1, "worker", &[]);
    let lock = Lock::hold(cluster.home().home().join("store/log.lock"));
    let mut build = start(&project, cluster.home(), &["--slots", "0"], BUILD);
    let worker = &cluster.workers[0].0;
    // The node receives all receipts, and can store none of them.
    wait_until("the worker to run the thunks", || {
        let status = json(cluster.home(), "status");
        let peers = status["peers"].as_array().unwrap();
        peers.iter().map(|peer| number(peer, "succeeded")).sum::<u64>() >= 4
    });
    for _ in 0..20 {
        json(cluster.home(), "status");
        let members = &json(worker, "peers")["members"];
        assert_eq!(members[0]["connected"], Value::Bool(true), "{members}");
        assert!(
            build.try_wait().unwrap().is_none(),
            "the build ended before its results were stored"
        );
    }
    drop(lock);
    let (said, report) = end(&project, build);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert_eq!(number(&report, "executed"), 4, "{report}");
    assert!(cluster.requester.1.has_ended().is_none());
    // The results are in the memo now.
    let (_, report) = end(&project, start(&project, cluster.home(), &["--slots", "0"], BUILD));
    assert_eq!((number(&report, "executed"), number(&report, "reused")), (0, 4), "{report}");
}

#[test]
fn a_build_waits_for_a_locked_store_and_then_continues() {
    let project = project();
    let expected = plain(&project, BUILD);
    let mesh = MeshHome::new();
    mesh.run_with(["put", "-"], b"so that there is a store").ok();
    let lock = Lock::hold(mesh.home().join("store/log.lock"));
    let mut build = start(&project, &mesh, &[], BUILD);
    // Other commands do not need this lock.
    let name = mesh.run_with(["put", "-"], b"beside it").ok();
    assert_eq!(mesh.ok(["cat", &name]), "beside it");
    mesh.ok(["store", "stats"]);
    mesh.ok(["gc", "--quota", "1G"]);
    assert!(build.try_wait().unwrap().is_none());
    drop(lock);
    let (said, _) = end(&project, build);
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
}

/// Other users cannot open the files that serve as locks.
#[test]
fn another_user_cannot_keep_a_node_from_starting() {
    if !rustix::process::geteuid().is_root() {
        return skip::unable("only root can change to another user");
    }
    let mesh = MeshHome::new();
    mesh.ok(["init", "--name", "desk"]);
    let serve = || {
        let words = ["join", "--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0", "--idle-exit", "1s"];
        mesh.run(words).ok()
    };
    serve();
    // Other users can enter the home, but not open its locks.
    let open = |path: &std::path::Path| {
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    };
    open(mesh.home());
    let lock = mesh.home().join("node.lock");
    let other = |lock: &std::path::Path| -> Finished {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", "1", "--regid", "1", "--clear-groups", "flock", "--nonblock"]);
        finished(command.arg(lock).arg("true").output().unwrap())
    };
    for lock in [lock, mesh.home().join("store/log.lock"), mesh.home().join("store/gc.lock")] {
        assert_ne!(other(&lock).code, Some(0), "{lock:?}");
    }
    serve();
}
