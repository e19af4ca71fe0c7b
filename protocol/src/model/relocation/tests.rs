use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::name::ValueName;
use crate::thunk::{Function, Input, Limits, Output, Platform};

fn relocation(root: &str) -> Relocation {
    Relocation::of(root.parse().unwrap()).unwrap()
}

/// A compile of `src/a.c` in a project at `root`.
pub(super) fn compile(root: &str, arguments: &str) -> Thunk {
    let path = |text: &str| text.parse::<AbsPath>().unwrap();
    let arguments = arguments.replace("ROOT", root);
    Thunk::try_from(ThunkSpec {
        function: Function {
            executable: path("/usr/bin/cc"),
            arguments: arguments.split(' ').map(str::to_owned).collect(),
            environment: BTreeMap::from([("CPATH".to_owned(), format!("/opt/x:{root}/include"))]),
            working_directory: path(root),
        },
        inputs: BTreeMap::from([
            (AbsPath::root(), Input::tree(ValueName::of(b"tools"))),
            (path(&format!("{root}/src/a.c")), Input::file(ValueName::of(b"source"))),
        ]),
        symlinks: BTreeMap::from([
            (path(&format!("{root}/a")), format!("{root}/src")),
            (path(&format!("{root}/b")), "src".to_owned()),
        ]),
        directories: BTreeSet::from([path(root)]),
        outputs: BTreeMap::from([(
            "out".parse().unwrap(),
            Output::required(path(&format!("{root}/src/a.o"))),
        )]),
        stdin: None,
        limits: Limits::for_platform(Platform::X86_64Linux),
    })
    .unwrap()
}

#[test]
fn copies_of_a_project_have_the_same_relocated_thunks() {
    let by_cmake = "cc -c src/a.c -o x.dirROOT/src/a.o";
    for arguments in
        ["cc -c src/a.c", by_cmake, "cc -IROOT/include -c ROOT/src/a.c -DX=ROOT -MTROOT/a.o"]
    {
        let thunk = |root: &str| relocation(root).thunk(&compile(root, arguments)).unwrap();
        let first = thunk("/home/alice/work");
        assert_eq!(first, thunk("/srv/a-rather-long/place"));
        assert_eq!(first, compile(COMMON_ROOT, arguments));
    }
}

#[test]
fn a_thunk_without_paths_in_the_project_stays_the_same() {
    assert_eq!(relocation("/elsewhere").thunk(&compile("/home/alice/work", "cc -c src/a.c")), None);
}

#[test]
fn only_whole_paths_are_replaced() {
    let relocation = relocation("/home/p");
    for (text, is_in) in [
        ("/home/p", true),
        ("/home/p/a.c", true),
        ("-I/home/p", true),
        ("-isystem/home/p/x", true),
        ("--sysroot=/home/p", true),
        ("-Wl,-T,/home/p/x.ld", true),
        ("-ffile-prefix-map=/home/p=.", true),
        ("a:/home/p:b", true),
        ("/home/p2", false),
        ("/home/p.old/a", false),
        ("/mnt/home/p/a.c", false),
        ("-I/mnt/home/p", false),
        ("home/p", false),
    ] {
        assert_eq!(relocation.is_in(text), is_in, "{text}");
    }
}

#[test]
fn unusual_roots_are_not_relocated() {
    for root in ["/", "/a b", "/a$b", "/a#b", "/a:b", "/é"] {
        assert_eq!(Relocation::of(root.parse().unwrap()), None, "{root}");
    }
}

#[test]
fn printed_text_is_restored() {
    let relocation = relocation("/home/p");
    let printed = format!("In file {COMMON_ROOT}/a.h:\n{COMMON_ROOT}/b.c:1: error\n");
    let restored = relocation.restore_text(printed.as_bytes()).unwrap();
    assert_eq!(
        String::from_utf8(restored).unwrap(),
        "In file /home/p/a.h:\n/home/p/b.c:1: error\n"
    );
    assert_eq!(relocation.restore_text(b"src/b.c:1: error /mesh-common-root-b7e"), None);
}

