//! Plans in a readable form, and thunks that have no plan.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Function, Input, Limits, Output, Platform, Thunk, ThunkSpec};
use mesh_protocol::tree::{Tree, TreeEntry};

use super::devices::DeviceEdits;
use super::resolve::PathResolver;
use super::{COPY_ROOT_ENTRIES, COPY_TREE_ENTRIES, Entry, ExecPlan, MountKind, PlanError, Trees};

fn plan_of(thunk: &Thunk, trees: &dyn Trees) -> Result<ExecPlan, PlanError> {
    ExecPlan::new(thunk, trees, &DeviceEdits::default(), false)
}

#[derive(Default)]
struct World {
    trees: BTreeMap<ValueName, Arc<Tree>>,
    names: BTreeMap<ValueName, &'static str>,
    reused: BTreeSet<ValueName>,
}

impl Trees for World {
    fn tree(&self, name: ValueName) -> Result<Arc<Tree>, Box<dyn std::error::Error + Send + Sync>> {
        self.trees.get(&name).cloned().ok_or_else(|| "no such tree".into())
    }

    fn is_reused(&self, name: ValueName) -> bool {
        self.reused.contains(&name)
    }

    fn record_copy(&self, _: ValueName, _: usize) {}
}

impl World {
    fn file(&mut self, name: &'static str, length: usize) -> ValueName {
        let value = ValueName::of(&name.bytes().cycle().take(length).collect::<Vec<_>>());
        self.names.insert(value, name);
        value
    }

    fn add_tree(&mut self, name: &'static str, entries: &[(&str, TreeEntry)]) -> ValueName {
        let entries = entries.iter().map(|(name, entry)| ((*name).to_owned(), entry.clone()));
        let tree = Tree::new(entries.collect()).unwrap();
        let value = ValueName::of(&tree.encode().unwrap());
        self.trees.insert(value, Arc::new(tree));
        self.names.insert(value, name);
        value
    }

    fn show(&self, spec: ThunkSpec) -> String {
        let plan = plan_of(&Thunk::try_from(spec).unwrap(), self).unwrap();
        let mut text = String::new();
        for layer in &plan.layers {
            let writable = if layer.writable { " writable" } else { "" };
            write!(text, "layer {}{writable}", layer.at).unwrap();
            for lower in &layer.lower {
                write!(text, " over {}/{}", self.names[&lower.tree], lower.below).unwrap();
            }
            text.push('\n');
            for (path, entry) in &layer.entries {
                writeln!(text, "  {path}: {}", self.entry(entry)).unwrap();
            }
        }
        for mount in &plan.mounts {
            writeln!(text, "mount {}: {}", mount.at, self.mount(&mount.what)).unwrap();
        }
        text
    }

    fn entry(&self, entry: &Entry) -> String {
        match entry {
            Entry::File { value, executable, writable } => {
                let flag = |set, text| if set { text } else { "" };
                let name = self.names[&ValueName(*value)];
                format!("{name}{}{}", flag(*executable, " x"), flag(*writable, " w"))
            }
            other => format!("{other:?}"),
        }
    }

    fn mount(&self, what: &MountKind) -> String {
        match what {
            MountKind::Tree(name) => format!("tree {}", self.names[name]),
            MountKind::File { value, .. } => format!("file {}", self.names[&ValueName(*value)]),
            other => format!("{other:?}"),
        }
    }
}

fn path(text: &str) -> AbsPath {
    text.parse().unwrap()
}

fn tag(text: &str) -> Tag {
    text.parse().unwrap()
}

fn spec(inputs: &[(&str, Input)], output: &str) -> ThunkSpec {
    ThunkSpec {
        function: Function {
            executable: path("/bin/tool"),
            arguments: vec!["tool".to_owned()],
            environment: BTreeMap::new(),
            working_directory: path("/home/src"),
        },
        inputs: inputs.iter().map(|(at, input)| (path(at), input.clone())).collect(),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([(tag("out"), Output::required(path(output)))]),
        stdin: None,
        limits: Limits::for_platform(Platform::X86_64Linux),
    }
}

fn file(name: ValueName) -> TreeEntry {
    TreeEntry::File { name, executable: false }
}

