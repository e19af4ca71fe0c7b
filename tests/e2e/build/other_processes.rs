//! Effects of a build on other processes, and processes that it leaves running.

use std::fs;
use std::process::{Child, Command, Stdio};

use mesh_tests::{BuildMode, MeshHome, Project, With, skip, wait_until};

/// Returns a source that fails late: in the assembler, after a long compile.
fn slow_failure() -> String {
    let function = |n: u32| {
        format!(
            "int f{n}(int *a, int n) {{ int s = {n}; while (n--) s += a[n] * {n}; return s; }}\n"
        )
    };
    (0..200).map(function).collect::<String>() + "__asm__(\"no_such_instruction\");\n"
}

/// A process that does not belong to the build.
struct Outsider(Child);

impl Outsider {
    fn start() -> Self {
        let child = Command::new("tail").args(["-f", "/dev/null"]).stdin(Stdio::null()).spawn();
        Self(child.unwrap())
    }

    /// Returns the state that other processes can change, if it still runs: nice value (proc_pid_stat(5)),
    /// whether it is stopped, score for the kernel's OOM killer, and limits.
    fn state(&mut self) -> Option<(String, bool, String, String)> {
        if self.0.try_wait().unwrap().is_some() {
            return None;
        }
        let read = |name| fs::read_to_string(format!("/proc/{}/{name}", self.0.id())).unwrap();
        let stat = read("stat");
        let (_, rest) = stat.rsplit_once(')').unwrap();
        let fields: Vec<&str> = rest.split_whitespace().collect();
        Some((fields[16].to_owned(), fields[0] == "T", read("oom_score_adj"), read("limits")))
    }
}

impl Drop for Outsider {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Returns a command that calls a function of libc.
fn call(function: &str) -> String {
    format!("python3 -c 'import ctypes; ctypes.CDLL(None).{function}'")
}

/// A recipe may run before an earlier compile has finished, but may change nothing outside until then.
#[test]
fn a_failed_compile_leaves_other_processes_unchanged() {
    let reaches = [
        "renice -n 5 -p $(PID)".to_owned(),
        "prlimit --nofile=50 -p $(PID)".to_owned(),
        "echo 500 > /proc/$(PID)/oom_score_adj".to_owned(),
        // PTRACE_ATTACH stops the process.
        call("ptrace(16, $(PID), 0, 0)"),
        call("tgkill($(PID), $(PID), 15)"),
        "kill -TERM $(PID)".to_owned(),
    ];
    for reach in reaches {
        let recipe = format!("all: bad.o\n\t{reach}\nbad.o: bad.c\n\tgcc -O2 -c bad.c\n");
        for fails in [true, false] {
            let source = if fails { slow_failure() } else { "int good;\n".to_owned() };
            let files = [("Makefile", recipe.clone()), ("bad.c", source)];
            let (project, mesh) = (Project::made(files), MeshHome::new());
            let mut outsider = Outsider::start();
            let before = outsider.state();
            let line = format!("make PID={}", outsider.0.id());
            let built = project.build(With::Lazy(&mesh), &line);
            assert_eq!(built.finished.code == Some(2), fails, "{reach}: {:#?}", built.finished);
            assert_eq!(outsider.state() == before, fails, "{reach}: {before:?}");
        }
    }
}

#[test]
fn a_failed_build_restores_flags_set_by_chattr() {
    let recipe = "all: bad.o\n\tchattr +d keep\nbad.o: bad.c\n\tgcc -O2 -c bad.c\n";
    let files = [("Makefile", recipe.to_owned()), ("bad.c", slow_failure())];
    let (project, mesh) = (Project::made(files), MeshHome::new());
    project.edit("echo kept > keep");
    let flags = || {
        let listed = project.command("lsattr").arg("keep").output().unwrap();
        listed.status.success().then(|| String::from_utf8(listed.stdout).unwrap())
    };
    let Some(before) = flags() else {
        return skip::unable("this file system does not support flags");
    };
    let built = project.build(With::Lazy(&mesh), "make");
    assert_eq!(built.finished.code, Some(2), "{:#?}", built.finished);
    assert_eq!(flags(), Some(before));
}

/// The kernel rejects watched system calls that no process answers, so one must remain after mesh.
#[test]
fn processes_left_by_a_build_continue_to_work() {
    let recipe = "all: ok.o\n\
        \t(while ! test -e go; do sleep 0.05; done; echo late > late; cat late; ls late > end) > log 2>&1 &\n\
        ok.o: ok.c\n\
        \tgcc -c ok.c\n";
    for mode in [BuildMode::Lazy, BuildMode::Eager] {
        let files = [("Makefile", recipe), ("ok.c", "int ok;\n")];
        let (project, mesh) = (Project::made(files), MeshHome::new());
        project.build(mode.with(&mesh), "make").ok();
        let read = |name: &str| fs::read_to_string(project.directory().join(name));
        fs::write(project.directory().join("go"), "").unwrap();
        wait_until("the process to end", || read("end").is_ok_and(|end| end == "late\n"));
        assert_eq!(read("late").unwrap(), "late\n");
        assert_eq!(read("log").unwrap(), "late\n", "{mode:?}");
    }
}
