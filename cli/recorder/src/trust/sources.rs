//! Applies the rules of privacy to the inputs of actions, which are copies.
//!
//! An input has the rules of its original, if that is a file of the user. Otherwise the client has made it, from anything
//! that it can reach: the workspace, other repositories, and what their links lead to. It is searched for [`Traces`] of those.

use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use mesh_store::Store;

use super::client::{Client, EXTERNAL};
use super::private_files::{self, has_secret_name};
use super::sharing::Sharing;
use super::traces::Traces;
use crate::model::only_here::OnlyHere;
use crate::model::system;
use crate::model::text::printable;

/// The places from which a client takes its inputs, at one time.
#[derive(Debug)]
pub(crate) struct Sources {
    workspace: PathBuf,
    client: Client,
    /// Directories to which links lead. As for a project, the permissions of those above them do not count.
    linked: Vec<PathBuf>,
    pub(crate) traces: Traces,
}

impl Sources {
    /// Finds the private files of all places. Fails if one of them belongs to a project with further restrictions.
    pub(crate) fn of(
        store: &Store,
        workspace: &Path,
        client: Client,
        sharing: &Sharing,
    ) -> Result<Self, OnlyHere> {
        let search = |directory: &Path, links: &mut Vec<PathBuf>| {
            private_files::with_links(directory, &sharing.rule, links).map_err(OnlyHere::of_error)
        };
        let (mut links, mut linked) = (client.links(), Vec::<PathBuf>::new());
        let mut private = search(workspace, &mut links)?;
        while let Some(link) = links.pop() {
            let Ok(place) = link.canonicalize() else { continue };
            let is_seen =
                place.starts_with(workspace) || linked.iter().any(|it| place.starts_with(it));
            let is_general =
                place.is_dir() && (system::owns(&place) || !sharing.is_particular(&place));
            if is_seen || is_general || client.owns(&place) {
                continue;
            }
            sharing.check_owners_below(&place)?;
            let root = place.is_dir().then_some(&*place);
            if sharing.check_declared(&place, root).is_err() {
                private.push(place.clone());
            } else if root.is_some() {
                private.extend(search(&place, &mut links)?);
            }
            linked.extend(root.map(Path::to_owned));
        }
        let traces = Traces::of(store, (private, &sharing.rule), |place| {
            sharing.check_content(place).is_ok()
        })?;
        Ok(Self { workspace: workspace.to_owned(), client, linked, traces })
    }

    /// Checks that an input may be sent, or the names in a directory if there is no content. `path` is that in its action.
    pub(crate) fn check(
        &self,
        sharing: &Sharing,
        path: &Path,
        content: Option<Digest>,
    ) -> Result<(), OnlyHere> {
        let own = self.workspace.join(path);
        let Some(content) = content else {
            return if own.exists() { sharing.check_owners(&own) } else { Ok(()) };
        };
        let unclear =
            |text| OnlyHere::Other(format!("{} {text}", printable(&path.to_string_lossy())));
        if !sharing.is_free_object(content) {
            return Err(unclear("may have been made from something private"));
        }
        if has_secret_name(&own) {
            return Err(OnlyHere::PrivateFile(own));
        }
        let mut has_original = false;
        for original in std::iter::once(own.clone()).chain(self.client.originals(path)) {
            let Ok(place) = original.canonicalize() else { continue };
            has_original = true;
            if original == own && place.starts_with(&self.workspace) {
                return sharing.check_content(&place);
            }
            if original == own {
                sharing.check_owners(&own)?;
            }
            if place.starts_with(&self.workspace) || !self.client.owns(&place) {
                let root = self.linked.iter().find(|it| place.starts_with(it));
                sharing.check_declared(&place, root.map(PathBuf::as_path))?;
            }
        }
        if path.starts_with(EXTERNAL) && !has_original {
            return Err(unclear("is from a repository that mesh cannot find"));
        }
        self.traces.check_object(content)
    }
}
