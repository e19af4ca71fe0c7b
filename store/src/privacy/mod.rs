//! The projects that own files, thunks and results, and the check before any of these leaves this machine.
//!
//! A file belongs to the projects around it. A step belongs to the owners of its directory and its inputs, and passes
//! them to its outputs. Where no path shows an owner, a *mark* in the store does. Marks name projects, not their
//! restrictions, so that a change of settings also applies to what exists.
//!
//! A private file is an owner too. A file is private if others may not read it, if it looks like a credential, or if git
//! ignores it and no installer, configuration or build is known to have made it.
//!
//! Whatever leaves is [`Cleared`] by [the gate](gate).
//!
//! Non-goal: following data through programs that mesh has not started.

mod cargo;
mod checkout;
mod configuration;
mod consent;
mod gate;
mod inquiry;
mod made;
mod marks;
mod origin;
mod owners;
mod place;
mod process;
mod projects;
mod secrecy;
pub(crate) mod steps;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use parking_lot::Mutex;
use thiserror::Error;

use self::cargo::Profiles;
#[doc(hidden)]
pub use self::cargo::is_cargo_profile;
pub use self::checkout::is_tracked;
pub use self::consent::{Naming, PrivateSources, name, release};
pub use self::gate::Cleared;
pub use self::inquiry::{Inquiry, is_of_system};
use self::made::Made;
use self::marks::Marks;
pub use self::origin::python_source_of;
pub use self::owners::Owners;
pub use self::place::{has_credentials, has_secret_name, is_tool_state};
pub use self::process::{SettingsReader, absorb, obey, read_settings_with, rule, set_rule};
use self::projects::Projects;
pub use self::projects::{PROJECT_FILE, VERSION_CONTROL, other_project, settings_in, sources_of};
use crate::StoreError;

/// Reason why something stays on this machine. A path is the root of a project.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Its settings forbid more than those of the command.
    #[error("the project in {} restricts its files, and what is made from them", .0.display())]
    Restricted(PathBuf),
    /// Its settings are gone, unreadable or invalid.
    #[error("the settings of the project in {} are missing or invalid, and may restrict its files", .0.display())]
    Unknown(PathBuf),
    /// It is not the one that has opted in to volunteers.
    #[error("volunteers must not get files of the other project in {}", .0.display())]
    Volunteers(PathBuf),
    /// It is private, or was made from private files.
    #[error("{0}")]
    Private(PrivateSources),
}

impl Refusal {
    fn by(root: &Path) -> Self {
        match root.is_dir() && settings_in(root).is_none_or(|it| process::read(&it).is_some()) {
            true => Self::Restricted(root.to_owned()),
            false => Self::Unknown(root.to_owned()),
        }
    }
}

/// A handle to the owners that one store knows. Clones share it.
#[derive(Clone, Debug)]
pub struct Privacy(Arc<State>);

#[derive(Debug)]
struct State {
    marks: Marks,
    made: Made,
    /// Rises when the mark of a file changes.
    generation: AtomicU64,
    projects: Projects,
    profiles: Profiles,
    steps: Mutex<HashMap<ThunkName, Owners>>,
    outlines: Mutex<HashMap<ValueName, steps::Outline>>,
    /// Number of the [absorbed](absorb) paths that were looked at, and the owners of all work.
    absorbed: Mutex<(usize, Owners)>,
    /// Restricted owners of anything that this process has worked on.
    used: Mutex<Owners>,
    refusals: Mutex<BTreeSet<Refusal>>,
    failure: Mutex<Option<StoreError>>,
}

impl Privacy {
    /// Returns the owners that the store in this directory knows, without opening it.
    pub fn of_store(root: &Path) -> Self {
        let marks = Marks::at(root.join("owners"));
        let inherited =
            process::name_of(std::process::id()).map(|it| marks.read(&marks.of_name(it)));
        Self(Arc::new(State {
            marks,
            made: Made::at(root.join("owners/made")),
            generation: AtomicU64::new(0),
            projects: Projects::default(),
            profiles: Profiles::default(),
            steps: Mutex::default(),
            outlines: Mutex::default(),
            absorbed: Mutex::new((0, inherited.unwrap_or_default())),
            used: Mutex::default(),
            refusals: Mutex::default(),
            failure: Mutex::default(),
        }))
    }

