//! `mesh test` with the suites of real projects: each verdict equals that of the project's own runner.

use std::collections::BTreeSet;

use mesh_tests::{MeshHome, Project, TestMesh, finished};

use crate::suites::basics::{Tested, in_environment, test};
use crate::suites::runner_compatibility::like_ctest;

/// Tests of libvpx that need no data and little time.
const LIBVPX_SLICE: &str =
    "AVX2/*:SSE*/*:SSSE3/*:MMX/*:C/*:-*ConvolveTest*:*TestVector*:*Large*:*ScaleTest*:*Y4m*";

/// All its tests that end without test vectors, for `MESH_LIBVPX=all`. A third of them fail for lack of other data.
const LIBVPX_ALL: &str = "-*TestVectorTest*:*ExternalFrameBuffer*:*Large*";

/// Checks that the tests pass which a line of shell prints.
fn same_passes(project: &Project, mesh: &MeshHome, plain: &str, arguments: &str) -> Tested {
    let plain = finished(in_environment(project, "sh").args(["-c", plain]).output().unwrap());
    let passed = BTreeSet::from_iter(plain.stdout.lines());
    assert!(passed.len() > 80, "{plain:?}");
    let first = test(project, mesh, arguments);
    let found = BTreeSet::from_iter(first.names("verdict", "passed"));
    assert_eq!(Vec::from_iter(found.symmetric_difference(&passed)), [&""; 0]);
    first
}

/// Checks the same, and that none of them runs again.
fn compare(project: &Project, mesh: &MeshHome, plain: &str, arguments: &str) -> Tested {
    let first = same_passes(project, mesh, plain, arguments);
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
    assert_eq!(tested.names("worker", None::<&str>), [""; 0]);
    project.edit("echo '#[test] fn added() {}' >> tests/lib.rs");
    let again = test(&project, members.home(0), "--local");
    assert!(
        again.ran().contains(&"added")
            && !again.ran().iter().any(|name| name.starts_with("tests::"))
    );
    project.edit("sed -i 's/count += 1/count += 2/' src/lib.rs");
    let plain = plain.replace("--offline", "--offline --no-fail-fast");
    assert!(!same_passes(&project, members.home(0), &plain, "--local").failed().is_empty());
}

#[test]
fn a_python_package() {
    let (Some(project), mesh) = (Project::source("more-itertools"), MeshHome::new()) else {
        return;
    };
    let plain = "python3 -m pytest -q -rp tests | awk '$1 == \"PASSED\" { print $2 }'";
    compare(&project, &mesh, plain, "pytest tests");
    project.edit("echo '        str()' >> tests/test_recipes.py");
    let again = test(&project, &mesh, "pytest tests");
    let files =
        BTreeSet::from_iter(again.ran().into_iter().filter_map(|name| name.split("::").next()));
    assert_eq!(files, ["tests/test_recipes.py"].into());
}

/// Checks a package with pytest, also after edits without an effect, and after one that is a bug. Only the files
/// in `listing` look at all names in a directory.
fn with_a_bug(package: &str, arguments: &str, listing: &[&str], bug: &str) {
    let (Some(project), mesh) = (Project::source(package), MeshHome::new()) else { return };
    let plain = format!("pytest -q -rp {arguments} | sed -n 's/^PASSED //p'");
    let arguments = format!("pytest -- {arguments}");
    let first = same_passes(&project, &mesh, &plain, &arguments);
    let always = test(&project, &mesh, &arguments);
    assert!(always.ran().len() < first.ran().len() / 2);
    project.edit("find . -name '*.py' -exec touch {} + ; find . -type d ! -name __pycache__ -exec sh -c ': > $0/NOTES.txt' {} ';'");
    let lists =
        first.ran().into_iter().filter(|name| listing.iter().any(|it| name.starts_with(it)));
    let expected = BTreeSet::from_iter(always.ran().into_iter().chain(lists));
    assert_eq!(BTreeSet::from_iter(test(&project, &mesh, &arguments).ran()), expected);
    project.edit(bug);
    assert!(same_passes(&project, &mesh, &plain, &arguments).failed().len() > first.failed().len());
}

#[test]
fn click() {
    with_a_bug(
        "click",
        "-o pythonpath=src",
        &["tests/test_utils/test__expand_args.py"],
        "sed -i 's/\"Usage:\"/\"Use:\"/' src/click/formatting.py",
    );
}

#[test]
fn toolz() {
    with_a_bug(
        "toolz",
        "--doctest-modules",
        &[],
        "sed -i 's/d\\[item\\] += 1/d[item] += 2/' toolz/itertoolz.py",
    );
}

#[test]
fn a_project_of_cmake() {
    let (Some(project), mesh) = (Project::source("libzstd"), MeshHome::new()) else { return };
    project.edit(
        "mv build builds; cmake -S builds/cmake -B build -DCMAKE_BUILD_TYPE=None -DZSTD_BUILD_TESTS=ON \
         -DZSTD_BUILD_SHARED=OFF -DZSTD_LEGACY_SUPPORT=OFF -DZSTD_FULLBENCH_FLAGS='-i0;-B1000' \
         -DZSTD_FUZZER_FLAGS='-s1;-t1;-i3' -DZSTD_ZSTREAM_FLAGS='-s1;-t1;-i3' && \
         make -C build -j2 fullbench fuzzer zstreamtest",
    );
    assert_eq!(like_ctest(&project, &mesh, "", "-E play").0.code, Some(0));
    project.edit("sed -i 's/return ZSTD_decompress_usingDDict(dctx, dst, dstCapacity, src, srcSize, ZSTD_getDDict(dctx));/return 0;/' lib/decompress/zstd_decompress.c && make -C build -j2 fullbench fuzzer zstreamtest");
    assert_eq!(like_ctest(&project, &mesh, "", "-E play").0.code, Some(8));
}
