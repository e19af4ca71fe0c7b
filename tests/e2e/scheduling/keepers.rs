//! Jobs whose keepers leave, and uploads that are interrupted.

use mesh_tests::{MeshHome, NodeProcess, Project, Random, TestMesh, wait_until};
use serde_json::json;

use super::submitted::{jobs, number, shell};

/// Returns the keepers of the only job, as a member knows them.
fn keepers(mesh: &MeshHome) -> Vec<usize> {
    jobs(mesh)[0]["keepers"].as_array().into_iter().flatten().map(number).collect()
}

/// Writes the file `in` with bytes that cannot be compressed, and returns them.
fn write_input(project: &Project, length: usize) -> Vec<u8> {
    let mut random = Random::of(1);
    let bytes = Vec::from_iter((0..length).map(|_| random.below(256) as u8));
    std::fs::write(project.directory().join("in"), &bytes).unwrap();
    bytes
}

/// Starts to submit a job that copies `in`, and returns when the second member has received a part of it.
fn begin_upload(project: &Project, members: &mut TestMesh) -> NodeProcess {
    members.network().limit_rate(0, 8);
    let before = members.network().received_bytes(1);
    let words = ["submit", "-i", "in", "-o", "out", "--", "cp", "in", "out"];
    let mut command = members.home(0).command_with_parent(words);
    let submitting = NodeProcess::start(command.current_dir(project.directory()));
    wait_until("the upload", || members.network().received_bytes(1) > before + (4 << 20));
    submitting
}

#[test]
fn a_job_ends_although_two_of_its_three_keepers_have_left() {
    let (project, mut members) = (Project::made([("in", "")]), TestMesh::on_loopback(4));
    let line = "mesh submit -i /bin/sleep -- bash -c 'sleep 4 && echo done'";
    shell(&project, members.home(0), line).ok();
    let first = keepers(members.home(0));
    wait_until("a leader", || jobs(members.home(0))[0]["state"] == "running");
    first[1..].iter().for_each(|keeper| members.take(*keeper).kill());
    assert_eq!(members.home(0).ok(["attach", "--keep"]), "done");
    let now = keepers(members.home(0));
    assert!(now[0] == first[0] && now.contains(&0), "{first:?} became {now:?}");
    members.take(0).kill();
    members.start(0);
    assert_eq!(keepers(members.home(0)), now);
    assert_eq!(members.home(0).ok(["result"]), "done");
    assert_eq!(members.home(0).home().join("jobs.charters").read_dir().unwrap().count(), 0);
}

#[test]
fn a_job_outlives_all_its_first_keepers_while_its_owner_is_away() {
    let (project, Some(mut members)) = (Project::made([("in", "")]), TestMesh::networked(6)) else {
        return;
    };
    // Nobody works on the job until its keepers have changed.
    members.pass(&["--slots", "0"]);
    for at in 1..6 {
        members.take(at).kill();
        members.start(at);
    }
    members.wait_until_all_connected();
    members.home(0).ok(["pause"]);
    let line = "WORD=kept mesh submit -- mesh xargs 'echo $WORD {}' ::: a b c";
    shell(&project, members.home(0), line).ok();
    let first = keepers(members.home(0));
    let spares = Vec::from_iter((1..6).filter(|at| !first.contains(at)));
    members.take(0).kill();
    // The last keeper has neither a leader nor a majority.
    first[..2].iter().for_each(|keeper| members.take(*keeper).kill());
    wait_until("new keepers", || spares.iter().all(|at| keepers(members.home(*at)).contains(at)));
    members.take(first[2]).kill();
    members.pass(&["--slots", "2"]);
    members.take(spares[0]).kill();
    members.start(spares[0]);
    wait_until("the end", || jobs(members.home(spares[1]))[0]["state"] == "succeeded");
    members.start(0);
    let done = members.home(0).run(["attach"]);
    assert_eq!(done.stdout, "kept a\nkept b\nkept c\n", "{done:?}");
    assert!(done.stderr.contains("2 by other members"), "{done:?}");
    first.iter().for_each(|keeper| members.start(*keeper));
    wait_until("no jobs", || (0..6).all(|at| jobs(members.home(at)) == json!([])));
}

#[test]
fn an_upload_shows_an_outage_and_resumes_after_it() {
    let (project, Some(mut members)) = (Project::made([("in", "")]), TestMesh::networked(2)) else {
        return;
    };
    let input = write_input(&project, 8 << 20);
    let mut submitting = begin_upload(&project, &mut members);
    members.network().partition(&[0]);
    submitting.wait_for_line("MiB, interrupted)");
    members.wait_until_connected(1, &[]);
    let before = members.network().received_bytes(1);
    members.network().heal();
    let submitted = submitting.wait();
    assert!(submitted.stderr.contains("kept by n1; you can switch"), "{submitted:?}");
    assert!(members.network().received_bytes(1) - before < 8 << 20, "it began anew");
    members.network().lift_rate(0);
    members.home(0).ok(["attach"]);
    assert!(std::fs::read(project.directory().join("out")).unwrap() == input);
}

#[test]
fn an_upload_ends_with_its_command_and_the_next_one_resumes_it() {
    let (project, Some(mut members)) = (Project::made([("in", "")]), TestMesh::networked(2)) else {
        return;
    };
    write_input(&project, 12 << 20);
    begin_upload(&project, &mut members).kill();
    members.network().lift_rate(0);
    members.home(0).ok(["pause"]);
    let job = shell(&project, members.home(0), "mesh submit -i in -- wc -c in").ok();
    assert_eq!(members.home(0).ok(["attach", &job]), format!("{} in", 12 << 20));
    assert_eq!(jobs(members.home(0)), json!([]), "the first command has left a job");
    assert!(members.network().received_bytes(1) < 16 << 20, "it began anew");
}
