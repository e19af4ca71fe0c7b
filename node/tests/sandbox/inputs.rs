//! Inputs have the paths and the content that the thunk names, and a job cannot change them.

use mesh_protocol::thunk::{Input, InputMode, Output};
use mesh_protocol::tree::TreeEntry;

use super::Case;
use super::world::{World, path, tag, value};
use mesh_sandbox::{EngineError, Exit};

pub(crate) const CASES: &[Case] = &[
    ("inputs::files_small_and_large", files_small_and_large),
    ("inputs::all_have_the_same_time_and_owner", one_time_and_owner),
    ("inputs::a_large_file_at_two_paths_is_two_files", large_twice),
    ("inputs::a_tree_is_the_same_for_every_job_that_has_it", reused_tree),
    ("inputs::a_tree_in_a_writable_directory_is_the_same_for_later_jobs", reused_writable_tree),
    ("inputs::a_directory_is_the_same_in_every_tree_that_has_it", reused_part),
    ("inputs::cannot_be_changed", cannot_be_changed),
    ("inputs::trees_are_copied_mounted_and_overlaid", trees),
    ("inputs::links_in_trees_stay_inside", links_in_trees_stay_inside),
    ("inputs::programs_from_a_tree", programs_from_a_tree),
    ("inputs::an_output_may_be_changed_in_place", changed_in_place),
    ("inputs::a_tree_may_be_changed_in_place", tree_changed_in_place),
    ("inputs::standard_input", standard_input),
    ("inputs::a_missing_blob_is_a_failure_of_the_machine", missing_blob),
    ("inputs::paths_that_belong_to_the_sandbox_are_refused", reserved),
    ("inputs::only_directories_of_outputs_are_writable", read_only),
];

fn large(world: &World, seed: u8) -> mesh_protocol::name::ValueName {
    world.put(vec![seed; 1_100_000])
}

fn files_small_and_large() {
    let world = World::new();
    let mut spec = world.script("cat /data/small; cksum < /data/large; cat /l/small", &["cat"]);
    world.add_program(&mut spec, "/usr/bin/cksum");
    spec.function.environment.insert("PATH".to_owned(), "/bin:/usr/bin".to_owned());
    spec.inputs.insert(path("/data/small"), Input::file(world.put("small\n")));
    spec.inputs.insert(path("/data/large"), Input::file(large(&world, b'x')));
    spec.symlinks.insert(path("/l"), "data".to_owned());
    let text = world.stdout_of(spec);
    assert!(text.starts_with("small\n") && text.contains(" 1100000\n"), "{text}");
    assert!(text.ends_with("small\n"), "{text}");
}

fn one_time_and_owner() {
    let world = World::new();
    let file = |name, executable| TreeEntry::File { name, executable };
    let (small, big) = (world.put("small"), large(&world, b'x'));
    let entries = [
        ("big", file(big, false)),
        ("link", TreeEntry::Symlink("big".to_owned())),
        ("small", file(small, false)),
        ("sub", TreeEntry::Directory(world.tree(&[("tool", file(big, true))]))),
    ];
    let mounted = world.tree(&entries);
    let copied =
        world.tree(&[("link", TreeEntry::Symlink("a".to_owned())), ("a", file(small, true))]);
    // A tree with another input inside is an overlay. With a tree at the root, everything is.
    for root in [None, Some(world.tree(&[("root", file(big, false))]))] {
        let script = "cd /in && find . -printf '%p %T@ %U:%G %m\\n' && find /out /out/changed /tmp / /dev /dev/fd /dev/shm -maxdepth 0 -printf '%p %T@ %U:%G %m\\n'";
        let mut spec = world.script(script, &[]);
        world.add_program(&mut spec, "/usr/bin/find");
        spec.function.environment.insert("PATH".to_owned(), "/usr/bin".to_owned());
        spec.inputs.insert(path("/in/small"), Input::file(small));
        spec.inputs.insert(path("/in/big"), Input::file(large(&world, b'y')));
        spec.inputs.insert(path("/in/tool"), Input::executable(large(&world, b'z')));
        spec.inputs.insert(path("/in/mounted"), Input::tree(mounted));
        spec.inputs.insert(path("/in/copied"), Input::tree(copied));
        spec.inputs.insert(path("/in/overlay"), Input::tree(mounted));
        spec.inputs.insert(path("/in/overlay/more"), Input::file(small));
        spec.inputs.extend(root.map(|root| (path("/"), Input::tree(root))));
        spec.symlinks.insert(path("/in/link"), "small".to_owned());
        spec.directories.insert(path("/in/empty"));
        spec.inputs.insert(path("/out/changed"), Input::file(small));
        spec.outputs.insert(tag("changed"), Output::optional(path("/out/changed")));
        let text = world.stdout_of(spec);
        assert_eq!(text.lines().count(), 29, "{text}");
        for line in text.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(words[1], format!("{}.0000000000", mesh_store::OBJECT_MTIME_S), "{text}");
            assert_eq!(words[2], "1000:1000", "{text}");
        }
        for line in [
            "./big 444",
            "./tool 555",
            "./mounted/big 444",
            "./mounted/sub/tool 555",
            "./mounted/sub 755",
            "./copied/a 555",
            "./overlay/more 444",
            "/out/changed 644",
        ] {
            let (name, mode) = line.split_once(' ').unwrap();
            let has =
                |l: &str| l.starts_with(&format!("{name} ")) && l.ends_with(&format!(" {mode}"));
            assert!(text.lines().any(has), "{line}: {text}");
        }
    }
}

