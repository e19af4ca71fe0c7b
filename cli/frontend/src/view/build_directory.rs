//! The build directory of a call, and whether its paths would lead to the same files if that had another name.

use std::cell::Cell;

use super::{DirId, View, is_below};

/// Files at the top of a build directory. A wrong guess only costs hits.
const MARKS: [&str; 4] = ["CMakeCache.txt", "meson-info", "config.status", "build.ninja"];

pub(super) struct BuildDirectory {
    pub(super) id: DirId,
    /// True if a path enters it by its name, other than at the beginning of an absolute path.
    pub(super) is_entered: Cell<bool>,
    /// True if a path leaves it with `..`.
    pub(super) is_left: Cell<bool>,
}

impl View<'_> {
    /// Notices from now on how paths enter and leave the build directory in the project that contains a directory.
    pub(crate) fn watch_build(&mut self, directory: DirId) {
        let Some(root) = self.root() else { return };
        let above = std::iter::successors(Some(directory), |it| Some(self.parent(*it)));
        let mut inside = above.take_while(|it| is_below(&self.path_of(*it), root));
        let found = inside.find(|id| MARKS.iter().any(|mark| self.kind(*id, mark).is_some()));
        self.build =
            found.map(|id| BuildDirectory { id, is_entered: false.into(), is_left: false.into() });
    }

    /// Returns that directory if it could have another name, and true if it would need the same parent.
    pub(crate) fn movable_build(&self) -> Option<(Box<str>, bool)> {
        let build = self.build.as_ref().filter(|it| !it.is_entered.get())?;
        Some(((*self.path_of(build.id)).into(), build.is_left.get()))
    }
}
