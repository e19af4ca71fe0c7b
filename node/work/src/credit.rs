//! The [`Ledger`] of a node, and its file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesh_node_net::identity::{Replace, write_private};
use mesh_protocol::limits;
use mesh_protocol::sched::credit::{Account, Ledger};
use mesh_store::files;
use parking_lot::Mutex;

/// Directory in a home with the owner's pause and credit.
pub const OWNER_DIRECTORY: &str = "owner";

/// Maximum size of the file.
const FILE_BYTES: u64 = 512 * (limits::CREDIT_ACCOUNTS as u64 + 1);

/// Time between two writes of a ledger that changes, and so the most that a crash loses.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// Returns the path of the file in a home.
pub fn path(home: &Path) -> PathBuf {
    home.join(OWNER_DIRECTORY).join("credit.json")
}

/// Reads the ledger of a home. It is empty if the home has none.
pub fn read(home: &Path) -> io::Result<Ledger> {
    match files::read(&path(home), FILE_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Ledger::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

/// Handle on the ledger of a running node; clones share it.
#[derive(Clone, Default)]
pub struct Credit(Arc<CreditState>);

#[derive(Default)]
struct CreditState {
    ledger: Mutex<Ledger>,
    /// The file, and the ledger that it contains.
    saved: Mutex<Option<(PathBuf, Ledger)>>,
}

impl Credit {
    /// Continues the ledger of a home. A damaged one is moved aside.
    pub fn open(&self, home: &Path) {
        let path = path(home);
        let ledger = read(home).unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "the credit begins anew");
            let _ = std::fs::rename(&path, path.with_extension("damaged"));
            Ledger::default()
        });
        *self.0.saved.lock() = Some((path, ledger.clone()));
        *self.0.ledger.lock() = ledger;
    }

    /// Returns the accounts of all members.
    pub fn ledger(&self) -> Ledger {
        self.0.ledger.lock().clone()
    }

    /// Returns their sum.
    pub fn total(&self) -> Account {
        self.0.ledger.lock().total()
    }

    /// Changes the accounts.
    pub fn change(&self, change: impl FnOnce(&mut Ledger)) {
        change(&mut self.0.ledger.lock());
    }

    /// Writes the ledger if it has changed. After an error, the next call tries again.
    pub fn save(&self) {
        let mut saved = self.0.saved.lock();
        let ledger = self.ledger();
        let Some((path, known)) = saved.as_mut().filter(|(_, known)| *known != ledger) else {
            return;
        };
        let bytes = serde_json::to_vec(&ledger).map_err(io::Error::from);
        match bytes.and_then(|bytes| write_private(path, &bytes, Replace::Always)) {
            Ok(()) => *known = ledger,
            Err(error) => tracing::warn!(%error, path = %path.display(), "cannot save the credit"),
        }
    }

    /// Saves the ledger regularly.
    pub async fn keep_saved(self) {
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            let credit = self.clone();
            // A panic has been reported.
            let _ = tokio::task::spawn_blocking(move || credit.save()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use mesh_protocol::peer::PeerId;
    use mesh_protocol::time::Span;

    use super::*;

    #[test]
    fn the_largest_ledger_is_read_again_and_a_damaged_one_is_kept() {
        let (home, credit) = (tempfile::tempdir().unwrap(), Credit::default());
        credit.open(home.path());
        credit.change(|ledger| {
            for number in 0..limits::CREDIT_ACCOUNTS {
                let mut member = PeerId([255; 32]);
                member.0[..2].copy_from_slice(&(number as u16).to_le_bytes());
                ledger.record_given(u64::MAX, member, Span::MAX);
                ledger.record_used(u64::MAX, member, Span::MAX);
            }
        });
        credit.save();
        assert_eq!(read(home.path()).unwrap(), credit.ledger());
        std::fs::write(path(home.path()), "{").unwrap();
        credit.open(home.path());
        assert_eq!(credit.ledger(), Ledger::default());
        assert!(path(home.path()).with_extension("damaged").exists());
    }
}
