//! Keeps programs outside of the build from reading a placeholder.
//!
//! mesh does not see their system calls. It therefore holds a lease of the kernel on each placeholder, so that an open waits
//! for the real file (fcntl(2), "Leases"). A program that opens one for writing continues at once, and its content stays.
//!
//! The kernel ends a wait after `lease-break-time`. The placeholder loses its text before that, and when its step is
//! given up. The reader then gets an empty file, as from a tool that has only just created its output.

use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use mesh_protocol::name::Digest;

use super::{Placeholder, Placeholders};
use crate::undo::{self, Locked};

/// Interval of [`Placeholders::attend`], and so the time for which an editor may wait when it saves.
pub(crate) const ATTEND_EVERY: Duration = Duration::from_millis(50);

/// Longest wait of a reader: most of what the kernel allows.
static PATIENCE: LazyLock<Duration> = LazyLock::new(|| {
    let setting = fs::read_to_string("/proc/sys/fs/lease-break-time");
    match setting.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(45) {
        0 => Duration::MAX,
        seconds => Duration::from_secs(seconds) * 9 / 10,
    }
});

/// The dealings of a placeholder with programs outside of the build.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The placeholder got a lease when it was created.
    pub(super) is_locked: bool,
    /// It has lost its text.
    pub(super) is_empty: bool,
    waiting_since: Option<Instant>,
}

impl Gate {
    pub(super) fn new(is_locked: bool) -> Self {
        Self { is_locked, ..Self::default() }
    }
}

impl Placeholders {
    /// Returns false if other programs would not wait for a placeholder at this path, as on NFS.
    pub(crate) fn can_guard(&self, path: &Path) -> bool {
        let directory = path.parent().unwrap_or(path);
        // The call itself shows what is wrong with a directory that takes no file.
        let Ok(found) = directory.metadata() else { return true };
        let mut devices = self.has_leases.lock();
        if let Entry::Vacant(unknown) = devices.entry(found.dev())
            && let Ok(file) = tempfile::tempfile_in(directory)
        {
            unknown.insert(undo::Lease::take(&file).is_some());
        }
        devices.get(&found.dev()) != Some(&false)
    }

    /// Deals with the programs that have tried to open a placeholder.
    pub(crate) fn attend(&self, now: Instant) {
        let all = Vec::from_iter(self.table.lock().values().cloned());
        for placeholder in all {
            // Otherwise it is being filled, which ends all waits.
            if let Some(file) = placeholder.file.try_lock() {
                // After an error, the kernel ends the wait.
                let _ = self.attend_to(&placeholder, &file, now);
            }
        }
    }

    fn attend_to(&self, placeholder: &Placeholder, file: &File, now: Instant) -> io::Result<()> {
        if !placeholder.gate.lock().is_locked {
            return Ok(());
        }
        match Locked::of(file) {
            Locked::Undisturbed => return Ok(()),
            // An open with `O_NONBLOCK` has failed instead of waiting, so that the file can be locked.
            Locked::Reader if !undo::lock(file) && !is_own_wait(file)? => {
                let since = *placeholder.gate.lock().waiting_since.get_or_insert(now);
                if now.duration_since(since) < *PATIENCE {
                    return Ok(());
                }
                self.empty(placeholder, file)?;
            }
            Locked::Reader | Locked::Other => {}
        }
        placeholder.gate.lock().waiting_since = None;
        undo::unlock(file);
        // That fails as long as the other program has the file open.
        if placeholder.is_untouched(file)? {
            undo::lock(file);
        }
        Ok(())
    }

    /// Ends all waits for a placeholder that will not be filled.
    pub(super) fn give_up(&self, placeholder: &Placeholder, file: &File) {
        let is_locked = std::mem::take(&mut placeholder.gate.lock().is_locked);
        if is_locked && Locked::of(file) == Locked::Reader {
            // Without a note of that, an undo keeps a copy of the empty file.
            let _ = self.empty(placeholder, file);
        }
        if is_locked {
            undo::unlock(file);
        }
    }

