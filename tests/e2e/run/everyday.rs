//! Everyday commands under `mesh run`, as a person types them: the same files, output and exit status as without
//! mesh. Afterwards, nothing runs again unless something changes that matters.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, UNIX_EPOCH};

use mesh_tests::{MeshHome, Network, Random, Snapshot, TestMesh, is_installed, skip};

use crate::run::on_demand::elsewhere;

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
    ("git", "GIT_CONFIG_GLOBAL=/dev/null git hash-object text"),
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
    ("python3", "$VENV/python -c 'import numpy; print(numpy.fromfile(\"text\", \"u1\").sum())'"),
    ("python3", "$VENV/pygmentize -l c -f html text"),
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

/// Returns the commands whose programs are installed. `$VENV` stands for the programs of `tests/prepare/python`.
fn commands() -> Vec<(&'static str, String)> {
    let programs = mesh_tests::binary().ancestors().nth(2).unwrap().join("python/bin");
    let (found, missing): (Vec<_>, Vec<_>) = COMMANDS.iter().partition(|(program, line)| {
        is_installed(program) && (!line.contains("$VENV") || programs.exists())
    });
    for (program, line) in missing {
        let name = if line.contains("$VENV") { "target/python" } else { program };
        skip::unable(format_args!("{name} is not installed"));
    }
    let complete =
        |(program, line): (_, &str)| (program, line.replace("$VENV", programs.to_str().unwrap()));
    found.into_iter().map(complete).collect()
}

/// A change of the inputs of all commands.
const EDIT: &str = "echo d >> text; echo ';' >> lines; printf 0 >> image.ppm";

/// Parts of the commands whose programs are no repeatable tools.
const UNKNOWN: &str = "./hello ./script awk cmake git java jq node openssl pandoc perl pygmentize python rustc sox sqlite3";

struct Bench {
    place: tempfile::TempDir,
    line: String,
}

impl Bench {
    fn new(line: &str) -> Self {
        let place = tempfile::tempdir().unwrap();
        ["plain", "mesh"].iter().for_each(|name| lay_out(&place.path().join(name)));
        Self { place, line: line.to_owned() }
    }

    /// Runs the line plainly and with this command of mesh, compares the two, and returns the messages.
    fn compare(&self, command: &mut Command) -> String {
        let [plain, with_mesh] = ["plain", "mesh"].map(|name| self.place.path().join(name));
        let expected =
            Command::new("sh").args(["-c", &self.line]).current_dir(&plain).output().unwrap();
        let found = command.current_dir(&with_mesh).output().unwrap();
        assert_eq!(said(&found), said(&expected), "{}", self.line);
        let [plain, with_mesh] =
            [plain, with_mesh].map(|place| Snapshot::take(&place, &["__pycache__"]));
        plain.differences(&with_mesh, &["tree.tar"]).assert_none(&self.line);
        String::from_utf8_lossy(&found.stderr).into_owned()
    }

    /// Compares a run on this machine, and returns true if mesh repeated a result.
    fn run(&self, mesh: &MeshHome) -> bool {
        let first = self.line.split(' ').next().unwrap();
        // No package manager has installed a program in `/usr/local`.
        let is_unknown = first == "id"
            || Path::new("/usr/local/bin").join(first).exists()
            || UNKNOWN.split(' ').any(|it| self.line.contains(it));
        let mut command = mesh.command(["run"]);
        command.args(is_unknown.then_some("--repeatable")).args(["--", "sh", "-c", &self.line]);
        let stderr = self.compare(&mut command);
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
    for (_, line) in commands() {
        let (mesh, bench) = (MeshHome::new(), Bench::new(&line));
        assert!(!bench.run(&mesh), "{line}: nothing is known yet");
        // A program that looks at its old output sees it for the first time now.
        bench.run(&mesh);
        assert!(bench.run(&mesh), "{line}: the same again");
        bench.change("echo unrelated >> ../elsewhere");
        assert!(bench.run(&mesh), "{line}: an unrelated file");
        bench.change(EDIT);
        assert!(!bench.run(&mesh), "{line}: an input has changed");
    }
}

/// One of this number of commands runs elsewhere, unless `MESH_EVERYDAY=all`.
const SHARE: usize = 12;

/// Programs that stay on the requester.
const ONLY_HERE: &[&str] = &["id"];

/// Prints the numbers of queries.
#[test]
fn everyday_commands_give_the_same_on_a_distant_member_without_programs() {
    let Some(network) = Network::new(2) else { return };
    let mut members = TestMesh::on(network, 2);
    members.empty_root_of(1);
    members.found();
    members.admit(1);
    if !members.network().delay(1, 25) {
        return skip::unable("links cannot have a delay");
    }
    let (first, step) = match std::env::var("MESH_EVERYDAY").is_ok_and(|which| which == "all") {
        true => (0, 1),
        false => (Random::new().below(SHARE as u64) as usize, SHARE),
    };
    let mut unexpected = Vec::new();
    for (program, line) in commands().into_iter().skip(first).step_by(step) {
        let bench = Bench::new(&line);
        let [first, second] = [":", EDIT].map(|edit| {
            bench.change(edit);
            bench.compare(&mut elsewhere(members.home(0), bench.place.path(), &[], &line))
        });
        let queries = [&first, &second]
            .map(|stderr| stderr.split_once(" request")?.0.rsplit(' ').next()?.parse::<u32>().ok());
        eprintln!("{queries:?} queries: {line}");
        if !matches!(queries, [Some(first), Some(second)] if second < first)
            && !ONLY_HERE.contains(&program)
        {
            unexpected.push(format!("{line}\n{first}{second}"));
        }
    }
    assert!(unexpected.is_empty(), "{}", unexpected.join("\n"));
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
