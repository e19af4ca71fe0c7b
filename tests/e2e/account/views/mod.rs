//! `mesh top` and `mesh dashboard`, during real builds.

mod agreement;
mod browser;
mod dashboard;
mod top;
mod work;

use std::fs;
use std::process::{Child, Stdio};

use mesh_tests::{MeshHome, Project, With};
use serde_json::Value;

/// Returns the snapshot that `mesh top` prints.
fn pool(home: &MeshHome) -> Value {
    serde_json::from_str(&home.ok(["top", "--json"])).unwrap()
}

/// A project of this many compiles with one header, an archive and a link. With `HOLD=1`, each compile takes hours.
fn project(units: usize) -> Project {
    let unit = |at| {
        (
            format!("unit{at}.c"),
            format!("#include \"common.h\"\nint unit{at}(void) {{ return COMMON; }}\n"),
        )
    };
    let objects = Vec::from_iter((0..units).map(|at| format!("unit{at}.o"))).join(" ");
    let makefile = format!(
        "program: main.o units.a\n\tgcc -o $@ $^\nunits.a: {objects}\n\tar rcs $@ $^\n\
         unit%.o: unit%.c common.h\n\tgcc $(if $(HOLD),-DHOLD) -c $<\nmain.o: main.c\n\tgcc -c $<\n"
    );
    // The assembler repeats nothing 10^12 times, with little memory.
    let hold = r#"asm(".rept 10000\n.rept 10000\n.rept 10000\n.endr\n.endr\n.endr");"#;
    let others = [
        ("Makefile", makefile),
        ("common.h", format!("#define COMMON 1\n#ifdef HOLD\n{hold}\n#endif\n")),
        ("main.c", "int unit0(void);\nint main(void) { return unit0() - 1; }\n".to_owned()),
    ];
    Project::made((0..units).map(unit).chain(others.map(|(path, text)| (path.to_owned(), text))))
}

/// A build on other members that does not end by itself. It is interrupted on drop.
struct HeldBuild(Child);

impl HeldBuild {
    fn start(project: &Project, home: &MeshHome) -> Self {
        let mut command = project.ready(With::Elsewhere(home), "make -j64 HOLD=1");
        Self(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for HeldBuild {
    fn drop(&mut self) {
        let _ = rustix::process::kill_process(
            rustix::process::Pid::from_child(&self.0),
            rustix::process::Signal::TERM,
        );
        let _ = self.0.wait();
    }
}

/// Returns the text of all logs of builds in a home.
fn logs(home: &MeshHome) -> String {
    let files = fs::read_dir(home.home().join("timelines")).unwrap();
    files.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect()
}
