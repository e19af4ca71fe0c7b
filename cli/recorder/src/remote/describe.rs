//! Describes files of this machine to a sandbox: those that are predicted, and those that it asks for.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use mesh_frontend::likely_libraries;
use mesh_protocol::name::Digest;
use mesh_store::{Store, files};
use mesh_watch::walk::Walk;
use rustix::fs::Dir;

use super::view::{Answer, Entry, INLINE_BYTES, Listing, Query, View, is_link_up};
use crate::model::footprint::{Footprint, Use};
use crate::model::listing::{DIRECTORY, FILE, entries_of};
use crate::model::only_here::OnlyHere;
use crate::model::system::{self, Effect};
use crate::model::uncacheable::Uncacheable;
use crate::os::attributes::has_attributes;
use crate::trust::sharing::Sharing;

/// Maximum size of a directory whose names come along with one of its files, in bytes: some 5,000 names.
const NEIGHBOURS_DIRECTORY_BYTES: u64 = 256 << 10;

/// Maximum number of entries of a directory whose metadata come along, too.
pub(super) const NEIGHBOURS_MAX: usize = 512;

/// Size of the contents in an answer at which no more neighbours are added: 80 ms at 100 Mbit/s.
const NEIGHBOURS_BYTES: u64 = 1 << 20;

/// Maximum number of files in an answer.
const FILES_MAX: usize = 1024;

pub(super) struct Describer<'a> {
    store: &'a Store,
    sharing: &'a Sharing,
    answer: Answer,
    /// Number of bytes that may still become part of the answer, instead of objects.
    inline_bytes_left: u64,
}

impl<'a> Describer<'a> {
    /// Describes a footprint, and stores its files. Leaves out what is withheld: the command may not need it.
    pub(super) fn predict(store: &'a Store, sharing: &'a Sharing, footprint: &Footprint) -> View {
        let mut describer =
            Self { store, sharing, answer: Answer::default(), inline_bytes_left: 0 };
        describer.add_all(footprint);
        describer.answer.view
    }

    /// Answers a query, and adds what the command will probably ask for next.
    pub(super) fn answer(
        store: &'a Store,
        sharing: &'a Sharing,
        query: &Query,
        also: &Footprint,
    ) -> Result<Answer, OnlyHere> {
        let mut describer =
            Self { store, sharing, answer: Answer::default(), inline_bytes_left: NEIGHBOURS_BYTES };
        let Some(place) = describer.add(query.path.as_ref(), query.used)? else {
            return Ok(describer.answer);
        };
        describer.add_all(also);
        describer.add_libraries(&place);
        if let Some(directory) = place.parent().filter(|_| query.has_neighbours) {
            describer.add_neighbours(directory);
        }
        Ok(describer.answer)
    }

    fn add_all(&mut self, footprint: &Footprint) {
        for (path, used) in footprint {
            let _ = self.add(path, *used);
        }
    }

    /// Describes a path and the way there. Returns the place at which it ends.
    fn add(&mut self, path: &Path, used: Use) -> Result<Option<PathBuf>, OnlyHere> {
        let Some(place) = self.resolve(path)? else { return Ok(None) };
        let entry = self.entry(&place)?.filter(|entry| entry.allows(libc::S_IRUSR));
        match (entry.map(|entry| entry.status), used) {
            (Some(status), Use::Listed) if status.kind == DIRECTORY => self.add_listing(&place)?,
            (Some(status), Use::Read | Use::Changed) if status.kind == FILE => {
                self.add_content(&place, status.length)?
            }
            _ => {}
        }
        Ok(Some(place))
    }

    /// Follows a path as far as it exists. Returns `None` for a loop, and for the directories of the kernel.
    fn resolve(&mut self, path: &Path) -> Result<Option<PathBuf>, OnlyHere> {
        let mut walk = Walk::new(path);
        self.entry(walk.here())?;
        while walk.advance() {
            if system::effect_of(walk.here()) != Effect::Seen {
                return Ok(None);
            }
            match self.entry(walk.here())? {
                Some(Entry { target: Some(target), .. }) => {
                    if walk.follow(target.as_ref()).is_err() {
                        return Ok(None);
                    }
                }
                Some(entry) if entry.status.kind == DIRECTORY => {}
                _ => break,
            }
        }
        Ok(Some(walk.here().to_owned()))
    }

