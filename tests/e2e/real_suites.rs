//! `mesh test` with the suites of real projects: each verdict equals that of the project's own runner.

use std::collections::BTreeSet;

use mesh_tests::{MeshHome, Project, TestMesh, finished};

use crate::suites::{Tested, in_environment, test};

/// Tests of libvpx that need no data and little time.
const LIBVPX_SLICE: &str =
    "AVX2/*:SSE*/*:SSSE3/*:MMX/*:C/*:-*ConvolveTest*:*TestVector*:*Large*:*ScaleTest*:*Y4m*";

/// All its tests that end without test vectors, for `MESH_LIBVPX=all`. A third of them fail for lack of other data.
const LIBVPX_ALL: &str = "-*TestVectorTest*:*ExternalFrameBuffer*:*Large*";

/// Checks that the tests pass which a line of shell prints, and that none of them runs again.
fn compare(project: &Project, mesh: &MeshHome, plain: &str, arguments: &str) -> Tested {
    let plain = finished(in_environment(project, "sh").args(["-c", plain]).output().unwrap());
    let passed = BTreeSet::from_iter(plain.stdout.lines());
    assert!(passed.len() > 80, "{plain:?}");
    let first = test(project, mesh, arguments);
    let found = BTreeSet::from_iter(first.names("verdict", "passed"));
    assert_eq!(Vec::from_iter(found.symmetric_difference(&passed)), [&""; 0]);
    let again = test(project, mesh, arguments);
    assert_eq!(
        Vec::from_iter(again.ran().into_iter().filter(|name| !is_doctest(name))),
        first.failed()
    );
    first
}

fn is_doctest(name: &str) -> bool {
    name.contains(" (line ")
}

#[test]
fn libvpx() {
    let Some(project) = Project::source("libvpx") else { return };
    // The encoder of VP9 and its tests take three quarters of the build.
    let (options, filter) = match std::env::var("MESH_LIBVPX").is_ok_and(|which| which == "all") {
        true => ("", LIBVPX_ALL),
        false => (
            "--disable-vp9 --disable-webm-io --disable-libyuv --disable-optimizations",
            LIBVPX_SLICE,
        ),
    };
    project.edit(&format!(
        "./configure --enable-unit-tests --disable-examples --disable-tools --disable-docs --disable-dependency-tracking {options} && make -j2"
    ));
    let plain =
        format!("./test_libvpx '--gtest_filter={filter}' | awk '$2 == \"OK\" {{ print $4 }}'");
    compare(&project, &MeshHome::new(), &plain, &format!("test_libvpx -- --gtest_filter={filter}"));
}

#[test]
fn a_crate_on_five_members() {
    let Some(project) = Project::source("strsim") else { return };
    project.edit("echo '[workspace]' >> Cargo.toml");
    let members = TestMesh::on_loopback(5);
    let plain = r"cargo test --offline | sed -n 's/^test \(.*\) \.\.\. ok$/\1/p'";
    let tested = compare(&project, members.home(0), plain, "--remote-only");
    let here = tested.names("worker", None::<&str>);
    assert!(!here.is_empty() && here.iter().all(|name| is_doctest(name)), "{here:?}");
    project.edit("echo '#[test] fn added() {}' >> tests/lib.rs");
    let again = test(&project, members.home(0), "--local");
    assert!(
        again.ran().contains(&"added")
            && !again.ran().iter().any(|name| name.starts_with("tests::"))
    );
}

#[test]
fn a_python_package() {
    let (Some(project), mesh) = (Project::source("more-itertools"), MeshHome::new()) else {
        return;
    };
    let plain = "python3 -m pytest -q -rp tests | awk '$1 == \"PASSED\" { print $2 }'";
    compare(&project, &mesh, plain, "pytest tests");
    project.edit("echo '# more' >> tests/test_recipes.py");
    let again = test(&project, &mesh, "pytest tests");
    let files =
        BTreeSet::from_iter(again.ran().into_iter().filter_map(|name| name.split("::").next()));
    assert_eq!(files, ["tests/test_recipes.py"].into());
}