fn large_twice() {
    let world = World::new();
    let big = large(&world, b'x');
    // A materialised tree gives the file a second name in the store.
    let tree = world.tree(&[("big", TreeEntry::File { name: big, executable: false })]);
    world.store.trees().tree_directory(tree).unwrap();
    let mut spec =
        world.script("[ /in/a -ef /in/b ] && echo the same; cat /in/a /in/b | cksum", &["cat"]);
    world.add_program(&mut spec, "/usr/bin/cksum");
    spec.function.environment.insert("PATH".to_owned(), "/bin:/usr/bin".to_owned());
    spec.inputs.insert(path("/in/a"), Input::file(big));
    spec.inputs.insert(path("/in/b"), Input::file(big));
    let text = world.stdout_of(spec);
    assert!(!text.contains("the same") && text.contains(" 2200000\n"), "{text}");
}

/// The first jobs get copies, and later ones a mount.
fn reused_tree() {
    let world = World::new();
    let file = |text| TreeEntry::File { name: world.put(text), executable: false };
    let tree = world.tree(&[("a", file("same ")), ("b", file("same ")), ("c", file(""))]);
    let script = "[ /in/a -ef /in/b ] && echo linked; cat /in/*; [ -w /in/c ] || echo read-only";
    for job in 0..5 {
        let mut spec = world.script(script, &["cat"]);
        spec.inputs.insert(path("/in"), Input::tree(tree));
        assert_eq!(world.stdout_of(spec), "same same read-only\n", "job {job}");
    }
}

fn reused_writable_tree() {
    let world = World::new();
    let tree = world.tree(&[("a", TreeEntry::File { name: world.put("old"), executable: false })]);
    for job in 0..5 {
        let mut spec =
            world.script("echo /tmp/in/*; mv /tmp/in/a /tmp/in/b; echo /tmp/in/*", &["mv"]);
        spec.inputs.insert(path("/tmp/in"), Input::tree(tree));
        assert_eq!(world.stdout_of(spec), "/tmp/in/a\n/tmp/in/b\n", "job {job}");
    }
}

/// Each job has a tree of its own, but all have one of its directories.
fn reused_part() {
    let world = World::new();
    let file = |text: &str| TreeEntry::File { name: world.put(text), executable: false };
    let letters = Vec::from_iter(('a'..='z').map(String::from));
    let part = world.tree(&Vec::from_iter(letters.iter().map(|it| (it.as_str(), file(it)))));
    let script = "[ /in/one/a -ef /in/two/a ] && echo linked; cat /in/one/* /in/two/z /in/one/../job; \
                  (echo x > /in/one/new) 2> /dev/null && echo written; true";
    for job in 0..5 {
        let part = TreeEntry::Directory(part);
        let tree =
            world.tree(&[("job", file(&job.to_string())), ("one", part.clone()), ("two", part)]);
        let mut spec = world.script(script, &["cat"]);
        spec.inputs.insert(path("/in"), Input::tree(tree));
        spec.limits.only_outputs = true;
        assert_eq!(world.stdout_of(spec), format!("{}z{job}", letters.concat()));
    }
    let trees = std::fs::read_dir(world.store.root().join("trees")).unwrap();
    assert_eq!(trees.count(), 1, "the directory was mounted");
}

