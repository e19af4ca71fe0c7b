//! The store from the outside: real files, real processes, real signals.
#![allow(clippy::unwrap_used)] // a failed step fails the test

mod crashes;
mod index;
mod topics;
mod year;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::time::{Duration, SystemTime};

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::gc::GcOptions;
use mesh_store::{ExportOptions, ReceiveResult, Store, StoreError, StoreOptions};

fn open(root: &Path) -> Store {
    Store::open(StoreOptions::new(root)).unwrap()
}

fn reduction(store: &Store, label: &str) -> Reduction {
    let name = ValueName(store.put_bytes(format!("output of {label}").as_bytes()).unwrap());
    let empty = ValueName(store.put_bytes(b"").unwrap());
    Reduction {
        thunk: ThunkName::of(label.as_bytes()),
        outputs: BTreeMap::from([(
            "out".parse().unwrap(),
            OutputObject::File { name, executable: false },
        )]),
        stdout: empty,
        stderr: empty,
        usage: Usage::default(),
        executor: "local".to_owned(),
        finished_at_s: 1,
    }
}

fn blob_path(store: &Store, name: Digest) -> std::path::PathBuf {
    store.root().join(mesh_store::relative_blob_path(name))
}

fn overwrite(path: &Path, bytes: &[u8]) {
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    fs::write(path, bytes).unwrap();
}

/// Writes a file whose times are old enough for the stat cache.
fn old_file(path: &Path, bytes: &[u8], age: Duration) {
    fs::write(path, bytes).unwrap();
    let mtime = SystemTime::now() - age;
    File::options().write(true).open(path).unwrap().set_modified(mtime).unwrap();
}

#[test]
fn stored_bytes_are_read_and_exported_unchanged() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("store"));
    let name = store.put_bytes(b"hello").unwrap();
    assert_eq!(name, Digest::of(b"hello"));
    assert!(store.contains(name));
    assert_eq!(store.read(name, 5).unwrap(), b"hello");
    std::assert_matches!(store.read(name, 4), Err(StoreError::TooLarge { .. }));
    std::assert_matches!(store.read(Digest::of(b"?"), 9), Err(StoreError::Missing(_)));
    let mode = fs::metadata(blob_path(&store, name)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o444);
    let twin = store.root().join(store.executable_blob(name).unwrap());
    assert_eq!(fs::metadata(&twin).unwrap().permissions().mode() & 0o777, 0o555);
    let to = home.path().join("exported");
    let mtime = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    store.export(name, &to, &ExportOptions { mode: 0o640, mtime: Some(mtime) }).unwrap();
    fs::write(&to, "changed by its user").unwrap();
    assert_eq!(store.read(name, 5).unwrap(), b"hello", "an export is a copy");
}

#[test]
fn closing_releases_the_index_even_with_other_handles() {
    let home = tempfile::tempdir().unwrap();
    let store = open(home.path());
    let known = reduction(&store, "step");
    store.record(&known).unwrap();
    let held = store.clone();
    store.close().unwrap();
    let next = open(home.path());
    assert_eq!(*next.find_reduction(known.thunk).unwrap().unwrap(), known);
    assert!(next.take_notices().is_empty(), "nothing was rebuilt");
    assert_eq!(
        *held.find_reduction(known.thunk).unwrap().unwrap(),
        known,
        "it continues without the index"
    );
}

/// Jobs that start at the same moment need the same programs. None of them may link a twin that
/// another one is about to replace.
#[test]
fn concurrent_trees_share_one_executable_twin() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("store"));
    for round in 0..100 {
        let program = format!("program {round}");
        let program = ValueName(store.put_bytes(program.as_bytes()).unwrap());
        let tree = |own: u64| {
            let own = ValueName(store.put_bytes(&own.to_le_bytes()).unwrap());
            let file = |name, executable| TreeEntry::File { name, executable };
            let entries = [("own", file(own, false)), ("program", file(program, true))];
            let tree = Tree::new(entries.map(|(name, entry)| (name.to_owned(), entry)).into());
            store.trees().put_tree_value(&tree.unwrap()).unwrap()
        };
        let trees = [0, 1, 2, 3].map(tree);
        let start = Barrier::new(trees.len());
        std::thread::scope(|scope| {
            for tree in &trees {
                scope.spawn(|| {
                    start.wait();
                    store.trees().tree_directory(*tree).unwrap();
                });
            }
        });
        let inode = |tree: &ValueName| {
            let directory = store.root().join(store.trees().tree_directory(*tree).unwrap());
            fs::metadata(directory.join("program")).unwrap().ino()
        };
        assert!(trees.iter().all(|tree| inode(tree) == inode(&trees[0])), "one twin for all");
    }
}

