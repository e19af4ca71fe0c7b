//! Builds that are interrupted by signals, or killed, during a long compile. They must end as plain make
//! does, and leave no trace of mesh.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Output;
use std::time::{Duration, Instant};

use mesh_tests::{
    BuildMode, MeshHome, Project, Random, Snapshot, Timed, With, binary, commands_with_env,
    descendants_named, end_env_processes, finished,
};
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

/// Number of interruptions in one test.
const ROUNDS: u64 = 6;

/// Time limit for the end of an interrupted build. It takes less than two seconds unless the machine is busy.
const ENDS_WITHIN: Duration = Duration::from_secs(20);

/// Time after which plain make is interrupted again.
const ONCE_MORE: Duration = Duration::from_secs(2);

/// Maximum time for the checks of [`Moment::Looks`].
const LOOKS_WITHIN: Duration = Duration::from_secs(5);

/// Time limit for all other events.
const PATIENCE: Duration = Duration::from_secs(60);

/// First bytes of every placeholder.
const PLACEHOLDER: &[u8] = b"mesh placeholder ";

const MAKEFILE: &str = "
all: said
said: prog
	./prog > said
prog: a.o b.o slow.o c.o
	g++ a.o b.o slow.o c.o -o prog
slow.o: slow.cc common.h
	g++ $(if $(ENDLESS),-DENDLESS -fconstexpr-ops-limit=9223372036854775807) -c slow.cc -o slow.o
%.o: %.c common.h
	gcc -c $< -o $@
";

/// Command that is interrupted. It would make the same object as `make`, but its compile never ends.
const ENDLESS: &str = "make ENDLESS=1";