/// A compile with its toolchain as a tree at `/`, headers behind one of the tree's links, and a source.
#[test]
fn headers_over_a_toolchain() {
    let mut world = World::default();
    let (cc1, header) = (world.file("cc1", 1_100_000), world.file("header", 100));
    let source = world.file("source", 70_000);
    let library = world.add_tree("library", &[("cc1", file(cc1)), ("same.h", file(header))]);
    let user = world.add_tree("user", &[("lib", TreeEntry::Directory(library))]);
    let root = world.add_tree(
        "toolchain",
        &[("usr", TreeEntry::Directory(user)), ("lib", TreeEntry::Symlink("usr/lib".to_owned()))],
    );
    let inputs = [
        ("/", Input::tree(root)),
        ("/lib/own.h", Input::file(header)),
        ("/usr/lib/same.h", Input::file(header)),
        ("/home/src/a.c", Input::file(source)),
    ];
    insta::assert_snapshot!(world.show(spec(&inputs, "/home/build/a.o")));
}

/// A mounted file cannot be removed, and the tree must not add to the directories of the sandbox.
#[test]
fn only_a_small_root_that_the_job_cannot_change_needs_no_overlay() {
    let mut world = World::default();
    let (large, small) = (world.file("large", 1_100_000), world.file("small", 10));
    let few = world.add_tree("few", &[("large", file(large))]);
    let names = Vec::from_iter((0..COPY_ROOT_ENTRIES).map(|number| number.to_string()));
    let many = world.add_tree("many", &Vec::from_iter(names.iter().map(|it| (&**it, file(small)))));
    for (directory, content, output, has_overlay) in [
        ("opt", few, "/home/out", false),
        ("opt", many, "/home/out", true),
        ("opt", few, "/opt/out", true),
        ("opt", few, "/out", true),
        ("tmp", few, "/home/out", true),
        ("proc", few, "/home/out", true),
        ("dev", few, "/home/out", true),
    ] {
        let root = world.add_tree("root", &[(directory, TreeEntry::Directory(content))]);
        let shown = world.show(spec(&[("/", Input::tree(root))], output));
        assert_eq!(shown.contains("Overlay"), has_overlay, "{shown}");
    }
}

/// Both mounts would have one inode, which archives record as a hard link.
#[test]
fn a_large_file_of_a_small_root_is_mounted_only_once() {
    let mut world = World::default();
    let large = world.file("large", 1_100_000);
    let root = world.add_tree("root", &[("a", file(large)), ("b", file(large))]);
    let shown = world.show(spec(&[("/", Input::tree(root))], "/home/out"));
    assert!(shown.contains("mount /a: file large") && shown.contains("  b: large"), "{shown}");
}

#[test]
fn an_input_hides_a_file_of_a_copied_tree_that_is_in_its_path() {
    let mut world = World::default();
    let small = world.file("small", 10);
    let tree = world.add_tree("tree", &[("a", file(small))]);
    for (at, inside) in [("/", "/a/b"), ("/t", "/t/a/b")] {
        let inputs = [(at, Input::tree(tree)), (inside, Input::file(small))];
        let shown = world.show(spec(&inputs, "/home/out"));
        assert!(shown.contains("a/b: small") && !shown.contains("a: small"), "{shown}");
    }
}

/// The jobs of a build have the same headers. A directory in which the job writes is still copied.
#[test]
fn a_small_tree_of_an_earlier_job_is_mounted() {
    let mut world = World::default();
    let (one, other) = (world.file("one.h", 100), world.file("other.h", 200));
    let headers = world.add_tree("headers", &[("one.h", file(one))]);
    let sources = world.add_tree("sources", &[("other.h", file(other))]);
    world.reused.extend([headers, sources]);
    let inputs = [
        ("/usr/include", Input::tree(headers)),
        ("/usr/include-too", Input::tree(headers)),
        ("/home/src", Input::tree(sources)),
    ];
    insta::assert_snapshot!(world.show(spec(&inputs, "/home/src/a.o")));
}

/// Returns the directories that are mounted for a tree at `/usr/include`, whose directories `a` and `b` are reused.
fn mounted_parts(b_from: usize, change: impl FnOnce(&mut World, &mut ThunkSpec)) -> Vec<String> {
    let mut world = World::default();
    let [a, b, few] = [0..20, b_from..b_from + 20, 90..92].map(|numbers| {
        let files = Vec::from_iter(numbers.map(|n| (format!("{n}.h"), file(world.file("h", n)))));
        let files = Vec::from_iter(files.iter().map(|(name, it)| (name.as_str(), it.clone())));
        world.add_tree("part", &files)
    });
    world.reused.extend([a, b, few]);
    let parts = [("a", a), ("b", b), ("few", few)].map(|(at, it)| (at, TreeEntry::Directory(it)));
    let headers = world.add_tree("headers", &parts);
    let mut spec = spec(&[("/usr/include", Input::tree(headers))], "/home/src/a.o");
    spec.limits.only_outputs = true;
    change(&mut world, &mut spec);
    let shown = world.show(spec);
    let mounted = shown.lines().filter_map(|line| line.strip_suffix(": tree part"));
    mounted.map(|line| line.replace("mount /usr/include/", "")).collect()
}

