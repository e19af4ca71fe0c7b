//! Checks the changes that another member asks this machine to make.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_watch::walk::steps;

use super::sharing::Sharing;
use crate::model::change::{Change, Changes};
use crate::model::observation::Status;
use crate::model::only_here::OnlyHere;
use crate::model::system;

/// Checks the changes that another member reports, and drops those of Python's caches that this machine does not
/// accept. Earlier runs have changed the paths in `writable`.
pub(crate) fn check_changes(
    changes: Changes,
    sharing: &Sharing,
    writable: &BTreeSet<PathBuf>,
    is_test: bool,
) -> Result<Changes, OnlyHere> {
    let mut accepted = Changes::new();
    for (path, mut change) in changes {
        let place = Path::new(&path);
        let is_new = place.symlink_metadata().is_err();
        let is_safe =
            !matches!(&change, Change::Link(target, _) if !sharing.may_link(place, target));
        let is_expected = writable.contains(place)
            || is_new && place.ancestors().any(|above| writable.contains(above))
            || !is_test && sharing.may_change(place);
        if is_expected && is_safe && is_direct(place, &change, &accepted) && change.adopt() {
            accepted.insert(path, change);
        } else if !system::is_python_cache(place) {
            return Err(OnlyHere::ForbiddenChange(path.into()));
        }
    }
    Ok(accepted)
}

/// Returns true if a change affects only its path: no `..` and no link leads elsewhere, now or after the `earlier`
/// changes. Its directory must not pass on a group, which that of the sandbox did not.
fn is_direct(place: &Path, change: &Change, earlier: &Changes) -> bool {
    let steps = steps(place);
    let plain = steps.iter().rev().fold(PathBuf::from("/"), |path, step| path.join(step));
    let is_link = |at: &Path| {
        at.is_symlink() || matches!(earlier.get(at.as_os_str()), Some(Change::Link(..)))
    };
    let is_directory = matches!(change, Change::Directory(_));
    plain.as_os_str() == place.as_os_str()
        && steps.iter().all(|step| step != "..")
        && !place.ancestors().skip(usize::from(!is_directory)).any(is_link)
        && !(is_directory && place.is_file())
        && place.parent().and_then(Status::at).is_none_or(|parent| parent.mode & libc::S_ISGID == 0)
}
