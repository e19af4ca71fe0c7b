//! The files of the user that a client of Remote Execution can reach: the workspace, other repositories, and what their
//! links lead to.

use std::path::{Path, PathBuf};

use mesh_store::privacy::VERSION_CONTROL;

use super::client::Client;
use super::private_files;
use super::sharing::Sharing;
use crate::model::only_here::OnlyHere;
use crate::model::system;

/// The places from which a client takes its inputs.
#[derive(Debug)]
pub(super) struct ClientPlaces {
    pub(super) workspace: PathBuf,
    pub(super) client: Client,
    /// The rules without those of a command: to mention an input releases nothing.
    pub(super) sharing: Sharing,
    /// Directories to which links lead. As for a project, the permissions of those above them do not count.
    linked: Vec<PathBuf>,
}

impl ClientPlaces {
    /// Also returns their private files. Fails if a link leads to a project with further restrictions.
    pub(super) fn of(
        workspace: &Path,
        client: Client,
        sharing: Sharing,
    ) -> Result<(Self, Vec<PathBuf>), OnlyHere> {
        let (mut links, mut files) = (client.links(), Vec::new());
        let mut places = Self { workspace: workspace.into(), client, sharing, linked: Vec::new() };
        let mut private = places.search(workspace, &mut links)?;
        // Links in private directories come last, so that they do not make private what an open one leads to.
        loop {
            if let Some(link) = links.pop() {
                let Some(place) = places.follow(&link)? else { continue };
                if places.check_way(&link, &place).and(places.check(&place)).is_err() {
                    private.push(place);
                } else if place.is_dir() {
                    private.extend(places.search(&place, &mut links)?);
                }
                continue;
            }
            let Some(path) = private.pop() else { return Ok((places, files)) };
            // What mesh cannot read, the client cannot read either.
            let Ok(found) = path.symlink_metadata() else { continue };
            let is_released = || places.sharing.check_content(&path).is_ok();
            if found.is_dir() && !VERSION_CONTROL.iter().any(|it| path.ends_with(it)) {
                private.extend(path.read_dir().into_iter().flatten().flatten().map(|it| it.path()));
            } else if found.is_symlink() && is_released() {
                links.push(path);
            } else if found.is_symlink() {
                private.extend(places.follow(&path)?);
            } else if found.is_file() && !is_released() {
                files.push(path);
            }
        }
    }

    fn search(&self, directory: &Path, links: &mut Vec<PathBuf>) -> Result<Vec<PathBuf>, OnlyHere> {
        private_files::with_links(directory, &self.sharing.rule, links).map_err(OnlyHere::of_error)
    }

    /// Returns the place to which a link leads, if that is a new one of the user.
    fn follow(&mut self, link: &Path) -> Result<Option<PathBuf>, OnlyHere> {
        let Ok(place) = link.canonicalize() else { return Ok(None) };
        let is_general =
            place.is_dir() && (system::owns(&place) || !self.sharing.is_particular(&place));
        if self.root_of(&place).is_some() || is_general || self.client.owns(&place) {
            return Ok(None);
        }
        self.sharing.check_owners_below(link).map_err(|reason| {
            // Bazel keeps the link of a repository that the workspace no longer has.
            let hint = "; if that repository is no longer in use, run `bazel clean --expunge`";
            let hint = if self.client.owns(link) { hint } else { "" };
            let text = format!("{} leads to restricted files: {reason}{hint}", link.display());
            OnlyHere::of_text(&text)
        })?;
        self.linked.extend(place.is_dir().then(|| place.clone()));
        Ok(Some(place))
    }

    fn root_of(&self, place: &Path) -> Option<&Path> {
        let mut roots = std::iter::once(&self.workspace).chain(&self.linked);
        roots.find(|it| place.starts_with(it)).map(PathBuf::as_path)
    }

    /// Checks that a file or a directory of the user may be sent.
    pub(super) fn check(&self, place: &Path) -> Result<(), OnlyHere> {
        match place.starts_with(&self.workspace) {
            true => self.sharing.check_content(place),
            false => self.sharing.check_declared(place, self.root_of(place)),
        }
    }

    /// Checks the same for the links by which a path leads to a place.
    pub(super) fn check_way(&self, path: &Path, place: &Path) -> Result<(), OnlyHere> {
        self.sharing.check_links(path, place, |directory| {
            self.check(directory).is_err() && !self.client.owns(directory)
        })
    }
}
