//! State of jobs on the disk: a file for each, one for its [`Charter`], and pins for its objects.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{CodecError, Format, Message};
use mesh_protocol::name::Digest;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::failover::{Group, Vote};
use mesh_protocol::wire::submission::{Charter, SubmissionId, check_keepers};
use mesh_store::{Store, StoreError, files};
use serde::{Deserialize, Serialize};

use super::{SubmissionError, SubmissionsParts};
use crate::net::identity::{Replace, remove_unfinished_in, write_private};

/// Beginning of the notes of pins, which end with the job.
const PIN_NOTE: &str = "submitted job ";

/// State of a job that survives a restart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedSubmission {
    /// Name of the job.
    pub id: SubmissionId,
    /// Description for people.
    pub title: String,
    /// Time of submission, in microseconds since 1970.
    pub submitted_us: u64,
    /// Time at which this node drops the job, in seconds since 1970.
    pub expires_s: u64,
    /// Its owner and keepers.
    pub group: Group,
    /// Vote of this node. Its result is the name of a [`SubmissionResult`](super::SubmissionResult).
    pub vote: Vote,
}

impl Message for SavedSubmission {
    const FORMAT: Format = Format { magic: *b"\x89MJOB\0\0\x01", bytes_max: 4096 };

    fn check(&self) -> Result<(), CodecError> {
        check_keepers(&self.group.keepers)
    }
}

impl SavedSubmission {
    /// Returns the objects from which everything that the job needs is reachable.
    pub(super) fn pins(&self) -> impl Iterator<Item = Digest> {
        self.vote.result().into_iter().chain([self.id.0]).map(Digest::from)
    }

    /// Writes the objects and then the state to the disk.
    pub(super) fn write(&self, parts: &SubmissionsParts) -> Result<(), SubmissionError> {
        let pinned = parts.store.pins()?;
        for object in self.pins().filter(|object| !pinned.contains_key(object)) {
            parts.store.pin(object, &self.pin_note())?;
        }
        parts.store.flush()?;
        let path = self.path(&parts.directory);
        write_private(&path, &self.encode()?, Replace::Always)
            .map_err(|error| SubmissionError::File(path, error))
    }

    /// Writes the charter, which has to precede the state: after a crash between the two, its keepers count.
    pub(super) fn write_charter(
        &self,
        parts: &SubmissionsParts,
        charter: &Charter,
    ) -> Result<(), SubmissionError> {
        let path = self.path(&charters(&parts.directory));
        write_private(&path, &charter.encode()?, Replace::Always)
            .map_err(|error| SubmissionError::File(path, error))
    }

    fn read_charter(&self, directory: &Path) -> Result<Option<Charter>, SubmissionError> {
        let path = self.path(&charters(directory));
        match files::read(&path, Charter::FORMAT.bytes_max) {
            Ok(bytes) => {
                Charter::decode(&bytes).map(Some).map_err(|it| SubmissionError::Damaged(path, it))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(SubmissionError::File(path, error)),
        }
    }

    /// Removes the state and the pins. What remains after an error goes when the job expires or the node starts.
    pub(super) fn remove(&self, parts: &SubmissionsParts) {
        super::variables::remove(parts, self.id);
        if let Err(error) = self.remove_from(&parts.directory, &parts.store) {
            tracing::warn!(job = %self.id, %error, "cannot remove a job");
        }
    }

    fn remove_from(&self, directory: &Path, store: &Store) -> Result<(), SubmissionError> {
        let path = self.path(directory);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(SubmissionError::File(path, error))
            }
            _ => {
                // A job may have none.
                let _ = fs::remove_file(self.path(&charters(directory)));
                unpin(store, |note| note == self.pin_note()).map_err(Into::into)
            }
        }
    }

    fn pin_note(&self) -> String {
        format!("{PIN_NOTE}{}", self.id.0)
    }

    fn path(&self, directory: &Path) -> PathBuf {
        directory.join(self.id.0.to_string())
    }
}

/// Returns the directory of the charters. It is beside `jobs`, in which every file is a job.
fn charters(jobs: &Path) -> PathBuf {
    jobs.with_extension("charters")
}

/// Reads all jobs with their charters, and removes unfinished files, and the charters and pins that belong to no job.
pub(super) fn load_all(
    parts: &SubmissionsParts,
) -> Result<Vec<(SavedSubmission, Option<Charter>)>, SubmissionError> {
    let jobs = load_from(&parts.directory, &parts.store)?;
    for entry in fs::read_dir(charters(&parts.directory)).into_iter().flatten().flatten() {
        if !parts.directory.join(entry.file_name()).exists() {
            // The next start tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
    let with_charter = |mut job: SavedSubmission| {
        let charter = job.read_charter(&parts.directory).unwrap_or_else(|error| {
            tracing::warn!(job = %job.id, %error, "this node cannot replace the keepers of a job");
            None
        });
        charter.iter().for_each(|it| job.group.keepers.clone_from(&it.lineup.keepers));
        (job, charter)
    };
    Ok(jobs.into_iter().map(with_charter).collect())
}

/// Removes the jobs that a node keeps for other members, while it is not running. Returns their number.
pub fn remove_jobs_of_others(
    directory: &Path,
    store: &Store,
    own: PeerId,
) -> Result<usize, SubmissionError> {
    let mut jobs = load_from(directory, store)?;
    jobs.retain(|job| job.group.owner != own);
    for job in &jobs {
        // Most jobs have no variables on the disk.
        let _ = fs::remove_file(super::variables::path_of(directory, job.id));
        job.remove_from(directory, store)?;
    }
    Ok(jobs.len())
}

fn load_from(directory: &Path, store: &Store) -> Result<Vec<SavedSubmission>, SubmissionError> {
    let failed = |error| SubmissionError::File(directory.to_owned(), error);
    remove_unfinished_in(directory).map_err(failed)?;
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut all = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        let failed = |error| SubmissionError::File(path.clone(), error);
        let bytes = files::read(&path, SavedSubmission::FORMAT.bytes_max).map_err(failed)?;
        // A node that started without the job would tell its keepers to drop it.
        all.push(
            SavedSubmission::decode(&bytes)
                .map_err(|error| SubmissionError::Damaged(path, error))?,
        );
    }
    let notes: BTreeSet<String> = all.iter().map(SavedSubmission::pin_note).collect();
    unpin(store, |note| note.starts_with(PIN_NOTE) && !notes.contains(note))?;
    Ok(all)
}

fn unpin(store: &Store, is_meant: impl Fn(&str) -> bool) -> Result<(), StoreError> {
    let mut pins = store.pins()?.into_iter().filter(|(_, note)| is_meant(note));
    pins.try_for_each(|(object, _)| store.unpin(object))
}