fn cannot_be_changed() {
    let world = World::new();
    let (small, big) = (world.put("small"), large(&world, b'x'));
    let tree = world.tree(&[
        ("big", TreeEntry::File { name: big, executable: false }),
        ("d", TreeEntry::Directory(world.tree(&[]))),
    ]);
    let script = "for f in /in/small /in/big /tree/big /tree/new /tree/d/new /bin/sh; do \
                  (echo x >> $f) 2> /dev/null && echo changed $f; done; \
                  chmod 777 /in/big /tree/big /bin/sh 2> /dev/null && echo mode; \
                  rm -f /in/small /in/big /tree/big 2> /dev/null && echo gone; true";
    let mut spec = world.script(script, &["chmod", "rm"]);
    spec.inputs.insert(path("/in/small"), Input::file(small));
    spec.inputs.insert(path("/in/big"), Input::file(big));
    spec.inputs.insert(path("/tree"), Input::tree(tree));
    assert_eq!(world.stdout_of(spec), "");
    assert_eq!(world.bytes(big), vec![b'x'; 1_100_000]);
}

fn trees() {
    let world = World::new();
    let file = |text: &str| TreeEntry::File { name: world.put(text), executable: false };
    let large = TreeEntry::File { name: large(&world, b'x'), executable: false };
    let inner = world.tree(&[("a", file("outer a\n")), ("b", file("outer b\n"))]);
    let outer = world.tree(&[
        ("large", large.clone()),
        ("sub", TreeEntry::Directory(inner)),
        ("usr", TreeEntry::Directory(world.tree(&[("x", file("usr x\n"))]))),
        ("lib", TreeEntry::Symlink("usr".to_owned())),
    ]);
    let small = world.tree(&[("a", file("small a\n")), ("c", file("small c\n"))]);
    let mounted = world.tree(&[("large", large), ("m", file("m\n"))]);
    // In a directory, the outer tree is an overlay in the root. At `/`, it is the root itself.
    for root in ["/t", "/"] {
        let below = |name: &str| path(root).join(name).unwrap();
        let script = format!("cd {root}; cat sub/a sub/b sub/c sub/d usr/x lib/y usr/y mounted/m");
        let mut spec = world.script(&script, &["cat"]);
        spec.inputs.insert(path(root), Input::tree(outer));
        spec.inputs.insert(below("sub"), Input::tree(small));
        spec.inputs.insert(below("mounted"), Input::tree(mounted));
        spec.inputs.insert(below("sub/d"), Input::file(world.put("explicit d\n")));
        spec.inputs.insert(below("lib/y"), Input::file(world.put("through a link\n")));
        let wanted = "small a\nouter b\nsmall c\nexplicit d\nusr x\nthrough a link\n\
                      through a link\nm\n";
        assert_eq!(world.stdout_of(spec), wanted);
    }
}

/// Inputs and outputs whose paths lead through links that point out of the root.
fn links_in_trees_stay_inside() {
    let world = World::new();
    let target = world.directory.path().join("host");
    std::fs::create_dir(&target).unwrap();
    let text = target.to_str().unwrap().to_owned();
    let big = TreeEntry::File { name: large(&world, b'x'), executable: false };
    let tree = world.tree(&[
        ("big", big),
        ("up", TreeEntry::Symlink("../../../../../../..".to_owned() + &text)),
        ("abs", TreeEntry::Symlink(text.clone())),
    ]);
    let mut spec = world.script(&format!("cat {text}/a {text}/b; echo o > /t/abs/out"), &["cat"]);
    spec.inputs.insert(path("/t"), Input::tree(tree));
    spec.inputs.insert(path("/t/up/a"), Input::file(world.put("a\n")));
    spec.inputs.insert(path("/t/abs/b"), Input::file(world.put("b\n")));
    spec.outputs.insert(tag("out"), Output::required(path("/t/abs/out")));
    let outcome = world.run(spec);
    assert_eq!(world.text(outcome.stdout), "a\nb\n", "{}", world.text(outcome.stderr));
    assert_eq!(world.file(&outcome, "out").0, b"o\n");
    assert_eq!(std::fs::read_dir(&target).unwrap().count(), 0);
}