#[test]
fn an_unknown_layout_is_not_restored() {
    let (relocation, gcc) = (relocation("/home/p"), DEPENDENCIES.parse().unwrap());
    assert_eq!(relocation.restore_dependencies(&"out".parse().unwrap(), "a.o: a.c\n"), None);
    assert_eq!(relocation.restore_dependencies(&gcc, &format!("a.o:  {COMMON_ROOT}/a.c\n")), None);
    assert_eq!(relocation.restore_dependencies(&gcc, "a.o"), None);
    assert_eq!(relocation.restore_dependencies(&gcc, ""), None);
    assert_eq!(relocation.restore_dependencies(&gcc, "a.o: b.h \\\n"), None);
}

#[test]
fn dependency_files_are_restored() {
    let relocation = relocation("/home/p");
    let [by_gcc, by_clang] = ["d.2", "deps"].map(|tag| tag.parse().unwrap());
    let phony = format!("a.o b.o: {COMMON_ROOT}/a.c x\\ y.h\nx\\ y.h:\n");
    let restored = relocation.restore_dependencies(&by_gcc, &phony);
    assert_eq!(restored.as_deref(), Some("a.o b.o: /home/p/a.c x\\ y.h\nx\\ y.h:\n"));
    // GCC 12 and clang 14 break lines in different places.
    let gcc = format!(
        "a.o: {COMMON_ROOT}/src/a.c /usr/include/stdc-predef.h \\\n {COMMON_ROOT}/src/b.h\n"
    );
    let clang = format!(
        "a.o: {COMMON_ROOT}/src/a.c /usr/include/stdc-predef.h \\\n  {COMMON_ROOT}/src/b.h\n\nb.h:\n"
    );
    let restored = relocation.restore_dependencies(&by_gcc, &gcc).unwrap();
    let one_line = "a.o: /home/p/src/a.c /usr/include/stdc-predef.h /home/p/src/b.h\n";
    assert_eq!(restored, one_line);
    let restored = relocation.restore_dependencies(&by_clang, &clang).unwrap();
    assert_eq!(restored, format!("{one_line}\nb.h:\n"));
}

fn with_tools(root: &str, tools: &str) -> Relocation {
    let mut installations = Installations::default();
    installations.add(Installation::Tools, tools.parse().unwrap());
    installations.replace(ValueName::of(b"tools"), ValueName::of(b"moved tools"));
    relocation(root).with_installations(installations)
}

#[test]
fn an_installation_moves_even_if_it_contains_the_project() {
    let thunk = |root: &str, tools: &str| {
        let arguments = format!("cc -B{tools}/lib -I/mnt/sdk -IROOT/include -c src/a.c");
        with_tools(root, tools).thunk(&compile(root, &arguments)).unwrap()
    };
    let first = thunk("/home/alice/work", "/home/alice");
    assert_eq!(first, thunk("/srv/b/p", "/sdk"));
    assert_eq!(first.spec().inputs[&AbsPath::root()], Input::tree(ValueName::of(b"moved tools")));
}

#[test]
fn each_common_path_is_restored_to_its_own_directory() {
    let [tools, packages] = Installation::ALL.map(Installation::common_path);
    let relocation = with_tools("/home/p", "/opt/sdk");
    let text = format!("# 1 \"{tools}/a.h\"\n{COMMON_ROOT}/b.c {packages}/c.rs\n");
    assert_eq!(
        relocation.restore_dependencies(&PREPROCESSED.parse().unwrap(), &text).unwrap(),
        format!("# 1 \"/opt/sdk/a.h\"\n/home/p/b.c {packages}/c.rs\n")
    );
    let rule = format!("a.o: {COMMON_ROOT}/src/long-name.c \\\n {tools}/a.h\n");
    assert_eq!(
        relocation.restore_dependencies(&DEPENDENCIES.parse().unwrap(), &rule).unwrap(),
        "a.o: /home/p/src/long-name.c /opt/sdk/a.h\n"
    );
}
