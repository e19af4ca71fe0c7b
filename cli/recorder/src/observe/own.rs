//! Paths that a command changes.

use std::path::Path;

use crate::model::observation::Status;

/// A path that the command is about to change, or has changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Own {
    /// State before the first change; none if nothing was there.
    pub(crate) before: Option<Status>,
    /// True if the command made or removed the entry itself, and did not only write to a file.
    pub(crate) is_entry: bool,
    /// True if the command moved a directory there, with its content.
    pub(crate) is_moved: bool,
    /// True if the command set the permissions or times.
    pub(crate) has_mode: bool,
    /// True if the command set the owner.
    pub(crate) has_owner: bool,
    /// True once something has changed.
    is_certain: bool,
}

impl Own {
    /// Returns what is known about an entry of a new directory.
    pub(crate) fn of_new_entry() -> Self {
        Self { has_mode: true, has_owner: true, is_certain: true, ..Self::of(None, true) }
    }

    /// Returns a path in this state, before the first call that may change it.
    pub(crate) fn of(before: Option<Status>, is_entry: bool) -> Self {
        let (is_moved, has_mode, has_owner, is_certain) = Default::default();
        Self { before, is_entry, is_moved, has_mode, has_owner, is_certain }
    }

    /// Returns true if the command has really changed what is at this path.
    pub(crate) fn has_changed(&mut self, place: &Path) -> bool {
        let is_same = match (&self.before, Status::at(place)) {
            (Some(before), Some(now)) => before.is_same(&now),
            (before, now) => before.is_none() && now.is_none(),
        };
        self.is_certain |= !is_same;
        self.is_certain
    }
}
