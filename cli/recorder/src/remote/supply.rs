//! Creates each path in a sandbox when the command first names it, as the requester's machine has it.
//!
//! ```text
//!   unknown ──named──▶ placed: nothing, a link, a directory, or a sparse file ──read──▶ filled
//! ```
//!
//! A path is placed once. From then on, it belongs to the command.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use mesh_protocol::codec::Message;
use mesh_protocol::name::{Digest, ValueName};
use mesh_sandbox::query::QueryPipes;
use rustix::fs::{CWD, Mode};

use super::layout::OBJECTS;
use super::view::{Answer, Entry, Listing, Query, View, is_link_up};
use crate::model::footprint::Use;
use crate::model::listing::{DIRECTORY, Entries, FILE, file_type_of};
use crate::model::observation::Status;
use crate::observe::supply::Supply;
use crate::os::attributes::set_time;

pub(super) struct Supplier {
    view: View,
    /// User and group of the command on the requester's machine.
    user: (u32, u32),
    pipes: Option<QueryPipes>,
    inline: BTreeMap<Digest, Vec<u8>>,
    placed: HashSet<PathBuf>,
    /// Files that have their length, but not yet their content.
    sparse: HashSet<PathBuf>,
    /// Directories whose files were described together.
    neighbourhoods: HashSet<PathBuf>,
    /// Use that the current system call makes of its path. A path that it creates with a random name is `Written`.
    pub(super) intent: Use,
    pub(super) queries: u32,
}

impl Supplier {
    pub(super) fn new(view: View, user: (u32, u32), pipes: Option<QueryPipes>) -> Self {
        let (inline, placed, sparse, neighbourhoods) = Default::default();
        Self {
            view,
            user,
            pipes,
            inline,
            placed,
            sparse,
            neighbourhoods,
            intent: Use::Exists,
            queries: 0,
        }
    }

    fn copy(&mut self, digest: Digest, file: &mut File) -> io::Result<()> {
        if let Some(bytes) = self.inline.get(&digest) {
            return file.write_all(bytes);
        }
        let copied = match predicted(digest) {
            Some(mut object) => io::copy(&mut object, file)?,
            None => io::copy(&mut self.pipes()?.read(ValueName(digest))?, file)?,
        };
        if copied == digest.length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn ask(&mut self, path: &Path, used: Use) -> io::Result<()> {
        self.queries += 1;
        let has_neighbours =
            path.parent().is_some_and(|it| self.neighbourhoods.insert(it.to_owned()));
        let query = Query { path: path.into(), used, has_neighbours };
        let answer = self.pipes()?.ask(query.encode().map_err(io::Error::other)?)?;
        let Answer { view, inline } =
            Answer::decode(&answer).ok_or(io::ErrorKind::PermissionDenied)?;
        self.inline.extend(inline);
        let new = view.contents.iter().filter(|(path, digest)| {
            !self.view.contents.contains_key(*path) && !self.inline.contains_key(digest)
        });
        let objects: BTreeSet<_> = new.map(|(_, digest)| ValueName(**digest)).collect();
        self.view.complete(view);
        if objects.is_empty() { Ok(()) } else { self.pipes()?.fetch(objects) }
    }

    fn pipes(&mut self) -> io::Result<&mut QueryPipes> {
        self.pipes.as_mut().ok_or_else(|| io::Error::other("no earlier command used it"))
    }

    pub(super) fn is_placed(&self, place: &Path) -> bool {
        self.placed.contains(place)
    }

    /// Returns what the requester has at a place.
    pub(super) fn entry(&self, place: &Path) -> Option<&Entry> {
        self.view.entries.get(place.as_os_str())?.as_ref()
    }

    pub(super) fn listing(&self, directory: &Path) -> Option<&Listing> {
        self.view.listings.get(directory.as_os_str()).map(|it| &**it)
    }

    /// Returns the digest of the bytes of the requester's file.
    pub(super) fn content(&self, place: &Path) -> Option<Digest> {
        self.view.contents.get(place.as_os_str()).map(|it| **it)
    }
}

impl Supply for Supplier {
    fn user(&self) -> (u32, u32) {
        self.user
    }

