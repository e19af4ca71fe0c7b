//! Killed writers, full disks and power failures.

use std::io::{BufRead, BufReader, Write};
use std::process::Child;

use mesh_store::{Notice, RebuildReason};

use super::*;

/// Runs the child that other tests start and kill. This is not a test of its own.
#[test]
fn writer_process() {
    let Ok(root) = std::env::var("MESH_TEST_STORE") else { return };
    let store = open(Path::new(&root));
    for i in 0..u64::MAX {
        store.record(&reduction(&store, &format!("step {i}"))).unwrap();
        if i % 50 == 49 {
            store.flush().unwrap();
            println!("\nflushed {}", i + 1);
            std::io::stdout().flush().unwrap();
        }
    }
}

/// Starts a writer, and returns when it has flushed `batches` batches of 50.
fn writer(root: &Path, batches: usize) -> (Child, u32) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["crashes::writer_process", "--exact", "--nocapture", "--test-threads=1"])
        .env("MESH_TEST_STORE", root)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let flushed = lines
        .map_while(Result::ok)
        .filter_map(|line| line.strip_prefix("flushed ")?.parse().ok())
        .nth(batches - 1);
    (child, flushed.expect("the writer flushes"))
}

fn check_after_crash(store: &Store, flushed: u32) {
    for i in 0..flushed {
        let label = format!("step {i}");
        let found = store.find_reduction(ThunkName::of(label.as_bytes())).unwrap();
        let found = found.unwrap_or_else(|| panic!("{label} was flushed"));
        let name = ValueName::of(format!("output of {label}").as_bytes());
        let wanted = OutputObject::File { name, executable: false };
        assert_eq!(found.outputs.values().collect::<Vec<_>>(), [&wanted]);
        store.read(name.digest(), 1000).unwrap();
    }
    assert_eq!(store.health().verify(&mut |_| {}).unwrap().corrupt, []);
    // The store can still be used.
    let next = reduction(store, "next");
    store.record(&next).unwrap();
    assert_eq!(*store.find_reduction(next.thunk).unwrap().unwrap(), next);
}

#[test]
fn a_killed_writer_loses_no_flushed_results() {
    let home = tempfile::tempdir().unwrap();
    // Enough for the index to get files.
    let (mut child, flushed) = writer(home.path(), 25);
    child.kill().unwrap();
    child.wait().unwrap();
    let store = open(home.path());
    check_after_crash(&store, flushed);
    let rebuilt = Notice::IndexRebuilt(RebuildReason::UncleanShutdown);
    assert_eq!(store.take_notices(), [rebuilt]);
    drop(store);
    let store = open(home.path());
    check_after_crash(&store, flushed);
    assert_eq!(store.take_notices(), []);
}

/// A small file system for one test, if this user may mount one.
struct Mounted {
    directory: tempfile::TempDir,
}

impl Mounted {
    fn new(kind: &str, options: &str, device: &Path) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            mesh_tests::skip::unable("only root can mount a file system");
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let mount = Command::new("mount")
            .args(["-t", kind, "-o", options])
            .arg(device)
            .arg(directory.path())
            .status();
        assert!(mount.unwrap().success(), "mount -t {kind}");
        Some(Self { directory })
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let unmount = Command::new("umount").arg("-l").arg(self.directory.path()).status();
        if !std::thread::panicking() {
            assert!(unmount.unwrap().success());
        }
    }
}

#[test]
fn a_full_disk_is_reported_and_survived() {
    let Some(disk) = Mounted::new("tmpfs", "size=4m", Path::new("tmpfs")) else { return };
    let store = open(&disk.directory.path().join("store"));
    let known = reduction(&store, "before");
    store.record(&known).unwrap();
    let mut stored = Vec::new();
    let full = (0_u32..100).find_map(|i| {
        let bytes: Vec<u8> = i.to_le_bytes().repeat(50_000);
        match store.put_bytes(&bytes) {
            Ok(name) => {
                stored.push(name);
                None
            }
            Err(error) => Some(error),
        }
    });
    assert!(matches!(full, Some(StoreError::Full { .. })), "{full:?}");
    assert!(fs::read_dir(store.root().join("tmp")).unwrap().next().is_none(), "no debris");
    assert_eq!(*store.find_reduction(known.thunk).unwrap().unwrap(), known);
    assert_eq!(store.health().verify(&mut |_| {}).unwrap().corrupt, []);
    fs::remove_file(blob_path(&store, stored[0])).unwrap();
    store.put_bytes(b"there is room again").unwrap();
}

/// A copy of the disk's image, made while the writer is stopped, is the state after a power
/// failure.
#[test]
fn a_power_failure_loses_no_flushed_results() {
    if !rustix::process::geteuid().is_root() {
        mesh_tests::skip::unable("only root can mount a file system");
        return;
    }
    let place = tempfile::tempdir().unwrap();
    let (image, copy) = (place.path().join("image"), place.path().join("copy"));
    for batches in [1, 4, 9] {
        File::create(&image).unwrap().set_len(64 * 1024 * 1024).unwrap();
        let formatted = Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image).status();
        assert!(formatted.unwrap().success());
        let disk = Mounted::new("ext4", "loop", &image).unwrap();
        let root = disk.directory.path().join("store");
        let (mut child, flushed) = writer(&root, batches);
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&child),
            rustix::process::Signal::STOP,
        )
        .unwrap();
        fs::copy(&image, &copy).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        drop(disk);
        let after = Mounted::new("ext4", "loop", &copy).unwrap();
        let root = after.directory.path().join("store");
        // The machine was restarted, so its boot id differs from the writer's.
        if root.join("synced").exists() {
            fs::write(root.join("synced"), "another boot").unwrap();
        }
        check_after_crash(&open(&root), flushed);
        fs::remove_file(&copy).unwrap();
    }
}

/// The names of the last objects reach the disk with the revocation, and their contents do not.
#[test]
fn a_power_failure_after_closing_keeps_pins_and_revocations_and_no_damaged_result() {
    if !rustix::process::geteuid().is_root() {
        return mesh_tests::skip::unable("only root can mount a file system");
    }
    let place = tempfile::tempdir().unwrap();
    let (image, copy) = (place.path().join("image"), place.path().join("copy"));
    for pins in [false, true] {
        File::create(&image).unwrap().set_len(64 * 1024 * 1024).unwrap();
        assert!(
            Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image).status().unwrap().success()
        );
        let disk = Mounted::new("ext4", "loop", &image).unwrap();
        let store = open(&disk.directory.path().join("store"));
        let [last, revoked] = ["last", "revoked"].map(|label| reduction(&store, label));
        let output = Digest::of(b"output of last");
        store.record(&last).unwrap();
        store.record(&revoked).unwrap();
        store.forget(revoked.thunk).unwrap();
        if pins {
            store.pin(output, "").unwrap();
        }
        store.close().unwrap();
        fs::copy(&image, &copy).unwrap();

        let after = Mounted::new("ext4", "loop", &copy).unwrap();
        let mut options = StoreOptions::new(after.directory.path().join("store"));
        options.boot_id = Some("another boot".to_owned());
        let store = Store::open(options).unwrap();
        assert!(store.is_forgotten(revoked.thunk).unwrap());
        assert_eq!(store.pins().unwrap().contains_key(&output), pins);
        if pins || store.find_reduction(last.thunk).unwrap().is_some() {
            assert_eq!(store.read(output, 100).unwrap(), b"output of last");
        }
        check_after_crash(&store, 0);
        [&image, &copy].into_iter().for_each(|path| fs::remove_file(path).unwrap());
    }
}
