//! The file in which a node keeps its [`History`] of run times. It has only estimates, so a node can do without it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesh_node_net::identity::{Replace, remove_unfinished_in, write_private};
use mesh_protocol::codec::Message as _;
use mesh_protocol::sched::history::History;
use mesh_store::files;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Path of the file in a home.
pub(super) const RUN_TIMES_FILE: &str = "scheduler/run-times";

/// Time between two writes while builds run.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// Returns the history that the node of a home has saved last. Without a readable one, it is empty.
pub fn saved_history(home: &Path) -> History {
    read(&home.join(RUN_TIMES_FILE)).unwrap_or_default()
}

fn read(path: &Path) -> io::Result<History> {
    History::decode(&files::read(path, History::FORMAT.bytes_max)?).map_err(io::Error::other)
}

pub(super) struct RunTimesFile {
    path: PathBuf,
    /// Number of runs in the history that was last handed to a writer, and the time of that.
    saved: (u64, Instant),
    /// Number of runs in the file. Writers hold the lock, so that an older history never replaces a newer one.
    written: Arc<Mutex<u64>>,
}

impl RunTimesFile {
    /// Opens the file, and returns its history. That of a missing or damaged file is empty.
    pub(super) fn open(path: PathBuf) -> (Self, History) {
        // Such files are small, and the next start tries again.
        let _ = path.parent().map(remove_unfinished_in);
        let history = read(&path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "run times are measured anew");
            }
            History::default()
        });
        (Self { path, saved: (history.runs(), Instant::now()), written: Arc::default() }, history)
    }

    /// Writes a history in the background if it has changed, and no build runs or the last write is old.
    pub(super) fn save(&mut self, history: &History, is_idle: bool) {
        let (runs, at) = self.saved;
        if history.runs() == runs || !is_idle && at.elapsed() < SAVE_EVERY {
            return;
        }
        self.saved = (history.runs(), Instant::now());
        let (path, history, written) =
            (self.path.clone(), history.clone(), Arc::clone(&self.written));
        tokio::task::spawn_blocking(move || {
            let mut written = written.lock();
            if *written > history.runs() {
                return;
            }
            *written = history.runs();
            let bytes = history.encode().map_err(io::Error::other);
            if let Err(error) = bytes.and_then(|it| write_private(&path, &it, Replace::Always)) {
                tracing::warn!(%error, path = %path.display(), "cannot save the run times");
            }
        });
    }
}
