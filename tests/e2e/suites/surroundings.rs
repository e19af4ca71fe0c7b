//! Tests and commands get what they would get without mesh, and a token, a umask or conda keeps none at home.

use std::fs;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, TestMesh, finished, skip, target};

use super::basics::has_pytest;

/// A directory in which scripts call mesh.
struct Place(tempfile::TempDir);

impl Place {
    fn with(files: &[(&str, &str)]) -> Self {
        let place = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(place.path().join(name), text).unwrap());
        Self(place)
    }

    fn shell(&self, script: &str) {
        let done = finished(
            Command::new("sh").args(["-ec", script]).current_dir(&self.0).output().unwrap(),
        );
        assert_eq!(done.code, Some(0), "{done:?}");
    }

    /// Runs mesh with these further variables.
    fn mesh(&self, home: &MeshHome, variables: &[(&str, &str)], words: &[&str]) -> Finished {
        let mut command = home.command_with_parent(words);
        let path = format!("{}/pytest/bin:{}", target().display(), std::env::var("PATH").unwrap());
        command.current_dir(&self.0).env("PATH", path);
        finished(command.envs(variables.iter().copied()).output().unwrap())
    }
}

const TOKEN: (&str, &str) = ("API_TOKEN", "a1b2c3d4e5f6a7b8");

#[test]
fn a_token_keeps_only_the_commands_at_home_that_may_read_it() {
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    let place = Place::with(&[("data", "b\na\n"), ("uses.sh", "echo ${#API_TOKEN}")]);
    let reads = "import os; print(len(os.getenv('API_' + 'TOKEN', '')))";
    for (words, is_elsewhere, printed) in [
        (&["sort", "data"][..], true, "a\nb\n"),
        (&["/usr/bin/python3", "-c", "print(1)"], true, "1\n"),
        (&["/usr/bin/python3", "-c", reads], false, "16\n"),
        (&["sh", "uses.sh"], false, "16\n"),
        (&["sh", "-c", "env | grep -c ^API_; :"], false, "1\n"),
        (&["sh", "-c", "perl -e 'print length $ENV{API_.TOKEN}'"], false, "16"),
    ] {
        let done = place.mesh(
            members.home(0),
            &[TOKEN],
            &[&["run", "--remote-only", "--"], words].concat(),
        );
        assert_eq!(
            (done.stderr.contains("run by n1"), &*done.stdout),
            (is_elsewhere, printed),
            "{done:?}"
        );
        assert_eq!(done.stderr.contains("API_TOKEN"), !is_elsewhere, "{done:?}");
    }
}

/// Variables of a desktop and of a job that no list knows.
const ODD: [(&str, &str); 6] = [
    ("ACME_BUILD_REF", "431905a0c3a7de6fd4c560112e1365ca30b6adf6"),
    ("INPUT_NODE-VERSION", "lts/hydrogen"),
    ("ORACLE", "scott/tiger@db"),
    ("TOKEN", "5f3a9c0e71d2b864"),
    ("XZ_OPT", "--check=sha256"),
    ("VSCODE_GIT_IPC_AUTH_TOKEN", "of-the-editor"),
];

