//! Applies the rules of privacy to the inputs of actions, which are copies.
//!
//! An input has the rules of its original, if that is a file of the user with the same content. Otherwise the client has
//! made it, from anything that it can reach: the workspace, other repositories, and what their links lead to. It is searched
//! for [`Traces`] of those.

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
    store: Store,
    workspace: PathBuf,
    client: Client,
    /// The rules without those of a command: to mention an input releases nothing.
    sharing: Sharing,
    /// Directories to which links lead. As for a project, the permissions of those above them do not count.
    linked: Vec<PathBuf>,
    traces: Traces,
}

impl Sources {
    /// Finds the private files of all places. Fails if one of them belongs to a project with further restrictions.
    pub(crate) fn of(
        store: &Store,
        workspace: &Path,
        client: Client,
        sharing: Sharing,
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
            sharing.check_owners_below(&link).map_err(|reason| {
                // Bazel keeps the link of a repository that the workspace no longer has.
                let hint = "; if that repository is no longer in use, run `bazel clean --expunge`";
                let hint = if client.owns(&link) { hint } else { "" };
                only_here(&format!("{} leads to restricted files: {reason}{hint}", link.display()))
            })?;
            let root = place.is_dir().then_some(&*place);
            if sharing.check_links(&link, &place).and(sharing.check_declared(&place, root)).is_err()
            {
                private.push(place.clone());
            } else if root.is_some() {
                private.extend(search(&place, &mut links)?);
            }
            linked.extend(root.map(Path::to_owned));
        }
        let traces = Traces::of(store, (private, &sharing.rule), |place| {
            sharing.check_content(place).is_ok()
        })?;
        Ok(Self {
            store: store.clone(),
            workspace: workspace.to_owned(),
            client,
            sharing,
            linked,
            traces,
        })
    }

    /// Checks that an input may be sent, or the names in a directory if there is no content. `path` is that in its action.
    pub(crate) fn check(&self, path: &Path, content: Option<Digest>) -> Result<(), OnlyHere> {
        let (sharing, own) = (&self.sharing, self.workspace.join(path));
        let Some(content) = content else {
            return if own.exists() { sharing.check_owners(&own) } else { Ok(()) };
        };
        let (mut has_original, mut of_user) = (false, Vec::new());
        for original in std::iter::once(own.clone()).chain(self.client.originals(path)) {
            let Ok(place) = original.canonicalize() else { continue };
            has_original = true;
            if original != place {
                sharing.check_owners(&original)?;
                sharing.check_links(&original, &place)?;
            }
            if place.starts_with(&self.workspace) {
                sharing.check_content(&place)?;
                of_user.push(place);
                if original == own {
                    break;
                }
            } else if !self.client.owns(&place) {
                let root = self.linked.iter().find(|it| place.starts_with(it));
                sharing.check_declared(&place, root.map(PathBuf::as_path))?;
                of_user.push(place);
            }
        }
        let fault = if !sharing.is_free_object(content) {
            "may have been made from something private".to_owned()
        } else if has_secret_name(&own) {
            "has the name of a private file".to_owned()
        } else if path.starts_with(EXTERNAL) && !has_original {
            "is from a repository that mesh cannot find".to_owned()
        } else if let Some(private) = self.traces.in_object(content)? {
            format!("has text of the private file {}", private.display())
        } else {
            return Ok(());
        };
        // An output base can be in the workspace.
        let is_same = |place: &&PathBuf| {
            !self.client.owns(place)
                && self.store.hash_file(place).is_ok_and(|it| it.name.digest() == content)
        };
        let Some(source) = of_user.iter().find(is_same) else {
            return Err(only_here(&format!("{} {fault}", path.display())));
        };
        sharing.own_object(content, source);
        Ok(())
    }

    /// Checks that the words and variables of an action may be sent.
    pub(crate) fn check_text(&self, text: &str) -> Result<(), OnlyHere> {
        self.traces.in_text(text)?.map_or(Ok(()), |private| {
            Err(only_here(&format!(
                "its command has text of the private file {}",
                private.display()
            )))
        })
    }
}

/// The text has paths from a client.
fn only_here(text: &str) -> OnlyHere {
    OnlyHere::Other(printable(text))
}