    fn place(&mut self, place: &Path, rest: &[OsString]) -> io::Result<()> {
        if self.placed.contains(place) {
            return Ok(());
        }
        // The requester checks in the end that a path was really absent.
        let is_assumed = self.pipes.is_none() || self.intent == Use::Written && rest.is_empty();
        if self.view.entry(place).is_none() && !is_assumed {
            self.ask(
                &rest.iter().rev().fold(place.to_owned(), |path, step| path.join(step)),
                self.intent,
            )?;
        }
        self.placed.insert(place.to_owned());
        let Some(entry) = self.view.entry(place).flatten() else {
            self.view.entries.insert(place.into(), None);
            return Ok(());
        };
        match (Status::at(place), place.parent()) {
            (None, Some(parent)) => {
                preserving(parent, || create(place, entry))?;
                self.sparse.extend((entry.status.kind == FILE).then(|| place.to_owned()));
            }
            // An input of the thunk, which is read-only.
            (Some(found), _) if found.kind == FILE => return Ok(()),
            _ => {}
        }
        if entry.target.is_none() {
            fs::set_permissions(place, Permissions::from_mode(entry.sandbox_mode))?;
        }
        set_time(place, entry.status.modified)
    }

    fn fill(&mut self, place: &Path) -> io::Result<bool> {
        let Some(entry) = self.entry(place).filter(|entry| entry.allows(libc::S_IRUSR)) else {
            return Ok(false);
        };
        let Status { kind, length, .. } = entry.status;
        if kind == DIRECTORY && self.listing(place).is_none() {
            self.ask(place, Use::Listed)?;
        }
        if !self.sparse.remove(place) {
            return Ok(false);
        }
        if self.content(place).is_none() {
            self.ask(place, Use::Read)?;
        }
        let digest = self.content(place).filter(|digest| digest.length == length);
        let digest = digest.ok_or_else(|| io::Error::other("it changed meanwhile"))?;
        preserving(place, || self.copy(digest, &mut File::options().write(true).open(place)?))?;
        Ok(true)
    }

    fn populate(&mut self, directory: &Path) -> io::Result<()> {
        let names =
            self.listing(directory).into_iter().flatten().filter(|(name, _)| !is_link_up(name));
        let next = names.map(|(name, _)| directory.join(name)).find(|path| !self.is_placed(path));
        next.map_or(Ok(()), |path| self.place(&path, &[]))
    }

    fn entries(&self, place: &Path) -> Option<Entries> {
        Some(self.listing(place)?.iter().filter(|(name, _)| !is_link_up(name)).cloned().collect())
    }
}

/// Opens a content that came with the thunk.
fn predicted(digest: Digest) -> Option<File> {
    OBJECTS.iter().find_map(|directory| File::open(format!("{directory}/{digest}")).ok())
}

fn create(place: &Path, entry: &Entry) -> io::Result<()> {
    match (&entry.target, entry.status.kind) {
        (Some(target), _) => symlink(target, place),
        (_, DIRECTORY) => fs::create_dir(place),
        (_, FILE) => File::create_new(place)?.set_len(entry.status.length),
        (_, kind) => Ok(rustix::fs::mknodat(CWD, place, file_type_of(kind), Mode::RUSR, 0)?),
    }
}

/// Changes a file or directory, even a read-only one, and preserves its permissions and its time.
fn preserving(place: &Path, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let before = Status::of(&fs::symlink_metadata(place)?);
    let needed = if before.kind == DIRECTORY { 0o300 } else { 0o200 };
    let set_mode = |mode| match before.mode & needed == needed {
        true => Ok(()),
        false => fs::set_permissions(place, Permissions::from_mode(mode)),
    };
    set_mode(before.mode | needed)?;
    change()?;
    set_mode(before.mode)?;
    set_time(place, before.modified)
}