#[test]
fn reused_directories_of_a_copied_tree_are_mounted_unless_that_hides_something() {
    assert_eq!(mounted_parts(20, |_, _| ()), ["a", "b"]);
    assert_eq!(mounted_parts(19, |_, _| ()), ["a"], "they have a file in common");
    assert!(mounted_parts(20, |world, _| world.reused.clear()).is_empty());
    assert!(mounted_parts(20, |_, spec| spec.limits.only_outputs = false).is_empty());
    let working =
        mounted_parts(20, |_, spec| spec.function.working_directory = path("/usr/include/a"));
    assert_eq!(working, ["b"]);
    let single = mounted_parts(20, |world, spec| {
        spec.inputs.insert(path("/usr/include/a/more.h"), Input::file(world.file("more", 1)));
    });
    assert_eq!(single, ["b"]);
    for (at, below) in [("/usr/include/a", &[][..]), ("/usr", &["a", "include"])] {
        let other_tree = mounted_parts(20, |world, spec| {
            let more = file(world.file("more", 1));
            let mut tree = world.add_tree("other", &[("more.h", more)]);
            for name in below {
                tree = world.add_tree("other", &[(name, TreeEntry::Directory(tree))]);
            }
            spec.inputs.insert(path(at), Input::tree(tree));
        });
        assert_eq!(other_tree, ["b"], "{at}");
    }
}

/// A file that is mounted by itself and in a directory would have one inode at both paths.
#[test]
fn the_libraries_of_a_reused_compiler_need_one_mount() {
    let mut world = World::default();
    let library = |n: usize| (format!("{n}.so"), file(world.file("library", 100_000 + n)));
    let files = Vec::from_iter((0..20).map(library));
    let files = Vec::from_iter(files.iter().map(|(name, it)| (name.as_str(), it.clone())));
    let libraries = world.add_tree("libraries", &files);
    world.reused.insert(libraries);
    let other = file(world.file("other", 100_000));
    // Entries are planned in the order of their names.
    for (name, entry, is_whole, mounted_files) in
        [("bin", &other, true, 1), ("bin", &files[0].1, false, 20), ("opt", &files[0].1, true, 0)]
    {
        let entries = [(name, entry.clone()), ("lib", TreeEntry::Directory(libraries))];
        let mut spec = spec(&[("/", Input::tree(world.add_tree("root", &entries)))], "/home/out");
        spec.limits.only_outputs = true;
        let shown = world.show(spec);
        assert_eq!(shown.contains("mount /lib: tree libraries"), is_whole, "{shown}");
        assert_eq!(shown.matches(": file ").count(), mounted_files, "{shown}");
    }
}

#[test]
fn trees_in_trees() {
    let mut world = World::default();
    let (large, small) = (world.file("large", 1_100_000), world.file("small", 10));
    let inner = world.add_tree("inner", &[("large", file(large)), ("a", file(small))]);
    let directory = world.add_tree("directory", &[("b", file(small))]);
    let outer =
        world.add_tree("outer", &[("large", file(large)), ("d", TreeEntry::Directory(directory))]);
    let little = world.add_tree("little", &[("a", file(small))]);
    let inputs = [
        ("/alone", Input::tree(outer)),
        ("/t", Input::tree(outer)),
        ("/t/d", Input::tree(inner)),
        ("/t/little", Input::tree(little)),
    ];
    insta::assert_snapshot!(world.show(spec(&inputs, "/home/out")));
}

#[test]
fn changed_in_place() {
    let mut world = World::default();
    let (large, small) = (world.file("large", 1_100_000), world.file("small", 10));
    let tree = world.add_tree("tree", &[("large", file(large)), ("small", file(small))]);
    let inputs = [("/home/prog", Input::executable(large)), ("/home/t", Input::tree(tree))];
    let mut spec = spec(&inputs, "/home/prog");
    spec.outputs.insert(tag("tree"), Output::required(path("/home/t")));
    insta::assert_snapshot!(world.show(spec));
}

