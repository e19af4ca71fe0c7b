//! Recipes of an ordinary user that start a program as another user, as `sudo` does.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use mesh_tests::{Finished, MeshHome, finished, skip, wait_until};
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::process::{Pid, Signal, kill_process};

/// Returns an ordinary user, and a project of theirs in which `./as-other` runs a command as the user 1.
fn scene(recipe: &str) -> Option<(MeshHome, PathBuf)> {
    let mesh = MeshHome::ordinary()?;
    if !cfg!(target_arch = "x86_64")
        || statvfs(mesh.home()).unwrap().f_flag.contains(StatVfsMountFlags::NOSUID)
    {
        skip::unable("set-user-ID programs have no effect here");
        return None;
    }
    let project = mesh.home().join("project");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("Makefile"), format!("all:\n\t@{recipe}\n")).unwrap();
    let script = "chmod 777 .; mkdir sub; echo 'int a;' > a.c; cp /usr/bin/env as-other; chown 1 as-other; chmod 4755 as-other";
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(&project).status().unwrap().success()
    );
    Some((mesh, project))
}

fn make((mesh, project): &(MeshHome, PathBuf)) -> Command {
    let mut command = mesh.command(["make"]);
    command.current_dir(project).env("MESH_HOME", mesh.home().join("state"));
    command
}

fn run(recipe: &str) -> Option<Finished> {
    Some(finished(make(&scene(recipe)?).output().unwrap()))
}

#[test]
fn the_program_gets_its_user_and_the_surroundings_of_its_caller() {
    let recipe = "cc -c a.c; sleep 0.2; cc -O -c a.c; ./as-other head -c 4 a.o; cd sub; umask 27; \
        echo input | WORD=word ../as-other sh -pc 'id -u; cat; umask; echo $$WORD; ls ../a.c; exit 7'; echo $$?";
    if let Some(ended) = run(recipe) {
        assert_eq!(ended.ok(), "\x7fELF1\ninput\n0027\nword\n../a.c\n7");
    }
}

#[test]
fn the_program_does_not_run_after_a_compile_that_fails() {
    let recipe =
        "cc -c a.c; sleep 0.2; cc -Da= -Werror -c a.c && ./as-other touch installed; ls installed";
    if let Some(ended) = run(recipe) {
        assert_eq!((ended.code, &*ended.stdout), (Some(2), ""), "{ended:#?}");
    }
}

#[test]
fn a_program_in_a_namespace_of_its_own_stays_there() {
    if let Some(ended) = run("unshare -r ./as-other id -u") {
        assert_eq!(ended.ok(), "0");
    }
}

#[test]
fn the_build_waits_while_the_program_shuts_down() {
    let recipe = "./as-other sh -pc 'trap \"sleep 1; touch saved; exit\" TERM; touch runs; for i in `seq 600`; do sleep 0.1; done'";
    let Some(scene) = scene(recipe) else { return };
    let mut child = make(&scene).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the program", || scene.1.join("runs").exists());
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert!(!child.wait().unwrap().success() && scene.1.join("saved").exists());
}

#[test]
fn a_program_that_the_user_may_not_execute_fails() {
    let Some(scene) = scene("./as-other true; exit") else { return };
    assert!(
        Command::new("chmod").arg("4700").arg(scene.1.join("as-other")).status().unwrap().success()
    );
    let mut child = make(&scene).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("the end of the build", || child.try_wait().unwrap().is_some());
    let ended = finished(child.wait_with_output().unwrap());
    assert!(ended.code == Some(2) && ended.stderr.contains("permission denied"), "{ended:#?}");
}
