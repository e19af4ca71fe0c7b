//! Everyday commands under `mesh run`, as a person types them: the same files, output and exit status as without
//! mesh. Afterwards, nothing runs again unless something changes that matters.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, UNIX_EPOCH};

use mesh_tests::{MeshHome, Random, Snapshot, TestMesh, skip};

/// Commands, each with the program that it needs. All of them read `text`, directly or below `tree`.
const COMMANDS: &[(&str, &str)] = &[
    ("sort", "sort text"),
    ("sort", "sort text | uniq -c | sort -rn > counts"),
    ("grep", "grep -n b text"),
    ("grep", "grep -rh b tree text"),
    ("sed", "sed s/a/b/ text"),
    ("sed", "sed -i s/b/B/ text"),
    ("awk", "awk '{ print NR, $1 }' text > numbered"),
    ("wc", "wc -l < text"),
    ("cut", "cut -c1 text | paste -sd, -"),
    ("head", "head -n 1 text && tail -n 1 text"),
    ("tr", "tr a-z A-Z < text"),
    ("diff", "diff text tree/sub/other || true"),
    ("find", "find . -name text -exec cat {} +"),
    ("ls", "ls tree; cat text"),
    ("md5sum", "md5sum text > sums"),
    ("base64", "base64 text"),
    ("split", "split -l 1 text part-"),
    ("cp", "cp text copy"),
    ("cp", "cp -r tree text new 2> /dev/null || cat text"),
    ("mv", "cp text moved && mv moved there"),
    ("ln", "ln -sfn text link && cat link"),
    ("tar", "tar cf tree.tar tree text"),
    ("tar", "tar czf - text | tar tzf -; cat text"),
    ("gzip", "gzip -nc text > text.gz"),
    ("xz", "xz -c text > text.xz"),
    ("perl", "perl -ne 'print scalar reverse' text"),
    ("python3", "python3 count.py"),
    ("python3", "./script"),
    ("python3", "python3 -c 'import json; print(json.dumps(open(\"text\").read()))'"),
    ("gcc", "gcc -O1 -o hello hello.c && ./hello"),
    ("gcc", "gcc -save-temps -c hello.c && cat text"),
    ("make", "make -s"),
    ("cmake", "cmake -P script.cmake"),
    ("bash", "while read line; do echo \"$line!\"; done < text"),
    ("jq", "jq -R . text"),
    ("zip", "zip -qXr - text | wc -c; cat text"),
    ("sqlite3", "sqlite3 :memory: \".import text t\" \"select count(*) from t\"; cat text"),
    ("node", "node -e 'console.log(require(\"fs\").readFileSync(\"text\", \"utf8\").length)'"),
    ("convert", "convert image.ppm -resize 200% image.bmp; cat text"),
    ("ffmpeg", "ffmpeg -loglevel error -y -i image.ppm -bitexact image.png; cat text"),
    ("git", "git hash-object text"),
    ("env", "env LC_ALL=C.UTF-8 TZ=Europe/Berlin sort text"),
    ("id", "id -u; cat text"),
    ("iconv", "iconv -f ISO-8859-15 -t UTF-16LE text | od -c"),
    ("getent", "getent passwd root; cat text"),
    ("perl", "TZ=Asia/Tokyo perl -MPOSIX -lne 'print strftime(q(%H %Z), localtime length)' text"),
    ("grep", "echo Ü | LC_ALL=C.UTF-8 grep -ic ü - text"),
    ("cat", "cat text > './-a b*ü'; wc -c ./-a*"),
    ("cat", ": > empty; cat empty text"),
    ("readlink", "ln -sfn tree/sub down && cat down/../../text && readlink down"),
    ("chmod", "cat text > private && chmod 600 private"),
    ("bzip2", "bzip2 < text | bzip2 -d"),
    ("xargs", "echo text tree/text | xargs -n1 sha256sum"),
    ("m4", "m4 -Db=B text"),
    ("openssl", "openssl dgst -sha3-256 text"),
    (
        "python3",
        "python3 -c 'import sqlite3, decimal; print(decimal.Decimal(len(open(\"text\").read())))'",
    ),
    ("rustc", "rustc --crate-type lib --emit asm -o - text.rs"),
    ("java", "java -XX:-UsePerfData Count.java"),
    ("pandoc", "pandoc -f markdown -t html text"),
    ("optipng", "optipng -quiet -clobber -out small.png image.ppm; cat text"),
    ("sox", "sox -R -t u8 -r 8000 -c 1 text sound.wav"),
];

