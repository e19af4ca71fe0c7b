//! Tools called by their paths: the build's mount namespace interposes them, or mesh redirects their start.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mesh_tests::{Finished, ProcessTree, Report, Snapshot, binary, finished, skip};

use crate::build::generators::ANY_ORDER;

pub(crate) const NOBODY: u32 = 65534;

/// Calls that find a tool without `PATH`: some become thunks and some run locally.
const BUILD: &str = r#"
    /usr/bin/cc -g -c one.c -o one.o
    sh -c 'cd /usr/bin && ./gcc -c "$0/two.c" -o "$0/two.o"' "$PWD"
    gcc -c main.c -o main.o
    /usr/bin/ar rcs lib.a one.o two.o
    /usr/bin/ld -r -o both.o one.o two.o
    /usr/bin/cc main.o lib.a -o main
    /usr/bin/strip -o small main
    ./main > said
    /usr/bin/gcc -S one.c -o one.s
    /usr/bin/as one.s -o again.o
    env -i /usr/bin/gcc -c one.c -o cleared.o
    env -i /usr/bin/gcc one.o two.o main.o -o no-path 2> no-path.words || true
    env -i PATH=/usr/bin gcc -O1 -c one.c -o only-path.o
    ln -s /usr/bin/gcc other && ./other -c one.c -o other.o
    sh -c './other -c absent.c' 2> words || true
    /usr/bin/cc -c absent.c 2>> words || true
    /usr/bin/gcc -v -c one.c -o told.o 2> /dev/null
    /usr/bin/gcc -v -flto -frandom-seed=1 one.c two.c main.c -o whole 2> /dev/null
    /usr/bin/g++ -v -x c++ -c one.c -o plus.o 2> /dev/null
    /usr/bin/as --verbose one.s -o told-as.o > as.words 2>&1
    /usr/bin/ld -v -r -o told-ld.o one.o two.o > ld.words
    /usr/bin/ld --verbose > ld.script
    /usr/bin/ar rcvs told.a one.o > ar.words
    /usr/bin/ranlib -V > ranlib.words
    /usr/bin/strip -v -o told-small main > strip.words
    gcc-ar rcs plugin.a one.o
    command -v cc gcc g++ ld ar strip > found
    sha256sum /usr/bin/ld > sums
    sh -c 'cd /usr/bin && sha256sum ar' >> sums
"#;

/// Minimum number of calls in [`BUILD`] that become thunks.
const THUNKS_MIN: u64 = 10;

const SOURCES: &[(&str, &str)] = &[
    ("one.c", "int one(void) { return 1; }\n"),
    ("two.c", "int two(void) { return 2; }\n"),
    (
        "main.c",
        "#include <stdio.h>\nint one(void); int two(void);\n\
         int main(void) { printf(\"%d\\n\", one() + two()); return 0; }\n",
    ),
];

/// A user with a working directory and a copy of `mesh` that they can execute.
pub(crate) struct User {
    place: tempfile::TempDir,
    /// Number of the user, if not that of this process.
    other: Option<u32>,
}

impl User {
    pub(crate) fn new(other: Option<u32>) -> Self {
        let user = Self { place: tempfile::tempdir().unwrap(), other };
        fs::copy(binary(), user.path("mesh")).unwrap();
        user.own(user.place.path());
        user.start_over();
        user
    }

    /// Returns this user, and an ordinary one if this is root. Leaves out users who may not create mount
    /// namespaces.
    pub(crate) fn all() -> Vec<Self> {
        let is_root = fs::metadata("/proc/self").unwrap().uid() == 0;
        let users = [Some(None), is_root.then_some(Some(NOBODY))];
        let users = users.into_iter().flatten().map(Self::new);
        users.filter(Self::may_mount).collect()
    }

    fn may_mount(&self) -> bool {
        let mut unshare = self.command("unshare");
        if self.other.is_some() || fs::metadata("/proc/self").unwrap().uid() != 0 {
            unshare.args(["--user", "--map-root-user"]);
        }
        let may = unshare.args(["--mount", "true"]).output().is_ok_and(|o| o.status.success());
        if !may {
            skip::unable("this user cannot create a mount namespace");
        }
        may
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.place.path().join(name)
    }

