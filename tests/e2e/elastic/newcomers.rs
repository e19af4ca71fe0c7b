//! The first work of a new worker.

use mesh_tests::{MeshHome, NodeProcess, wait_until};

use super::{Desk, json_of, run, script};
use crate::scheduling::leasing;

fn join(desk: &mut Desk, home: &MeshHome) -> NodeProcess {
    let worker = NodeProcess::join(home, &[&desk.ticket(), "--name=new", "--slots=5"]);
    desk.node().wait_for_line("new connected");
    worker
}

#[test]
fn a_new_worker_counts_with_its_own_slots() {
    let (mut desk, home) = (Desk::new(), MeshHome::new());
    let width = |desk: &Desk| {
        let mut command = script(desk.home(), home.home(), r#"echo '"width"' | mesh force -"#);
        leasing::number(&json_of(&run(&mut command).ok()), "width")
    };
    let alone = width(&desk);
    let _worker = join(&mut desk, &home);
    wait_until("its slots", || width(&desk) == alone + 5);
}

/// All tools of uutils are links to one program.
#[test]
fn of_the_links_to_coreutils_only_sort_may_read_the_memory_of_a_worker() {
    let (mut desk, home, project) = (Desk::new(), MeshHome::new(), tempfile::tempdir().unwrap());
    let _worker = join(&mut desk, &home);
    let source = "#include <fcntl.h>\nint main(void) { open(\"/proc/meminfo\", 0); }";
    std::fs::write(project.path().join("coreutils.c"), source).unwrap();
    for (tool, stays) in [("sort", false), ("cat", true)] {
        let line = format!(
            "make -s coreutils; ln -s coreutils {tool}; mesh run --remote-only -- ./{tool}"
        );
        let ended = run(&mut script(desk.home(), project.path(), &line));
        assert!(
            ended.code == Some(0) && ended.stderr.contains("had to run here") == stays,
            "{ended:?}"
        );
    }
}
