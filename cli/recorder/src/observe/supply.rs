//! The source of files for a command that runs in a sandbox, for another machine.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use crate::model::listing::Entries;

/// Creates the files of the requester's machine just before the command accesses them.
pub(crate) trait Supply {
    /// Returns the user and the group of the command on the requester's machine.
    fn user(&self) -> (u32, u32);

    /// Creates what the requester has at a place, unless that has happened. `rest` has the steps of the path that
    /// follow, the last one first.
    fn place(&mut self, place: &Path, rest: &[OsString]) -> io::Result<()>;

    /// Writes the content of a placed file, or learns the names in a directory. Returns true if it has changed a file.
    fn fill(&mut self, place: &Path) -> io::Result<bool>;

    /// Places one more entry of a directory, so that the kernel knows whether it is empty.
    fn populate(&mut self, directory: &Path) -> io::Result<()>;

    /// Returns the names in the requester's directory.
    fn entries(&self, place: &Path) -> Option<Entries>;
}

/// The supplier of a command that runs on the user's own files: there is none.
pub(crate) enum NoSupplier {}

impl Supply for NoSupplier {
    fn user(&self) -> (u32, u32) {
        match *self {}
    }

    fn place(&mut self, _: &Path, _: &[OsString]) -> io::Result<()> {
        match *self {}
    }

    fn fill(&mut self, _: &Path) -> io::Result<bool> {
        match *self {}
    }

    fn populate(&mut self, _: &Path) -> io::Result<()> {
        match *self {}
    }

    fn entries(&self, _: &Path) -> Option<Entries> {
        match *self {}
    }
}