#[test]
fn links_do_not_lead_above_the_root() {
    let mut world = World::default();
    let (large, small) = (world.file("large", 1_100_000), world.file("small", 10));
    let up = TreeEntry::Symlink("../../../../etc".to_owned());
    let tree = world.add_tree("tree", &[("large", file(large)), ("up", up)]);
    let inputs = [("/t", Input::tree(tree)), ("/t/up/passwd", Input::file(small))];
    insta::assert_snapshot!(world.show(spec(&inputs, "/home/out")));
}

#[test]
fn invalid_inputs_are_refused() {
    let mut world = World::default();
    let (small, other) = (world.file("small", 10), world.file("other", 11));
    let endless = TreeEntry::Symlink("loop".to_owned());
    let tree =
        world.add_tree("tree", &[("loop", endless), ("l", TreeEntry::Symlink("d".to_owned()))]);
    let plan = |inputs: &[(&str, Input)]| {
        plan_of(&Thunk::try_from(spec(inputs, "/home/out")).unwrap(), &world).unwrap_err()
    };
    let tree = ("/t", Input::tree(tree));
    let endless = plan(&[tree.clone(), ("/t/loop/x", Input::file(small))]);
    assert!(matches!(endless, PlanError::Links(_)), "{endless}");
    let twice = [("/t/d/x", Input::file(small)), ("/t/l/x", Input::file(other))];
    let twice = plan(&[&[tree], &twice[..]].concat());
    assert!(matches!(twice, PlanError::Conflict(_)), "{twice}");
    let missing = plan(&[("/t", Input::tree(small))]);
    assert!(matches!(missing, PlanError::Tree { .. }), "{missing}");
    for reserved in ["/proc/x", "/dev/null", "/sys/x"] {
        let refused = plan(&[(reserved, Input::file(small))]);
        assert!(matches!(refused, PlanError::Reserved(_)), "{refused}");
    }
}

#[test]
fn two_large_files_at_one_path_are_refused() {
    let mut world = World::default();
    let (one, other) = (world.file("one", 1_100_000), world.file("other", 900_001));
    let tree = world.add_tree("tree", &[("l", TreeEntry::Symlink("d".to_owned()))]);
    let inputs =
        [("/t", Input::tree(tree)), ("/t/d/x", Input::file(one)), ("/t/l/x", Input::file(other))];
    let thunk = Thunk::try_from(spec(&inputs, "/home/out")).unwrap();
    let conflict = plan_of(&thunk, &world).unwrap_err();
    assert!(matches!(conflict, PlanError::Conflict(_)), "{conflict}");
}

/// Copying is cheaper than mounting for one small tree, but not for a thousand.
#[test]
fn the_total_of_copied_trees_is_bounded() {
    let mut world = World::default();
    let small = world.file("small", 10);
    let names: Vec<String> = (0..COPY_TREE_ENTRIES - 1).map(|n| n.to_string()).collect();
    let entries: Vec<_> = names.iter().map(|name| (name.as_str(), file(small))).collect();
    let tree = world.add_tree("tree", &entries);
    let mut spec = spec(&[], "/home/out");
    let places = 2 * limits::THUNK_ENTRIES / COPY_TREE_ENTRIES;
    for number in 0..places {
        spec.inputs.insert(path(&format!("/t/{number}")), Input::tree(tree));
    }
    let plan = plan_of(&Thunk::try_from(spec).unwrap(), &world).unwrap();
    let copied = plan.layers[0].entries.len();
    assert!(
        (limits::THUNK_ENTRIES / 2..=limits::THUNK_ENTRIES + places).contains(&copied),
        "{copied}"
    );
    let is_tree = |mount: &&super::Mount| matches!(mount.what, MountKind::Tree(_));
    assert!(plan.mounts.iter().filter(is_tree).count() >= places / 3);
}

#[test]
fn a_path_that_needs_too_many_look_ups_is_refused() {
    let mut world = World::default();
    let tree = world.add_tree("tree", &[]);
    let spec = spec(&[("/t", Input::tree(tree))], "/home/out");
    let resolver = PathResolver::new(&spec, &world).unwrap();
    resolver.lookups_left.set(100);
    let deep = path(&"/d".repeat(1_000));
    let error = resolver.directory(&deep).unwrap_err();
    assert!(matches!(&error, PlanError::Depth(_)), "{error}");
}
