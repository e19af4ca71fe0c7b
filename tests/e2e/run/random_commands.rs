//! Random shell scripts run again and again in a directory that changes between the runs. With `mesh run`, which
//! repeats earlier results, every run must print, return and leave the same as without mesh.
//!
//! With `mesh xargs`, the same holds for commands that run on another member.
//!
//! `MESH_RANDOM_COMMANDS` sets the number of directories. 700 give some 10,000 comparisons for `mesh run`.

use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use mesh_tests::{MeshHome, Random, Snapshot, TestMesh};

/// Number of directories in one run, unless `MESH_RANDOM_COMMANDS` sets it.
const COUNT: u64 = 20;

/// The same for commands on another member.
const COUNT_ELSEWHERE: u64 = 8;

/// Number of scripts that one directory has.
const SCRIPTS: usize = 3;

/// Number of items for which `mesh xargs` runs a script.
const ITEMS: usize = 6;

/// Number of times that a directory changes, or a script runs.
const STEPS: usize = 20;

const FILES: &[&str] = &["a", "b", "c", "d/a", "d/b", "e"];
const DIRECTORIES: &[&str] = &[".", "d", "e"];

/// Lines of a script. `%f` and `%g` stand for files, `%d` for a directory, and `%w` for a word.
const LINES: &[&str] = &[
    "cat %f",
    "cat %f %g | sort | uniq -c",
    "test -e %f && echo there || echo absent",
    "test -d %f; echo $?",
    "test -s %f && cat %f",
    "test -x %f && echo yes",
    "ls %d",
    "ls -a %d | wc -l",
    "find %d -type f | sort",
    "find . -name a",
    "echo %d/*",
    "wc -c < %f",
    "stat -c '%s %a' %f",
    "readlink %f",
    "grep -q %w %f && echo found",
    "cmp -s %f %g || echo different",
    "echo %w > %f",
    "echo %w >> %f",
    "sort %f > %g",
    "sed -i s/1/%w/ %f",
    "cp %f %g",
    "cp -n %f %g",
    "install -m 600 %f %g",
    "cp -r d new",
    "mv %f %g",
    "mv -n %f %g",
    "rm %f",
    "rm -f %f",
    "rm -rf %d/x",
    "mkdir %f",
    "mkdir -p d/x/y",
    "rmdir %f",
    "ln -s %f %g",
    "ln -sfn %d e",
    "chmod +x %f",
    "touch %f",
    "touch -d @1000 %f",
    "cd %d && pwd -P | wc -l && cat a",
    "set -- *; echo $#",
    "read line < %f; echo \"$line\"",
    "while read line; do echo \"- $line\"; done < %f > %g",
    "[ -e %f ] || echo %w > %f",
    "if [ -L %f ]; then rm %f; else ln -s %w %f; fi",
    "exit 3",
];

/// Changes between the runs.
const EDITS: &[&str] = &[
    "echo %w > %f",
    "printf %w > %f",
    "rm -rf %f",
    "mkdir -p %f",
    "ln -sfn %g %f",
    "ln -sfn %d e",
    "chmod 600 %f",
    "chmod 755 %f",
    "touch %f",
    "mv %f %g",
    "cp %f %g",
    "ln -f %f %g",
    "true",
    "true",
];

const WORDS: &[&str] = &["1", "2", "11", "word"];

/// Returns the files of one trial. The fewer they are, the more often one line meets what another one has left.
fn files(random: &mut Random) -> Vec<&'static str> {
    (0..2 + random.below(FILES.len() as u64)).map(|_| *random.choose(FILES)).collect()
}

fn line(random: &mut Random, lines: &[&str], files: &[&str]) -> String {
    let mut line = (*random.choose(lines)).to_owned();
    for (place, words) in [("%f", files), ("%g", files), ("%d", DIRECTORIES), ("%w", WORDS)] {
        line = line.replace(place, random.choose::<&str>(words));
    }
    line
}

fn script(random: &mut Random, files: &[&str]) -> String {
    let count = 1 + random.below(4);
    (0..count).map(|_| line(random, LINES, files)).collect::<Vec<_>>().join("\n")
}

fn shell(directory: &Path, script: &str) -> Output {
    Command::new("sh").args(["-c", script]).current_dir(directory).output().unwrap()
}

/// Returns what a run printed, apart from the closing lines of mesh, and its exit status.
fn said(output: &Output) -> String {
    let own = |line: &&str| !line.starts_with("mesh: ");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stderr: Vec<&str> = stderr.lines().filter(own).collect();
    let stdout = String::from_utf8_lossy(&output.stdout);
    format!("{:?}\n{stdout}{}", output.status.code(), stderr.join("\n"))
}

