//! `make` and `ninja` check the times of thousands of files. Under mesh this must cost little, and no command
//! may see how it is done.

use mesh_tests::{Finished, MeshHome, Project, With};

/// Number of files that a build checks.
const FILES: u64 = 2000;

/// Recipe that prints how often its parent has waited: once for each check that is reported.
const WAITED: &str = "sed -n 's/^voluntary_ctxt_switches:.//p' /proc/$$PPID/status";

#[test]
fn checks_of_files_by_make_and_ninja_do_not_wait() {
    let names: Vec<String> = (0..FILES).map(|number| format!("f{number}")).collect();
    let names = names.join(" ");
    let makefile =
        format!("all: {names}\n\t@{WAITED}\nonce:\n\t$(MAKE) all\ntwice:\n\t$(MAKE) once\n");
    let ninja = format!("rule look\n  command = {WAITED}\nbuild all: look {names}\n");
    let project = Project::made([("Makefile", makefile), ("build.ninja", ninja)]);
    project.reset();
    project.edit(&format!("touch {names}"));
    let mesh = MeshHome::new();
    for command in ["make", "make -s twice", "ninja"] {
        let said = project.build(With::Lazy(&mesh), command).finished.ok();
        let waited = said.lines().last().and_then(|line| line.parse::<u64>().ok());
        assert!(waited.is_some_and(|waited| waited < FILES / 4), "{command}: {said}");
    }
}

/// Mesh preloads a library into `make` itself, which recipes and makefiles must not see.
#[test]
fn make_and_its_recipes_have_the_environment_of_the_user() {
    const MAKEFILE: &str = "\
$(info $(origin LD_PRELOAD) [$(LD_PRELOAD)] $(shell env | grep ^LD_PRELOAD))
all:
\t@env | grep ^LD_PRELOAD; grep -c interposers /proc/self/maps; :
\t@$(MAKE) -s below
\t@$(MAKE) -s own
\t@$(MAKE) -s below; :
\t@LD_PRELOAD=libm.so.6 $(MAKE) -s without; :
\t@other/make
\t@./bare
below:
\t@env | grep ^LD_PRELOAD; grep -c interposers /proc/self/maps; :
own: export LD_PRELOAD = libm.so.6
own:
\t@$(MAKE) -s without
without:
\t@env | grep ^LD_PRELOAD; grep -c interposers /proc/$$PPID/maps; :
above:
\t@$(MAKE) -s below
looped: loop
";
    let mesh = MeshHome::new();
    for preloaded in [None, Some(""), Some("libm.so.6"), Some("libm.so.6:libdl.so.2 libm.so.6")] {
        let mut project = Project::made([("Makefile", MAKEFILE)]);
        project.mesh_option("--quiet");
        if let Some(libraries) = preloaded {
            project.set("LD_PRELOAD", libraries);
        }
        project.reset();
        // A check that fails although the file exists: make prints the error of libc.
        project.edit("ln -s loop loop");
        // Another program with the name of make, and a script that make itself has to give to a shell.
        project.edit(
            "mkdir other; echo 'grep -c interposers /proc/$$/maps; :' > bare; \
             (echo '#!/bin/sh'; cat bare) > other/make; chmod +x bare other/make",
        );
        for command in ["make", "make looped"] {
            let [plain, lazy] =
                [With::Plain, With::Lazy(&mesh)].map(|with| project.build(with, command).finished);
            let said = |finished: Finished| (finished.stdout, finished.stderr, finished.code);
            assert_eq!(said(lazy), said(plain), "{preloaded:?}, {command}");
        }
        let variables = project.build(With::Lazy(&mesh), "make -p above").finished.ok();
        let is_told = variables.lines().any(|line| line.starts_with("LD_PRELOAD = "));
        assert_eq!(is_told, preloaded.is_some(), "{variables}");
        assert!(!variables.contains("/interposers/"), "{variables}");
    }
}
