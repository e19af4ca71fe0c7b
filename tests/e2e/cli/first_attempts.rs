//! Command lines that users of other tools guess: each works, or names what does.

use std::fs;

use mesh_tests::{MeshHome, Project, TestMesh, finished};

#[test]
fn a_guess_gets_the_command_that_helps() {
    let mesh = MeshHome::new();
    for (guess, advice) in [
        ("clean", "`mesh gc --clear`"),
        ("cache clear", "`mesh gc --clear`"),
        ("-C", "`mesh gc --clear`"),
        ("cache stats", "`mesh stats`"),
        ("--show-stats", "`mesh stats`"),
        ("help cache", "`mesh stats`"),
        ("start", "`mesh join --detach`"),
        ("service restart", "`mesh stop && mesh join --detach`"),
        ("ps", "`mesh status`"),
        ("ls", "`mesh peers`"),
        ("logs -f", "node.log"),
        ("version", "`mesh --version`"),
        ("stauts", "did you mean `stat"),
        ("config set store.quota 50G", "`store.quota = \"50G\"`"),
        ("set --slots=2", "`join.slots = 2`"),
        ("-j8 make all", "`mesh build -- make all -j8`"),
        ("--local make", "`mesh build --local -- make`"),
        ("build make -j4", "`mesh build -- make -j4`"),
        ("run --local sh -c true", "`mesh run --local -- sh -c true`"),
        ("sh x", "`mesh run -- sh x`"),
        ("pytest -k x", "`mesh test pytest -k x`"),
        ("--json status", "`mesh status --json`"),
        ("join --cores 2", "use --slots"),
        ("join -d", "use --detach"),
        ("join --slots all", "Cores of this machine"),
        ("init --listen 7000", "`mesh join`"),
        ("peers --wide", "has --json"),
    ] {
        let refused = mesh.run(guess.split(' '));
        let hint = refused.stderr.split_once("hint: ").unwrap_or_default().1;
        assert!(refused.code == Some(64) && hint.contains(advice), "{guess}: {refused:?}");
    }
}

#[test]
fn a_similar_spelling_suggests_nothing_destructive() {
    for (guess, command) in [("clean", "leave"), ("learn", "leave"), ("invoke", "revoke")] {
        let refused = MeshHome::new().run([guess]);
        assert!(!refused.stderr.contains(command), "{refused:?}");
    }
}

#[test]
fn the_help_and_the_manual_pages_have_the_short_forms() {
    let mesh = MeshHome::new();
    let (all, pages) = (mesh.ok(["help"]), mesh.home().join("pages"));
    mesh.ok(["manual", pages.to_str().unwrap()]);
    for tool in ["make", "cargo", "ninja", "cmake", "meson", "cc"] {
        assert!(all.contains(&format!("\n  {tool} ")), "{all}");
        assert!(mesh.ok(["help", tool]).contains(&format!("Usage: mesh {tool}")));
        let page = fs::read_to_string(pages.join(format!("mesh-{tool}.1"))).unwrap();
        assert!(page.contains("/usr/share/doc/mesh/docs"), "{page}");
    }
}

#[test]
fn values_have_their_everyday_forms() {
    let mesh = MeshHome::new();
    for (flag, typed, meant) in [
        ("--listen", "127.0.0.1:7000", "/ip4/127.0.0.1/tcp/7000"),
        ("--listen", "[::1]:7000", "/ip6/::1/tcp/7000"),
        ("--listen", "7000", "/ip4/0.0.0.0/tcp/7000"),
        ("--announce", "example.org:7000", "/dns/example.org/tcp/7000"),
    ] {
        assert!(mesh.ok(["config", "check", "--", "join", flag, typed]).contains(meant), "{typed}");
    }
    fs::write(mesh.home().join("config.toml"), "build.map-paths = 'true'").unwrap();
    assert!(mesh.run(["config", "check"]).stderr.contains("write true without quotes"));
}

#[test]
fn a_pause_says_when_it_ends() {
    let members = TestMesh::on_loopback(1);
    let said = members.home(0).run(["pause", "3d"]).stderr;
    assert!(said.starts_with("mesh: paused until ") && said.contains(" days, or "), "{said}");
}

#[test]
fn a_build_without_the_cache_runs_every_step() {
    let (project, mesh) = (Project::made([("a.c", "int a;")]), MeshHome::new());
    for (flag, run) in [("--quiet", 1), ("--quiet", 0), ("--no-cache", 1)] {
        let mut build = mesh.command(["build", flag, "--report", "r", "--", "cc", "-c", "a.c"]);
        finished(build.current_dir(project.directory()).output().unwrap()).ok();
        let report = fs::read(project.directory().join("r")).unwrap();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&report).unwrap()["executed"], run);
    }
}

#[test]
fn unknown_options_of_a_test_go_to_cargo() {
    let package = |name| format!("[package]\nname = '{name}'\nedition = '2021'\n");
    let project = Project::made([
        ("Cargo.toml", package("top") + "[workspace]\nmembers = ['inner']"),
        ("src/lib.rs", "#[test] fn of_top() {}".to_owned()),
        ("inner/Cargo.toml", package("inner")),
        ("inner/src/lib.rs", "#[test] fn of_inner() {}".to_owned()),
        ("list", "true".to_owned()),
    ]);
    let mesh = MeshHome::new();
    let test = |words: &str| {
        let mut command = mesh.command(["test"].into_iter().chain(words.split(' ')));
        finished(
            command
                .env_remove("CARGO_TARGET_DIR")
                .current_dir(project.directory())
                .output()
                .unwrap(),
        )
    };
    for (words, found) in [
        ("--workspace --list --lib .", [true, true]),
        ("-p inner -qj1 --list --lib", [false, true]),
    ] {
        let listed = test(words).ok();
        assert_eq!(["of_top", "of_inner"].map(|name| listed.contains(name)), found, "{listed}");
    }
    assert_eq!(test("lines list --junt x").code, Some(64));
}

#[test]
fn the_tests_of_a_makefile_get_their_command() {
    let (mesh, project) = (MeshHome::new(), tempfile::tempdir().unwrap());
    fs::write(project.path().join("Makefile"), "test:\n\ttrue\n").unwrap();
    for guess in ["test", "test make test", "test -- make test", "test Makefile"] {
        let refused =
            finished(mesh.command(guess.split(' ')).current_dir(&project).output().unwrap());
        assert!(refused.stderr.contains("`mesh make test`"), "{guess}: {refused:?}");
    }
}

#[test]
fn a_cache_that_stays_full_says_why() {
    let mesh = MeshHome::new();
    assert_eq!(mesh.run(["gc", "--clear"]).stderr, "");
    mesh.run_with(["put", "--pin", "-"], b"kept").ok();
    let cleared = mesh.run(["gc", "--clear"]);
    assert!(cleared.stderr.contains("counts the pinned ones"), "{cleared:?}");
}