#[test]
fn a_corrupt_object_is_never_returned() {
    let home = tempfile::tempdir().unwrap();
    let store = open(home.path());
    let known = reduction(&store, "step");
    store.record(&known).unwrap();
    assert!(store.find_reduction(known.thunk).unwrap().is_some());
    let output = Digest::of(b"output of step");
    overwrite(&blob_path(&store, output), b"output of stEp");
    let to = home.path().join("exported");
    let exported = store.export(output, &to, &ExportOptions::default());
    std::assert_matches!(exported, Err(StoreError::Corrupt(name)) if name == output);
    assert!(!to.exists());
    assert!(store.find_reduction(known.thunk).unwrap().is_none(), "the step will run again");
    // After the step ran again, the object is valid.
    store.put_bytes(b"output of step").unwrap();
    assert!(store.find_reduction(known.thunk).unwrap().is_some());
}

/// Flips a byte, and restores length and times.
fn damage_silently(path: &Path) {
    let before = fs::metadata(path).unwrap();
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    overwrite(path, &bytes);
    let times = fs::FileTimes::new().set_accessed(before.accessed().unwrap());
    let file = File::options().write(true).open(path).unwrap();
    file.set_times(times.set_modified(before.modified().unwrap())).unwrap();
    fs::set_permissions(path, before.permissions()).unwrap();
}

/// A way to read an object.
type Access = fn(&Store, Digest) -> Result<(), StoreError>;

/// Before and after the first use. Small objects are buffered in memory, large ones are not.
#[test]
fn silently_damaged_bytes_are_never_returned() {
    for length in [100, 2 << 20] {
        for is_used in [false, true] {
            let home = tempfile::tempdir().unwrap();
            let name = open(home.path()).put_bytes(&vec![7; length]).unwrap();
            let store = open(home.path());
            let access: [Access; 4] = [
                |store, name| store.open_checked(name).map(drop),
                |store, name| store.checked_blob(name).map(drop),
                |store, name| {
                    let to = store.root().join("tmp/exported");
                    store.export(name, &to, &ExportOptions::default())
                },
                |store, name| {
                    // Removes the twin that was created before.
                    fs::remove_dir_all(store.root().join("exec")).unwrap();
                    fs::create_dir(store.root().join("exec")).unwrap();
                    store.executable_blob(name).map(drop)
                },
            ];
            for (way, access) in access.iter().enumerate() {
                if is_used {
                    access(&store, name).unwrap();
                }
                damage_silently(&blob_path(&store, name));
                let given = access(&store, name);
                let is_corrupt = matches!(given, Err(StoreError::Corrupt(found)) if found == name);
                assert!(is_corrupt, "{length} bytes, way {way}: {given:?}");
                assert!(!store.contains(name));
                store.put_bytes(&vec![7; length]).unwrap();
            }
        }
    }
}

