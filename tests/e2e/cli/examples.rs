//! Runs the examples of the documentation unchanged in the directory of a project.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use mesh_tests::readme::tested_blocks;
use mesh_tests::{MeshHome, Project, binary};

/// Stops the nodes that a failed example left running.
pub(super) const CLEANUP: &str =
    r#"trap '[ $? = 0 ] || { mesh stop; MESH_HOME=$PWD/attic mesh stop; }' EXIT"#;

#[test]
fn the_examples_of_the_readme_work() {
    run_examples("README.md");
}

#[test]
fn the_examples_for_builds_work() {
    run_examples("docs/build.md");
}

#[test]
fn the_examples_for_commands_and_tests_work() {
    run_examples("docs/commands.md");
}

#[test]
fn the_examples_for_a_team_work() {
    run_examples("docs/team.md");
}

#[test]
fn the_examples_for_ephemeral_workers_work() {
    run_examples("docs/workers.md");
}

#[test]
fn the_examples_for_settings_and_the_store_work() {
    for page in ["docs/lending.md", "docs/trust.md", "docs/troubleshooting.md"] {
        run_examples(page);
    }
}

fn run_examples(page: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let blocks = tested_blocks(&fs::read_to_string(root.join(page)).unwrap());
    assert!(!blocks.is_empty(), "no example of {page} is marked as tested");
    let (project, mesh) = (Project::own("slow"), MeshHome::new());
    // The examples name scenarios by their paths from the root of the repository.
    symlink(root.join("simulations"), project.directory().join("simulations")).unwrap();
    let own = binary();
    let path = std::env::join_paths(
        std::iter::once(own.parent().unwrap().to_owned())
            .chain(std::env::split_paths(&std::env::var_os("PATH").unwrap())),
    );
    let path = path.unwrap();
    for block in blocks {
        let mut command = project.command("sh");
        command
            .args(["-euxc", &format!("{CLEANUP}\n{block}")])
            .env("MESH_HOME", mesh.home())
            .env("PATH", &path);
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}:\n{block}\n{said}", output.status);
    }
}