    fn own(&self, path: &Path) {
        if let Some(user) = self.other {
            chown(path, Some(user), Some(user)).unwrap();
        }
    }

    /// Restores the working directory to the sources alone.
    pub(crate) fn start_over(&self) {
        let work = self.path("work");
        let _ = fs::remove_dir_all(&work);
        fs::create_dir(&work).unwrap();
        self.own(&work);
        for (name, text) in SOURCES {
            fs::write(work.join(name), text).unwrap();
            self.own(&work.join(name));
        }
    }

    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.path("work")).env_clear().stdin(Stdio::null());
        command.env("PATH", "/usr/bin:/bin").env("HOME", self.place.path());
        command.env("MESH_HOME", self.path("home"));
        if let Some(user) = self.other {
            command.uid(user).gid(user);
        }
        command
    }

    pub(crate) fn build(&self, options: &[&str], script: &str) -> (Finished, Report) {
        let report = self.path("report");
        let mut command = self.command(self.path("mesh"));
        command.arg("build").args(options).arg("--report").arg(&report);
        command.args(["--", "sh", "-ec", script]);
        let finished = ended(command);
        assert_eq!(finished.code, Some(0), "{finished:#?}");
        (finished, Report::read(&report))
    }

    /// Runs a script without mesh.
    pub(crate) fn run(&self, script: &str) -> Finished {
        let mut plain = self.command("sh");
        plain.args(["-ec", script]);
        let plain = ended(plain);
        assert_eq!(plain.code, Some(0), "{plain:#?}");
        plain
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::take(&self.path("work"), &[])
    }
}

fn ended(mut command: Command) -> Finished {
    let output = command.output().unwrap();
    finished(output)
}

#[test]
fn tools_found_without_path_make_the_same_files() {
    for user in User::all() {
        let plain = user.run(BUILD);
        let wanted = user.snapshot();
        for (options, again) in [(&[][..], false), (&[], true), (&["--eager"], true)] {
            user.start_over();
            let (finished, report) = user.build(options, BUILD);
            assert_eq!(finished.stdout, plain.stdout);
            let differences = wanted.differences(&user.snapshot(), &[]);
            differences.assert_none(format_args!("{options:?}:\n{}", report.reasons()));
            assert!(report.thunks >= THUNKS_MIN, "{}", report.json);
            assert_eq!(report.executed == 0, again, "{}", report.json);
        }
    }
}

/// Files that differ between two plain builds, or contain times.
const CMAKE_IGNORED: &[&str] = &[
    "build/.ninja_log",
    "build/.ninja_deps",
    "build/CMakeFiles/CMakeOutput.log",
    "build/CMakeFiles/CMakeError.log",
    "build/CMakeFiles/Makefile2",
];

/// Configures and builds with CMake, which calls every tool by its absolute path.
fn cmake(options: &str, build: &str) {
    let script = format!("cmake -S . -B build {options} > /dev/null; {build} > /dev/null");
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("projects/cmake");
    for user in User::all() {
        let start_over = || {
            user.start_over();
            for source in fs::read_dir(&sources).unwrap() {
                let source = source.unwrap();
                let copy = user.path("work").join(source.file_name());
                fs::copy(source.path(), &copy).unwrap();
                user.own(&copy);
            }
        };
        let snapshot = || Snapshot::take(&user.path("work"), CMAKE_IGNORED);
        start_over();
        user.run(&script);
        let wanted = snapshot();
        assert!(wanted.contains("build/CMakeCache.txt") && wanted.contains("build/measure"));
        for again in [false, true] {
            start_over();
            let (_, report) = user.build(&[], &script);
            let differences = wanted.differences(&snapshot(), ANY_ORDER);
            differences.assert_none(format_args!("local:\n{}", report.reasons()));
            assert!(report.thunks > 0, "{}", report.json);
            assert_eq!(report.executed == 0, again, "{}", report.json);
        }
    }
}

#[test]
fn a_cmake_build_with_ninja_makes_the_same_files() {
    cmake("-G Ninja", "ninja -C build");
}

#[test]
fn a_cmake_build_with_make_makes_the_same_files() {
    cmake("-G 'Unix Makefiles'", "make -C build");
}

