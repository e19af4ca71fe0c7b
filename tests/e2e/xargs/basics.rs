//! `mesh xargs` runs one command for many items.

use std::fs;
use std::path::Path;
use std::process::Command;

use mesh_tests::{Finished, MeshHome};

struct Bench {
    mesh: MeshHome,
    place: tempfile::TempDir,
}

impl Bench {
    /// Creates the files `1.txt` to `9.txt`, each with two lines.
    fn new() -> Self {
        let place = tempfile::tempdir().unwrap();
        for number in 1..10 {
            fs::write(place.path().join(format!("{number}.txt")), format!("{number}\na\n"))
                .unwrap();
        }
        Self { mesh: MeshHome::new(), place }
    }

    fn path(&self) -> &Path {
        self.place.path()
    }

    fn run(&self, words: &[&str], input: &str) -> Finished {
        let words: Vec<&str> = [&["xargs"], words].concat();
        let mut command = self.mesh.command(words);
        command.current_dir(self.path()).stdin(std::process::Stdio::piped());
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The command may not read its input.
        let _ = std::io::Write::write_all(&mut child.stdin.take().unwrap(), input.as_bytes());
        mesh_tests::finished(child.wait_with_output().unwrap())
    }
}

#[test]
fn the_output_has_the_order_of_the_items_and_results_are_repeated() {
    let bench = Bench::new();
    let files: String = (1..10).rev().map(|number| format!("{number}.txt\n")).collect();
    let expected: String = (1..10).rev().map(|number| format!("{number}\n")).collect();
    for (run, reused) in [(9, 0), (0, 9)] {
        let done = bench.run(&["-j", "3", "head", "-n1"], &files);
        assert_eq!((done.code, done.stdout.as_str()), (Some(0), expected.as_str()), "{done:?}");
        let closing = format!("mesh: 9 commands, {run} run, {reused} reused");
        assert!(done.stderr.starts_with(&closing), "{done:?}");
    }
    fs::write(bench.path().join("4.txt"), "four\n").unwrap();
    let done = bench.run(&["head", "-n1"], &files);
    assert!(done.stdout.contains("four") && done.stderr.contains(" 1 run, 8 reused"), "{done:?}");
}

#[test]
fn a_shell_runs_a_command_of_one_word_for_each_item() {
    let bench = Bench::new();
    let words = ["sort {} > {.}.sorted && echo {/.} {#}", ":::", "1.txt", "2.txt"];
    for _ in 0..2 {
        let done = bench.run(&words, "");
        assert_eq!(done.stdout, "1 1\n2 2\n", "{done:?}");
        let made = bench.path().join("2.sorted");
        assert_eq!(fs::read_to_string(&made).unwrap(), "2\na\n");
        fs::remove_file(made).unwrap();
    }
}

#[test]
fn a_result_never_contains_the_work_of_another_command() {
    for (change, look) in [
        ("echo {} >> out", "cat out"),
        ("echo {} > out", "cat out"),
        ("test {} = a || date >/dev/null; echo {} > out", "cat out"),
        ("mkdir -p out; echo {} > out/{}", "cat out/*"),
    ] {
        let bench = Bench::new();
        let shell = |line| {
            let output = Command::new("sh").args(["-c", line]).current_dir(bench.path()).output();
            mesh_tests::finished(output.unwrap()).ok()
        };
        // If the commands waited for each other by files, their results would not be remembered for that reason.
        let line = format!("{change}; sleep 0.5");
        assert_eq!(bench.run(&["-j2", &line, ":::", "a", "b"], "").code, Some(0));
        for item in ["a", "b"] {
            shell("rm -r out");
            bench.run(&[&line, ":::", item], "").ok();
            assert_eq!(shell(look), item, "{change}");
        }
    }
}

#[test]
fn items_are_those_of_gnu_parallel() {
    let bench = Bench::new();
    for (words, expected) in [
        ("echo :::: - :::+ x y z", "1 x\n y\n3 z"),
        ("-r echo", "1\n3"),
        ("-n2 echo ::: a b ::: 1 2", "a 1 a 2\nb 1 b 2"),
    ] {
        assert_eq!(bench.run(&Vec::from_iter(words.split(' ')), "1\n\n3\n").ok(), expected);
    }
    for _ in 0..2 {
        let words = ["--joblog", "+log", "--results", "all", "echo", ":::", "a/b", "a\\_b", ".."];
        bench.run(&words, "").ok();
    }
    assert_eq!(bench.path().join("all/1").read_dir().unwrap().count(), 3);
    assert_eq!(fs::read_to_string(bench.path().join("log")).unwrap().lines().count(), 7);
}

