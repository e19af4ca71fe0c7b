//! Users, editors and other builds that work in a tree while a build is ahead of a compile.
//!
//! That compile never ends by itself, so that each test decides when and how the build ends.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mesh_tests::{
    Finished, MeshHome, Project, Random, Report, Timed, With, binary, finished, is_placeholder,
    rounds, wait_env_processes, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};

/// Time limit for the end of a build.
const PATIENCE: Duration = Duration::from_secs(60);

const MAKEFILE: &str = "
all: before prog after
before: ; @. ./before.sh
after: ; @. ./after.sh
slow.o: slow.cc
	g++ $(if $(wildcard $(SIGNS)/endless),-DENDLESS=$(SIGNS) -fconstexpr-ops-limit=9223372036854775807) -c slow.cc
prog: slow.o ; g++ slow.o -o prog
install: prog ; cp prog installed
";

const SLOW: &str = "
#ifdef ENDLESS
constexpr unsigned long turn(unsigned long x, int depth) {
    for (int i = 0; i < 200000; i++) x = depth ? turn(x, depth - 1) : x * 3 + 1;
    return x;
}
static_assert(turn(1, 2) != 0, \"\");
#else
#error the source is broken
#endif
";

/// Files that both the build and the user change.
const FILES: &[&str] = &["a", "b", "c", "new", "out/new"];

/// The way in which a build ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Failure,
    Signal(Signal),
    /// `kill -9` of the build and of its cleanup process.
    Crash,
}

struct Scene {
    project: Project,
    mesh: MeshHome,
    /// Directory through which the test and the recipes take turns. mesh undoes nothing in its home.
    signs: PathBuf,
}

impl Scene {
    /// Creates a project whose build runs one script before the compile, and one after it.
    fn new(before: &str, after: &str) -> Self {
        let mesh = MeshHome::new();
        let signs = mesh.home().join("signs");
        fs::create_dir(&signs).unwrap();
        fs::write(signs.join("endless"), "").unwrap();
        let after = format!("{after}\n: > $SIGNS/ahead\n");
        let mut project = Project::made([
            ("Makefile", MAKEFILE),
            ("slow.cc", SLOW),
            ("before.sh", before),
            ("after.sh", &after),
            ("a", "old a\n"),
            ("b", "old b\n"),
            ("c", "old c\n"),
            ("sub/Makefile", "all: ; @$(MAKE) -C .. prog\n"),
        ]);
        project.set("SIGNS", signs.to_str().unwrap());
        // The recipes need a slot beside that of the compile.
        project.mesh_option("--slots=4");
        Self { project, mesh, signs }
    }

    fn start(&self) -> Timed {
        let command = self.project.ready(With::Lazy(&self.mesh), "make -s");
        Timed::start(command, self.project.outside(), true)
    }

    #[track_caller]
    fn wait_for(&self, build: &Timed, sign: &str) {
        wait_until(sign, || {
            assert!(!build.has_ended(), "{}", build.said());
            self.signs.join(sign).exists()
        });
    }

    /// Starts the build, and waits until it has run all recipes.
    fn ahead(&self) -> Timed {
        let build = self.start();
        self.wait_for(&build, "ahead");
        assert!(is_placeholder(&self.project.directory().join("prog")));
        build
    }