#[test]
fn damaged_twins_and_trees_are_created_again() {
    let home = tempfile::tempdir().unwrap();
    let from = home.path().join("from");
    fs::create_dir(&from).unwrap();
    fs::write(from.join("tool"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(from.join("tool"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(from.join("data"), "some data").unwrap();
    let root = home.path().join("store");
    let (tree, program, data) = {
        let store = open(&root);
        let tree = store.trees().put_tree(&from).unwrap();
        store.trees().tree_directory(tree).unwrap();
        (tree, Digest::of(b"#!/bin/sh\n"), Digest::of(b"some data"))
    };
    let is_right = |store: &Store| {
        let directory = store.root().join(store.trees().tree_directory(tree).unwrap());
        fs::read(directory.join("tool")).unwrap() == b"#!/bin/sh\n"
            && fs::read(directory.join("data")).unwrap() == b"some data"
    };
    let store = open(&root);
    let twin = store.root().join(store.executable_blob(program).unwrap());
    damage_silently(&twin);
    assert_eq!(
        fs::read(store.root().join(store.executable_blob(program).unwrap())).unwrap(),
        b"#!/bin/sh\n"
    );
    assert!(is_right(&store));
    drop(store);
    // Trees of an earlier process are checked again.
    damage_silently(&twin);
    assert!(is_right(&open(&root)));
    damage_silently(&root.join(mesh_store::relative_blob_path(data)));
    let store = open(&root);
    let directory = store.trees().tree_directory(tree);
    assert!(matches!(directory, Err(StoreError::Corrupt(name)) if name == data), "{directory:?}");
    assert_eq!(store.trees().put_tree(&from).unwrap(), tree);
    assert!(is_right(&store));
    // Another file in place of a link.
    let link = root.join(store.trees().tree_directory(tree).unwrap()).join("data");
    fs::remove_file(&link).unwrap();
    fs::write(&link, "same size").unwrap();
    assert!(is_right(&open(&root)));
}

/// Archivers store two links to one inode as a hard link, which the original files were not.
#[test]
fn equal_files_of_a_tree_are_different_files() {
    let home = tempfile::tempdir().unwrap();
    let store = open(home.path());
    let from = home.path().join("from");
    fs::create_dir_all(from.join("below")).unwrap();
    for name in ["one", "two", "below/three"] {
        fs::write(from.join(name), "the same").unwrap();
    }
    let tree = store.trees().put_tree(&from).unwrap();
    let directory = store.root().join(store.trees().tree_directory(tree).unwrap());
    let inode = |name: &str| fs::metadata(directory.join(name)).unwrap().ino();
    let inodes = BTreeSet::from(["one", "two", "below/three"].map(inode));
    assert_eq!(inodes.len(), 3);
    let again = open(home.path());
    assert!(again.trees().tree_directory(tree).is_ok(), "copies are checked by their content");
}

/// The kernel may have dropped cached data, and read it again from a damaged disk.
#[test]
fn a_new_epoch_checks_everything_again() {
    let home = tempfile::tempdir().unwrap();
    let store = open(home.path());
    let from = home.path().join("from");
    fs::create_dir(&from).unwrap();
    fs::write(from.join("data"), "some data").unwrap();
    let tree = store.trees().put_tree(&from).unwrap();
    store.trees().tree_directory(tree).unwrap();
    damage_silently(&blob_path(&store, Digest::of(b"some data")));
    // A tree is checked once per epoch.
    assert!(store.trees().tree_directory(tree).is_ok());
    store.renew(SystemTime::now()).unwrap();
    std::assert_matches!(store.trees().tree_directory(tree), Err(StoreError::Corrupt(_)));
}

/// Other users can reach the parent directory, but not the store.
#[test]
fn a_store_is_closed_to_other_users() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("store");
    let store = open(&root);
    store.put_bytes(b"private").unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let is_root = rustix::process::geteuid().is_root();
    let wanted = if is_root { 0o710 } else { 0o700 };
    assert_eq!(mode(&root), wanted);
    drop(store);
    // An earlier version created it like this.
    fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
    let store = open(&root);
    assert_eq!(mode(&root), wanted);
    store.note_puts(&[Digest::of(b"private")]).unwrap();
    for entry in fs::read_dir(&root).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() && path.file_name().unwrap() != "VERSION" {
            assert_eq!(mode(&path), 0o600, "{path:?}");
        }
    }
    if !is_root {
        return mesh_tests::skip::unable("only root can change to another user");
    }
    // User 1 is in none of root's groups.
    let reads = |user: u32| {
        let blob = root.join(mesh_store::relative_blob_path(Digest::of(b"private")));
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let user = user.to_string();
        let id = ["--reuid", &user, "--regid", &user, "--clear-groups", "cat"];
        let read = Command::new("setpriv").args(id).arg(blob).stderr(Stdio::null()).output();
        read.unwrap().status.success()
    };
    assert!(!reads(1), "another user");
    assert!(reads(65534), "the user of root's jobs");
}

/// Builds run one after the other, and each uses more than half of the quota.
#[test]
fn a_store_stays_within_its_quota() {
    const OBJECT: u64 = 100_000;
    const QUOTA: u64 = 40 * OBJECT;
    let home = tempfile::tempdir().unwrap();
    let open = || Store::open(StoreOptions::new(home.path()).quota_bytes(QUOTA)).unwrap();
    let pinned = open().put_bytes(b"pinned").unwrap();
    open().pin(pinned, "").unwrap();
    let long_ago = SystemTime::now() - Duration::from_secs(100_000);
    for round in 0..6_u8 {
        let store = open();
        let mut newest = Vec::new();
        for object in 0..25_u8 {
            let name = store.put_bytes(&[&[round, object][..], &vec![0; OBJECT as usize]].concat());
            newest.push(name.unwrap());
        }
        assert!(newest.iter().all(|name| store.contains(*name)), "they are in use");
        // Objects used within the last second count as in use. The access times follow the order of
        // the rounds.
        let used = long_ago + Duration::from_secs(round.into());
        for name in &newest {
            let times = fs::FileTimes::new().set_accessed(used);
            File::open(blob_path(&store, *name)).unwrap().set_times(times).unwrap();
        }
        store.close().unwrap();
        let stats = store.health().stats().unwrap();
        assert!(stats.blob_bytes + stats.derived_bytes <= QUOTA, "round {round}: {stats:?}");
        let left = newest.iter().filter(|name| blob_path(&store, **name).exists()).count();
        assert_eq!(left, 25, "round {round}: the oldest go");
        assert!(blob_path(&store, pinned).exists());
    }
}

/// A build beside objects of earlier ones: those are collected while it runs, and its own stay.
#[test]
fn adding_objects_collects_unused_ones_in_the_background() {
    const OBJECT: usize = 100_000;
    const QUOTA: u64 = 20 * OBJECT as u64;
    let home = tempfile::tempdir().unwrap();
    let open = || Store::open(StoreOptions::new(home.path()).quota_bytes(QUOTA)).unwrap();
    let put = |store: &Store, number: u8| store.put_bytes(&vec![number; OBJECT]).unwrap();
    let old: Vec<Digest> = {
        let store = open();
        let old: Vec<Digest> = (0..18).map(|number| put(&store, number)).collect();
        let long_ago = SystemTime::now() - Duration::from_secs(100_000);
        for name in &old {
            let times = fs::FileTimes::new().set_accessed(long_ago);
            File::open(blob_path(&store, *name)).unwrap().set_times(times).unwrap();
        }
        store.close().unwrap();
        old
    };
    let store = open();
    assert!(store.contains(old[0]), "used by this process from now on");
    let new: Vec<Digest> = (100..115).map(|number| put(&store, number)).collect();
    let left = || old.iter().filter(|name| blob_path(&store, **name).exists()).count();
    // The collection runs in the background, so only this test waits for it.
    // The last object may be less than the step after which a process checks the total.
    let bytes = || (left() + new.len() - 1) as u64 * OBJECT as u64;
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while bytes() > QUOTA && std::time::Instant::now() < deadline {
        std::thread::yield_now();
    }
    assert!(bytes() <= QUOTA, "{} old ones are left", left());
    assert!(new.iter().all(|name| store.contains(*name)) && store.contains(old[0]));
    store.read(old[0], OBJECT as u64).unwrap();
}

/// A node has a long session, and releases objects when a collection needs space.
#[test]
fn a_long_session_releases_objects_on_request() {
    let home = tempfile::tempdir().unwrap();
    let node = open(home.path());
    let used = node.put_bytes(b"used by the node").unwrap();
    let other = open(home.path());
    let all = GcOptions { quota_bytes: 0, dry_run: false };
    assert!(
        !other.space().wait_for_space(Duration::from_secs(60)).unwrap(),
        "no process has declared that it would"
    );
    node.space().mark_session_renewable().unwrap();
    assert_eq!(other.space().gc(&all).unwrap().removed, 0);
    let before = node.space().space_requested_at();
    std::thread::scope(|scope| {
        let asked = scope.spawn(|| other.space().wait_for_space(Duration::from_secs(60)).unwrap());
        while node.space().space_requested_at() == before {
            std::thread::yield_now();
        }
        let later = SystemTime::now() + Duration::from_secs(3600);
        node.renew(later).unwrap();
        node.renew(later + Duration::from_secs(1)).unwrap();
        assert!(asked.join().unwrap());
    });
    drop(other);
    // Of the two sessions, the node's counts as started in an hour.
    let third = open(home.path());
    assert!(blob_path(&third, used).exists());
    let long_ago = SystemTime::now() - Duration::from_secs(100_000);
    let times = fs::FileTimes::new().set_accessed(long_ago);
    File::open(blob_path(&third, used)).unwrap().set_times(times).unwrap();
    assert_eq!(third.space().gc(&all).unwrap().removed, 1);
}

#[test]
fn verify_finds_damaged_objects() {
    let home = tempfile::tempdir().unwrap();
    let store = open(home.path());
    let names: Vec<Digest> =
        (0..20).map(|i| store.put_bytes(format!("blob {i}").as_bytes()).unwrap()).collect();
    overwrite(&blob_path(&store, names[3]), b"blob X");
    overwrite(&blob_path(&store, names[7]), b"");
    let mut seen = 0;
    let mut report = store.health().verify(&mut |progress| seen = progress.checked).unwrap();
    report.corrupt.sort();
    let mut wanted = vec![names[3], names[7]];
    wanted.sort();
    assert_eq!(report.corrupt, wanted);
    assert_eq!(seen, report.checked);
    assert_eq!(store.health().verify(&mut |_| {}).unwrap().corrupt, []);
    assert_eq!(store.health().stats().unwrap().quarantined, 2);
    assert_eq!(store.health().stats().unwrap().blobs, 18);
}

/// A damaged object invalidates all materialised trees, but some are mounted in sandboxes.
#[test]
fn mounted_trees_stay_valid_after_damage_to_an_object() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("store"));
    let from = home.path().join("from");
    fs::create_dir(&from).unwrap();
    fs::write(from.join("data"), "data").unwrap();
    let name = store.trees().put_tree(&from).unwrap();
    let directory = store.root().join(store.trees().tree_directory(name).unwrap());
    // A mount keeps the directory open like this. It was created and last used long ago.
    let mounted = File::open(&directory).unwrap();
    let long_ago = SystemTime::UNIX_EPOCH;
    let times = fs::FileTimes::new().set_accessed(long_ago).set_modified(long_ago);
    mounted.set_times(times).unwrap();
    let through = format!("/proc/self/fd/{}/data", std::os::fd::AsRawFd::as_raw_fd(&mounted));

    let bad = store.put_bytes(b"about to be damaged").unwrap();
    overwrite(&blob_path(&store, bad), b"damaged");
    std::assert_matches!(store.read(bad, 99), Err(StoreError::Corrupt(_)));
    assert!(!directory.exists(), "nobody finds it there any more");
    assert_eq!(fs::read(&through).unwrap(), b"data");

    // A collection of another process removes nothing that an older session may use.
    let other = open(&home.path().join("store"));
    let all = GcOptions { quota_bytes: 0, dry_run: false };
    assert_eq!(other.space().gc(&all).unwrap().leftovers, 0);
    assert_eq!(fs::read(&through).unwrap(), b"data");
    assert!(store.root().join(store.trees().tree_directory(name).unwrap()).join("data").exists());
}