    fn entry(&mut self, place: &Path) -> Result<Option<&Entry>, OnlyHere> {
        let entries = &mut self.answer.view.entries;
        if !entries.contains_key(place.as_os_str()) {
            let entry = Entry::at(place);
            if entry.as_ref().is_some_and(|entry| entry.status.kind == FILE) {
                self.sharing.check_metadata(place)?;
            } else if entry.as_ref().is_some_and(|entry| entry.target.is_some()) {
                self.sharing.check_link(place)?;
            }
            entries.insert(place.into(), entry);
        }
        Ok(entries.get(place.as_os_str()).and_then(Option::as_ref))
    }

    fn add_content(&mut self, place: &Path, length: u64) -> Result<(), OnlyHere> {
        if self.answer.view.contents.contains_key(place.as_os_str()) {
            return Ok(());
        }
        let cleared = self.sharing.check_content(place)?;
        if has_attributes(place) {
            return Err(Uncacheable::ExtendedAttributes(place.into()).into());
        }
        let digest = if self.is_inline(length) {
            let bytes = files::read(place, INLINE_BYTES).map_err(OnlyHere::of_error)?;
            let digest = Digest::of(&bytes);
            self.inline_bytes_left -= length;
            self.answer.inline.insert(digest, bytes);
            digest
        } else {
            self.store.name_file(place).map_err(OnlyHere::of_error)?.name.digest()
        };
        self.answer.view.contents.insert(place.into(), cleared.with(digest));
        Ok(())
    }

    fn is_inline(&self, length: u64) -> bool {
        length < INLINE_BYTES.min(self.inline_bytes_left)
    }

    fn add_listing(&mut self, place: &Path) -> Result<(), OnlyHere> {
        let cleared = self.sharing.check_content(place)?;
        self.answer
            .view
            .listings
            .insert(place.into(), cleared.with(listing_of(place).map_err(OnlyHere::of_error)?));
        Ok(())
    }

    fn add_libraries(&mut self, file: &Path) {
        let is_sent = self.answer.view.contents.contains_key(file.as_os_str());
        let mut left = if is_sent { likely_libraries(file) } else { Vec::new() };
        while let Some(library) = left.pop() {
            let before = self.answer.view.contents.len();
            if before < FILES_MAX
                && let Ok(Some(place)) = self.add(&library, Use::Read)
                && self.answer.view.contents.len() > before
            {
                left.extend(likely_libraries(&place));
            }
        }
    }

    /// Adds the names in a directory, their metadata, and the small files of installed software. The user's own files
    /// are sent only when they are read.
    fn add_neighbours(&mut self, directory: &Path) {
        let is_small = directory.metadata().is_ok_and(|it| it.len() <= NEIGHBOURS_DIRECTORY_BYTES);
        if !is_small || self.add_listing(directory).is_err() {
            return;
        }
        let listing = &self.answer.view.listings[directory.as_os_str()];
        if listing.len() > NEIGHBOURS_MAX {
            return;
        }
        let names = listing.iter().map(|(name, _)| name).filter(|name| !is_link_up(name));
        let mut files = Vec::new();
        for path in Vec::from_iter(names.map(|name| directory.join(name))) {
            if let Ok(Some(entry)) = self.entry(&path)
                && entry.status.kind == FILE
            {
                files.push((entry.status.length, path));
            }
        }
        files.sort();
        for (length, path) in files {
            if self.is_inline(length) && self.sharing.is_software(&path) {
                let _ = self.add_content(&path, length);
            }
        }
    }
}

fn listing_of(directory: &Path) -> std::io::Result<Listing> {
    // The standard library knows the kinds on every file system, but leaves out `.` and `..`.
    let kinds = entries_of(directory)?;
    let names = Dir::new(File::open(directory)?)?.flatten();
    let names = names.map(|entry| OsString::from_vec(entry.file_name().to_bytes().into()));
    let kind =
        |name: &OsString| if is_link_up(name) { Some(DIRECTORY) } else { kinds.get(name).copied() };
    Ok(names.filter_map(|name| kind(&name).map(|kind| (name, kind))).collect())
}
