//! A build behaves as a plain one under wrappers, with few permissions, with unusual variables and on a terminal.

use std::fs;

use mesh_tests::{MeshHome, Project, binary, finished, skip};

use crate::build::absolute_paths::{NOBODY, User, can_redirect};

fn ordinary_user() -> User {
    User::new(rustix::process::geteuid().is_root().then_some(NOBODY))
}

/// Runs a script plainly and through each of `ways`, and compares the output. Returns the closing lines of mesh.
#[track_caller]
fn compare(user: &User, wrapper: &str, ways: &[&str], script: &str) -> Vec<String> {
    fs::write(user.path("script"), script).unwrap();
    let run = |way: &str| {
        user.start_over();
        user.run(&format!("{wrapper} {way} sh -e ../script"))
    };
    let plain = run("");
    let compared = ways.iter().map(|way| {
        let built = run(way);
        assert_eq!(built.stdout, plain.stdout, "{way}: {}", built.stderr);
        built.stderr
    });
    compared.collect()
}

const BUILD: &str = "../mesh build --";

#[test]
fn an_ordinary_user_sees_the_real_owners_and_errors() {
    if !can_redirect() {
        return;
    }
    let script = "/usr/bin/gcc -c one.c; stat -c '%u %g' / one.o; stat -L -c %s /usr/bin/gcc; id -G
        chown 0 one.o 2>&1 || echo refused; cat /proc/self/uid_map";
    let closing = compare(&ordinary_user(), "", &[BUILD], script);
    assert!(closing[0].contains("1 run, 0 reused, 0 local"), "{closing:?}");
}

#[test]
fn an_ordinary_user_reuses_the_results_of_generators() {
    if !skip::has_program("m4") {
        return;
    }
    let closing = compare(&ordinary_user(), "", &[BUILD; 2], "m4 one.c; /usr/bin/m4 two.c");
    assert!(closing[1].contains("2 watched (2 reused)"), "{closing:?}");
}