#[test]
fn without_bind_mounts_a_build_has_no_mounts_and_the_same_thunks() {
    let user = User::new(None);
    let script = "/usr/bin/cc -c one.c; cc -c two.c; ! grep mesh-real /proc/self/mountinfo";
    let (_, report) = user.build(&["--no-bind"], script);
    let wanted = if can_redirect() { (2, 0) } else { (1, 1) };
    assert_eq!((report.thunks, report.local.len()), wanted, "{}", report.json);
    fs::write(user.path("work/Makefile"), format!("all:\n\t{script}\n")).unwrap();
    user.run("MESH_NO_BIND=1 ../mesh make");
}

pub(crate) fn can_redirect() -> bool {
    let can = cfg!(target_arch = "x86_64");
    if !can {
        skip::unable("mesh redirects calls only on x86-64");
    }
    can
}

/// Installs a compiler and an archiver where the user may replace them, and programs that only have the name of one.
const SDK: &str = r#"
    mkdir -p ../sdk/bin ../own; ln -s /usr/lib ../sdk/lib
    cp /usr/bin/gcc /usr/bin/ar ../sdk/bin
    echo 'int main(int n, char **words) { return creat(words[1], 0644) < 0; }' | gcc -w -xc - -o ../own/size
    echo 'int main(int n, char **words) { execv(*words = "../sdk/bin/gcc", words); }' | gcc -w -xc - -o ../own/gcc
"#;

/// Eight steps, started in different ways, and calls that are none. No mount covers these tools.
const UNBOUND: &str = r#"
    ../own/gcc -g -c one.c
    "$(cd ../sdk && pwd)/bin/gcc" -MD -c two.c
    (PATH=../sdk/bin:$PATH; gcc -c main.c)
    ../sdk/bin/ar rcs lib.a one.o two.o
    python3 -c 'import os, threading
threading.Thread(target=os.execv, args=("../sdk/bin/gcc", ["../sdk/bin/gcc", "-S", "one.c"])).start()'
    ../own/size touched.o
    env -i PATH=/usr/bin ../sdk/bin/gcc -c one.c -o cleared.o
    ../sdk/bin/gcc -c one.c -o "$(printf 'not\377utf-8.o')"; mv not*.o renamed.o
    ../sdk/bin/gcc -c absent.c 2> words || true
    ../sdk/bin/gcc -print-prog-name=cc1 >> words
    /usr/bin/clang -MD -c main.c -o clang.o
    exec /usr/bin/clang main.o lib.a -o main
"#;

#[test]
fn tools_without_a_mount_become_thunks_by_any_path() {
    if !can_redirect() || !skip::has_program("clang") {
        return;
    }
    for user in User::all() {
        user.run(SDK);
        user.run(UNBOUND);
        let wanted = user.snapshot();
        for (options, executed) in [(&[][..], 8), (&["--eager"], 0), (&["--no-bind"], 0)] {
            user.start_over();
            let (_, report) = user.build(options, UNBOUND);
            let differences = wanted.differences(&user.snapshot(), &[]);
            differences.assert_none(format_args!("{options:?}:\n{}", report.reasons()));
            assert_eq!((report.thunks, report.executed), (8, executed), "{}", report.json);
        }
        let alone = user.run("../mesh build -- ../sdk/bin/gcc -g -c one.c");
        assert!(alone.stderr.contains("1 thunk, 0 run, 1 reused"), "{alone:#?}");
        let replaced =
            "../sdk/bin/gcc -c two.c; cp ../sdk/bin/gcc ../new; mv ../new ../sdk/bin/gcc";
        user.build(&[], replaced);
    }
}

/// Installs compilers that take options from files of their installation, as those of conda do.
const CONFIGURED_SDK: &str = r#"
    mkdir -p ../sdk/bin ../sdk/lib; cd ../sdk
    cp -rs /usr/lib/gcc lib; ln -s /usr/lib/clang lib; ln -s /usr/include .
    cp /usr/bin/gcc /usr/bin/clang bin; ln -s clang bin/x86_64-linux-gnu-clang
    specs=lib/gcc/$(gcc -dumpmachine)/$(gcc -dumpversion)/specs
    gcc -dumpspecs | sed '/^\*link:/{n;s|$| -rpath /from/specs|}; /^\*cc1:/{n;s|.*|-O2|}' > $specs
    echo '%include_noerr <missing.specs>' > $specs.extra
    printf '# Comment\n-O2\n@more.cfg\n' > bin/x86_64-linux-gnu-clang.cfg
    echo -fstack-usage > bin/more.cfg
