//! Ways in which tools replace existing files.
//!
//! The difference is visible in the inode, and so in hard links, open descriptors, owner and
//! permissions. The rules were observed with strace: GCC 12, clang 14, binutils 2.40, lld 14.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::Access;

use crate::reason::{LocalReason, PlanResult};

/// Set-user-ID, set-group-ID and sticky bits. A write may clear them, and some tools set them
/// again.
const SPECIAL_PERMISSIONS: u32 = 0o7000;

/// Way in which a tool replaces an existing file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OverwriteMode {
    /// Writes a new file that takes the place of the existing one: clang, lld.
    #[default]
    Replace,
    /// Like [`OverwriteMode::Replace`] if the existing file has content. Writes into an empty file,
    /// because another process may have reserved its name (`bfd_open_file` in `bfd/cache.c`):
    /// assembler, linker.
    ReplaceUnlessEmpty,
    /// Like [`OverwriteMode::Replace`], but leaves a file with the same content alone, so that
    /// `make` does not compile its users again: modules of gfortran.
    ReplaceIfChanged,
    /// Like [`OverwriteMode::Replace`], with the permissions of an input: LLVM's strip and objcopy.
    ReplaceWith {
        /// Permission bits.
        mode: u32,
        /// True if the umask applies to them.
        is_masked: bool,
    },
    /// Writes into the existing file: GCC's `-S` and `-E`, dependency files, archives, `strip`.
    InPlace,
}

impl OverwriteMode {
    /// Returns true if the tool writes into an existing file with this metadata.
    pub fn writes_in_place(self, existing: &Metadata) -> bool {
        match self {
            Self::Replace | Self::ReplaceIfChanged | Self::ReplaceWith { .. } => false,
            Self::ReplaceUnlessEmpty => existing.len() == 0,
            Self::InPlace => true,
        }
    }
}

/// Properties of an output that are known before the tool runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OutputKind {
    pub(crate) required: bool,
    pub(crate) executable: bool,
    pub(crate) overwrite: OverwriteMode,
}

impl OutputKind {
    /// Returns the kind of a plain file that the tool always writes when it succeeds.
    pub(crate) const fn file(overwrite: OverwriteMode) -> Self {
        Self { required: true, executable: false, overwrite }
    }
}

/// Returns true if new files in this directory get its default access control list, whatever the
/// umask is (acl(5), "Object creation and default ACLs").
pub fn has_default_acl(directory: &Path) -> bool {
    let mut nothing = [0; 0];
    rustix::fs::getxattr(directory, "system.posix_acl_default", &mut nothing).is_ok()
}

/// Rejects an output that the user may not write, or whose permissions depend on the tool.
pub(crate) fn check(path: &str, kind: OutputKind) -> PlanResult<()> {
    let unwritable = || LocalReason::UnwritableOutput(path.to_owned());
    let place = Path::new(path);
    let directory = place.parent().unwrap_or(place);
    let may = |path: &Path, what| rustix::fs::access(path, what).is_ok();
    if !may(directory, Access::WRITE_OK | Access::EXEC_OK) {
        return Err(unwritable().into());
    }
    let sets_mode = kind.executable || matches!(kind.overwrite, OverwriteMode::ReplaceWith { .. });
    if sets_mode && has_default_acl(directory) {
        // Linkers set the execute bits by rules of their own.
        return Err(LocalReason::DefaultAcl(path.to_owned()).into());
    }
    let Ok(existing) = std::fs::symlink_metadata(place) else { return Ok(()) };
    let present = |what| Err(LocalReason::PresentOutput(path.to_owned(), what).into());
    if existing.mode() & SPECIAL_PERMISSIONS != 0 {
        return present("has special permissions");
    }
    let in_place = kind.overwrite.writes_in_place(&existing);
    if in_place && kind.overwrite == OverwriteMode::ReplaceUnlessEmpty && kind.executable {
        // Linkers differ in the execute bits that they set then.
        return present("is empty");
    }
    // A file that is unlinked and created again need not be writable. clang replaces files too, but
    // checks the permission.
    let is_unlinked = kind.overwrite == OverwriteMode::ReplaceUnlessEmpty && !in_place;
    if !is_unlinked && !may(place, Access::WRITE_OK) {
        return Err(unwritable().into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::reason::FrontendError;

    fn kind(overwrite: OverwriteMode, executable: bool) -> OutputKind {
        OutputKind { required: true, executable, overwrite }
    }

    #[test]
    fn existing_files_are_written_into_or_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (empty, full) = (directory.path().join("empty"), directory.path().join("full"));
        fs::write(&empty, "").unwrap();
        fs::write(&full, "content").unwrap();
        let (empty, full) = (fs::metadata(empty).unwrap(), fs::metadata(full).unwrap());
        let in_place = |overwrite: OverwriteMode| {
            (overwrite.writes_in_place(&empty), overwrite.writes_in_place(&full))
        };
        assert_eq!(in_place(OverwriteMode::Replace), (false, false));
        assert_eq!(in_place(OverwriteMode::ReplaceUnlessEmpty), (true, false));
        assert_eq!(in_place(OverwriteMode::InPlace), (true, true));
    }

    #[test]
    fn outputs_that_only_the_tool_can_write_stay_local() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("p");
        let checked = |kind| check(path.to_str().unwrap(), kind);
        let is_local = |kind| matches!(checked(kind), Err(FrontendError::Local(_)));
        assert_eq!(checked(kind(OverwriteMode::InPlace, true)), Ok(()), "nothing is there");
        fs::write(&path, "").unwrap();
        assert!(is_local(kind(OverwriteMode::ReplaceUnlessEmpty, true)));
        assert_eq!(checked(kind(OverwriteMode::ReplaceUnlessEmpty, false)), Ok(()));
        fs::set_permissions(&path, Permissions::from_mode(0o4755)).unwrap();
        assert!(is_local(kind(OverwriteMode::InPlace, true)));
        let nowhere = directory.path().join("none/p");
        assert!(check(nowhere.to_str().unwrap(), kind(OverwriteMode::Replace, false)).is_err());
    }
}