/// Compiles, installs for root, and changes the installed file with a tool.
const PACKAGE: &str = "gcc one.c two.c main.c -o main; install -D -o 5 -g 6 -m 4755 main stage/main
    strip stage/main; gcc -c one.c -o stage/one.o; chown 7:8 stage/one.o; stat -c '%n %u %g %a %s' stage/*";

#[test]
fn fakeroot_works_inside_and_around_a_build() {
    if !skip::has_program("fakeroot") {
        return;
    }
    let user = ordinary_user();
    let inside = format!("fakeroot sh -ec \"{PACKAGE}\"");
    // Without ptrace, mesh needs a user namespace.
    user.install_refuser("ptrace");
    let ways = [BUILD, "../mesh build --eager --", "../refuser ../mesh build --"];
    let closing = compare(&user, "", &ways, &inside);
    assert!(closing[0].contains("2 run") && closing[1].contains("2 reused"), "{closing:?}");
    let closing = compare(&user, "fakeroot", &[BUILD], PACKAGE);
    assert!(closing[0].contains("2 reused"), "{closing:?}");
}

#[test]
fn bear_lists_the_calls_that_become_thunks() {
    if !skip::has_program("bear") {
        return;
    }
    let user = User::new(None);
    for command in ["make -s one.o", "gcc -c two.c"] {
        let run = |way: &str| {
            user.start_over();
            user.run(&format!("bear -- {way} {command}; cat compile_commands.json"))
        };
        let (plain, built) = (run(""), run(BUILD));
        assert_eq!(built.stdout, plain.stdout);
        assert!(built.stderr.contains("1 thunk, 1 run, 0 reused, 0 local"), "{built:#?}");
    }
}

#[test]
fn a_directory_that_the_user_may_not_search_has_the_same_effect() {
    let script = r#"
        mkdir -p closed/below open loop; echo > open/h.h; ln -s h.h loop/h.h
        echo '#include <h.h>' > h.c; echo '.include "h.h"' > h.s
        for mode in 755 000 444 111; do
            chmod $mode closed
            for call in 'gcc -Iclosed -Iopen -c h.c' 'gcc -Iclosed/below -c one.c' 'gcc -isystem closed -Iopen -c h.c' \
                'gcc -iquote closed/below -Iopen -c h.c' 'gcc -idirafter closed/below -c one.c' 'gcc -Iclosed -c one.c' \
                'env CPATH=closed:open gcc -c h.c' 'gcc -Lclosed one.c two.c main.c -lm' 'as -Iclosed -Iopen h.s'
            do $call 2>&1 || echo "$mode $call: $?"; done
        done
        chmod 755 closed
        gcc -Iloop -Iopen -c h.c 2>&1 || echo loop; gcc -Ione.c -c two.c 2>&1"#;
    let closing = compare(&ordinary_user(), "", &[BUILD], script);
    assert!(closing[0].contains("closed is not accessible"), "{closing:?}");
}

#[test]
fn a_missing_file_and_one_in_a_closed_directory_have_different_results() {
    let user = ordinary_user();
    user.run("mkdir d");
    for (mode, error, is_reused) in [
        (755, "No such file", false),
        (444, "Permission denied", false),
        (0, "Permission denied", true),
        (755, "No such file", true),
    ] {
        let ran =
            user.run(&format!("chmod {mode} d; ../mesh run -- sh -c 'cat d/none 2>&1; true'"));
        assert!(ran.stdout.contains(error), "{mode}: {ran:#?}");
        assert_eq!(ran.stderr.contains("1 reused"), is_reused, "{mode}: {ran:#?}");
    }
}

#[test]
fn a_closed_directory_stops_a_sandboxed_compile_but_no_link() {
    let user = ordinary_user();
    user.run("mkdir -m 0 closed; gcc -c one.c two.c main.c");
    let compiled = user.run("../mesh run -i one.c -- gcc -Iclosed -c one.c || echo failed");
    assert!(
        compiled.stdout == "failed\n" && compiled.stderr.contains("not accessible"),
        "{compiled:#?}"
    );
    let linked =
        user.run(&format!("{BUILD} gcc -Lclosed one.o two.o main.o -lm; chmod 755 closed"));
    assert!(linked.stderr.contains("1 run, 0 reused, 0 local"), "{linked:#?}");
}

#[test]
fn the_jobserver_has_a_plain_path_whatever_tmpdir_is() {
    let user = User::new(None);
    // This make claims a version that gets the path of the jobserver.
    let make = "#!/bin/sh\n[ $1 = --version ] && exec echo GNU Make 4.4.1\n\
        for word in $MAKEFLAGS; do case $word in *fifo:*) test -p ${word#*fifo:} && echo found; esac; done";
    fs::write(user.path("make"), make).unwrap();
    for name in ["a b", "a$b", "a\\b", "a\tb", "ä", &"long".repeat(50)] {
        let script = format!(
            "chmod +x ../make; export TMPDIR=$PWD/'{name}'; mkdir \"$TMPDIR\"; {BUILD} ../make -j2 all"
        );
        assert_eq!(user.run(&script).stdout, "found\n", "{name}");
    }
}

#[test]
fn the_warnings_of_gcc_have_the_same_links_and_share_results_with_pipes() {
    if !skip::has_program("script") {
        return;
    }
    let user = User::new(None);
    user.run("echo 'void f(void) { int u; }' > w.c; echo 'void g(void) { int v; }' > v.c");
    let shown = |variables: &str, command: &str| {
        user.run(&format!("env {variables} script -qec '{command} > /dev/null' /dev/null")).stdout
    };
    // The bytes are those of the compiler alone, without the progress of mesh.
    let compare = |variables: &str, call: &str| {
        let plain = shown(variables, &format!("{call} -o plain.o"));
        let built =
            shown(variables, &format!("../mesh build -q --report ../report -- {call} -o built.o"));
        assert_eq!(built.replace('\r', ""), plain.replace('\r', ""), "{variables} {call}");
        user.run("cmp plain.o built.o");
        (plain.contains("\x1b]8;"), mesh_tests::Report::read(&user.path("report")).executed)
    };
    user.run(
        "../mesh build -- sh -c 'gcc -g -Wall -c w.c -o built.o; gcc -g -Wall -c v.c -o built.o'",
    );
    let (capable, call) = ("TERM=xterm-256color", "gcc -g -Wall -c w.c");
    let (has_links, executed) = compare(capable, call);
    if !has_links {
        return skip::unable("this GCC writes no links");
    }
    assert_eq!(executed, 1, "one more step yields the links");
    assert_eq!(compare(capable, "gcc -g -Wall -c v.c"), (true, 0));
    for (variables, has_links) in [
        ("TERM=xterm", false),
        ("TERM=dumb GCC_URLS=st", false),
        ("TERM=xterm GCC_URLS=st", true),
        ("TERM=xterm TERM_URLS=bel", true),
        ("TERM=xterm COLORTERM=truecolor", true),
        ("TERM=screen GCC_URLS=no TERM_URLS=st", false),
    ] {
        assert_eq!(compare(variables, call), (has_links, 0), "{variables}");
    }
    for option in ["urls=never", "urls=auto", "urls=always", "color=never", "plain-output"] {
        compare(capable, &format!("{call} -fdiagnostics-{option}"));
    }
    let piped = format!("GCC_URLS=st {call} -fdiagnostics-urls=always 2>&1");
    self::compare(&user, "", &[BUILD], &format!("echo 'void f(void) {{ int u; }}' > w.c; {piped}"));
}

#[test]
fn other_users_cannot_reach_the_socket_of_a_build_with_any_umask() {
    let (project, mesh) = (Project::made([("a", "")]).configured("mkdir tmp"), MeshHome::new());
    let line = r#"umask 0; TMPDIR=$PWD/tmp "$0" build -- sh -c 'stat -c %a tmp/mesh-build-*'"#;
    let mut command = project.command("sh");
    command.envs(mesh.variables()).args(["-c", line]).arg(binary());
    assert_eq!(finished(command.output().unwrap()).ok(), "700");
}