fn programs_from_a_tree() {
    let world = World::new();
    let script = TreeEntry::File { name: world.put("#!/bin/sh\necho ran\n"), executable: true };
    let plain = TreeEntry::File { name: world.put("#!/bin/sh\necho ran\n"), executable: false };
    let big = TreeEntry::File { name: large(&world, b'x'), executable: false };
    let small = world.tree(&[("script", script.clone()), ("plain", plain.clone())]);
    let mounted = world.tree(&[("script", script), ("plain", plain), ("big", big)]);
    for tree in [small, mounted] {
        let mut spec = world.script("/t/script; /t/plain; echo $?", &[]);
        spec.inputs.insert(path("/t"), Input::tree(tree));
        assert_eq!(world.stdout_of(spec), "ran\n126\n");
    }
}

fn changed_in_place() {
    let world = World::new();
    for bytes in [b"x".repeat(3), b"x".repeat(1_100_000)] {
        let name = world.put(&bytes);
        let mut spec = world.script("echo y >> /out/out", &[]);
        spec.inputs.insert(path("/out/out"), Input::executable(name));
        let outcome = world.run(spec);
        let (changed, executable) = world.file(&outcome, "out");
        assert_eq!(changed, [bytes.as_slice(), b"y\n"].concat());
        assert!(executable);
        assert_eq!(world.bytes(name), bytes);
    }
}

fn tree_changed_in_place() {
    let world = World::new();
    let file = |text: &str| TreeEntry::File { name: world.put(text), executable: false };
    let big = TreeEntry::File { name: large(&world, b'x'), executable: false };
    let tree = world.tree(&[
        ("a", file("a")),
        ("big", big.clone()),
        ("d", TreeEntry::Directory(world.tree(&[("b", file("b"))]))),
    ]);
    let mut spec = world.script("echo c > t/d/c; rm t/a; echo b > t/d/b", &["rm"]);
    spec.inputs.insert(path("/out/t"), Input::tree(tree));
    spec.outputs.insert(tag("t"), Output::required(path("/out/t")));
    let outcome = world.run(spec);
    let wanted = world.tree(&[
        ("big", big),
        ("d", TreeEntry::Directory(world.tree(&[("b", file("b\n")), ("c", file("c\n"))]))),
    ]);
    let left = &outcome.outputs[&tag("t")];
    assert_eq!(*left, mesh_protocol::thunk::OutputObject::Tree(wanted));
}

fn standard_input() {
    let world = World::new();
    assert_eq!(world.stdout_of(world.script("cat", &["cat"])), "");
    let mut spec = world.script("cat", &["cat"]);
    spec.stdin = Some(value(world.put("read me")));
    assert_eq!(world.stdout_of(spec), "read me");
}

fn missing_blob() {
    let world = World::new();
    for bytes in [b"x".repeat(3), b"y".repeat(1_100_000)] {
        let name = mesh_protocol::name::ValueName::of(&bytes);
        for mode in [InputMode::File, InputMode::Executable, InputMode::Tree] {
            let mut spec = world.script("true", &[]);
            spec.inputs.insert(path("/in"), Input { source: value(name), mode });
            let error = world.try_run(spec).unwrap_err();
            assert!(matches!(error, EngineError::Store(_)), "{mode:?}: {error:?}");
        }
    }
    // An object that is no tree is none on any machine.
    let mut spec = world.script("true", &[]);
    spec.inputs.insert(path("/in"), Input::tree(world.put("no tree")));
    std::assert_matches!(world.try_run(spec), Err(EngineError::Refused(_)));
}

fn reserved() {
    let world = World::new();
    for place in ["/dev/x", "/proc/1/x", "/sys/x"] {
        let mut spec = world.script("true", &[]);
        spec.inputs.insert(path(place), Input::file(world.put("x")));
        std::assert_matches!(world.try_run(spec), Err(EngineError::Refused(_)));
    }
}

fn read_only() {
    let world = World::new();
    let script = "for d in / /bin /in /out /tmp /w /w/deep /dev /proc; do \
                  (echo x > $d/f) 2> /dev/null && echo $d; done; true";
    let mut spec = world.script(script, &[]);
    spec.inputs.insert(path("/in/x"), Input::file(world.put("x")));
    spec.directories.insert(path("/w/deep"));
    spec.outputs.insert(tag("w"), Output::optional(path("/w/y")));
    assert_eq!(world.stdout_of(spec), "/out\n/tmp\n/w\n/w/deep\n");
    let mut spec = world.script("echo x > /top", &[]);
    spec.outputs.insert(tag("w"), Output::required(path("/top")));
    assert_eq!(world.run(spec).exit, Exit::Code(0));
}
