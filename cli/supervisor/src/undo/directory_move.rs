//! Saves the move of a directory as if the build made the new directories, moved each file, and removed the old ones.
//!
//! Every path therefore keeps a history of its own, in which the changes of other programs show as usual.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{CannotUndo, UndoLog, cannot, is_history};

/// Maximum number of entries below a directory that moves. All calls of the build wait while they are saved.
const ENTRIES_MAX: usize = 20_000;

/// Permissions that an undo needs to move the entries of a directory.
const OWNER_ACCESS: u32 = 0o700;

/// Something that moves.
pub(super) struct Moving {
    pub(super) from: PathBuf,
    pub(super) to: PathBuf,
    found: Metadata,
}

impl UndoLog {
    /// Saves a directory and all below it. Both paths are resolved, and the move is announced.
    pub(super) fn save_directory_move(&self, from: &Path, to: &Path) -> Result<(), CannotUndo> {
        let refusal = || CannotUndo(format!("a move of a directory: {}", from.display()));
        let is_empty = || fs::read_dir(to).is_ok_and(|mut entries| entries.next().is_none());
        let is_taken = to.symlink_metadata().is_ok_and(|found| !found.is_dir() || !is_empty());
        if !self.is_idle() || is_taken {
            return Err(refusal());
        }
        let all = list(from, to).map_err(cannot(from))?;
        if !all.iter().all(|it| self.can_move_back(it)) {
            return Err(refusal());
        }
        self.tracker
            .announce_below(from, &all[1..])
            .map_err(cannot(from))
            .map(|it| self.forget(&it))?;
        self.save_directory(to)?;
        for Moving { from, to, found } in &all {
            let mut state = self.state.lock();
            self.absence(&mut state, to, None)?;
            match found.is_dir() {
                true => self.times_of_parent(&mut state, from)?,
                false => self.departure(&mut state, from, to, found)?,
            }
        }
        all.iter()
            .rev()
            .filter(|it| it.found.is_dir())
            .try_for_each(|it| self.save_directory(&it.from))
    }

    fn can_move_back(&self, Moving { from, to, found }: &Moving) -> bool {
        let is_own = found.uid() == rustix::process::geteuid().as_raw();
        let is_of_mesh =
            || self.excluded.contains(from) || self.state.lock().backups.contains(from);
        !found.is_dir()
            || is_own
                && found.mode() & OWNER_ACCESS == OWNER_ACCESS
                && !is_history(from)
                && !is_history(to)
                && !is_of_mesh()
    }
}

/// Returns a directory and all below it, parents first.
fn list(from: &Path, to: &Path) -> io::Result<Vec<Moving>> {
    let found = from.symlink_metadata()?;
    let device = found.dev();
    let (mut all, mut next) = (vec![Moving { from: from.into(), to: to.into(), found }], vec![0]);
    while let Some(at) = next.pop() {
        for entry in fs::read_dir(&all[at].from)? {
            let entry = entry?;
            let found = entry.metadata()?;
            if all.len() > ENTRIES_MAX || found.is_dir() && found.dev() != device {
                return Err(io::Error::other("a move of a very large directory, or of a mount"));
            }
            next.extend(found.is_dir().then_some(all.len()));
            all.push(Moving { from: entry.path(), to: all[at].to.join(entry.file_name()), found });
        }
    }
    Ok(all)
}
