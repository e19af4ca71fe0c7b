//! The files that a command will probably use.

use std::sync::Arc;

use mesh_protocol::name::ValueName;

use super::view::View;
use crate::model::footprint::{Footprint, Use};
use crate::model::observation::Status;
use crate::model::system;

/// Files that a command will probably use.
#[derive(Clone, Debug, Default)]
pub struct Prediction {
    /// Files that it has in common with other commands. They are prepared once.
    pub common: Arc<Footprint>,
    /// Other files.
    pub own: Footprint,
    /// True if the command cannot ask for more, because this machine may be off.
    pub is_final: bool,
}

/// The description of the files that several commands use.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) footprint: Arc<Footprint>,
    pub(super) view: View,
    pub(super) tree: ValueName,
}

impl Common {
    /// Returns the directories whose entries have changed since they were described, or `None` if anything else has.
    pub(super) fn changed_directories(&self) -> Option<Footprint> {
        let mut changed = Footprint::new();
        for (path, entry) in
            self.view.entries.iter().filter(|(path, _)| !system::owns(path.as_ref()))
        {
            match (entry.as_ref().map(|entry| entry.status), Status::at(path.as_ref())) {
                (before, now) if before == now => {}
                (Some(before), Some(now)) if before.is_same(&now) => {
                    let is_listed = self.view.listings.contains_key(path);
                    changed.insert(path.into(), if is_listed { Use::Listed } else { Use::Exists });
                }
                _ => return None,
            }
        }
        Some(changed)
    }
}