#[test]
fn an_unchanged_file_keeps_its_name_and_a_changed_one_does_not() {
    let home = tempfile::tempdir().unwrap();
    let (root, file) = (home.path().join("store"), home.path().join("file"));
    old_file(&file, b"one", Duration::from_secs(100));
    let store = open(&root);
    let first = store.name_file(&file).unwrap();
    assert_eq!(first.name, ValueName::of(b"one"));
    assert!(!first.executable);
    // The length is the same and the mtime was restored, but the ctime differs.
    old_file(&file, b"two", Duration::from_secs(100));
    assert_eq!(store.name_file(&file).unwrap().name, ValueName::of(b"two"));
    drop(store);
    let store = open(&root);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    assert!(store.name_file(&file).unwrap().executable);
    // A file whose name is cached, but whose object was lost, is stored again.
    fs::remove_file(blob_path(&store, Digest::of(b"two"))).unwrap();
    assert!(store.contains(store.name_file(&file).unwrap().name.digest()));
    std::assert_matches!(store.name_file(home.path()), Err(StoreError::Unsupported { .. }));
}

#[test]
fn trees_keep_structure_modes_and_links() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("store"));
    let from = home.path().join("from");
    fs::create_dir_all(from.join("sub/empty")).unwrap();
    fs::write(from.join("sub/tool"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(from.join("sub/tool"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(from.join("data"), "data").unwrap();
    std::os::unix::fs::symlink("sub/tool", from.join("link")).unwrap();
    let name = store.trees().put_tree(&from).unwrap();
    let to = home.path().join("to");
    store.trees().export_tree(name, &to).unwrap();
    assert_eq!(store.trees().put_tree(&to).unwrap(), name);
    let directory = store.root().join(store.trees().tree_directory(name).unwrap());
    assert_eq!(fs::read(directory.join("link")).unwrap(), b"#!/bin/sh\n");
    assert_eq!(fs::metadata(directory.join("data")).unwrap().permissions().mode() & 0o777, 0o444);
    assert!(directory.join("sub/empty").is_dir());
    assert_eq!(
        store.trees().tree_directory(name).unwrap(),
        store.trees().tree_directory(name).unwrap()
    );
}

#[test]
fn everything_in_a_materialised_tree_has_the_time_of_objects() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("store"));
    let from = home.path().join("from");
    fs::create_dir_all(from.join("sub/empty")).unwrap();
    fs::write(from.join("sub/data"), "data").unwrap();
    std::os::unix::fs::symlink("data", from.join("sub/link")).unwrap();
    let name = store.trees().put_tree(&from).unwrap();
    let directory = store.root().join(store.trees().tree_directory(name).unwrap());
    let check = || {
        for path in ["", "sub", "sub/empty", "sub/data", "sub/link"] {
            let found = fs::symlink_metadata(directory.join(path)).unwrap();
            let time = (found.mtime(), found.mtime_nsec());
            assert_eq!(time, (mesh_store::OBJECT_MTIME_S, 0), "{path:?}");
        }
    };
    check();
    // An earlier version left the time of creation.
    for path in ["", "sub", "sub/empty"] {
        let now = fs::FileTimes::new().set_modified(SystemTime::now());
        File::open(directory.join(path)).unwrap().set_times(now).unwrap();
    }
    store.trees().tree_directory(name).unwrap();
    check();
}

#[test]
fn a_process_notices_changes_of_a_materialised_tree_that_it_has_verified() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("store"));
    let from = home.path().join("from");
    fs::create_dir_all(from.join("sub")).unwrap();
    fs::write(from.join("sub/small"), "data").unwrap();
    // The second one is a copy, so that writing to it leaves the object intact.
    for name in ["large", "sub/large"] {
        fs::write(from.join(name), [7; 100_000]).unwrap();
    }
    let name = store.trees().put_tree(&from).unwrap();
    let directory = store.root().join(store.trees().tree_directory(name).unwrap());
    for damage in [
        "rm -f large",
        "rm -f sub/small",
        "rm -f sub/small; echo other > sub/small",
        "echo more > sub/more",
        "chmod u+w sub/large; echo more >> sub/large",
    ] {
        let status = Command::new("sh").args(["-ec", damage]).current_dir(&directory).status();
        assert!(status.unwrap().success(), "{damage}");
        store.trees().tree_directory(name).unwrap();
        assert_eq!(store.trees().put_tree(&directory).unwrap(), name, "{damage}");
    }
}

