//! A command line of `mesh xargs` means what it means to xargs or to the user's shell, or is refused.

use std::collections::BTreeSet;
use std::fs;

use mesh_tests::{Finished, MeshHome, Project, TestMesh, binary, finished};

/// Runs a line of bash in which `mesh` has this home.
pub(crate) fn bash(project: &Project, mesh: &MeshHome, line: &str) -> Finished {
    let mut command = project.command("bash");
    let line = format!("mesh() {{ \"$0\" \"$@\"; }}; {line}");
    command.env("MESH_HOME", mesh.home()).args(["-c", &line]).arg(binary());
    finished(command.output().unwrap())
}

#[test]
fn with_a_replaced_text_the_commands_are_those_of_xargs() {
    let (project, mesh) = (Project::made([("in", "")]), MeshHome::new());
    let compare = |input: &str, words: &str| {
        fs::write(project.directory().join("in"), input).unwrap();
        let [theirs, ours] = ["xargs", "mesh xargs -q"]
            .map(|program| bash(&project, &mesh, &format!("cat in | {program} {words}")));
        assert_eq!(
            (ours.stdout, ours.code == Some(0)),
            (theirs.stdout, theirs.code == Some(0)),
            "{input:?} | xargs {words}"
        );
    };
    let lines = "a b  \n\n \t\n  \tc\n\"d  e\" f\n'g\"'h\\ i\n\"\"\nj\\\nk\n\\ l\nm\r\nlast";
    for words in [
        "-I{} printf '[%s]' out/{}",
        "-I{} printf '[%s]' {}{} {.} {/} {#} {1} {%} '[0-9]{4}' '{= x =}'",
        "-I @@ printf '[%s]' @@@ {}",
        "-I{} echo without",
        "-d '\\n' -I{} printf '[%s]' {}",
        "-0 -I{} printf '[%s]' {}",
    ] {
        compare(lines, words);
    }
    for input in ["", "\n \n", "a\nit's\nb\n", "a\n\"b\nc\"\n", "a\\"] {
        compare(input, "-I{} printf '[%s]' {}");
    }
    // All pairs of special texts. An unmatched quote would end the input.
    let all = [" ", "\t", "\n", "\\\\", "\\\n", "\\'", "' \\'", "\"'\"", "x"];
    let pairs = all.iter().flat_map(|one| all.iter().map(move |next| format!("{one}{next}\n")));
    compare(&String::from_iter(pairs), "-I{} printf '[%s]' {}");
}

#[test]
fn an_uncertain_command_is_refused_before_anything_runs() {
    let (project, mesh) = (Project::made([("in", "")]), MeshHome::new());
    for words in [
        "touch ran {1%}",
        "touch ran '{= $_=lc =}'",
        "touch ran {2}",
        "'touch ran {..}'",
        "-n2 -I{} touch ran",
    ] {
        let done = bash(&project, &mesh, &format!("mesh xargs {words} ::: a b"));
        assert!(
            done.code == Some(64) && !project.directory().join("ran").exists(),
            "{words}: {done:?}"
        );
    }
    let line = "echo 'in 2024' > in; mesh xargs sed -E 's/[0-9]{4}/Y/' ::: in; \
                mesh xargs awk '{print $2}' ::: in; mesh xargs sh -c 'echo ${1}' sh ::: in";
    assert_eq!(bash(&project, &mesh, line).ok(), "in Y\n2024\nin");
}

#[test]
fn a_command_has_the_meaning_of_the_shell_that_it_needs() {
    let (project, mesh) = (Project::made([("in", "")]), MeshHome::new());
    project.edit("printf '#!/bin/bash\\nf $1\\n' > script; chmod +x script");
    let function = "f() { echo \"f $1\"; }; export -f f;";
    for (before, shell, text) in [
        ("", "bash", "cat {} &> log"),
        ("", "bash", "echo {}/{in,out}"),
        ("", "bash", "x={}; [[ $x == a* ]] && echo \"${x^^}\""),
        ("", "bash", "set -o pipefail; cat {} | cat"),
        ("", "bash", "echo -e \"{}\\tb\""),
        ("", "sh", "echo \"{}\\tb\" \"{x,y}\""),
        (function, "sh", "echo \"{}\\tb\""),
        (function, "bash", "f {} | sort"),
        (function, "bash", "./script {} | sort"),
    ] {
        let theirs = format!("{before} {shell} -c '{}'", text.replace("{}", "absent"));
        let ours = format!("{before} mesh xargs '{text}' ::: absent");
        let [theirs, ours] = [theirs, ours].map(|line| bash(&project, &mesh, &line));
        assert_eq!((ours.code, ours.stdout), (theirs.code, theirs.stdout), "{text}");
    }
    assert_eq!(bash(&project, &mesh, &format!("{function} mesh xargs f ::: 'a b'")).ok(), "f a b");
}

#[test]
fn equal_commands_have_executions_of_their_own() {
    let (project, members) = (Project::made([("in", "")]), TestMesh::on_loopback(2));
    for options in ["-j1", "--remote-only"] {
        // mesh does not know this way to read the clock.
        let line = |count| {
            format!(
                "seq {count} | mesh xargs {options} --repeatable -I{{}} perl -MTime::HiRes=gettimeofday -le 'print scalar gettimeofday' -- {options}"
            )
        };
        let first = bash(&project, members.home(0), &line(3));
        let second = bash(&project, members.home(0), &line(4));
        assert_eq!(BTreeSet::from_iter(second.stdout.lines()).len(), 4, "{second:?}");
        assert!(first.stderr.contains("3 run, 0 reused"), "{first:?}");
        assert!(second.stdout.starts_with(&first.stdout), "{first:?} {second:?}");
    }
}

#[test]
fn suspicious_rows_are_named_and_run_as_they_are() {
    let (project, mesh) = (Project::made([("in", "")]), MeshHome::new());
    let table = "--header : --colsep , echo {city}";
    for (list, words, printed, message) in [
        (r"a\r\nb\r\n", "echo", "a\r\nb\r\n", "rows 1, 2 have a carriage return"),
        (r"a\rb\r", "echo", "a\rb\r\n", r"add -d '\r'"),
        (r"a\n\nb\n", "echo", "a\n\nb\n", "row 2 has an empty item; -r skips"),
        (r"\n\n\n\n", "echo", "\n\n\n\n", "rows 1, 2, 3 and 1 more have an empty item"),
        (r"a \n", "echo", "a \n", "row 1 has a blank"),
        (r"city,year\n,\n", table, "\n", "row 2 has an empty item"),
        (r"city,year\nParis, TX,1\n", table, "Paris\n", "row 2 has another number of columns"),
        (r"city;year\n", table, "", "the only column is \"city;year\"; try --colsep ';'"),
        (r"City,year\n", table, "", "the columns are \"City\", \"year\""),
    ] {
        let done = bash(&project, &mesh, &format!("printf '{list}' | mesh xargs {words}"));
        assert!(done.stdout == printed && done.stderr.contains(message), "{list}: {done:?}");
    }
    for line in [
        r"printf 'a\n\n' | mesh xargs -r echo",
        r"printf 'a\r\0\0' | mesh xargs -0 echo",
        r"printf 'a\r\n' > in; mesh xargs echo < in",
    ] {
        let done = bash(&project, &mesh, line);
        assert!(done.code == Some(0) && !done.stderr.contains(" row"), "{line}: {done:?}");
    }
}
