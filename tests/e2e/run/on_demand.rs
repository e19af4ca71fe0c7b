//! A command runs on another member without any list of its inputs, and asks for them while it runs.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use mesh_tests::{Finished, MeshHome, TestMesh, finished, wait_until};

/// Returns the command that runs a line of a shell on another member.
pub(crate) fn elsewhere(
    mesh: &MeshHome,
    directory: &Path,
    options: &[&str],
    line: &str,
) -> Command {
    let mut command = mesh.command_with_parent(["run", "--remote-only"].iter().chain(options));
    command.args(["--", "sh", "-c", line]).current_dir(directory);
    command
}

fn run(mesh: &MeshHome, directory: &Path, line: &str) -> Finished {
    finished(elsewhere(mesh, directory, &["--env-only"], line).output().unwrap())
}

fn shell(directory: &Path, line: &str) -> String {
    finished(Command::new("sh").args(["-c", line]).current_dir(directory).output().unwrap()).ok()
}

#[test]
fn members_share_a_result_as_long_as_their_files_agree() {
    let (members, place) = (TestMesh::on_loopback(3), tempfile::tempdir().unwrap());
    members.home(1).ok(["pause"]);
    members.home(0).ok(["pause"]);
    for (member, edit, file, counts) in [
        (0, "echo 1 > a; echo 2 > b", "a", "1 run by n2"),
        (1, "touch a", "a", "0 run"),
        (0, ":", "b", "1 run by n2"),
        (1, "echo 3 > b", "b", "1 run by n2"),
    ] {
        shell(place.path(), edit);
        let done = run(members.home(member), place.path(), &format!("sort {file}"));
        assert_eq!(done.stdout, fs::read_to_string(place.path().join(file)).unwrap());
        assert!(done.stderr.contains(counts), "{edit}: {done:?}");
    }
}

#[test]
fn a_result_of_another_member_replaces_no_file_that_the_user_has_written_meanwhile() {
    let (members, place) = (TestMesh::on_loopback(2), tempfile::tempdir().unwrap());
    let (line, mark) = ("echo theirs > out; sleep 3", format!("MARK={}", place.path().display()));
    let mut command =
        elsewhere(members.home(0), place.path(), &["--env-only", "--env", &mark], line);
    let running = command.stderr(std::process::Stdio::piped()).spawn().unwrap();
    mesh_tests::wait_until("it runs", || {
        mesh_tests::commands_with_env(&mark).iter().any(|it| it.starts_with("sleep"))
    });
    fs::write(place.path().join("out"), "mine").unwrap();
    let done = finished(running.wait_with_output().unwrap());
    assert!(done.code == Some(65) && done.stderr.contains("out has changed meanwhile"), "{done:?}");
    assert_eq!(fs::read_to_string(place.path().join("out")).unwrap(), "mine");
    // What was there before is replaced, also by several commands of one call.
    let mut both = members.home(0).command([
        "xargs",
        "--remote-only",
        "--env-only",
        "echo {} > out",
        ":::",
        "1",
        "2",
    ]);
    finished(both.current_dir(place.path()).output().unwrap()).ok();
    assert_eq!(fs::read_to_string(place.path().join("out")).unwrap().len(), 2);
}

#[test]
fn files_that_have_not_arrived_yet_look_as_they_do_here() {
    let mut homes = vec![MeshHome::new(), MeshHome::new()];
    homes.extend(MeshHome::ordinary());
    let (members, place) = (TestMesh::of(homes, &[]), tempfile::tempdir().unwrap());
    shell(
        place.path(),
        "chmod 755 .; mkdir -p d/full/a; seq 99999 > d/large; echo x > $(printf 'd/\\377'); ln -s large d/link; chmod 444 d/large",
    );
    for line in [
        "tar cf - d | cksum",
        "rmdir d/full 2>&1; mkdir e; mv -T e d/full 2>&1; rmdir e",
        "cat d/? d/link | wc",
        "ls /usr/share | cksum",
    ] {
        // The second time, the files are predicted.
        for _ in 0..2 {
            let done = finished(
                elsewhere(members.home(0), place.path(), &["--no-cache"], line).output().unwrap(),
            );
            assert!(done.stderr.contains("run by"), "{line}: {done:?}");
            assert_eq!(done.ok(), shell(place.path(), line), "{line}");
        }
    }
    if members.count() > 2 {
        let done =
            run(members.home(2), place.path(), "touch d/new || cat /etc/shadow || echo denied");
        assert!(done.stdout == "denied\n" && done.stderr.contains("run by"), "{done:?}");
    }
}

#[test]
fn a_private_file_stays_here_unless_it_is_shared() {
    let (members, place) = (TestMesh::on_loopback(2), tempfile::tempdir().unwrap());
    shell(place.path(), "mkdir work keys; echo hidden > keys/id; echo ../keys/id > work/name");
    for (options, said) in [
        (&[][..], "keys/id, which mesh does not send"),
        (&["--no-cache", "--share=../keys"], "run by n1"),
    ] {
        let done = finished(
            elsewhere(members.home(0), &place.path().join("work"), options, "wc -c < $(cat name)")
                .output()
                .unwrap(),
        );
        assert!(done.stdout == "7\n" && done.stderr.contains(said), "{done:?}");
    }
}