#[test]
fn a_verification_removes_a_damaged_tree_that_another_process_trusts() {
    let home = tempfile::tempdir().unwrap();
    let [node, other] = [(); 2].map(|()| open(&home.path().join("store")));
    let from = home.path().join("from");
    fs::create_dir(&from).unwrap();
    for name in ["link", "small-copy"] {
        fs::write(from.join(name), "data").unwrap();
    }
    let name = node.trees().put_tree(&from).unwrap();
    let file = || node.root().join(node.trees().tree_directory(name).unwrap()).join("small-copy");
    let removed = || other.health().verify(&mut |_| ()).unwrap().trees_removed;
    fs::set_permissions(file(), fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(removed(), 0);
    fs::write(file(), "date").unwrap();
    assert_eq!(removed(), 1);
    assert_eq!(fs::read(file()).unwrap(), b"data");
}

#[test]
fn two_handles_of_one_store_share_their_records() {
    let home = tempfile::tempdir().unwrap();
    let (one, two) = (open(home.path()), open(home.path()));
    let (first, second) = (reduction(&one, "first"), reduction(&two, "second"));
    one.record(&first).unwrap();
    two.record(&second).unwrap();
    assert_eq!(*two.find_reduction(first.thunk).unwrap().unwrap(), first);
    assert_eq!(*one.find_reduction(second.thunk).unwrap().unwrap(), second);
    two.forget(first.thunk).unwrap();
    let forgotten = |store: &Store| {
        [&first, &second].map(|reduction| store.is_forgotten(reduction.thunk).unwrap())
    };
    assert_eq!(forgotten(&one), [true, false]);
    one.pin(Digest::of(b"output of first"), "keep").unwrap();
    assert_eq!(two.pins().unwrap().len(), 1);
    drop((one, two));
    let again = open(home.path());
    assert!(again.notice().is_none());
    assert!(again.find_reduction(first.thunk).unwrap().is_none());
    assert_eq!(*again.find_reduction(second.thunk).unwrap().unwrap(), second);
    assert_eq!(again.space().clear_memo(false).unwrap(), 1);
    assert_eq!(forgotten(&again), [true, false], "another member's result is still void");
    assert!(again.reduced_thunks().unwrap().is_empty());
    again.record(&first).unwrap();
    assert_eq!(forgotten(&again), [false, false]);
}

#[test]
fn collection_keeps_pinned_objects_and_those_in_use() {
    let home = tempfile::tempdir().unwrap();
    let long_ago = SystemTime::now() - Duration::from_secs(1_000_000);
    let age = |store: &Store, name: Digest, seconds: u64| {
        let time = long_ago + Duration::from_secs(seconds);
        let times = fs::FileTimes::new().set_accessed(time).set_modified(time);
        File::open(blob_path(store, name)).unwrap().set_times(times).unwrap();
    };
    let names: Vec<Digest> = {
        let store = open(home.path());
        (0..10).map(|i| store.put_bytes(&[i; 1 << 16]).unwrap()).collect()
    };
    let store = open(home.path());
    for (i, name) in names.iter().enumerate() {
        age(&store, *name, i as u64);
    }
    store.pin(names[0], "the oldest").unwrap();
    let other = open(home.path());
    assert!(other.contains(names[1]), "another process uses the second oldest");
    let options = GcOptions { quota_bytes: 5 << 16, dry_run: false };
    let planned = store.space().gc(&GcOptions { dry_run: true, ..options.clone() }).unwrap();
    let report = store.space().gc(&options).unwrap();
    assert_eq!(planned, report);
    assert_eq!((report.removed, report.kept, report.held_bytes), (5, 5, 2 << 16));
    let left: Vec<usize> = (0..10).filter(|i| blob_path(&store, names[*i]).exists()).collect();
    assert_eq!(left, [0, 1, 7, 8, 9]);
}

#[test]
fn a_tree_is_incomplete_once_the_loss_of_an_entry_is_noticed_or_suspected() {
    for is_noticed in [true, false] {
        let home = tempfile::tempdir().unwrap();
        let store = open(home.path());
        let entry = store.put_bytes(b"entry").unwrap();
        let file = TreeEntry::File { name: ValueName(entry), executable: false };
        let tree = Tree::new(BTreeMap::from([("file".to_owned(), file)])).unwrap();
        let tree = store.trees().put_tree_value(&tree).unwrap();
        assert!(store.closures().contains_tree(tree));
        std::fs::remove_file(blob_path(&store, entry)).unwrap();
        match is_noticed {
            true => assert!(store.trees().tree_directory(tree).unwrap_err().is_missing()),
            false => store.health().doubt_verified(),
        }
        assert!(!store.closures().contains_tree(tree), "{is_noticed}");
    }
}

#[test]
fn renewing_a_session_releases_objects_used_two_renewals_ago() {
    let home = tempfile::tempdir().unwrap();
    let store = open(home.path());
    let [old, used, entry] = [b"old", b"use", b"ent"].map(|bytes| store.put_bytes(bytes).unwrap());
    let file = TreeEntry::File { name: ValueName(entry), executable: false };
    let tree = Tree::new(BTreeMap::from([("file".to_owned(), file)])).unwrap();
    let tree = store.trees().put_tree_value(&tree).unwrap();
    assert!(store.closures().contains_tree(tree));
    let began = SystemTime::now();
    let hours = |count: u64| began + Duration::from_secs(count * 3600);
    let collected =
        || store.space().gc(&GcOptions { quota_bytes: 0, dry_run: true }).unwrap().removed;
    store.renew(hours(1)).unwrap();
    assert_eq!(collected(), 0, "it was used a moment before");
    assert!(store.contains(used) && store.closures().contains_tree(tree));
    store.renew(hours(2)).unwrap();
    store.space().gc(&GcOptions { quota_bytes: 0, dry_run: false }).unwrap();
    let all = [old, used, tree.digest(), entry];
    assert_eq!(all.map(|name| blob_path(&store, name).exists()), [false, true, true, true]);
    // A clock that is set back removes no protection.
    store.renew(hours(1)).unwrap();
    assert!(store.contains(used));
    store.renew(hours(3)).unwrap();
    assert_eq!(collected(), 2, "the tree and its entry");
    assert!(store.contains(used));
    store.renew(hours(4)).unwrap();
    store.renew(hours(5)).unwrap();
    assert_eq!(collected(), 3);
}

#[test]
fn a_store_with_another_version_is_refused() {
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("VERSION"), "999\n").unwrap();
    let refused = Store::open(StoreOptions::new(home.path()));
    std::assert_matches!(refused, Err(StoreError::Version { .. }));
}