#[test]
fn a_program_that_stays_does_not_hide_the_output() {
    let bench = Bench::new();
    let line = "echo {}; sleep 1 >/dev/null 2>&1 &";
    let done = bench.run(&["--local", line, ":::", "a", "b"], "");
    assert_eq!((done.code, done.stdout.as_str()), (Some(0), "a\nb\n"), "{done:?}");
}

#[test]
fn failures_are_named_counted_and_may_end_everything() {
    let bench = Bench::new();
    let done = bench.run(&["grep", "-c", "1", ":::", "1.txt", "2.txt", "absent"], "");
    assert_eq!((done.code, done.stdout.as_str()), (Some(2), "1\n0\n"), "{done:?}");
    assert!(done.stderr.contains("mesh: grep -c 1 2.txt: exit status 1\n"), "{done:?}");
    assert!(done.stderr.contains(", 2 failed, "), "{done:?}");
    // The second command would run for an hour.
    let words = ["-j2", "--halt", "now,fail=1", "sh", "-c", "sleep {}; exit 7", ":::", "0", "3600"];
    let done = bench.run(&[&["--joblog", "log"], &words[..]].concat(), "");
    assert!(done.code == Some(7) && done.stderr.contains("ended by signal 15"), "{done:?}");
    let resumed = bench.run(&["--joblog", "log", "--resume", "echo", ":::", "0", "3600"], "");
    assert_eq!(resumed.stdout, "3600\n");
    let done = bench.run(&["--timeout", "0.1", "sleep", ":::", "3600"], "");
    assert_eq!(done.code, Some(1), "{done:?}");
    let done = bench.run(&["no-such-command", ":::", "x"], "");
    assert_eq!(done.code, Some(1), "{done:?}");
    assert!(done.stderr.contains("mesh: no-such-command x: "), "{done:?}");
}

#[test]
fn a_job_log_leads_on_where_it_ends() {
    let bench = Bench::new();
    let files = [":::", "1.txt", "2.txt", "3.txt"];
    bench.run(&[&["--joblog", "log", "cat"], &files[..3]].concat(), "");
    let log = fs::read_to_string(bench.path().join("log")).unwrap();
    assert!(log.starts_with("Seq\tHost\tStarttime\tJobRuntime\t"), "{log}");
    assert_eq!(log.lines().count(), 3, "{log}");
    let done = bench.run(&[&["--joblog", "log", "--resume", "cat"], &files[..]].concat(), "");
    assert_eq!(done.stdout, "3\na\n", "{done:?}");
}

#[test]
fn results_and_tags_tell_which_item_wrote_what() {
    let bench = Bench::new();
    let words =
        ["--results", "out", "--tag", "cat {1}; echo {2} >&2", ":::", "1.txt", ":::", "a/b"];
    let done = bench.run(&words, "");
    assert_eq!(done.stdout, "1.txt a/b\t1\n1.txt a/b\ta\n", "{done:?}");
    let read = |path: &str| fs::read_to_string(bench.path().join(path)).unwrap();
    assert_eq!(read("out/1/1.txt/2/a\\_b/stdout"), "1\na\n");
    assert_eq!(read("out/1/1.txt/2/a\\_b/stderr"), "a/b\n");
}

#[test]
fn failures_are_remembered_only_on_request() {
    let bench = Bench::new();
    let remember = "--cache-failures";
    for (option, counts) in [(remember, "1 run"), (remember, "0 run"), ("--eta", "1 run")] {
        let done = bench.run(&[option, "grep", "-c", "x"], "1.txt");
        assert_eq!((done.code, done.stdout.as_str()), (Some(1), "0\n"), "{done:?}");
        assert!(done.stderr.contains(counts), "{done:?}");
    }
    fs::write(bench.path().join("1.txt"), "x").unwrap();
    assert_eq!(bench.run(&[remember, "grep", "-c", "x"], "1.txt").stdout, "1\n");
}

#[test]
fn a_command_is_retried_until_it_succeeds() {
    let bench = Bench::new();
    let line = "echo >> {}; test $(wc -l < {}) = 3";
    assert_eq!(bench.run(&["--retries", "2", line], "a").code, Some(1));
    assert_eq!(bench.run(&["--retries", "5", line], "b").code, Some(0));
    assert_eq!(fs::read(bench.path().join("b")).unwrap().len(), 3);
}

#[test]
fn commands_start_while_git_is_asked_about_the_checkout() {
    let bench = Bench::new();
    let mut git = Command::new("sh");
    git.args(["-c", "git init -q && echo '*.txt' > .gitignore && git add -f ."]);
    assert!(git.current_dir(bench.path()).status().unwrap().success());
    let files: String = (1..10).map(|number| format!("{number}.txt\n")).collect();
    // Each call asks once, at the moment at which its other commands start.
    for round in 0..30 {
        let done = bench.run(&["-j", "9", &format!("head -n{round}")], &files);
        assert_eq!(done.code, Some(0), "{done:?}");
    }
}
