//! GCC gets huge pages in the steps of builds, and nothing else changes.

use std::path::Path;
use std::process::Command;

use mesh_protocol::thunk::{Input, Output, ThunkSpec};
use mesh_protocol::tree::TreeEntry;
use mesh_sandbox::SandboxOptions;

use super::Case;
use super::outputs::said;
use super::world::{World, path, tag};

pub(crate) const CASES: &[Case] = &[
    ("huge_pages::gcc_asks_for_them", gcc_asks_for_them),
    ("huge_pages::a_chunk_is_an_ordinary_mapping", ordinary_mapping),
    ("huge_pages::their_files_take_the_place_of_nothing", their_files),
];

fn world(huge_pages: bool) -> World {
    World::with(SandboxOptions { huge_pages, ..SandboxOptions::default() })
}

/// Returns a step of a build, whose program is a shell with the name of a compiler.
fn compile(world: &World, script: &str, programs: &[&str]) -> ThunkSpec {
    let mut spec = world.script(script, programs);
    spec.symlinks.insert(path("/bin/cc"), "sh".to_owned());
    spec.function.executable = path("/bin/cc");
    spec.limits.only_outputs = true;
    spec
}

fn gcc_asks_for_them() {
    let cc1 = said("gcc", &["-print-prog-name=cc1"]);
    // The compiler waits at the end of its source, while the shell reads the flags of its mappings.
    let script = format!(
        "mkfifo /tmp/wait; {cc1} -quiet -nostdinc /a.c -o out & exec 3> /tmp/wait; \
         grep -c '^VmFlags.* hg' /proc/$!/smaps; exec 3>&-; wait $!"
    );
    let functions = (0..5000).map(|n| format!("int f{n}(int a) {{ return a * {n}; }}\n"));
    let source = String::from_iter(functions) + "#include \"/tmp/wait\"\n";
    let [without, of_another_job, with] =
        [(false, true), (true, false), (true, true)].map(|(huge_pages, is_build_step)| {
            let world = world(huge_pages);
            let mut spec = compile(&world, &script, &["mkfifo", "grep"]);
            world.add_program(&mut spec, &cc1);
            spec.inputs.insert(path("/a.c"), Input::file(world.put(&source)));
            spec.limits.only_outputs = is_build_step;
            let outcome = world.run(spec);
            assert!(outcome.is_success() && world.text(outcome.stderr).is_empty(), "{outcome:?}");
            (world.text(outcome.stdout) != "0\n", world.file(&outcome, "out"))
        });
    let has_kernel_them = Path::new("/sys/kernel/mm/transparent_hugepage").exists();
    assert_eq!([without.0, of_another_job.0, with.0], [false, false, has_kernel_them]);
    assert!(with.1 == without.1);
}

fn ordinary_mapping() {
    const SOURCE: &str = r#"
        #include <errno.h>
        #include <stdio.h>
        #include <sys/mman.h>
        #define CHUNK (2 << 20)
        static char *map(size_t length) {
            return mmap(0, length, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        }
        int main(void) {
            for (int i = 0; i < 8; i++) {
                errno = EDOM;
                char *chunk = map(CHUNK);
                if (errno != EDOM) puts("errno has changed");
                if ((size_t)chunk % CHUNK) puts("a chunk is not aligned");
                if (chunk[0]++ || chunk[CHUNK - 1]++) puts("a chunk is not new");
            }
            if (map(0) != MAP_FAILED || errno != EINVAL) puts("an error is lost");
        }
    "#;
    let world = world(true);
    let [source, program] = ["chunks.c", "chunks"].map(|name| world.directory.path().join(name));
    std::fs::write(&source, SOURCE).unwrap();
    assert!(Command::new("gcc").arg(&source).arg("-o").arg(&program).status().unwrap().success());

    let program = program.to_str().unwrap();
    let mut spec = compile(&world, program, &[]);
    world.add_program(&mut spec, program);
    assert_eq!(world.stdout_of(spec), "");
}

fn their_files() {
    let world = world(true);
    let seen = |change: &dyn Fn(&mut ThunkSpec)| {
        let mut spec = compile(&world, "echo /etc/* $LD_PRELOAD", &[]);
        change(&mut spec);
        world.stdout_of(spec).replace("/etc/", "")
    };
    let empty = world.put("");
    let file = || TreeEntry::File { name: empty, executable: false };
    let with_input =
        |at: &str, input: Input| seen(&|spec| drop(spec.inputs.insert(path(at), input.clone())));
    let with_root = |etc| with_input("/", Input::tree(world.tree(&[("etc", etc)])));
    let directory = |name| TreeEntry::Directory(world.tree(&[(name, file())]));

    assert_eq!(seen(&|_| ()), "ld.so.preload mesh-huge-pages.so\n");
    assert_eq!(with_input("/etc/a", Input::file(empty)), "a ld.so.preload mesh-huge-pages.so\n");
    assert_eq!(with_root(directory("a")), "a ld.so.preload mesh-huge-pages.so\n");

    assert_eq!(with_input("/etc/ld.so.preload", Input::file(empty)), "ld.so.preload\n");
    assert_eq!(with_input("/etc/ld.so.preload/a", Input::file(empty)), "ld.so.preload\n");
    assert_eq!(with_root(directory("ld.so.preload")), "ld.so.preload\n");
    assert_eq!(with_input("/etc", Input::tree(world.tree(&[("a", file())]))), "a\n");
    assert_eq!(with_input("/etc", Input::file(empty)), "*\n");
    assert_eq!(with_root(TreeEntry::Symlink("tmp".to_owned())), "*\n");
    assert_eq!(seen(&|spec| drop(spec.symlinks.insert(path("/etc"), "tmp".to_owned()))), "*\n");
    for output in ["/etc", "/etc/ld.so.preload"] {
        let output = Output::optional(path(output));
        assert_eq!(seen(&|spec| drop(spec.outputs.insert(tag("etc"), output.clone()))), "*\n");
    }
    assert_eq!(seen(&|spec| spec.limits.only_outputs = false), "*\n");
    assert_eq!(seen(&|spec| spec.function.executable = path("/bin/sh")), "*\n");
}