/// Pieces in any order become an object only if the result matches the name.
#[test]
fn pieces_become_an_object_only_if_they_match_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let bytes: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
    let digest = Digest::of(&bytes);
    let pieces: Vec<(usize, &[u8])> = bytes.chunks(7_000).enumerate().collect();
    let write = |incoming: &mesh_store::Incoming, (place, piece): &(usize, &[u8])| {
        incoming.write_at(*place as u64 * 7_000, piece).unwrap();
    };
    let incoming = store.receive(digest).unwrap();
    let (even, odd): (Vec<_>, Vec<_>) = pieces.iter().partition(|(place, _)| place % 2 == 0);
    even.iter().rev().chain(&odd).for_each(|piece| write(&incoming, piece));
    assert!(!store.contains(digest));
    assert_eq!(incoming.finish().unwrap(), ReceiveResult::Stored);
    assert_eq!(store.read(digest, u64::MAX).unwrap(), bytes);

    let mut wrong = bytes.clone();
    wrong[50_000] ^= 1;
    let incoming = store.receive(digest).unwrap();
    incoming.write_at(0, &wrong).unwrap();
    assert_eq!(incoming.finish().unwrap(), ReceiveResult::Refused);

    let short = store.receive(Digest::of(b"abc")).unwrap();
    short.write_at(1, b"bc").unwrap();
    assert_eq!(short.finish().unwrap(), ReceiveResult::Refused, "a piece is missing");
}