"#;

#[test]
fn options_in_the_files_of_an_installation_apply_to_thunks() {
    if !can_redirect() || !skip::has_program("clang") {
        return;
    }
    let user = User::new(None);
    user.run(CONFIGURED_SDK);
    let script =
        "../sdk/bin/gcc -specs=specs.extra -c one.c; ../sdk/bin/gcc main.c one.o two.c -o main
        ../sdk/bin/x86_64-linux-gnu-clang -c two.c
        echo '#include <vector>' > names.cc; ../sdk/bin/clang -MD -c names.cc
        ../sdk/bin/clang -no-canonical-prefixes -MD -c main.c";
    let edits = "sed -i s/^-O2/-Os/ ../sdk/lib/gcc/*/*/specs; echo -g >> ../sdk/bin/more.cfg";
    for (edit, executed) in [("true", 5), (edits, 3)] {
        user.run(edit);
        user.start_over();
        user.run(script);
        let wanted = user.snapshot();
        assert!(wanted.contains("two.su"));
        user.start_over();
        let (_, report) = user.build(&[], script);
        wanted.differences(&user.snapshot(), &[]).assert_none(edit);
        assert_eq!((report.thunks, report.executed), (5, executed), "{}", report.json);
    }
}

#[test]
fn options_in_files_that_appear_during_a_build_apply_to_later_thunks() {
    if !can_redirect() || !skip::has_program("clang") {
        return;
    }
    let user = User::new(None);
    user.run(CONFIGURED_SDK);
    let script = r#"
        specs=../sdk/lib/gcc/$(gcc -dumpmachine)/$(gcc -dumpversion)/specs cfg=../sdk/bin/x86_64-linux-gnu-clang.cfg
        rm $specs $cfg
        printf '#ifdef CHOSEN\n#if __has_include("h.h")\nint found;\n#endif\n#endif\nint x;' > x.c; : > h.h
        for option in '' -O2 -DCHOSEN; do
            [ -z $option ] || { gcc -dumpspecs | sed "/^\*cpp:/{n;s|.*|$option|}" > $specs; echo $option > $cfg; }
            ../sdk/bin/gcc -c x.c -o gcc$option.o; ../sdk/bin/x86_64-linux-gnu-clang -c x.c -o clang$option.o
        done"#;
    user.run(script);
    let wanted = user.snapshot();
    user.start_over();
    let (_, report) = user.build(&[], script);
    wanted.differences(&user.snapshot(), &[]).assert_none(report.reasons());
    assert_eq!(report.executed, 8, "six compiles and two questions: {}", report.json);
}

#[test]
fn a_file_that_the_model_does_not_expect_is_not_lost() {
    if !can_redirect() || !skip::has_program("clang") {
        return;
    }
    let user = User::new(None);
    let script = "mkdir o; clang -flto=thin -fthin-link-bitcode=one.bc -c one.c -o o/one.o";
    for options in [&[][..], &["--eager"]] {
        user.start_over();
        let (_, report) = user.build(options, script);
        assert!(user.snapshot().contains("one.bc"), "{options:?}: {}", report.json);
        assert!(report.reasons().contains("one.bc is no output"), "{}", report.json);
    }
}

#[test]
fn a_link_whose_output_the_linker_names_does_not_try_a_sandbox() {
    let user = User::new(None);
    let (_, report) = user.build(&[], "mkdir o; gcc -shared one.c -o first -Wl,-o,o/second");
    assert!(user.snapshot().contains("o/second") && !user.snapshot().contains("first"));
    assert_eq!((report.executed, report.failed), (0, 0), "{}", report.json);
}

#[test]
fn a_large_archive_is_not_held_in_memory() {
    const BYTES: u64 = 128 << 20;
    let user = User::new(None);
    user.run(&format!("truncate -s {BYTES} zeros; gcc -c one.c; ar rc l.a zeros one.o"));
    let (_, report) = user.build(&[], "ar rc l.a one.o; ar d l.a zeros");
    assert_eq!(report.executed, 2, "{}", report.json);
    assert!(report.json["memory_peak_bytes"].as_u64().unwrap() < BYTES, "{}", report.json);
}