#[test]
fn a_command_has_its_plain_output_whichever_variables_stay_here() {
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    let place = Place::with(&[
        ("data", "b\na\n"),
        ("sorts.sh", "set -e; export A=$1\nsort data"),
        ("window.sh", "echo $WINDOW $LINES $SSH_HOST $KITTY_PID $SHLVL"),
        ("editor.sh", "echo $VSCODE_GIT_IPC_AUTH_TOKEN"),
    ]);
    let usual = [
        ("WINDOW", "7"),
        ("LINES", "500"),
        ("SSH_HOST", "staging"),
        ("KITTY_PID", "9"),
        ("SHLVL", "4"),
    ];
    let variables = [&ODD[..], &usual].concat();
    let releasing =
        "--env ACME_BUILD_REF --env INPUT_NODE-VERSION --env ORACLE --env TOKEN --env XZ_OPT";
    for (options, line, said) in [
        ("", "sort data", "run by n1"),
        ("", "sh sorts.sh", "run by n1"),
        ("", "sh window.sh", "run by n1"),
        ("", "bash window.sh", releasing),
        ("", "sh editor.sh", "--env VSCODE_GIT_IPC_AUTH_TOKEN or"),
        ("", "printenv ORACLE", "--env ORACLE or"),
        ("", "awk 1 data", releasing),
        (releasing, "awk 1 data", "run by n1"),
    ] {
        let words = Vec::from_iter(line.split(' '));
        let mut plain = Command::new(words[0]);
        plain.args(&words[1..]).envs(variables.iter().copied()).current_dir(&place.0);
        let all = format!("run --remote-only {options} -- {line}");
        let done = place.mesh(members.home(0), &variables, &Vec::from_iter(all.split_whitespace()));
        assert_eq!(done.stdout, finished(plain.output().unwrap()).stdout, "{line}");
        assert!(done.stderr.contains(said), "{line}: {done:?}");
    }
    // An installed tool reads this one.
    let done =
        place.mesh(members.home(0), &ODD, &["run", "--remote-only", "--", "xz", "-k", "data"]);
    assert!(done.stderr.contains("--env XZ_OPT or"), "{done:?}");
    place.shell("xz -l data.xz | grep SHA-256");
    // A job is refused at once if its work would be in vain.
    let submit = |script| {
        place.mesh(
            members.home(0),
            &ODD,
            &["submit", "--", "mesh", "xargs", "sh", script, ":::", "a", "b"],
        )
    };
    assert_eq!(submit("sorts.sh").code, Some(0));
    assert!(submit("editor.sh").stderr.contains("--env VSCODE_GIT_IPC_AUTH_TOKEN"));
}