/// Runs the scripts of one seed, and returns for each run whether its result was repeated.
fn trial(seed: u64) -> Result<Vec<bool>, String> {
    let random = &mut Random::of(seed);
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let [plain, recorded] = ["plain", "recorded"].map(|name| place.path().join(name));
    for directory in [&plain, &recorded] {
        fs::create_dir_all(directory.join("d")).unwrap();
        fs::set_permissions(directory, Permissions::from_mode(0o755)).unwrap();
        fs::write(directory.join("a"), "1\n2\n").unwrap();
    }
    let files = files(random);
    let scripts: Vec<String> = (0..SCRIPTS).map(|_| script(random, &files)).collect();
    let (mut log, mut reused) = (String::new(), Vec::new());
    let mut script = &scripts[0];
    for _ in 0..STEPS {
        if random.below(4) == 0 {
            let edit = line(random, EDITS, &files);
            writeln!(log, "# {edit}").unwrap();
            shell(&plain, &edit);
            shell(&recorded, &edit);
            continue;
        }
        if random.below(2) == 0 {
            script = random.choose(&scripts);
        }
        let expected = shell(&plain, script);
        let mut command = mesh.command(["run", "--", "sh", "-c", script]);
        let found = command.current_dir(&recorded).output().unwrap();
        let is_reused = String::from_utf8_lossy(&found.stderr).contains(", 1 reused");
        reused.push(is_reused);
        writeln!(log, "{script}{}", if is_reused { "   # repeated" } else { "" }).unwrap();
        let (expected, found) = (said(&expected), said(&found));
        if expected != found {
            return Err(format!("{log}expected:\n{expected}\nfound:\n{found}"));
        }
        let [before, after] = [&plain, &recorded].map(|directory| Snapshot::take(directory, &[]));
        let differences = before.differences(&after, &[]);
        if !differences.is_empty() {
            return Err(format!("{log}{differences}"));
        }
    }
    Ok(reused)
}

#[test]
fn a_repeated_result_is_the_one_that_the_command_would_have() {
    let count = std::env::var("MESH_RANDOM_COMMANDS").map_or(COUNT, |count| count.parse().unwrap());
    let first = Random::new().seed();
    let mut runs = Vec::new();
    for seed in (0..count).map(|nth| first.wrapping_add(nth)) {
        match trial(seed) {
            Ok(repeated) => runs.extend(repeated),
            Err(difference) => panic!(
                "to repeat this: MESH_TESTS_SEED={seed} MESH_RANDOM_COMMANDS=1 cargo nextest run -p mesh-tests \
                 random_commands\n{difference}"
            ),
        }
    }
    let reused = runs.iter().filter(|is_reused| **is_reused).count();
    eprintln!("{reused} of {} results in {count} directories were repeated", runs.len());
    assert!(reused as u64 >= count / 2, "too few results were repeated to test anything: {reused}");
}

/// Runs one script for several directories with different files, and returns how many runs another member did.
fn trial_elsewhere(members: &TestMesh, seed: u64) -> Result<u64, String> {
    let random = &mut Random::of(seed);
    let place = tempfile::tempdir().unwrap();
    let [plain, elsewhere] = ["plain", "elsewhere"].map(|name| place.path().join(name));
    let items: Vec<String> = (0..ITEMS).map(|number| format!("item{number}")).collect();
    let (files, mut log) = (files(random), String::new());
    for item in &items {
        let edits: Vec<String> =
            (0..random.below(4)).map(|_| line(random, EDITS, &files)).collect();
        writeln!(log, "# {item}: {}", edits.join("; ")).unwrap();
        for directory in [&plain, &elsewhere].map(|directory| directory.join(item)) {
            fs::create_dir_all(directory.join("d")).unwrap();
            fs::write(directory.join("a"), "1\n2\n").unwrap();
            shell(&directory, &edits.join("\n"));
        }
    }
    // The time of a touched file would not come back.
    let lines: Vec<&str> = LINES.iter().copied().filter(|line| !line.contains("touch")).collect();
    let lines: Vec<String> = (0..=random.below(3)).map(|_| line(random, &lines, &files)).collect();
    let script = format!("cd $0 || exit\n{}\n:", lines.join("\n"));
    log.push_str(&script);
    let (mut expected, mut failures) = (String::new(), 0);
    for item in &items {
        let output =
            Command::new("sh").args(["-c", &script, item]).current_dir(&plain).output().unwrap();
        expected.push_str(&String::from_utf8_lossy(&output.stdout));
        failures += i32::from(!output.status.success());
    }
    let words = ["xargs", "--remote-only", "sh", "-c", &script, "{}", ":::"];
    let words = words.into_iter().chain(items.iter().map(String::as_str));
    let found = members.home(0).command(words).current_dir(&elsewhere).output().unwrap();
    let stderr = String::from_utf8_lossy(&found.stderr);
    if (found.status.code(), String::from_utf8_lossy(&found.stdout).as_ref())
        != (Some(failures), expected.as_str())
    {
        return Err(format!("{log}\nexpected: {failures}\n{expected}\nfound:\n{found:?}"));
    }
    let [before, after] = [&plain, &elsewhere].map(|directory| Snapshot::take(directory, &[]));
    let differences = before.differences(&after, &[]);
    if !differences.is_empty() {
        return Err(format!("{log}\n{differences}\n{stderr}"));
    }
    let count = stderr.split(" by other members").next().and_then(|text| text.rsplit(' ').next());
    Ok(count.and_then(|count| count.parse().ok()).unwrap_or(0))
}

#[test]
fn another_member_does_what_this_machine_would() {
    let count = std::env::var("MESH_RANDOM_COMMANDS")
        .map_or(COUNT_ELSEWHERE, |count| count.parse().unwrap());
    let members = TestMesh::on_loopback(2);
    let first = Random::new().seed();
    let mut elsewhere = 0;
    for seed in (0..count).map(|nth| first.wrapping_add(nth)) {
        elsewhere += trial_elsewhere(&members, seed).unwrap_or_else(|difference| {
            panic!(
                "to repeat this: MESH_TESTS_SEED={seed} MESH_RANDOM_COMMANDS=1 cargo nextest run -p mesh-tests \
                 another_member\n{difference}"
            )
        });
    }
    eprintln!("another member ran {elsewhere} commands for {count} directories");
    assert!(elsewhere >= count / 2, "too few commands ran elsewhere to test anything: {elsewhere}");
}
