//! Files that another program writes while a command runs.

use std::fs;
use std::process::Stdio;

use mesh_tests::{MeshHome, Project, finished, wait_until};
use rustix::process::{Pid, Signal, kill_process};

/// Runs a script under mesh, makes an edit when it has stopped itself, and returns the exit code and the messages.
fn interrupt(
    project: &Project,
    mesh: &MeshHome,
    words: &[&str],
    edit: &str,
) -> (Option<i32>, String) {
    let mark = mesh.home().to_str().unwrap();
    let mut command =
        mesh.command_with_parent(["run", "--repeatable"].iter().chain(words).chain([&mark]));
    let child = command.current_dir(project.directory()).stderr(Stdio::piped()).spawn().unwrap();
    let mut shell = None;
    wait_until("the script has stopped itself", || {
        shell = fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
            let read = |name| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
            let is_it = read("cmdline").contains(mark) && read("stat").contains("(sh) T ");
            Pid::from_raw(entry.file_name().to_str().filter(|_| is_it)?.parse().ok()?)
        });
        shell.is_some()
    });
    project.edit(edit);
    kill_process(shell.unwrap(), Signal::CONT).unwrap();
    let end = finished(child.wait_with_output().unwrap());
    (end.code, end.stderr)
}

#[test]
fn an_output_that_another_program_has_changed_is_not_cached() {
    let script = "exec 3> new; mv new moved; exec 3>&-; echo a > out; kill -STOP $$";
    for edit in
        ["echo b >> out", "echo b > other; mv other out", "rm out", "cat out; echo b > beside"]
    {
        let (project, mesh) = (Project::made([("in", "")]), MeshHome::new());
        let (code, said) = interrupt(&project, &mesh, &["--", "sh", "-c", script], edit);
        let is_refused = said.contains("not cached") && said.contains("/out changed meanwhile");
        assert_eq!((code, is_refused), (Some(0), !edit.starts_with("cat")), "{edit}: {said}");
        assert!(is_refused || !said.contains("not cached"), "{said}");
    }
}

#[test]
fn a_command_in_a_sandbox_replaces_no_edit() {
    let (project, mesh) = (Project::made([("out", "old\n")]), MeshHome::new());
    let script = "kill -STOP $$; echo new >> out; echo new > other";
    let words = ["-i", "out", "-o", "out", "-o", "other", "--", "sh", "-c", script];
    let (code, said) = interrupt(&project, &mesh, &words, "echo mine > out");
    assert!(code == Some(1) && said.contains("out has changed meanwhile"), "{said}");
    project.edit("grep -qx mine out && grep -qx new other");
}
