//! `mesh xargs` has the habits of GNU parallel and xargs, and reads its items as it needs them.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use mesh_tests::{MeshHome, Project, TestMesh, skip};
use rustix::process::{Pid, Signal, kill_process};

use crate::xargs::command_lines::bash;

fn bench() -> (Project, MeshHome) {
    (Project::made([("in", "")]), MeshHome::new())
}

/// Checks that each pair of a producer and options prints the same with `program` as with mesh.
fn compare(program: &str, cases: &[(&str, &str)]) {
    let (project, mesh) = bench();
    for (input, words) in cases {
        let [theirs, ours] = [program, "mesh xargs -q"]
            .map(|it| bash(&project, &mesh, &format!("{input} | {it} {words}")));
        assert!(!theirs.stdout.is_empty(), "{words}: {theirs:?}");
        assert_eq!((ours.code, &ours.stdout), (theirs.code, &theirs.stdout), "{words}: {ours:?}");
    }
}

fn compare_with_parallel(cases: &[(&str, &str)]) {
    if skip::has_program("parallel") {
        compare("PARALLEL_HOME=. parallel -k", cases);
    }
}

#[test]
fn items_are_grouped_and_split_as_by_gnu_parallel() {
    compare_with_parallel(&[
        ("seq 5", "-N2 echo {2} {1} x{}y"),
        ("seq 7", "-j3 -X 'printf [%s] a{}b {#}; echo'"),
        ("seq 7", "-P2 -m printf '[%s]' a{}b"),
        (r"printf 'n,file\n1, a/b.c\n'", "--colsep , --header : echo {file/.}-{n} {2}"),
        (r"printf 'echo a\n\necho {b,c} | wc -w\nexit 3\n'", "-j50%"),
    ]);
}

#[test]
fn rarer_forms_of_items_are_those_of_gnu_parallel() {
    compare_with_parallel(&[
        ("seq 3", "-N0 echo x"),
        ("seq 3", "-j1 echo {%} {}"),
        ("seq 6", "-j2 -X -n3 echo"),
        ("seq 5", "-j1 -X -I@ echo a@"),
        ("seq 9", "-j+1 -X echo"),
        ("seq 9", "-j -1 -X echo"),
        ("true", "--header : echo {x} {y/} ::: x 1 2 ::: y a/b"),
        (r"printf 'a\tb\n1\t 2\n'", "--header : echo {b}-{a}"),
        (r"printf 'a  b c\n'", "--colsep ' +' --tag echo {3} {1}"),
        (r"echo 'echo a' > jobs; true", ":::: jobs"),
        (r"echo 'echo a' > jobs; true", "-a jobs ::: b c"),
        ("seq 300000", "--pipe md5sum"),
        ("seq 20", "--pipe -N2 -L3 wc"),
        ("seq 99", "--pipe --recend '' --block 50 wc -c"),
        ("seq 99", r"--pipe --recend '0\n' -N2 --header 2 md5sum"),
    ]);
    compare("xargs", &[("seq 5", "-P1 -n2 echo"), ("seq 1", "-P0 -I{} echo {}")]);
}

#[test]
fn blocks_are_those_of_gnu_parallel() {
    compare_with_parallel(&[
        ("seq 1000", "--pipe --block 1k --header : wc"),
        (r"printf '>a\nx\n>b\n>c\n'", "--pipe --recstart '>' -N2 'echo {#}; cat'"),
    ]);
}

#[test]
fn a_block_is_part_of_the_key_here_and_on_other_members() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    // The long line does not fit into a pipe.
    let run = |options: &str, last: &str| {
        let input = format!("{{ printf '%099999d\\n' 1; echo a; echo a; echo {last}; }}");
        let done = bash(
            &project,
            members.home(0),
            &format!("{input} | mesh xargs {options} --pipe -N1 wc -c"),
        );
        assert_eq!(done.stdout, format!("100000\n2\n2\n{}\n", last.len() + 1), "{done:?}");
        done.stderr
    };
    for (options, last, counts) in [
        ("--remote-only", "b", "4 run, 0 reused, 4 by other members"),
        ("--local", "cc", "1 run, 3 reused"),
    ] {
        let closing = run(options, last);
        assert!(closing.contains(counts), "{closing}");
    }
}

#[test]
fn other_members_run_more_commands_than_one_driver_keeps() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    let line = "seq -f %0100000.0f 25 > in; mesh xargs --remote-only echo < in | cmp - in";
    let done = bash(&project, members.home(0), line);
    assert!(done.code == Some(0) && done.stderr.contains("25 by other members"), "{done:?}");
}

#[test]
fn in_a_team_each_block_has_its_own_result() {
    let project = Project::made([(".mesh.toml", "[team]\nproject = \"p\"\n")]);
    let members = TestMesh::on_loopback(2);
    let line = "for item in a b; do echo $item | mesh xargs --pipe cat; done";
    assert_eq!(bash(&project, members.home(0), line).ok(), "a\nb");
}