const SLOW: &str = "
#include \"common.h\"
#ifdef ENDLESS
constexpr unsigned long turn(unsigned long x) {
    for (int i = 0; i < 200000; i++) x = x * 6364136223846793005UL + 1;
    return x;
}
constexpr unsigned long all(unsigned long x) {
    for (int i = 0; i < 200000; i++) x = turn(x);
    return x;
}
static_assert(all(1) != 0, \"\");
#endif
extern \"C\" int slow() { return VALUE; }
";

const PRINTS: &str = "
#include <stdio.h>
#include \"common.h\"
int b(void), c(void), slow(void);
int main(void) { return printf(\"%d\\n\", VALUE + b() + c() + slow()) < 0; }
";

/// Files whose steps cannot be finished when the build is interrupted.
const PENDING: &[&str] = &["slow.o", "prog"];

/// Files whose steps may be finished or not.
const MAYBE_DONE: &[&str] = &["a.o", "b.o", "c.o"];

/// A project that was built before its header changed.
struct Scene {
    project: Project,
    saved: PathBuf,
    old: Snapshot,
    /// Files after plain make has finished.
    new: Snapshot,
}

/// Moment at which a build is interrupted.
#[derive(Clone, Copy, Debug)]
enum Moment {
    /// After it has printed this many lines.
    Lines(usize),
    /// After this file has changed.
    Changed(&'static str),
    /// After this many checks whether it has ended, or after [`LOOKS_WITHIN`] on a busy machine.
    Looks(u64),
}

impl Scene {
    fn new() -> Self {
        let function =
            |name: &str| format!("#include \"common.h\"\nint {name}(void) {{ return VALUE; }}\n");
        let project = Project::made([
            ("Makefile", MAKEFILE),
            ("slow.cc", SLOW),
            ("a.c", PRINTS),
            ("b.c", &function("b")),
            ("c.c", &function("c")),
            ("common.h", "#define VALUE 1\n"),
        ]);
        project.build(With::Plain, "make").ok();
        project.edit("echo '#define VALUE 2' > common.h");
        let saved = project.outside().join("saved");
        let copy =
            project.command("cp").arg("-a").args([project.directory(), saved.clone()]).status();
        assert!(copy.unwrap().success());
        let old = project.snapshot();
        let new = project.build(With::Plain, "make").ok().snapshot;
        for path in PENDING.iter().chain(MAYBE_DONE) {
            assert!(!old.same_file(&new, path), "{path} does not depend on the header");
        }
        Self { project, saved, old, new }
    }

    /// Restores the files of the build before the header changed.
    fn restore(&self) {
        fs::remove_dir_all(self.project.directory()).unwrap();
        let mut copy = self.project.command("cp");
        copy.current_dir(&self.saved).arg("-a").args([&self.saved, &self.project.directory()]);
        assert!(copy.status().unwrap().success());
    }

    /// Starts the build and waits for the moment.
    fn start(&self, with: With<'_>, temporary: &TempDir, moment: Moment) -> Timed {
        self.restore();
        let mut command = self.project.ready(with, ENDLESS);
        command.env("TMPDIR", temporary.path());
        let build = Timed::start(command, self.project.outside(), false);
        let (mut looks, started) = (0, Instant::now());
        until(&format!("{moment:?}"), || {
            assert!(!build.has_ended(), "the build ended before {moment:?}: {}", build.said());
            looks += 1;
            match moment {
                Moment::Lines(count) => build.said().lines().count() >= count,
                Moment::Looks(count) => looks > count || started.elapsed() > LOOKS_WITHIN,
                Moment::Changed(path) => {
                    let bytes = |directory: &PathBuf| fs::read(directory.join(path)).ok();
                    bytes(&self.saved) != bytes(&self.project.directory())
                }
            }
        });
        build
    }

    /// Checks that no placeholder remains, and that plain make finishes the build. Returns the earlier files.
    fn make_finishes(&self, context: &str) -> Snapshot {
        let left = self.project.snapshot();
        let placeholders = left.files_that(|bytes| bytes.starts_with(PLACEHOLDER));
        assert!(placeholders.is_empty(), "{context}: placeholders remain: {placeholders:?}");
        let made = self.project.build(With::Plain, "make").ok().snapshot;
        self.new.differences(&made, &[]).assert_none(format_args!("{context}: make afterwards"));
        left
    }

    /// Checks that the files of unfinished steps are the old ones.
    fn assert_old_is_back(
        &self,
        left: &Snapshot,
        mode: BuildMode,
        pending: &[&str],
        context: &str,
    ) {
        for path in pending {
            assert!(self.old.same_file(left, path), "{context}: {path} is not the old one");
        }
        // An eager step writes its output in place, as under plain make.
        for path in MAYBE_DONE.iter().filter(|_| mode == BuildMode::Lazy) {
            let whole = self.old.same_file(left, path) || self.new.same_file(left, path);
            assert!(whole, "{context}: {path} is neither the old one nor the new one");
        }
    }
}

impl Moment {
    /// Draws a moment that occurs in each mode and under plain make: three commands start, and two end.
    fn draw(random: &mut Random) -> Self {
        match random.below(4) {
            0 => Self::Lines(1 + random.below(3) as usize),
            1 => Self::Changed(random.choose::<&str>(&["a.o", "b.o"])),
            _ => {
                let bits = random.below(18);
                Self::Looks(random.below(1 << bits))
            }
        }
    }
}

#[track_caller]
fn until(what: &str, mut comes: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !comes() {
        assert!(Instant::now() < deadline, "waited for {what} without success");
        std::thread::yield_now();
    }
}

fn variable(temporary: &TempDir) -> String {
    format!("TMPDIR={}", temporary.path().display())
}

/// Checks that no process, temporary file or journal of the build remains.
#[track_caller]
fn assert_no_trace(mesh: &MeshHome, temporary: &TempDir, context: &str) {
    let names = |directory: PathBuf| -> Vec<String> {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    };
    let traces = || {
        let mut traces = commands_with_env(&variable(temporary));
        let temporary = names(temporary.path().to_owned()).into_iter();
        traces.extend(temporary.filter(|name| name.starts_with("mesh-")));
        traces.extend(names(mesh.home().join("builds")));
        traces
    };
    let deadline = Instant::now() + PATIENCE;
    while !traces().is_empty() {
        if Instant::now() > deadline {
            let left = traces();
            // An endless compile would slow down all later tests.
            end_env_processes(&variable(temporary));
            panic!("{context}: left behind: {left:?}");
        }
        std::thread::yield_now();
    }
}

/// Interrupts a build and waits for its end.
fn end(build: Timed, mode: Option<BuildMode>, signal: Signal) -> Result<Output, String> {
    build.signal_group(signal);
    // A compiler that make starts at the moment of the signal does not receive it, and make waits for that
    // compiler. A user then interrupts again. In a lazy build this is never necessary.
    while mode != Some(BuildMode::Lazy) && !build.ends_within(ONCE_MORE) {
        build.signal_group(signal);
    }
    // make passes TERM on to that compiler, but not to a `cc1plus` that it has started meanwhile.
    if mode.is_none() {
        build.signal_group(signal);
    }
    build.wait_for(ENDS_WITHIN)
}

/// Interrupts builds repeatedly. Without a mode, runs plain make, which checks the test itself.
fn interrupt(mode: Option<BuildMode>, signal: Signal) {
    let (scene, mesh, mut random) = (Scene::new(), MeshHome::new(), Random::new());
    for _ in 0..ROUNDS {
        let (moment, temporary) = (Moment::draw(&mut random), tempfile::tempdir().unwrap());
        let context = format!("{mode:?}, {signal:?}, {moment:?}");
        let with = mode.map_or(With::Plain, |mode| mode.with(&mesh));
        let build = scene.start(with, &temporary, moment);
        let output = end(build, mode, signal);
        let output = output.unwrap_or_else(|hang| panic!("{context}: {hang}"));
        assert_no_trace(&mesh, &temporary, &context);
        assert_died_by(signal, output, &context);
        // Without mesh, an assembler may leave a partial object that make does not delete.
        if mode.is_some() {
            scene.make_finishes(&context);
        }
    }
}

/// Checks that make died by the signal. Sometimes make waits again for a child that its handler has already
/// reaped. It then prints an error and exits with 2, with and without mesh.
#[track_caller]
fn assert_died_by(signal: Signal, output: Output, context: &str) {
    let (died_by, finished) = (output.status.signal(), finished(output));
    let waited_twice = finished.stderr.contains("make: *** wait: No child processes.");
    if waited_twice && signal != Signal::KILL {
        assert!(finished.code == Some(2) || died_by.is_some(), "{context}: {finished:#?}");
    } else {
        assert_eq!(died_by, Some(signal.as_raw()), "{context}: {finished:#?}");
    }
}

/// Kills `mesh` alone, or all processes of the build.
fn kill(mode: BuildMode, whole_group: bool) {
    let (scene, mesh, mut random) = (Scene::new(), MeshHome::new(), Random::new());
    for _ in 0..ROUNDS {
        let (moment, temporary) = (Moment::draw(&mut random), tempfile::tempdir().unwrap());
        let context = format!("{mode:?}, killed at {moment:?}");
        let build = scene.start(mode.with(&mesh), &temporary, moment);
        if whole_group {
            build.signal_group(Signal::KILL);
        } else {
            kill_process(build.pid(), Signal::KILL).unwrap();
        }
        let variable = variable(&temporary);
        until(&format!("the end of the cleanup process ({context})"), || {
            let names = commands_with_env(&variable);
            build.has_ended() && !names.iter().any(|name| name == "mesh-cleanup")
        });
        // Without mesh, the rest of the build is a plain make with plain compilers.
        build.signal_group(Signal::KILL);
        assert_died_by(Signal::KILL, build.wait().unwrap(), &context);
        assert_no_trace(&mesh, &temporary, &context);
        let left = scene.make_finishes(&context);
        scene.assert_old_is_back(&left, mode, PENDING, &context);
        if whole_group {
            scene.assert_old_is_back(&left, mode, &["said"], &context);
        }
    }
}

macro_rules! interruptions {
    ($($name:ident: $signal:expr;)*) => {
        $(mod $name {
            use super::*;

            #[test]
            fn plain() {
                interrupt(None, $signal);
            }

            #[test]
            fn lazy() {
                interrupt(Some(BuildMode::Lazy), $signal);
            }

            #[test]
            fn eager() {
                interrupt(Some(BuildMode::Eager), $signal);
            }
        })*
    };
}

interruptions! {
    by_control_c: Signal::INT;
    by_terminate: Signal::TERM;
    by_hang_up: Signal::HUP;
}

#[test]
fn killed_alone_lazy() {
    kill(BuildMode::Lazy, false);
}

#[test]
fn killed_alone_eager() {
    kill(BuildMode::Eager, false);
}

#[test]
fn killed_with_its_group_lazy() {
    kill(BuildMode::Lazy, true);
}

#[test]
fn killed_with_its_group_eager() {
    kill(BuildMode::Eager, true);
}

fn endless_project(makefile: &str) -> Project {
    Project::made([
        ("Makefile", makefile),
        ("x.c", "#include \"common.h\"\nint x = VALUE;\n"),
        ("slow.cc", SLOW),
        ("common.h", "#define VALUE 1\n"),
    ])
}

/// Starts a build of `x.c` and of `slow.cc`, which never ends.
fn start_endless(mode: BuildMode, makefile: &str) -> (Project, Timed, MeshHome, TempDir) {
    let project = endless_project(makefile);
    let (mesh, temporary) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let mut command = project.ready(mode.with(&mesh), "make -j2 ENDLESS=1");
    command.env("TMPDIR", temporary.path());
    let build = Timed::start(command, project.outside(), false);
    (project, build, mesh, temporary)
}

/// Recipes of automake compile, and then rename the list of dependencies. If only the first step remained
/// after an interruption, make would consider the object up to date, and ignore all later changes of headers.
#[test]
fn an_interrupted_recipe_remains_whole_or_not_at_all() {
    let makefile = "
all: x.o slow.o
x.o: x.c common.h
	gcc -MD -MF x.Tpo -c x.c -o x.o && { while ! test -e go; do :; done; mv x.Tpo x.Po; }
slow.o: slow.cc common.h
	g++ $(if $(ENDLESS),-DENDLESS -fconstexpr-ops-limit=9223372036854775807) -c slow.cc -o slow.o && touch go
";
    for signal in [Signal::INT, Signal::KILL] {
        let (project, build, mesh, temporary) = start_endless(BuildMode::Lazy, makefile);
        let dependencies = project.directory().join("x.Po");
        until("the recipe to continue", || {
            assert!(!build.has_ended(), "{}", build.said());
            dependencies.exists()
        });
        // The rest of the test needs a real `x.o`, which only a program that opens it can check.
        let object = project.directory().join("x.o");
        until("the object", || {
            fs::read(&object).is_ok_and(|bytes| !bytes.starts_with(PLACEHOLDER))
        });
        build.signal_group(signal);
        build.wait_for(ENDS_WITHIN).unwrap_or_else(|hang| panic!("{signal:?}: {hang}"));
        assert_no_trace(&mesh, &temporary, &format!("{signal:?}"));
        project.build(With::Plain, "make -j2").ok();
        let made = fs::read_to_string(&dependencies).unwrap();
        assert!(made.contains("common.h"), "{signal:?}: {made}");
    }
}

/// libtool writes the target of its recipe itself, after the compile. When make is interrupted, it removes the
/// target, because the rest of the recipe has not run. That has to remain so.
#[test]
fn a_target_that_make_removes_when_it_is_interrupted_stays_removed() {
    let makefile = "
all: x.lo slow.o
x.lo: x.c common.h
	gcc -MD -MF x.Tpo -c x.c -o x.o && test -s x.o && echo x.o > x.lo && \
	{ touch written; while ! test -e go; do :; done; mv x.Tpo x.Po; }
slow.o: slow.cc common.h
	while ! test -e written; do :; done
	g++ $(if $(ENDLESS),-DENDLESS -fconstexpr-ops-limit=9223372036854775807) -c slow.cc -o slow.o && touch go
";
    let (project, build, mesh, temporary) = start_endless(BuildMode::Lazy, makefile);
    // The last step is answered early, after the target was written.
    let placeholder = project.directory().join("slow.o");
    until("the last step", || {
        assert!(!build.has_ended(), "{}", build.said());
        placeholder.exists()
    });
    build.signal_group(Signal::INT);
    build.wait_for(ENDS_WITHIN).unwrap_or_else(|hang| panic!("{hang}"));
    assert_no_trace(&mesh, &temporary, "interrupted");
    assert!(!project.directory().join("x.lo").exists(), "its recipe has not ended");
    project.build(With::Plain, "make -j2").ok();
    let made = fs::read_to_string(project.directory().join("x.Po")).unwrap();
    assert!(made.contains("common.h"), "{made}");
}

const ENDLESS_COMPILE: &str = "g++ -DENDLESS -fconstexpr-ops-limit=9223372036854775807 -c slow.cc";

fn until_compiling(build: &Timed) {
    until("the compile", || {
        descendants_named(build.pid().as_raw_pid().cast_unsigned(), "cc1plus") > 0
    });
}

/// make passes the signal on to the shell of a recipe, but not to the shell's children.
#[test]
fn no_compiler_starts_after_a_signal_to_mesh_alone() {
    let makefile = format!("all:\n\t{ENDLESS_COMPILE} && true\n");
    let (_project, build, mesh, temporary) = start_endless(BuildMode::Eager, &makefile);
    until_compiling(&build);
    kill_process(build.pid(), Signal::TERM).unwrap();
    build.wait_for(ENDS_WITHIN).unwrap_or_else(|hang| panic!("{hang}"));
    assert_no_trace(&mesh, &temporary, "terminated");
}

#[test]
fn a_compile_that_outlives_the_build_is_no_failure() {
    let makefile = format!(
        "all:\n\t{ENDLESS_COMPILE} >/dev/null 2>&1 & until test -e go; do sleep 0.01; done\n"
    );
    let project = endless_project(&makefile);
    let (mesh, temporary) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let mut command = project.command(binary());
    command
        .args(["build", "--eager", "--", "make", "-s"])
        .env("MESH_HOME", mesh.home())
        .env("TMPDIR", temporary.path());
    let build = Timed::start(command, project.outside(), true);
    until_compiling(&build);
    fs::write(project.directory().join("go"), "").unwrap();
    until("the end of the build", || build.has_ended());
    let said = build.said();
    end_env_processes(&variable(&temporary));
    assert!(
        said.contains(" 0 local") && !said.contains("failed") && !said.contains("retr"),
        "{said}"
    );
}

/// nohup(1), and scripts with background commands, start programs with ignored signals.
#[test]
fn signals_ignored_at_the_start_remain_ignored() {
    for mode in [BuildMode::Lazy, BuildMode::Eager] {
        let files =
            [("Makefile", "all:\n\ttouch began\n\twhile ! test -e go; do sleep 0.01; done\n")];
        let (project, mesh) = (Project::made(files), MeshHome::new());
        let command = project.ready(mode.with(&mesh), "make");
        let mut ignoring = project.command("sh");
        ignoring.args(["-c", "trap '' INT HUP TERM QUIT; exec \"$@\"", "sh"]);
        ignoring.arg(command.get_program()).args(command.get_args());
        ignoring.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let build = Timed::start(ignoring, project.outside(), false);
        until("the recipe to start", || project.directory().join("began").exists());
        for signal in [Signal::INT, Signal::HUP, Signal::TERM, Signal::QUIT] {
            build.signal_group(signal);
        }
        fs::write(project.directory().join("go"), "").unwrap();
        let output = build.wait_for(PATIENCE).unwrap();
        assert!(output.status.success(), "{mode:?}: {output:?}");
    }
}

#[test]
fn a_build_under_mesh_finishes_an_interrupted_one() {
    let (scene, mesh, mut random) = (Scene::new(), MeshHome::new(), Random::new());
    for mode in [BuildMode::Lazy, BuildMode::Eager] {
        for signal in [Signal::INT, Signal::KILL] {
            let (moment, temporary) = (Moment::draw(&mut random), tempfile::tempdir().unwrap());
            let context = format!("{mode:?}, {signal:?}, {moment:?}");
            let build = scene.start(mode.with(&mesh), &temporary, moment);
            end(build, Some(mode), signal).unwrap_or_else(|hang| panic!("{context}: {hang}"));
            let next = scene.project.build(mode.with(&mesh), "make").ok().snapshot;
            scene.new.differences(&next, &[]).assert_none(format_args!("{context}: the next"));
            assert_no_trace(&mesh, &temporary, &context);
        }
    }
}

/// A program that takes a second to save the number of signals that it has received.
const SERVER: &str = "import signal
all = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
signal.pthread_sigmask(signal.SIG_BLOCK, all)
open('ready', 'w').close()
signal.sigwait(all)
with open('state', 'w') as state:
    state.write('twice' if signal.sigtimedwait(all, 1) else 'once')
";

/// Interrupts a build that runs [`SERVER`], once the file `last` exists.
fn interrupt_server(makefile: &str, last: &str, signal: Signal, whole_group: bool) -> Project {
    let (project, mesh) = (endless_project(makefile), MeshHome::new());
    let at = |name: &str| project.directory().join(name);
    fs::write(at("server.py"), SERVER).unwrap();
    fs::write(at("state"), "old").unwrap();
    let mut command = project.command(binary());
    command.args(["build", "--slots=2", "--", "make", "-j2"]).env("MESH_HOME", mesh.home());
    let build = Timed::start(command, project.outside(), false);
    until(last, || at(last).exists());
    match whole_group {
        true => build.signal_group(signal),
        false => kill_process(build.pid(), signal).unwrap(),
    }
    let context = format!("{signal:?}, to the group: {whole_group}");
    assert_died_by(signal, build.wait().unwrap(), &context);
    assert_eq!(fs::read_to_string(at("state")).unwrap(), "once", "{context}");
    project
}

#[test]
fn a_program_gets_one_signal_and_the_time_to_save() {
    let makefile = "run: x.o\n\ttest -s x.o\n\tpython3 server.py\n";
    for (signal, whole_group) in
        [(Signal::INT, true), (Signal::INT, false), (Signal::HUP, true), (Signal::TERM, false)]
    {
        assert!(
            interrupt_server(makefile, "ready", signal, whole_group)
                .directory()
                .join("x.o")
                .exists()
        );
    }
}

#[test]
fn a_program_beside_an_unfinished_compile_saves_its_state() {
    let makefile = format!(
        "all: run stamp\nrun:\n\tpython3 server.py\n\
         stamp:\n\tuntil test -e ready; do :; done\n\t{ENDLESS_COMPILE} && touch stamp\n"
    );
    let project = interrupt_server(&makefile, "stamp", Signal::INT, true);
    assert!(["stamp", "slow.o"].iter().all(|name| !project.directory().join(name).exists()));
}
