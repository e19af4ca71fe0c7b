//! mesh notices the end of a watched command, and what the command leaves behind, on new and old kernels.

use std::fs;

use mesh_tests::wait_env_processes;

use crate::build::absolute_paths::User;

/// Starts mesh as it is, and with the version of an old kernel, for which it waits in another way.
const KERNELS: [&str; 2] = ["../mesh", "setarch --uname-2.6 ../mesh"];

/// Runs a command, and adopts its orphans without reaping them, as the first process of some containers does. Ends when
/// no orphan handler is left.
const ADOPTER: &str = r#"
import ctypes, os, subprocess, sys
ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)
status = subprocess.call(sys.argv[1:])
for pid in filter(str.isdigit, os.listdir('/proc')):
    try:
        if open(f'/proc/{pid}/cmdline').read() == 'mesh-orphans\0':
            os.waitid(os.P_PID, int(pid), os.WEXITED | os.WNOWAIT)
    except (OSError, ValueError):
        pass
sys.exit(status)
"#;

fn user() -> User {
    let user = User::new(None);
    fs::write(user.path("adopter.py"), ADOPTER).unwrap();
    user
}

fn wait_until_nothing_remains(user: &User) {
    wait_env_processes(&format!("MESH_HOME={}", user.path("home").display()));
}

#[test]
fn many_commands_leave_no_process_and_no_descriptor() {
    for mesh in KERNELS {
        let user = user();
        let line = format!("ulimit -n 100; seq 120 | {mesh} xargs -j2 echo");
        let first = user.run(&line);
        assert_eq!(first.stdout.lines().count(), 120, "{first:#?}");
        let second = user.run(&line);
        assert!(second.stderr.contains("120 reused"), "{second:#?}");
        wait_until_nothing_remains(&user);
    }
}

#[test]
fn an_orphan_that_has_ended_is_no_running_program() {
    for mesh in KERNELS {
        let user = user();
        let line = format!("python3 ../adopter.py {mesh} run -- sh -c '(echo orphan &) | cat'");
        user.run(&line);
        let second = user.run(&line);
        assert_eq!(second.stdout, "orphan\n");
        assert!(second.stderr.contains("1 reused"), "{second:#?}");
    }
}

#[test]
fn a_program_that_remains_keeps_working_and_its_handler_ends_with_it() {
    for mesh in KERNELS {
        let user = user();
        // The program waits for its input, which arrives after the end of mesh.
        let command = "exec 3<&0; { read word <&3; echo $word > late; } > /dev/null 2>&1 &";
        let script = format!(
            "{{ : < ended; echo awake; }} | {{ {mesh} run -- sh -c '{command}'; : > ended; }}"
        );
        fs::write(user.path("script"), script).unwrap();
        let ran = user.run("mkfifo ended; python3 ../adopter.py sh ../script");
        assert!(ran.stderr.contains("it left programs running"), "{ran:#?}");
        wait_until_nothing_remains(&user);
        assert_eq!(fs::read_to_string(user.path("work/late")).unwrap(), "awake\n");
    }
}

#[test]
fn the_output_of_a_program_that_outlasts_a_batch_arrives() {
    let user = user();
    // It writes only after the end of mesh.
    let command = "(cat ended; echo late {}) & echo now";
    let script = format!("{{ ../mesh xargs '{command}' ::: 1; : > ended; }} | cat");
    fs::write(user.path("script"), script).unwrap();
    assert_eq!(user.run("mkfifo ended; sh ../script").stdout, "now\nlate 1\n");
}

#[test]
fn a_program_that_remains_and_never_sleeps_is_noticed() {
    let user = user();
    let ran = user.run(
        "../mesh run -- sh -c 'while :; do :; done > /dev/null 2>&1 & echo $! > pid'; kill $(cat pid)",
    );
    assert!(ran.stderr.contains("it left programs running"), "{ran:#?}");
    wait_until_nothing_remains(&user);
}
