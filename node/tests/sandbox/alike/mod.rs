//! Runs the same programs with mapped paths and in a sandbox, beside a file of the machine.

use std::fs;
use std::process::Command;

use mesh_protocol::thunk::{Input, Isolation};
use mesh_sandbox::{EngineError, SandboxOptions};
use mesh_tests::Random;

use super::Case;
use super::world::{World, path};

pub(crate) const CASES: &[Case] = &[
    ("each_way_to_call_is_mapped_or_declined", each_way_to_call_is_mapped_or_declined),
    ("detours_keep_the_meaning_of_random_code", detours_keep_the_meaning_of_random_code),
    (OF_ANY_USER, make_and_random_calls_have_the_results_of_a_sandbox),
];

/// The case that also runs as other users.
pub(crate) const OF_ANY_USER: &str = "make_and_random_calls_have_the_results_of_a_sandbox";

/// The world with sandboxes, and that with mapped paths.
struct Worlds([World; 2]);

impl Worlds {
    fn new() -> Self {
        let worlds = [Isolation::Sandbox, Isolation::Mapped]
            .map(|it| World::of(it, SandboxOptions::default()));
        fs::write(worlds[0].directory.path().join("secret"), "of the machine").unwrap();
        Self(worlds)
    }

    /// Compiles `/program` or `/library`.
    fn compile(&self, name: &str, source: &str, options: &str) {
        let at = self.0[0].directory.path();
        fs::write(at.join("source.c"), source).unwrap();
        let mut gcc = Command::new("gcc");
        gcc.args(["-w", "source.c", "-o", name]).args(options.split(' ')).current_dir(at);
        assert!(gcc.status().unwrap().success(), "{options}");
    }

    fn run(&self, world: &World, script: &str, programs: &[&str]) -> Result<String, EngineError> {
        let at = self.0[0].directory.path();
        let mut spec = world.script(&format!("secret={}/secret; {script}", at.display()), programs);
        for name in ["program", "library"].into_iter().filter(|it| at.join(it).exists()) {
            spec.inputs.insert(
                path(&format!("/{name}")),
                Input::executable(world.put_file(&at.join(name))),
            );
            world.add_libraries(&mut spec, &at.join(name));
        }
        spec.inputs.insert(path("/input"), Input::file(world.put("of the job")));
        let outcome = world.try_run(spec)?;
        assert!(outcome.is_success(), "{outcome:?}\n{}", world.text(outcome.stderr));
        Ok(world.text(outcome.stdout))
    }

    fn assert_alike(&self, script: &str, programs: &[&str]) {
        self.compare(script, programs).unwrap();
    }

    /// Fails if the job is declined.
    fn compare(&self, script: &str, programs: &[&str]) -> Result<(), EngineError> {
        let [expected, found] = self.0.each_ref().map(|it| self.run(it, script, programs));
        let (expected, found) = (expected.unwrap(), found?);
        expected
            .lines()
            .zip(found.lines())
            .for_each(|(expected, found)| assert_eq!(expected, found));
        assert!(!expected.is_empty() && expected == found);
        Ok(())
    }
}