#[test]
fn calls_in_shared_memory_are_local_and_say_so() {
    let (user, memory) = (User::new(None), tempfile::tempdir_in("/dev/shm").unwrap());
    let script = format!(
        "here=$PWD there={}; cp one.c $there; gcc -c one.c -o $there/output.o; gcc -c $there/one.c -o input.o
         cd $there && gcc -c one.c -o $here/directory.o",
        memory.path().display()
    );
    let (_, report) = user.build(&[], &script);
    assert_eq!(report.reasons().matches("works in /dev/shm").count(), 3, "{}", report.json);
}

#[test]
fn a_compile_reads_what_the_build_has_mounted() {
    let user = User::new(None);
    if !user.may_mount() {
        return;
    }
    user.run(
        "echo '#error hidden' > new.h; echo 'int old;' > old.h; echo '#include \"old.h\"' > m.c
        for mode in --quiet --eager; do
          ../mesh build $mode -- unshare -rm sh -c 'mount --bind new.h old.h; cc -c m.c' 2> said && exit 1
          grep -q hidden said
        done",
    );
}

/// On Alpine, clang links with `-z now`.
#[test]
fn a_link_with_clang_has_the_options_of_the_distribution() {
    let user = User::new(None);
    if !skip::has_program("clang") || !user.may_mount() {
        return;
    }
    let script = "clang *.c -o here; echo ID=alpine > release; mount --bind release /etc/os-release
        clang *.c -o plain; ../mesh build -- clang *.c -o built; cmp plain built; ! cmp -s here plain";
    let is_root = fs::metadata("/proc/self").unwrap().uid() == 0;
    user.run(&format!("unshare {} --mount sh -ec '{script}'", if is_root { "" } else { "-r" }));
}

#[test]
fn a_cmake_build_with_clang_makes_the_same_files() {
    if can_redirect() && skip::has_program("clang") {
        let options = "-G Ninja -DCMAKE_C_COMPILER=clang -DCMAKE_CXX_COMPILER=clang++";
        cmake(options, "ninja -C build");
    }
}

/// Executes a command for which the system call `REFUSED` fails, as in some containers.
const REFUSER: &str = "#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(int count, char **words) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), BPF_JUMP(BPF_JMP | BPF_JEQ, REFUSED, 0, 1),
        BPF_STMT(BPF_RET, SECCOMP_RET_ERRNO | 1), BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW)};
    struct sock_fprog program = {4, filter};
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) || execvp(words[1], words + 1);
}
";

impl User {
    /// Installs a program `../refuser` for this system call.
    pub(crate) fn install_refuser(&self, call: &str) {
        fs::write(self.path("refuser.c"), REFUSER).unwrap();
        self.run(&format!("gcc -DREFUSED=SYS_{call} ../refuser.c -o ../refuser"));
    }
}

pub(crate) fn user_without(call: &str) -> User {
    let user = User::new(None);
    user.install_refuser(call);
    user
}

#[test]
fn a_call_that_cannot_be_redirected_is_reported_as_local() {
    let user = user_without("ptrace");
    user.run(SDK);
    let built = user.run("../refuser ../mesh build -- ../sdk/bin/gcc -c one.c; test -s one.o");
    assert!(built.stderr.contains("0 reused, 1 local"), "{built:#?}");
    assert!(built.stderr.contains("cannot intercept its start"), "{built:#?}");
}

/// A compile that takes long enough for an early answer.
const SLOW: &str = "echo '#include <regex>' > slow.cc; g++ -c slow.cc";