    /// Begins a series of questions about the files as they are now.
    pub fn inquiry(&self) -> Inquiry {
        Inquiry::new(self.clone())
    }

    /// Returns the recorded owners of an object.
    pub fn of_object(&self, name: Digest) -> Owners {
        self.0.marks.read(&self.0.marks.of_name(name))
    }

    /// Replaces the owners of an object: the same content from a free source is free.
    pub fn mark_object(&self, name: Digest, owners: &Owners) {
        if name.length > 0 {
            self.write(&self.0.marks.of_name(name), owners, true);
        }
    }

    /// Passes owners to all work of a process that is about to become mesh.
    pub fn mark_process(&self, pid: u32, owners: &Owners) {
        process::name_of(pid).into_iter().for_each(|it| self.mark_object(it, owners));
    }

    /// Notes the caller of a service, which outlasts the builds that it serves.
    #[doc(hidden)]
    pub fn meet_caller(&self, pid: u32) {
        self.0.profiles.enter_build(process::name_of_parent(pid));
    }

    /// Declares that this process builds, so that later commands know what the files that it writes were made from.
    pub fn begin_build(&self) {
        self.0.made.is_build.store(true, Ordering::Relaxed);
    }

    /// Returns true if work of this process has written a file, whose path has no links.
    pub fn has_written(&self, file: &Path) -> bool {
        self.0.made.is_announced(file)
    }

    /// Records that mesh has run the action that has made an object for a workspace.
    pub fn note_product(&self, name: Digest, workspace: &Path) {
        let records = &self.0.made.records;
        // Without its record, it only stays on this machine.
        let _ = records.update(&records.of_name(name), |it| it.add_directory(workspace));
    }

    /// Returns true for [such an object](Self::note_product).
    pub fn is_product(&self, name: Digest) -> bool {
        self.0.made.records.of_name(name).is_symlink()
    }

    /// Adds owners to a mark, or replaces it. Returns true if it has changed.
    fn write(&self, mark: &Path, owners: &Owners, replaces: bool) -> bool {
        let written = self.0.marks.update(mark, |known| match replaces {
            true => known.clone_from(owners),
            false => _ = known.add(owners),
        });
        written.unwrap_or_else(|error| {
            // Any later input may be the file without its mark.
            let restricted = self.inquiry().restricted(owners.clone());
            if !restricted.is_empty() {
                self.own_all(&restricted);
                *self.0.failure.lock() =
                    Some(StoreError::io("record a restriction in", mark, error));
            }
            false
        })
    }

    /// Adds owners to all later work of this process.
    pub fn own_all(&self, owners: &Owners) {
        self.0.absorbed.lock().1.add(owners);
    }

    /// Records that this process works on data of restricted owners, which may reach its own output.
    pub fn note_use(&self, owners: &Owners) {
        if self.0.used.lock().add(owners) {
            let streams = ["/proc/self/fd/1", "/proc/self/fd/2"].map(Path::new).into_iter();
            streams.filter(|it| it.is_file()).for_each(|it| self.inquiry().mark(it, owners));
        }
    }

    /// Returns the owners of all [uses](Self::note_use) so far.
    pub fn used(&self) -> Owners {
        self.0.used.lock().clone()
    }

    /// Records why a step runs on this machine.
    pub fn note_refusal(&self, refusal: Refusal) {
        let (mut all, mut refusal) = (self.0.refusals.lock(), refusal);
        // One line has to release all private files.
        if let Refusal::Private(new) = &mut refusal {
            all.retain(|known| {
                let Refusal::Private(known) = known else { return true };
                new.0.extend(known.0.clone());
                false
            });
        }
        all.insert(refusal);
    }

    /// Returns the different reasons since the last call.
    pub fn take_refusals(&self) -> BTreeSet<Refusal> {
        std::mem::take(&mut self.0.refusals.lock())
    }

    /// Records the files of a build as they are at its end.
    pub(crate) fn seal(&self) {
        let mut inquiry = self.inquiry();
        self.0.made.seal(|file, found| {
            let place = inquiry.place(file.parent().unwrap_or(file));
            place.configuration.is_some() || place.secrecy_of(file, found).is_private()
        });
    }

    /// Fails if a restriction could not be recorded, so that later commands would not know it.
    pub(crate) fn close(&self) -> Result<(), StoreError> {
        self.0.failure.lock().take().map_or(Ok(()), Err)
    }
}