#[test]
fn commands_that_run_together_have_different_slots() {
    let (project, mesh) = bench();
    let done =
        bash(&project, &mesh, "seq 12 | mesh xargs -j3 'mkdir {%} && echo {%} && rmdir {%}'");
    assert!(done.ok().lines().all(|slot| ["1", "2", "3"].contains(&slot)));
}

#[test]
fn as_many_commands_run_together_as_the_limits_allow() {
    let (project, mesh) = bench();
    // Each command waits for the last one. More than the limit allows would fail for lack of files.
    let line = "ulimit -n 160; mkfifo gate; seq 40 | mesh xargs -P0 \
                'exec 3<>gate; if [ {} -lt 12 ]; then read -r x <&3; elif [ {} = 12 ]; then seq 11 >&3; fi' 4<>gate";
    let done = bash(&project, &mesh, line);
    assert!(done.code == Some(0) && done.stderr.contains("40 run"), "{done:?}");
}

#[test]
fn results_wait_behind_a_slow_command_without_open_files() {
    let (project, mesh) = bench();
    let line = "ulimit -n 48; mkfifo gate; seq 50 | mesh xargs -q -j2 --tag \
                'case {} in 1) cat gate;; 7) echo no >&2; exit 3;; 50) : > gate;; *) printf \"%070000d\\n\" 0;; esac' | cut -f1";
    let done = bash(&project, &mesh, line);
    let expected = String::from_iter((2..50).filter(|it| *it != 7).map(|it| format!("{it}\n")));
    assert_eq!(done.stdout, expected, "{}", done.stderr);
    assert!(
        done.stderr.starts_with("7\tno\nmesh: sh -c ")
            && done.stderr.ends_with(": exit status 3\n")
    );
}

#[test]
fn output_and_signals_are_handled_while_the_producer_is_silent() {
    let (project, mesh) = bench();
    for options in [&["-j2", "echo"][..], &["-j2", "--pipe", "-N1", "cat"]] {
        let mut command = mesh.command([&["xargs", "-q"], options].concat());
        command.current_dir(project.directory()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut producer = child.stdin.take().unwrap();
        producer.write_all(b"a\n").unwrap();
        assert_eq!(
            BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap(),
            "a"
        );
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(143));
    }
}

#[test]
fn only_failed_and_missing_commands_run_again() {
    let (project, mesh) = bench();
    let line = "mesh xargs --joblog log test 2 != ::: 1 2 3; truncate -s -1 log; \
                for _ in 1 2; do mesh xargs --bar --joblog log --resume-failed echo ::: 1 2 3 4; done; wc -l < log";
    let done = bash(&project, &mesh, line);
    assert_eq!(done.stdout, "2\n4\n6\n", "{done:?}");
    assert!(done.stderr.contains("\n100% [####################] 2 commands"), "{done:?}");
}

#[test]
fn a_list_ends_where_it_ended_at_the_start() {
    let (project, mesh) = bench();
    assert_eq!(
        bash(&project, &mesh, "seq 2 > l; mesh xargs -j1 -a l 'echo {} >> l'; cat l").ok(),
        "1\n2\n1\n2"
    );
    let line = "printf '%099999d\\n' {1..60} > l; mesh xargs -q -j1 -a l ': > l; : {}'";
    let done = bash(&project, &mesh, line);
    assert!(done.code == Some(74) && done.stderr.contains("l: it has become shorter"), "{done:?}");
}

#[test]
fn messages_escape_the_control_characters_of_items() {
    let (project, mesh) = bench();
    for words in
        ["false", "-I{} {}", "-I{} false '{}'", "--results in/x true", "", "true :::: $'a\\r\\e'"]
    {
        for item in [r"a\r\033[2J", r#"a\r\033"b"#] {
            let done = bash(&project, &mesh, &format!("printf '{item}\\n' | mesh xargs {words}"));
            let own =
                Vec::from_iter(done.stderr.split('\n').filter(|line| line.starts_with("mesh: ")));
            assert!(own.iter().any(|line| line.contains(r"a\r\u{1b}")), "{words}: {done:?}");
            assert!(!own.concat().contains(char::is_control), "{words}: {done:?}");
        }
    }
}

#[test]
fn many_items_need_little_more_memory_than_one() {
    let (project, mesh) = bench();
    project.edit("seq 250000 > l; seq 500 > k; seq 249999 > skipped; echo 1 > one; : > none");
    // Only the last command runs.
    let peak_kib = |log: &str, words: &str| -> u64 {
        let line = format!(
            "cp {log} log; PEAK='grep VmHWM /proc/$PPID/status #'; mesh xargs -q --joblog log --resume {words}"
        );
        bash(&project, &mesh, &line).ok().split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let least = peak_kib("none", "\"$PEAK\" < one");
    for words in ["--bar -a l \"$PEAK\"", "\"$PEAK\" :::: k k", "--pipe -N1 \"$PEAK\" < l"] {
        let peak = peak_kib("skipped", words);
        assert!(peak < least + (16 << 10), "{words}: {peak} KiB instead of {least}");
    }
}