#[test]
fn a_private_file_in_a_closed_directory_is_not_released_by_a_script_that_mentions_it() {
    let (members, place) = (TestMesh::on_loopback(2), tempfile::tempdir().unwrap());
    let lines = "mkdir -p work/closed closed/inner .ssh open; chmod 700 work/closed closed
        for it in work/closed closed closed/inner .ssh open; do echo hidden > $it/file; done
        for it in work/.env .env work/closed/link closed/link work/link; do ln -s $PWD/open/file $it; done";
    shell(place.path(), lines);
    let private = "closed/file ../closed/file ../closed/inner/file ../closed/inner/* ../.ssh/file \
                   closed/link ../closed/link";
    let private = private.split(' ').map(|it| (it, "which mesh does not send"));
    let private = private.chain([".env", "../.env"].map(|it| (it, ".env is private")));
    for (path, said) in private.chain(["../open/file", "link"].map(|it| (it, "run by n1"))) {
        let (work, line) = (place.path().join("work"), format!("cat {path} | wc -c"));
        let done = finished(elsewhere(members.home(0), &work, &[], &line).output().unwrap());
        assert!(done.stdout == "7\n" && done.stderr.contains(said), "{path}: {done:?}");
    }
}

#[test]
fn the_same_files_leave_an_open_home_and_a_closed_one() {
    let members = TestMesh::on_loopback(2);
    for mode in [755, 750, 700] {
        let home = tempfile::tempdir().unwrap();
        let lines = "mkdir work data closed; echo ../data/other > work/name
            for it in data/file data/other data/own closed/file; do echo hidden > $it; done
            chmod 600 data/own; chmod 700 closed";
        shell(home.path(), &format!("{lines}; chmod {mode} ."));
        let private = ["$(cat name)", "../data/own", "../closed/file"];
        let private = private.map(|it| (it, "which mesh does not send"));
        for (path, said) in private.into_iter().chain([("../data/file", "run by n1")]) {
            let (work, line) = (home.path().join("work"), format!("cat {path} | wc -c"));
            let mut command = elsewhere(members.home(0), &work, &[], &line);
            let done = finished(command.env("HOME", home.path()).output().unwrap());
            assert!(done.stdout == "7\n" && done.stderr.contains(said), "{mode}, {path}: {done:?}");
        }
    }
}

#[test]
fn commands_that_append_to_one_file_lose_no_line() {
    let (members, place) = (TestMesh::on_loopback(2), tempfile::tempdir().unwrap());
    let mut command = members.home(0).command(["xargs", "--remote-only", "echo {} >> log", ":::"]);
    finished(command.args((1..=20).map(|it| it.to_string())).current_dir(&place).output().unwrap())
        .ok();
    assert_eq!(shell(place.path(), "sort -n log"), shell(place.path(), "seq 20"));
}

#[test]
fn a_command_survives_its_worker_and_ends_with_its_requester() {
    let (mut members, place) = (TestMesh::on_loopback(3), tempfile::tempdir().unwrap());
    shell(place.path(), "echo late > text");
    let start = |members: &TestMesh, line: &str| {
        let mut command = elsewhere(members.home(0), place.path(), &[], line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let runs =
        |line: &str| Command::new("pgrep").args(["-xf", line]).output().unwrap().status.success();
    let [long, short] = [3600, 2].map(|seconds| format!("sleep {seconds}.{}", std::process::id()));
    let mut requester = start(&members, &long);
    wait_until("the command to start", || runs(&long));
    requester.kill().and_then(|()| requester.wait()).unwrap();
    wait_until("the command to end", || !runs(&long));

    members.home(2).ok(["pause"]);
    let requester = start(&members, &format!("{short}; cat text"));
    wait_until("the command to start", || runs(&short));
    drop(members.take(1));
    members.home(2).ok(["resume"]);
    let done = finished(requester.wait_with_output().unwrap());
    assert!(done.stdout == "late\n" && done.stderr.contains("run by n2"), "{done:?}");
}

#[test]
fn changes_and_streams_are_those_of_a_plain_run_wherever_it_has_to_happen() {
    let (members, place) = (TestMesh::on_loopback(2), tempfile::tempdir().unwrap());
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let moved = format!("mv f {}.f", memory.path().display());
    for (line, check, is_remote) in [
        (
            "gzip -k f; cp -a d e; install -m 640 f g",
            "stat -c '%n %a %u %Y' f.gz e e/*; stat -c %a g",
            true,
        ),
        ("touch d", "test d -nt f", true),
        ("echo 1; echo 2 >&2; echo 3", ":", true),
        ("sort > g", "cat g", false),
        ("mv f ~/.cache/f", "cat ~/.cache/f", false),
        (&moved, &format!("rm {}.f", memory.path().display()), false),
    ] {
        let [plain, remote] = ["", "$0 run --remote-only --"].map(|prefix| {
            let script = format!(
                "rm -rf .cache work; mkdir -p .cache work/d; cd work; echo text | tee f > d/a; touch -d @5 f d d/a
                 {prefix} sh -c '{line}' < d/a 2>&1; {check}"
            );
            let mut command = Command::new("sh");
            command.args(["-ec", &script]).arg(mesh_tests::binary()).current_dir(&place);
            finished(command.env("HOME", place.path()).env("MESH_HOME", members.home(0).home()).output().unwrap()).ok()
        });
        assert!(
            remote.lines().filter(|it| !it.starts_with("mesh: ")).eq(plain.lines()),
            "{plain}\n{remote}"
        );
        assert_eq!(remote.contains("run by"), is_remote, "{remote}");
    }
}