#[test]
fn the_directories_of_trees_count_and_are_collected() {
    const QUOTA: u64 = 100 * 4096;
    let home = tempfile::tempdir().unwrap();
    let store = Store::open(StoreOptions::new(home.path()).quota_bytes(QUOTA)).unwrap();
    let usage = || fs::read_to_string(home.path().join("usage")).unwrap().trim().parse::<u64>();
    let empty = store.trees().put_tree_value(&Tree::new(BTreeMap::new()).unwrap()).unwrap();
    let entries = (0..10).map(|n| (n.to_string(), TreeEntry::Directory(empty)));
    let tree = store.trees().put_tree_value(&Tree::new(entries.collect()).unwrap()).unwrap();
    store.space().gc(&GcOptions { quota_bytes: QUOTA, dry_run: false }).unwrap();
    let before = usage().unwrap();
    let path = home.path().join(store.trees().tree_directory(tree).unwrap());
    drop(store);
    assert_eq!(usage().unwrap() - before, 11 * 4096);

    let long_ago = SystemTime::now() - Duration::from_secs(100_000);
    File::open(&path).unwrap().set_times(fs::FileTimes::new().set_accessed(long_ago)).unwrap();
    let store = open(home.path());
    assert_eq!(store.health().stats().unwrap().derived_bytes, 11 * 4096);
    store.space().gc(&GcOptions { quota_bytes: before, dry_run: false }).unwrap();
    assert!(!path.exists(), "counting a tree is no use of it");
}
