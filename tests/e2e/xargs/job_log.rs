//! The job log of commands that run on other members.

use std::fs;
use std::time::Instant;

use mesh_tests::{MeshHome, TestMesh, finished};

#[test]
fn the_wait_for_a_slot_of_a_worker_is_no_run_time() {
    let members = TestMesh::of(vec![MeshHome::new(), MeshHome::new()], &["--slots", "1"]);
    let (place, begun) = (tempfile::tempdir().unwrap(), Instant::now());
    let line = "xargs --remote-only --joblog log sleep ::: 0.71 0.72 0.73 0.74 0.75 0.76";
    let mut command = members.home(0).command(line.split(' '));
    finished(command.current_dir(place.path()).output().unwrap()).ok();
    let log = fs::read_to_string(place.path().join("log")).unwrap();
    let rows = Vec::from_iter(log.lines().skip(1).map(|it| Vec::from_iter(it.split('\t'))));
    let times = Vec::from_iter(rows.iter().map(|row| row[3].trim().parse::<f64>().unwrap()));
    assert!(rows.len() == 6 && rows.iter().all(|row| row[1] == "n1"), "{log}");
    assert!(times.iter().all(|time| *time >= 0.7), "{log}");
    // They have run one after the other, however slow the machine is.
    assert!(times.iter().sum::<f64>() <= begun.elapsed().as_secs_f64(), "{log}");
}