fn lay_out(directory: &Path) {
    let write = |path: &str, content: &str| {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    };
    write("text", "b\na\nb\n");
    write("tree/text", "b\n");
    write("tree/sub/other", "c\n");
    write("count.py", "import module\nprint(module.count(open('text').read()))\n");
    write("module.py", "def count(text):\n    return len(text)\n");
    write("script", "#!/usr/bin/env python3\nprint(open('text').read())\n");
    fs::set_permissions(directory.join("script"), Permissions::from_mode(0o755)).unwrap();
    write("hello.c", "#include <stdio.h>\nint main(void) {\n#include \"lines\"\n}\n");
    write("text.rs", "pub static TEXT: &str = include_str!(\"text\");\n");
    write("lines", "return puts(\"hello\") < 0;\n");
    let count = "System.out.println(new java.io.File(\"text\").length());";
    write(
        "Count.java",
        &format!("class Count {{ public static void main(String[] a) {{ {count} }} }}"),
    );
    write("Makefile", "out: text\n\tsort text > out; cat out\n");
    write("script.cmake", "file(READ text TEXT)\nmessage(\"${TEXT}\")\n");
    write("image.ppm", "P3\n2 1\n255\n255 0 0 0 0 255\n");
}

fn said(output: &Output) -> (Option<i32>, String, Vec<String>) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stderr = stderr.lines().filter(|line| !line.starts_with("mesh: ")).map(str::to_owned);
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), stdout, stderr.collect())
}

struct Bench {
    mesh: MeshHome,
    place: tempfile::TempDir,
    line: &'static str,
}

impl Bench {
    /// Runs the line plainly and with mesh, compares the two, and returns true if mesh repeated a result.
    fn run(&self) -> bool {
        let [plain, with_mesh] = ["plain", "mesh"].map(|name| self.place.path().join(name));
        let shell = ["sh", "-c", self.line];
        let expected =
            Command::new(shell[0]).args(&shell[1..]).current_dir(&plain).output().unwrap();
        let mut command = self.mesh.command(["run", "--"]);
        let found = command.args(shell).current_dir(&with_mesh).output().unwrap();
        assert_eq!(said(&found), said(&expected), "{}", self.line);
        let [plain, with_mesh] =
            [plain, with_mesh].map(|place| Snapshot::take(&place, &["__pycache__"]));
        plain.differences(&with_mesh, &["tree.tar"]).assert_none(self.line);
        let stderr = String::from_utf8_lossy(&found.stderr);
        assert!(!stderr.contains("runs it again"), "{}: {stderr}", self.line);
        stderr.contains(", 1 reused")
    }

    fn change(&self, what: &str) {
        for name in ["plain", "mesh"] {
            let mut command = Command::new("sh");
            command.args(["-c", what]).current_dir(self.place.path().join(name));
            assert!(command.status().unwrap().success());
        }
    }
}

#[test]
fn everyday_commands_run_once_until_something_changes() {
    let mut missing = BTreeSet::new();
    // Java reads the addresses of the machine, so that its result is not remembered.
    for &(program, line) in COMMANDS.iter().filter(|(program, _)| *program != "java") {
        if !Command::new("which").arg(program).output().unwrap().status.success() {
            missing.insert(program);
            continue;
        }
        let bench = Bench { mesh: MeshHome::new(), place: tempfile::tempdir().unwrap(), line };
        for name in ["plain", "mesh"] {
            lay_out(&bench.place.path().join(name));
        }
        assert!(!bench.run(), "{line}: nothing is known yet");
        // A program that looks at its old output sees it for the first time now.
        bench.run();
        assert!(bench.run(), "{line}: the same again");
        bench.change("echo unrelated >> ../elsewhere");
        assert!(bench.run(), "{line}: an unrelated file");
        bench.change("echo d >> text; echo d >> lines; printf 0 >> image.ppm");
        assert!(!bench.run(), "{line}: an input has changed");
    }
    if !missing.is_empty() {
        skip::unable(format_args!("not installed: {missing:?}"));
    }
}

/// Number of directories for which each command runs: two for this machine, and two for the other member.
const ITEMS: usize = 4;

/// One of this number of commands runs elsewhere, unless `MESH_EVERYDAY=all`.
const SHARE: usize = 5;

