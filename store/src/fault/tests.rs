//! Every fault at every injection point: confirmed results are still there afterwards, and the
//! store never returns wrong bytes.
//!
//! A child process uses a store, prints what was confirmed, and meets one fault: a disk error, a
//! full disk, half a write, a lock that another process has, or its own death. Then the store is
//! opened again and compared with the output of the child.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};

use super::fault::{self, FaultKind, FaultPoint, home};
use super::{ExportOptions, Store, StoreError, StoreOptions};

/// Numbers of times that a point is passed before the fault.
const PASSES: [u32; 3] = [0, 2, 9];

/// Returns the content of a test object. One is too long to be buffered in memory.
fn content(number: usize) -> Vec<u8> {
    let length = if number == 3 { 1_100_000 } else { 50 };
    format!("content {number} ").into_bytes().into_iter().cycle().take(length).collect()
}

fn reduction(number: usize) -> Reduction {
    let name = ValueName(Digest::of(&content(number)));
    let empty = ValueName::of(b"");
    Reduction {
        thunk: ThunkName::of(format!("step {number}").as_bytes()),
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

const STEPS: usize = 5;

/// Prints that an operation succeeded, so that it counts.
fn confirm(what: &str, number: usize, done: Result<(), StoreError>) {
    match done {
        Ok(()) => println!("\nconfirmed {what} {number}"),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Runs the child. Failed operations are not confirmed, and it continues.
fn work(home: &Path) -> Result<(), StoreError> {
    let store = Store::open(StoreOptions::new(home.join("store")))?;
    confirm("put", STEPS, store.put_bytes(b"").map(drop));
    for number in 0..STEPS {
        let bytes = content(number);
        let put = match number % 2 {
            0 => store.put_bytes(&bytes),
            _ => {
                let path = home.join("source");
                fs::write(&path, &bytes).unwrap();
                store.put_file(&File::open(path).unwrap())
            }
        };
        let is_put = put.is_ok();
        confirm("put", number, put.map(drop));
        if is_put {
            confirm("record", number, store.record(&reduction(number)));
        }
        let name = Digest::of(&bytes);
        confirm("pin", number, store.pin(name, "kept"));
        let to = home.join(format!("exported {number}"));
        confirm("export", number, store.export(name, &to, &ExportOptions::default()));
        // Successful results must be correct.
        if let Ok(read) = store.read(name, u64::MAX) {
            assert_eq!(read, bytes);
        }
        if let Ok(twin) = store.executable_blob(name) {
            assert_eq!(fs::read(store.root().join(twin)).unwrap(), bytes);
        }
        if let Ok(Some(known)) = store.find_reduction(reduction(number).thunk) {
            assert_eq!(*known, reduction(number));
        }
        if number % 3 == 2 {
            confirm("flush", number, store.flush());
            confirm("compact", number, store.inner().memo.compact(&|_| true));
        }
    }
    store.close()
}

/// Runs the child. This is not a test of its own.
#[test]
fn child() {
    // A store that cannot be opened says so, and confirms nothing.
    fault::begin(|home| drop(work(home)));
}

/// Checks all confirmed results after the fault.
fn check(home: &Path, confirmed: &[(String, usize)], gives_up: bool, context: &str) {
    let store = Store::open(StoreOptions::new(home.join("store")))
        .unwrap_or_else(|error| panic!("{context}: {error}"));
    let pins = store.pins().unwrap();
    for (what, number) in confirmed {
        let context = format!("{context}: {what} {number}");
        let name = Digest::of(&content(*number));
        match what.as_str() {
            "put" if *number == STEPS => assert!(store.contains(Digest::of(b"")), "{context}"),
            // The disk kept reporting read errors, so the object is in quarantine.
            "put" | "record" if gives_up && is_aside(&store, name) => {}
            "put" => assert_eq!(store.read(name, u64::MAX).expect(&context), content(*number)),
            "record" => {
                let found = store.find_reduction(reduction(*number).thunk).unwrap();
                // A reduction is only returned with all its values, and storing the empty object
                // may have failed.
                if store.contains(Digest::of(b"")) {
                    assert_eq!(found.as_deref(), Some(&reduction(*number)), "{context}");
                }
            }
            "pin" => assert!(pins.contains_key(&name), "{context}"),
            "export" => {
                let exported = fs::read(home.join(format!("exported {number}"))).unwrap();
                assert_eq!(exported, content(*number), "{context}");
            }
            _ => {}
        }
    }
    for number in 0..STEPS {
        // Exported files are complete or absent, confirmed or not.
        if let Ok(exported) = fs::read(home.join(format!("exported {number}"))) {
            assert_eq!(exported, content(number), "{context}: exported {number}");
        }
        if let Some(known) = store.find_reduction(reduction(number).thunk).unwrap() {
            assert_eq!(*known, reduction(number), "{context}: {number}");
        }
    }
    assert_eq!(store.health().verify(&mut |_| {}).unwrap().corrupt, [], "{context}");
    // The store can still be used.
    store.put_bytes(b"").unwrap();
    store.put_bytes(&content(0)).unwrap();
    store.record(&reduction(0)).unwrap();
    assert_eq!(
        *store.find_reduction(reduction(0).thunk).unwrap().unwrap(),
        reduction(0),
        "{context}"
    );
    store.close().unwrap();
}

/// Returns true if an object is in quarantine, unchanged.
fn is_aside(store: &Store, name: Digest) -> bool {
    let aside = fs::read_dir(store.root().join("quarantine")).unwrap();
    let mut paths = aside.map(|entry| entry.unwrap().path());
    paths.any(|path| Digest::of(&fs::read(path).unwrap()) == name)
}

/// Runs one fault. Returns false if the child did not pass the point often enough.
fn meet(point: FaultPoint, kind: FaultKind, passes: u32) -> bool {
    let home = home();
    let met = fault::meet("fault_tests::child", home.path(), point, kind, passes);
    let confirmed = met.confirmed.iter().filter_map(|line| line.split_once(' '));
    let confirmed: Vec<(String, usize)> =
        confirmed.map(|(what, number)| (what.to_owned(), number.parse().unwrap())).collect();
    let gives_up = point == FaultPoint::Read && matches!(kind, FaultKind::Always(_));
    check(home.path(), &confirmed, gives_up, &met.context);
    met.has_struck
}

fn meet_all(points: &[FaultPoint]) {
    let mut injected = 0;
    for point in points {
        for kind in FaultKind::ALL {
            injected += PASSES.iter().filter(|passes| meet(*point, kind, **passes)).count();
        }
    }
    assert!(injected > 0);
}

#[test]
fn without_a_fault_everything_is_confirmed() {
    let home = home();
    // The point is never passed that often.
    let kind = FaultKind::Once(libc::EIO);
    let met = fault::meet("fault_tests::child", home.path(), FaultPoint::Create, kind, 1_000_000);
    assert!(!met.has_struck);
    assert_eq!(met.confirmed.len(), 1 + 4 * STEPS + 2, "{met:?}");
}

#[test]
fn faults_of_temporary_files() {
    meet_all(&[FaultPoint::Create, FaultPoint::Write, FaultPoint::Seal]);
}

#[test]
fn faults_of_names() {
    meet_all(&[FaultPoint::Rename, FaultPoint::Renamed, FaultPoint::Aside]);
}

#[test]
fn faults_of_objects() {
    meet_all(&[FaultPoint::Touch, FaultPoint::Read]);
}

#[test]
fn faults_of_the_log() {
    meet_all(&[FaultPoint::Append, FaultPoint::ReadLog, FaultPoint::Sync]);
}

#[test]
fn faults_of_commits_indexes_and_locks() {
    meet_all(&[FaultPoint::Commit, FaultPoint::Mark, FaultPoint::Index, FaultPoint::Lock]);
}