fn each_way_to_call_is_mapped_or_declined() {
    let (worlds, source) = (Worlds::new(), include_str!("ways.c"));
    worlds.compile("library", source, "-shared -fPIC");
    for options in [
        "-O0",
        "-O2 -s",
        "-Os -no-pie -Wl,-z,noseparate-code",
        "-DBY_NUMBER",
        "-DTREE",
        "-DLOADED",
        "-DSECOND_LIBC",
        "-DIN_A_CONSTANT",
        "-DWITHOUT_CALLS=5",
        "-DTHREADS -Wl,--no-as-needed -lgcc_s",
    ] {
        eprintln!("{options}");
        worlds.compile("program", source, options);
        // The step itself writes the program, in the place of one that has run.
        let script = "cp /bin/cp own; ./own /input copy; cp -f /program own; ./own $secret; ./own /input; /program copy";
        worlds.assert_alike(script, &["cp"]);
    }
    for (options, reason) in [
        ("-static", "not dynamically linked"),
        ("-fno-asynchronous-unwind-tables", "cannot be redirected"),
        ("-DOVERLAPPING", "cannot be redirected"),
        ("-DOF_32_BITS", "cannot be redirected"),
        ("-DBEHIND_DATA", "cannot be redirected"),
        ("-DRARE", "rare system call"),
        ("-DGENERATED", "generates code"),
        ("-DWITHOUT_CALLS=7", "can write to"),
        ("-Wl,-z,execstack", "can write to"),
        ("-DSHARED=MAP_SHARED", "can write to"),
        ("-DSHARED=MAP_PRIVATE", "without a path"),
        ("-DMOVED_LINK", "moves a link"),
        ("-DTHROUGH_PROC", "enters /proc"),
    ] {
        worlds.compile("program", source, options);
        match worlds.run(&worlds.0[1], "/program $secret; true", &[]) {
            Err(EngineError::NeedsSandbox(what)) if what.contains(reason) => {}
            other => panic!("{options}: {other:?}"),
        }
    }
}

fn detours_keep_the_meaning_of_random_code() {
    // They use the flags, vector registers, the memory below the stack pointer, and distances.
    const STEPS: [&str; 11] = [
        "nop",
        "stc",
        "adc %edx, %edx",
        "inc %edx",
        "jc 9f",
        "{disp32} js 9f",
        "addl $0x050f, sum(%rip)",
        "add sum(%rip), %edx",
        "add -8(%rsp), %edx",
        "movd %xmm0, %r8d; add %r8d, %edx",
        "jz 8f",
    ];
    let (worlds, mut random) = (Worlds::new(), Random::new());
    let (mut functions, mut calls) = (String::new(), String::new());
    for number in 0..300 {
        let mut steps = |from: &[&'static str]| {
            Vec::from_iter((0..random.below(4)).map(|_| *random.choose(from))).join(";")
        };
        let (before, behind) = (steps(&STEPS), steps(&STEPS[..10]));
        functions += &format!(
            r#"long f{number}(char *, long, long, long); asm(".text; f{number}: .cfi_startproc; mov %rdx, -8(%rsp); \
            movd %edx, %xmm0; mov %rcx, %rax; cmp $2, %edx; {before}; 8: syscall; {behind}; adc %rdx, %rax; 9: ret; .cfi_endproc");"#
        );
        // access(2) is mapped, sched_yield(2) passes, and chroot(2) is forbidden.
        for call in [21, 24, 161] {
            calls += &format!(
                r#"printf("%ld\n", f{number}(words[1], 0, {}, {call}));"#,
                random.below(5)
            );
        }
    }
    let source = format!(
        "#include <stdio.h>\nint sum; {functions} int main(int count, char **words) {{ {calls} }}"
    );
    for options in ["-pie", "-no-pie"] {
        worlds.compile("program", &source, options);
        worlds.assert_alike("/program $secret; /program /input", &[]);
    }
}

fn make_and_random_calls_have_the_results_of_a_sandbox() {
    let (worlds, mut random) = (Worlds::new(), Random::new());
    worlds.assert_alike(
        "echo 'all:; @id -u; echo $(shell cat /input)' > Makefile; make 2>&1",
        &["make", "cat", "id"],
    );
    worlds.compile("program", include_str!("calls.c"), "-O2");
    let rounds = mesh_tests::rounds(8);
    let scripts = (0..rounds).map(|_| format!("/program {} $secret", random.below(1 << 30)));
    // A few move a directory that nobody may read.
    let declined = Vec::from_iter(scripts.filter_map(|it| worlds.compare(&it, &[]).err()));
    let is_expected = |it: &EngineError| matches!(it, EngineError::NeedsSandbox(what) if what.contains("moves a"));
    assert!(
        declined.len() as u64 <= rounds / 2 && declined.iter().all(is_expected),
        "{declined:?}"
    );
}