#[test]
fn without_the_calls_for_the_memory_of_programs_builds_are_lazy_and_results_are_remembered() {
    for call in ["process_vm_readv", "process_vm_writev"] {
        let user = user_without(call);
        // Without its variable, the interposer asks for the socket, which mesh writes to its memory.
        let script = format!("{SLOW}; grep -q ELF slow.o; env -i PATH=/usr/bin gcc -c one.c");
        let built = user.run(&format!("../refuser ../mesh build -- sh -ec \"{script}\""));
        assert!(built.stderr.contains("2 run") && !built.stderr.contains("eager"), "{built:#?}");
        for (text, is_reused) in [("one", false), ("two", false), ("two", true)] {
            let read = user.run(&format!("echo {text} > text; ../refuser ../mesh run -- cat text"));
            assert_eq!(read.stdout.trim(), text);
            assert_eq!(read.stderr.contains("1 reused"), is_reused, "{read:#?}");
        }
    }
}

#[test]
fn a_program_that_hides_its_memory_gets_no_placeholder_and_no_stale_result() {
    // Root may read any memory, and so may the owner of the build's user namespace.
    let Some(user) = User::all().pop() else { return };
    let reader = "import ctypes, sys\nctypes.CDLL(None).prctl(4, 0, 0, 0, 0)\n\
                  print(open(sys.argv[1], 'rb').read(4))\n";
    fs::write(user.path("work/read.py"), reader).unwrap();
    let (built, _) = user.build(&["--no-bind"], &format!("{SLOW}; python3 read.py slow.o"));
    assert!(built.stdout.contains("ELF"), "{built:#?}");
    for text in ["one", "two"] {
        let read = user.run(&format!("echo {text} > text; ../mesh run -- python3 read.py text"));
        assert!(read.stdout.contains(text), "{read:#?}");
    }
}

/// The inner mesh must run the real tools, not the interposer.
#[test]
fn mesh_works_inside_a_build_under_mesh() {
    for user in User::all() {
        let script = "../mesh run -q -i one.c -o run.o -- gcc -c one.c -o run.o
             MESH_HOME=$PWD/../inner ../mesh build -q -- sh -ec '
                 gcc -c one.c -o by-name.o; /usr/bin/gcc -c one.c -o by-path.o'
             env -i /usr/bin/gcc -c one.c -o plain.o
             cmp run.o plain.o; cmp by-name.o plain.o; cmp by-path.o plain.o";
        user.build(&[], script);
    }
}

/// The mounts are in the namespace of the build, which disappears with it.
#[test]
fn a_killed_build_leaves_no_mount() {
    let mounts = || fs::read_to_string("/proc/self/mountinfo").unwrap();
    for user in User::all() {
        let before = mounts();
        // An ordinary user gets mounts only where mesh cannot redirect the start of a tool.
        user.install_refuser("ptrace");
        let mut command = user.command(user.path("refuser"));
        command.arg(user.path("mesh"));
        let script = "grep -c mesh-real /proc/self/mountinfo > ready.new; mv ready.new ready;
                      exec tail -f /dev/null";
        command.args(["build", "-q", "--", "sh", "-ec", script]).process_group(0);
        let mut running = command.spawn().unwrap();
        let ready = user.path("work/ready");
        while !ready.exists() {
            assert!(running.try_wait().unwrap().is_none(), "the build ended early");
        }
        assert_ne!(fs::read_to_string(&ready).unwrap().trim(), "0");
        assert_eq!(mounts(), before, "mounts are visible outside the build");
        let tree = ProcessTree::of(&running);
        let group = format!("-{}", running.id());
        Command::new("kill").args(["-KILL", "--", &group]).status().unwrap();
        assert_eq!(running.wait().unwrap().signal(), Some(9));
        tree.wait_until_gone();
        assert_eq!(mounts(), before);
        fs::remove_dir_all(user.path("home")).unwrap();
    }
}

/// A build of root may change to a user who cannot read root's files.
#[test]
fn tools_work_after_a_build_changes_to_another_user() {
    if fs::metadata("/proc/self").unwrap().uid() != 0 {
        return skip::unable("only root can change to another user");
    }
    let user = User::new(None);
    if !user.may_mount() {
        return;
    }
    let script = "chmod 711 ..; chmod 777 .; chmod 700 ../home
         setpriv --reuid 65534 --regid 65534 --clear-groups /usr/bin/gcc -c one.c -o theirs.o
         /usr/bin/gcc -c one.c -o ours.o; cmp theirs.o ours.o";
    user.build(&[], "true");
    fs::set_permissions(user.path("home"), std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .unwrap();
    user.build(&[], script);
}