#[test]
fn everyday_commands_give_the_same_on_another_member() {
    let members = TestMesh::on_loopback(2);
    let (mut missing, mut elsewhere) = (BTreeSet::new(), Vec::new());
    let is_all = std::env::var("MESH_EVERYDAY").is_ok_and(|which| which == "all");
    let (first, step) = match is_all {
        true => (0, 1),
        false => (Random::new().below(SHARE as u64) as usize, SHARE),
    };
    for &(program, line) in COMMANDS.iter().skip(first).step_by(step) {
        if !Command::new("which").arg(program).output().unwrap().status.success() {
            missing.insert(program);
            continue;
        }
        let place = tempfile::tempdir().unwrap();
        let [plain, with_mesh] = ["plain", "mesh"].map(|name| place.path().join(name));
        let items: Vec<String> = (0..ITEMS).map(|number| format!("d{number}")).collect();
        let line = format!("cd $0 && {line}");
        let mut expected = String::new();
        for item in &items {
            lay_out(&plain.join(item));
            lay_out(&with_mesh.join(item));
            let mut command = Command::new("sh");
            let output = command.args(["-c", &line, item]).current_dir(&plain).output().unwrap();
            expected.push_str(&String::from_utf8_lossy(&output.stdout));
        }
        let words = ["xargs", "--remote-only", "-I", "%%", "sh", "-c", &line, "%%", ":::"];
        let words = words.into_iter().chain(items.iter().map(String::as_str));
        let found = members.home(0).command(words).current_dir(&with_mesh).output().unwrap();
        let stderr = String::from_utf8_lossy(&found.stderr);
        assert_eq!(String::from_utf8_lossy(&found.stdout), expected, "{line}: {stderr}");
        let [plain, with_mesh] =
            [plain, with_mesh].map(|place| Snapshot::take(&place, &["__pycache__"]));
        plain.differences(&with_mesh, &[]).assert_none(&line);
        eprintln!("{line}: {}", stderr.trim_end());
        if stderr.contains("by other members") {
            elsewhere.push(line);
        }
    }
    if !missing.is_empty() {
        skip::unable(format_args!("not installed: {missing:?}"));
    }
    // The others use modification times, or describe the user or the machine.
    assert!(elsewhere.len() > COMMANDS.len() / step / 3, "{elsewhere:#?}");
}

/// A program that keeps a copy of what it read compares the times of the original.
#[test]
fn a_compiled_module_does_not_hide_a_change_of_the_same_length() {
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    fs::write(place.path().join("main.py"), "import module\nprint(module.answer)\n").unwrap();
    for answer in [41, 42] {
        let module = place.path().join("module.py");
        fs::write(&module, format!("answer = {answer}\n")).unwrap();
        // Python itself misses a change within the same second.
        let modified = UNIX_EPOCH + Duration::from_secs(1_000 * answer);
        fs::File::options().write(true).open(&module).unwrap().set_modified(modified).unwrap();
        for _ in 0..3 {
            let mut command = mesh.command(["run", "-q", "--", "python3", "main.py"]);
            command.current_dir(place.path()).env_remove("PYTHONDONTWRITEBYTECODE");
            let output = command.output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{answer}\n"));
        }
    }
}

#[test]
fn a_single_command_runs_on_a_distant_member_with_the_files_of_its_last_run() {
    let Some(mut members) = TestMesh::networked(2) else { return };
    if !members.network().delay(1, 25) {
        return skip::unable("links cannot have a delay");
    }
    let place = tempfile::tempdir().unwrap();
    lay_out(place.path());
    for (number, (name, sorted, counts)) in [
        ("text", "a\nb\nb\n", "1 run, "),
        ("./text", "a\nb\nb\n", "1 run by n1, "),
        ("./text", "a\nb\nb\n", "0 run, "),
        // The other member does not have this file.
        ("tree/text", "b\n", "1 run, "),
    ]
    .into_iter()
    .enumerate()
    {
        fs::write(place.path().join("name"), name).unwrap();
        let line = "sort $(cat name) | tee sorted; printf \"$OTHER\"";
        let mut command =
            members.home(0).command(["run", "--remote-only", "--env-only", "--", "sh", "-c", line]);
        let done = mesh_tests::finished(
            command.env("OTHER", number.to_string()).current_dir(&place).output().unwrap(),
        );
        assert!(done.stdout == sorted && done.stderr.contains(counts), "{done:?}");
        assert_eq!(fs::read_to_string(place.path().join("sorted")).unwrap(), sorted);
        fs::remove_file(place.path().join("sorted")).unwrap();
    }
}