    /// Removes the text of a placeholder. Its time stays, which shows that it is out of date.
    fn empty(&self, placeholder: &Placeholder, file: &File) -> io::Result<()> {
        if !placeholder.is_untouched(file)? {
            return Ok(());
        }
        let modified = file.metadata()?.modified()?;
        placeholder.gate.lock().is_empty = true;
        self.rewrite(file, Digest::of(&[]), || {
            file.set_len(0)?;
            file.set_modified(modified)
        })
    }
}

/// Returns true if this process waits for the file. It knows placeholders, and may keep their steps from ending.
fn is_own_wait(file: &File) -> io::Result<bool> {
    let (own, inode) = (std::process::id().to_string(), format!(":{}", file.metadata()?.ino()));
    let mut is_about_file = false;
    // Each lock is followed by those that wait for it (proc_locks(5)).
    Ok(fs::read_to_string("/proc/locks")?.lines().any(|line| {
        match Vec::from_iter(line.split_whitespace())[..] {
            [_, "->", _, _, _, pid, ..] => is_about_file && pid == own,
            [_, _, _, _, _, place, ..] => {
                is_about_file = place.ends_with(&inode);
                false
            }
            _ => false,
        }
    }))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::{Child, Command, Stdio};

    use mesh_frontend::Inode;

    use super::super::tests::{bytes, output};
    use super::super::{Fill, Permissions};
    use super::*;

    fn locked(path: &Path) -> (Placeholders, Inode) {
        let table = Placeholders::new(None).keeping_outsiders_waiting(true);
        let inode = table.create(path, output(), Permissions::Predicted(0o644)).unwrap();
        (table, inode)
    }

    /// Starts a shell that opens the placeholder, and returns when it waits.
    fn opener(table: &Placeholders, inode: Inode, line: &str, path: &Path) -> Child {
        let mut shell = Command::new("sh");
        let child = shell.args(["-c", line]).arg(path).stdout(Stdio::piped()).spawn().unwrap();
        let placeholder = table.table.lock()[&inode].clone();
        while Locked::of(&placeholder.file.lock()) == Locked::Undisturbed {
            std::thread::yield_now();
        }
        child
    }

    fn fill(table: &Placeholders, inode: Inode) -> Fill {
        table.fill(inode, (&mut bytes(b"real"), Digest::of(b"real")), false).unwrap()
    }

    #[test]
    fn a_reader_gets_the_real_file_or_an_empty_one() {
        for end in ["filled", "removed", "closed", "late"] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("a");
            let (table, inode) = locked(&path);
            let (reader, now) = (opener(&table, inode, "cat $0", &path), Instant::now());
            table.attend(now);
            match end {
                "filled" => drop(fill(&table, inode)),
                "removed" => table.remove(inode).unwrap(),
                "closed" => table.close_all(),
                _ => table.attend(now + *PATIENCE),
            }
            let read = reader.wait_with_output().unwrap().stdout;
            assert_eq!(read, if end == "filled" { &b"real"[..] } else { b"" }, "{end}");
            if end == "late" {
                table.attend(now);
                let next = opener(&table, inode, "cat $0", &path);
                std::assert_matches!(fill(&table, inode), Fill::Done(_));
                assert_eq!(next.wait_with_output().unwrap().stdout, b"real");
            }
            assert_eq!(path.exists(), end != "removed");
        }
    }

    #[test]
    fn a_writer_and_this_process_do_not_wait_for_the_step() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let (table, inode) = locked(&path);
        std::thread::scope(|scope| {
            let own = scope.spawn(|| super::super::read(&path).unwrap());
            let now = Instant::now();
            while !own.is_finished() {
                table.attend(now);
            }
            assert_eq!(own.join().unwrap(), Some(output()));
        });
        table.attend(Instant::now());
        let mut writer = opener(&table, inode, "echo mine > $0", &path);
        table.attend(Instant::now());
        assert!(writer.wait().unwrap().success());
        std::assert_matches!(fill(&table, inode), Fill::Overwritten);
        assert_eq!(fs::read(&path).unwrap(), b"mine\n");
    }
}