#[test]
fn odd_variables_keep_only_the_tests_at_home_that_read_them() {
    if !has_pytest() {
        return;
    }
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    for (body, is_elsewhere, code) in [
        ("pass", true, 0),
        ("assert not os.getenv('ORA' + 'CLE')", false, 1),
        ("assert not any('tiger' in it for it in os.environ.values())", false, 1),
    ] {
        let place = Place::with(&[("test_a.py", &format!("import os\ndef test_a(): {body}"))]);
        let done = place.mesh(members.home(0), &ODD, &["test", "--remote-only", "--json"]);
        let found = (done.stdout.contains(r#""worker":"n1""#), done.code);
        assert_eq!(found, (is_elsewhere, Some(code)), "{body}: {done:?}");
    }
}

#[test]
fn a_command_gets_the_true_values_of_the_kernel() {
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    let place =
        Place::with(&[("asks.sh", "cd /; test -e /proc/sys/kernel/pid_max && echo 1 || echo 0")]);
    // It has a runtime that reads other such files.
    let source = r#"fn main() { println!("{:?}", std::fs::read("/proc/sys/kernel/ostype").ok()) }"#;
    place.shell(&format!("echo '{source}' > asks.rs; rustc asks.rs"));
    for line in [
        "./asks",
        "sh asks.sh",
        "cat /sys/devices/system/cpu/possible; :",
        "grep -c proc /proc/filesystems; :",
    ] {
        let plain = Command::new("sh").args(["-c", line]).current_dir(&place.0).output().unwrap();
        let done =
            place.mesh(members.home(0), &[], &["run", "--remote-only", "--", "sh", "-c", line]);
        assert_eq!(done.stdout, finished(plain).stdout, "{line}");
    }
}

#[test]
fn a_command_that_runs_out_of_descriptors_on_a_worker_has_no_result_there() {
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    let source = "#include <fcntl.h>\n#include <stdio.h>\n\
        int main() { int n = 0; while (n < 2000 && open(\"many.c\", 0) >= 0) n++; printf(\"%d\", n); }";
    let place = Place::with(&[("many.c", source)]);
    place.shell("cc many.c -o many");
    let mut command = Command::new("prlimit");
    command.args(["--nofile=4000:"]).arg(mesh_tests::binary()).envs(members.home(0).variables());
    let command = command.args(["run", "--remote-only", "--", "./many"]).current_dir(&place.0);
    let done = finished(command.output().unwrap());
    assert!(done.stdout == "2000" && done.stderr.contains("open files"), "{done:?}");
}

#[test]
fn a_umask_closes_no_tracked_file_and_no_environment() {
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    let place = Place::with(&[]);
    place.shell(
        "umask 027; mkdir -p p/src env/bin env/conda-meta env/share; echo a > env/share/data
         printf '#!/bin/sh\ncat \"${0%%/*}/../share/data\" src/$1.txt' > env/bin/tool; chmod +x env/bin/tool
         cd p; git init -q; for name in tracked closed new; do echo b > src/$name.txt; done
         git add src/tracked.txt src/closed.txt; chmod 600 src/closed.txt",
    );
    let path = format!("{}/env/bin:/usr/bin:/bin", place.0.path().display());
    for name in ["tracked", "closed", "new"] {
        let words = ["run", "-C", "p", "--remote-only", "--", "tool", name];
        let done = place.mesh(members.home(0), &[("PATH", &path)], &words);
        assert_eq!(
            (done.stderr.contains("run by n1"), &*done.stdout),
            (name == "tracked", "a\nb\n"),
            "{done:?}"
        );
    }
}

#[test]
fn a_test_that_reads_a_withheld_variable_gets_it() {
    if !has_pytest() {
        return;
    }
    let test = "import os, warnings\ndef test_a():\n assert os.getenv('BACKEND') != 'postgres'\n warnings.warn('old')";
    let place = Place::with(&[
        (".mesh.toml", "[team]\nproject = 'p'"),
        ("test_a.py", test),
        ("test_b.py", "def test_b(): pass"),
    ]);
    let home = MeshHome::new();
    let run = |variable| place.mesh(&home, &[variable], &["test"]);
    assert_eq!(run(("AAA", "1")).code, Some(0));
    let unread = run(("AAA", "2"));
    assert!(
        unread.stderr.contains("2 cached") && unread.stderr.contains("withholds AAA"),
        "{unread:?}"
    );
    for variable in [("BACKEND", "postgres"), ("PYTEST_ADDOPTS", "-Werror")] {
        let done = run(variable);
        assert!(
            done.code == Some(1) && done.stderr.contains(&format!("read {}", variable.0)),
            "{done:?}"
        );
    }
}

#[test]
fn pytest_keeps_its_verdicts_and_loses_no_file_in_silence() {
    if !has_pytest() {
        return;
    }
    let fixture = "import pytest\n@pytest.fixture(scope='session', autouse=True)\ndef report(): open('report.txt', 'w').close()";
    let timed = "import pytest, time\n@pytest.mark.parametrize('at', [0, time.time_ns()])\n\
                 def test_good(at): pass\n@pytest.mark.parametrize('at', [0, time.time_ns()])\ndef test_bad(at): assert not at";
    let database = "import sqlite3\ndef test_a(tmp_path): sqlite3.connect(tmp_path / 'a').execute('create table t(a)')";
    let strict = "[pytest]\naddopts = --strict-config";
    let place = Place::with(&[
        ("conftest.py", fixture),
        ("test_a.py", timed),
        ("test_b.py", database),
        ("pytest.ini", strict),
    ]);
    let home = MeshHome::new();
    let [first, second] =
        [(); 2].map(|()| place.mesh(&home, &[], &["test", "--", "-p", "no:cacheprovider"]));
    assert!(first.stderr.contains("5 tests, 4 passed, 1 failed"), "{first:?}");
    assert!(first.stderr.contains("report.txt has only the part"), "{first:?}");
    assert!(second.stderr.contains(" 1 cached"), "{second:?}");
}

#[test]
fn ctest_has_its_directory_its_variables_and_its_configuration() {
    if !skip::has_program("cmake") {
        return;
    }
    let project = r#"cmake_minimum_required(VERSION 3.20)
        project(p NONE)
        enable_testing()
        file(WRITE ${CMAKE_BINARY_DIR}/data/input "")
        file(WRITE ${CMAKE_BINARY_DIR}/CTestCustom.cmake "set(ENV{CUSTOM} 1)\n")
        add_test(NAME relative COMMAND cat input WORKING_DIRECTORY data)
        add_test(NAME custom COMMAND printenv CUSTOM)
        add_test(NAME configuration COMMAND printenv CMAKE_CONFIG_TYPE)"#;
    let (place, home) = (Place::with(&[("CMakeLists.txt", project)]), MeshHome::new());
    place.shell("cmake -B build > /dev/null");
    let run = || place.mesh(&home, &[], &["test", "build", "--", "-C", "Debug"]);
    let split = run();
    assert!(
        split.stderr.contains("3 tests, 3 passed") && !split.stderr.contains("one piece"),
        "{split:?}"
    );
    place.shell(
        "echo 'set(ENV{MORE} 1)\nadd_test(more printenv MORE)' >> build/CTestTestfile.cmake",
    );
    let whole = run();
    assert!(
        whole.stderr.contains("4 tests, 4 passed") && whole.stderr.contains("sets a variable"),
        "{whole:?}"
    );
}

#[test]
fn making_a_directory_that_exists_changes_nothing() {
    let members = TestMesh::on_loopback(2);
    members.home(0).ok(["pause"]);
    let words =
        ["run", "--remote-only", "--", "perl", "-e", "print mkdir($_) + 0 for qw(/tmp /usr)"];
    let done = Place::with(&[]).mesh(members.home(0), &[], &words);
    assert!(done.stdout == "00" && done.stderr.contains("run by n1"), "{done:?}");
}

#[test]
fn xargs_reads_a_table_as_spreadsheets_save_it() {
    let run = |text| {
        let words =
            ["xargs", "--colsep", ",", "--header", ":", "echo", "{city}/{year}", "::::", "runs"];
        Place::with(&[("runs", text)]).mesh(&MeshHome::new(), &[], &words)
    };
    assert_eq!(
        run("\u{feff}\"city\",\"year\"\r\n\"Paris, TX\",2020\r\n").stdout,
        "Paris, TX/2020\n"
    );
    for text in ["City,Year\nParis,2020\n", "city;year\nParis;2020\n"] {
        let done = run(text);
        assert!(done.code == Some(64) && done.stderr.contains("is no column"), "{done:?}");
    }
    let done = run("city,years\nParis,2020\n");
    assert!(done.stdout == "Paris/{year}\n" && done.stderr.contains("is no column"), "{done:?}");
    let done = run("city,year,city\nParis,2020,Rome\n");
    assert!(done.stdout == "Paris/2020\n" && done.stderr.contains("several columns"), "{done:?}");
    // A statement of awk is no misspelt column.
    let words = ["xargs", "--colsep", ",", "--header", ":", "echo", "{next}{text}", "::::", "runs"];
    let done = Place::with(&[("runs", "text\nx\n")]).mesh(&MeshHome::new(), &[], &words);
    assert_eq!(done.stdout, "{next}x\n", "{done:?}");
    let words = ["xargs", "--colsep", ",", "--header", ":", "echo", "{note txt}", "::::", "runs"];
    let done =
        Place::with(&[("runs", "note text,year\nx,1\n")]).mesh(&MeshHome::new(), &[], &words);
    assert!(done.stdout == "{note txt} x 1\n" && done.stderr.contains("is no column"), "{done:?}");
}

#[test]
fn a_variable_counts_only_for_the_commands_that_may_read_it() {
    let place = Place::with(&[
        ("data", "b\na\n"),
        ("script.sh", "sort data"),
        ("uses.sh", "echo $JOB_NUMBER $KITTY_PID"),
    ]);
    let home = MeshHome::new();
    let python = |code| vec!["/usr/bin/python3", "-c", code];
    for (name, words, is_reused) in [
        ("JOB_NUMBER", vec!["sort", "data"], true),
        ("JOB_NUMBER", vec!["sh", "-c", "sort data | tail -n $LAST"], true),
        ("JOB_NUMBER", python("import os; print(os.getenv('LAST'))"), true),
        ("POSIXLY_CORRECT", vec!["sort", "data"], false),
        ("LD_BIND_NOW", vec!["sort", "data"], false),
        ("JOB_NUMBER", vec!["sh", "-c", "echo $JOB_NUMBER"], false),
        ("JOB_NUMBER", vec!["sh", "-c", "A=JOB; eval echo \\$${A}_NUMBER"], false),
        ("JOB_NUMBER", vec!["sh", "-c", "env | grep ^JOB"], false),
        ("JOB_NUMBER", vec!["sh", "script.sh"], true),
        ("JOB_NUMBER", vec!["sh", "uses.sh"], false),
        ("JOB_NUMBER", vec!["sh", "-c", "printenv HOME"], true),
        ("KITTY_PID", vec!["bash", "script.sh"], true),
        ("KITTY_PID", vec!["bash", "uses.sh"], false),
        ("KITTY_PID", vec!["env"], false),
        ("LINES", vec!["bash", "script.sh"], false),
        ("JOB_NUMBER", vec!["sh", "-c", "A=JOB; echo $((${A}_NUMBER))"], false),
        ("JOB_NUMBER", vec!["grep", "-ac", "JOB_.*=2\\|$", "/proc/self/environ"], false),
        ("JOB_NUMBER", python("import posix; print(posix.environ[b'JOB_' + b'NUMBER'])"), false),
        (
            "JOB_NUMBER",
            python("import ctypes; ctypes.CDLL(None).getenv(b'JOB_' + b'NUMBER')"),
            false,
        ),
        ("JOB_NUMBER", python("import os; print(os.getenv('JOB_' + 'NUMBER'))"), false),
        ("JOB_NUMBER", python("import os; print(sorted(os.environ.items()))"), false),
        ("JOB_NUMBER", python("import os; os.system('env | grep ^JOB')"), false),
    ] {
        let run = |value| {
            let variables = [(name, value), ("LAST", "1")];
            let start = if words[0] == "bash" { "run --repeatable --" } else { "run --" };
            place.mesh(&home, &variables, &Vec::from_iter(start.split(' ').chain(words.clone())))
        };
        let [_, _, other] = ["1", "1", "2"].map(run);
        assert_eq!(other.stderr.contains("1 reused"), is_reused, "{name} {words:?} {other:?}");
    }
}

#[test]
fn a_variable_counts_only_for_the_tests_that_may_read_it() {
    if !has_pytest() {
        return;
    }
    let place = Place::with(&[
        ("test_a.py", "def test_a(): pass"),
        ("test_b.py", "import os\ndef test_b(): assert os.getenv('BACK' + 'END') != 'bad'"),
        ("test_c.py", "import os\ndef test_c(): assert not os.system('! printenv | grep =worse')"),
    ]);
    let home = MeshHome::new();
    for (variable, summary) in [
        (("BACKEND", "good"), "3 passed"),
        (("BACKEND", "fine"), " 1 cached"),
        (("BACKEND", "bad"), "1 failed"),
        (("JOB_NUMBER", "1"), "3 passed"),
        (("JOB_NUMBER", "2"), " 2 cached"),
        (("JOB_NUMBER", "worse"), "1 failed"),
    ] {
        let done = place.mesh(&home, &[variable], &["test"]);
        assert!(done.stderr.contains(summary), "{variable:?} {done:?}");
    }
}

#[test]
fn the_change_of_a_shared_module_reaches_the_tests_of_other_files() {
    if !has_pytest() {
        return;
    }
    let checks = "import lib, os\nAT_IMPORT = lib.V\ndef test_early(): assert AT_IMPORT == 1\n\
                  def test_late(): assert lib.V == 1 and 'V' not in os.environ and lib.is_usual()";
    let library = "V, _backend = 1, None\ndef change(): globals()['V'] = 2\n\
                   def choose(name): globals()[name] = 'other'\n\
                   import decimal\nDEEP = {'db': {'ports': [1]}}\n\
                   def is_usual(): return 'other' not in globals().values() \
                   and DEEP['db']['ports'] and decimal.getcontext().prec > 5";
    for (file, change, failed) in [
        ("a/conftest.py", "import lib\nlib.V = 2", 4),
        ("z/conftest.py", "from lib import change\nif True: change()", 2),
        ("a/test_a.py", "import lib as it\nsetattr(it, 'V', 2)", 4),
        ("a/conftest.py", "import helper", 4),
        ("z/test_z.py", "import lib\nIT = [it.change() for it in [lib]]", 2),
        ("z/test_z.py", "import os\nos.environ['V'] = '2'", 2),
        ("z/test_z.py", "import lib\nIT = lib.choose('_backend')", 2),
        ("z/test_z.py", "import lib\nIT = lib.choose('_new')", 2),
        ("z/test_z.py", "import lib\nIT = lib.DEEP['db']['ports'].pop()", 2),
        ("z/test_z.py", "from decimal import getcontext\nit = getcontext()\nit.prec = 5", 2),
    ] {
        let place = Place::with(&[
            ("lib.py", library),
            ("pytest.ini", "[pytest]\npythonpath = ."),
            ("checks", checks),
            ("helper.py", "import lib\nlib.V = 2"),
            ("change", change),
        ]);
        place.shell(&format!(
            "mkdir a m z; cp checks m/test_1.py; cp checks m/test_2.py; cp change {file}
             for it in a z; do printf '\\ndef test_own(): pass' >> $it/test_$it.py; done"
        ));
        let done = place.mesh(&MeshHome::new(), &[], &["test"]);
        assert!(done.stderr.contains(&format!(" {failed} failed")), "{file} {done:?}");
    }
}