    fn read(&self, path: impl AsRef<Path>) -> String {
        let path = self.project.directory().join(path);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Kills the processes with this name whose arguments contain the text.
    fn kill(name: &str, text: &str) {
        for entry in fs::read_dir("/proc").unwrap().flatten() {
            let words = fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default();
            if words.split('\0').next().is_some_and(|it| it.ends_with(name)) && words.contains(text)
            {
                let pid = entry.file_name().to_str().and_then(|it| Pid::from_raw(it.parse().ok()?));
                let _ = pid.map(|pid| kill_process(pid, Signal::KILL));
            }
        }
    }

    /// Ends the build, and returns the messages about it.
    fn end(&self, build: Timed, end: End) -> String {
        fs::remove_file(self.signs.join("endless")).unwrap();
        match end {
            End::Failure => wait_until("the end of the build", || {
                Self::kill("cc1plus", &format!("ENDLESS={}", self.signs.display()));
                build.has_ended()
            }),
            End::Signal(signal) => build.signal_group(signal),
            End::Crash => {
                Self::kill("mesh-cleanup", self.mesh.home().to_str().unwrap());
                build.signal_group(Signal::KILL);
            }
        }
        let ended = finished(build.wait_for(PATIENCE).unwrap());
        assert_ne!(ended.code, Some(0), "{ended:#?}");
        if end == End::Failure {
            assert!(Report::read(&self.project.report_path()).is_rolled_back, "{ended:#?}");
        }
        if matches!(end, End::Crash | End::Signal(Signal::KILL)) {
            wait_env_processes(&format!("SIGNS={}", self.signs.display()));
            return self.project.build(With::Lazy(&self.mesh), "true").ok().finished.stderr;
        }
        ended.stdout
    }

    /// Returns the text of the file that a message about `path` names as its other version.
    #[track_caller]
    fn kept(&self, messages: &str, path: &str) -> String {
        let about = |line: &&str| line.contains(&format!("/project/{path}:"));
        let kept = messages.lines().find(about).and_then(|line| line.split_once(" is in "));
        self.read(kept.unwrap_or_else(|| panic!("nothing about {path} in {messages}")).1)
    }

    fn shell(&self, line: &str) -> Finished {
        let mut command = self.project.command("sh");
        command.args(["-c", line]).env("MESH", binary()).env("MESH_HOME", self.mesh.home());
        finished(command.output().unwrap())
    }
}

fn edits_stay(end: End) {
    let scene =
        Scene::new("", "touch a; echo built >> b; rm c; mkdir out empty; echo built > out/own");
    let build = scene.ahead();
    scene
        .project
        .edit("echo typed >> a; echo typed > t; mv t b; echo typed > c; echo typed > out/new");
    let messages = scene.end(build, end);
    let texts = ["a", "b", "c", "out/new"].map(|path| scene.read(path));
    assert_eq!(texts, ["old a\ntyped\n", "typed\n", "typed\n", "typed\n"]);
    assert_eq!([scene.kept(&messages, "b"), scene.kept(&messages, "c")], ["old b\n", "old c\n"]);
    assert!(messages.contains("/project/out: another program put files into it"), "{messages}");
    assert_eq!(end == End::Failure, messages.contains("the source is broken"), "{messages}");
    scene.shell("! test -e prog -o -e slow.o -o -e empty -o -e out/own").ok();
}

#[test]
fn edits_stay_after_a_failure() {
    edits_stay(End::Failure);
}

#[test]
fn edits_stay_after_a_signal() {
    edits_stay(End::Signal(Signal::TERM));
}

#[test]
fn edits_stay_after_a_kill() {
    edits_stay(End::Signal(Signal::KILL));
}

#[test]
fn the_second_run_does_not_repeat_a_change_that_could_not_be_undone() {
    let scene = Scene::new("echo built >> a; echo built >> b; true", "");
    let build = scene.ahead();
    scene.project.edit("echo typed >> a");
    let messages = scene.end(build, End::Failure);
    assert_eq!([scene.read("a"), scene.read("b")], ["old a\nbuilt\ntyped\n", "old b\nbuilt\n"]);
    assert!(messages.contains("/project/a a second time"), "{messages}");
}

#[test]
fn a_file_that_an_editor_has_open_is_not_restored() {
    let scene = Scene::new("", "echo built > new");
    let build = scene.ahead();
    let mut file =
        File::options().append(true).open(scene.project.directory().join("new")).unwrap();
    scene.end(build, End::Signal(Signal::INT));
    file.write_all(b"typed\n").unwrap();
    assert_eq!(scene.read("new"), "built\ntyped\n");
}

#[test]
fn a_plain_make_finds_placeholders_out_of_date() {
    let scene = Scene::new("", "make -q prog && : > $SIGNS/current");
    let build = scene.ahead();
    assert!(scene.signs.join("current").exists(), "the build's own make must not");
    let installed = scene.shell("make install SIGNS=/nowhere");
    assert!(installed.stderr.contains("the source is broken"), "{installed:#?}");
    assert!(!scene.project.directory().join("installed").exists());
    scene.end(build, End::Signal(Signal::INT));
}

#[test]
fn a_copy_during_the_build_waits_and_never_gets_the_text_of_a_placeholder() {
    for end in [End::Failure, End::Signal(Signal::INT)] {
        let scene = Scene::new("", "");
        let build = scene.ahead();
        let mut copy = scene.project.command("cp");
        let mut copy = copy.arg("prog").arg(scene.signs.join("deployed")).spawn().unwrap();
        let waits = |line: &str| {
            line.contains("BREAKER")
                && line.split_whitespace().any(|it| it == copy.id().to_string())
        };
        wait_until("the open", || fs::read_to_string("/proc/locks").unwrap().lines().any(waits));
        scene.end(build, end);
        copy.wait().unwrap();
        assert_eq!(scene.read(scene.signs.join("deployed")), "", "{end:?}");
    }
}

#[test]
fn other_builds_in_the_tree_wait() {
    let scene = Scene::new("", "");
    let first = scene.ahead();
    let other_home = MeshHome::new();
    let others =
        [(&scene.mesh, "."), (&other_home, "sub"), (&other_home, "..")].map(|(mesh, place)| {
            let streams = tempfile::tempdir().unwrap();
            let mut command = scene.project.command(binary());
            command
                .current_dir(scene.project.directory().join(place))
                .env("MESH_HOME", mesh.home());
            command.args(["make", "-s"]).args(["-C", "project"].iter().filter(|_| place == ".."));
            let build = Timed::start(command, streams.path(), true);
            wait_until("the message", || {
                assert!(!build.has_ended(), "{}", build.said());
                build.said().contains("waiting for another build")
            });
            (build, streams)
        });
    scene.end(first, End::Failure);
    for (build, _streams) in others {
        let ended = finished(build.wait_for(PATIENCE).unwrap());
        assert!(
            ended.code == Some(2) && ended.stdout.contains("the source is broken"),
            "{ended:#?}"
        );
    }
}

#[test]
fn a_nested_build_and_flock_do_not_wait() {
    let scene = Scene::new("", "");
    let inner = "env -u MESH_BUILD_SOCKET $MESH build -- true && $MESH build -- flock -ns . true";
    let ended = scene.shell(&format!("timeout 60 flock -s . $MESH build -- sh -c '{inner}'"));
    assert!(ended.code == Some(0) && !ended.stderr.contains("waiting"), "{ended:#?}");
}

/// Returns a line of shell for the build.
fn draw_change(random: &mut Random) -> String {
    let (file, other) = (random.choose(FILES), random.choose(FILES));
    match random.below(8) {
        0 => format!("echo built >> {file}"),
        1 => format!("echo built > {file}"),
        2 => format!("touch {file}"),
        3 => format!("sed -i s/old/formatted/ {file}"),
        4 => format!("mv {file} {other}"),
        5 => format!("rm {file}"),
        6 => format!("chmod +x {file}"),
        _ => "git status > /dev/null; rm -r out; mkdir out".to_owned(),
    }
}

/// Makes an edit that writes `mark`. `marks` has the texts that the user has written and not destroyed.
fn edit(scene: &Scene, random: &mut Random, mark: String, marks: &mut Vec<String>) {
    let (file, other) = (random.choose(FILES), random.choose(FILES));
    let (line, destroys) = match random.below(6) {
        0 => (format!("echo {mark} >> {file}"), false),
        1 => (format!("echo {mark} > {file}"), true),
        2 => (format!("echo {mark} > saved && mv saved {file}"), true),
        3 => (format!("echo {mark} >> {other} && mv {other} {file}"), true),
        4 => (format!("git checkout -- {file} && echo {mark} >> {file}"), true),
        _ => (format!("echo {mark} >> {file} && git add {file} && git commit -qm {mark}"), false),
    };
    if destroys {
        let old = fs::read_to_string(scene.project.directory().join(file)).unwrap_or_default();
        marks.retain(|mark| !old.contains(mark));
    }
    eprintln!("user: {line}");
    marks.extend((scene.shell(&line).code == Some(0)).then_some(mark));
}

/// The build and the user take turns. Meanwhile, and during the undo, a thread appends to a log of the build.
fn lose_nothing(random: &mut Random, end: End) {
    const TURNS: u32 = 8;
    let turn = |at| {
        let change = draw_change(random);
        let wait = format!("until [ -e $SIGNS/go{at} ]; do sleep .01; done");
        format!("echo built >> log; {change}; : > $SIGNS/done{at}; {wait}\n")
    };
    let script = format!("mkdir out\n{}", String::from_iter((0..TURNS).map(turn)));
    eprintln!("{end:?}\n{script}");
    let scene = Scene::new("", &script);
    let identity = "git config user.name user; git config user.email user@example.org";
    scene.project.edit(&format!("git init -q; {identity}; git add .; git commit -qm first"));
    let (mut marks, is_over) = (Vec::new(), AtomicBool::new(false));
    let build = scene.start();
    scene.wait_for(&build, "done0");
    assert!(is_placeholder(&scene.project.directory().join("prog")));
    let (before, lines) = std::thread::scope(|scope| {
        let logger = scope.spawn(|| {
            let (log, mut lines) = (scene.project.directory().join("log"), 0);
            while lines == 0 || !is_over.load(Ordering::Relaxed) && lines < 20_000 {
                let mut file = File::options().append(true).create(true).open(&log).unwrap();
                file.write_all(b"logged\n").unwrap();
                lines += 1;
                std::thread::yield_now();
            }
            lines
        });
        for at in 0..TURNS {
            scene.wait_for(&build, &format!("done{at}"));
            edit(&scene, random, format!("typed{at}."), &mut marks);
            fs::write(scene.signs.join(format!("go{at}")), "").unwrap();
        }
        scene.wait_for(&build, "ahead");
        // A reader would wait for the placeholders.
        let saved = scene.shell("cat $(ls -d * out/* | grep -vx -e prog -e slow.o)").stdout;
        let before = (saved, scene.shell("git log --format=%H").ok());
        eprintln!("{}", scene.end(build, end));
        is_over.store(true, Ordering::Relaxed);
        (before, logger.join().unwrap())
    });
    assert_eq!(scene.read("log").matches("logged").count(), lines);
    assert_eq!(scene.shell("git fsck >&2 && git log --format=%H").ok(), before.1);
    // Text that the build itself has overwritten may be among the kept files.
    let (after, kept) =
        (scene.shell("cat * out/*").stdout, scene.shell("grep -rh typed $MESH_HOME/kept").stdout);
    for mark in marks {
        let is_kept = !before.0.contains(&mark) && kept.contains(&mark);
        assert!(after.contains(&mark) || is_kept, "{mark} is lost");
    }
    assert!(!after.contains("mesh placeholder"));
}

#[test]
fn random_builds_lose_nothing_of_a_user() {
    let mut random = Random::new();
    let signals = [Signal::INT, Signal::KILL].map(End::Signal);
    let ends = [End::Failure, End::Crash].into_iter().chain(signals).cycle();
    for (_, end) in (0..rounds(4)).zip(ends) {
        lose_nothing(&mut random, end);
    }
}
