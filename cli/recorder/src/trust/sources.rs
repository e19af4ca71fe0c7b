//! Applies the rules of privacy to the inputs of actions, which are copies.
//!
//! An input has the rules of its original, if that is a file of the user with the same content. Otherwise the client has
//! made it, from any of its [`ClientPlaces`]. It is searched for [`Traces`] of their private files. A local action
//! can encode these, so a file that Bazel has written by itself is private if its rules can reach one.

use std::path::{Path, PathBuf};

use mesh_protocol::name::{Digest, ValueName};
use mesh_store::Store;
use mesh_store::privacy::Cleared;
use mesh_store::privacy::has_secret_name;

use super::chosen_names::NameSearch;
use super::client::{Client, EXTERNAL, OUTPUTS};
use super::places::ClientPlaces;
use super::sharing::Sharing;
use super::traces::Traces;
use crate::model::only_here::OnlyHere;

/// The files from which a client can make its inputs, at one time.
#[derive(Debug)]
pub(crate) struct Sources {
    store: Store,
    places: ClientPlaces,
    traces: Traces,
    names: NameSearch,
}

impl Sources {
    /// Finds the private files of all places. Fails if one of them belongs to a project with further restrictions.
    pub(crate) fn of(
        store: &Store,
        workspace: &Path,
        client: Client,
        sharing: Sharing,
    ) -> Result<Self, OnlyHere> {
        let (places, private) = ClientPlaces::of(workspace, client, sharing)?;
        let traces = Traces::of(store, private, &places.sharing.rule)?;
        Ok(Self { store: store.clone(), places, traces, names: NameSearch::new(store, workspace) })
    }

    /// Checks that the names in a tree of inputs may be sent. The client may have put any of them into the words.
    pub(crate) fn check_names(&self, inputs: ValueName) -> Result<(), OnlyHere> {
        self.names.check(&self.places.sharing, "", inputs)
    }

    /// Checks that an input may be sent, or the names in a directory if there is no content. `path` is that in its action.
    pub(crate) fn check(&self, path: &Path, content: Option<Digest>) -> Result<Cleared, OnlyHere> {
        let ClientPlaces { workspace, client, sharing, .. } = &self.places;
        let own = workspace.join(path);
        let Some(content) = content else {
            return if own.exists() { sharing.check_owners(&own) } else { sharing.check_command() };
        };
        let (mut has_original, mut of_user) = (false, Vec::new());
        for original in std::iter::once(own.clone()).chain(client.originals(path)) {
            let Ok(place) = original.canonicalize() else { continue };
            has_original = true;
            if original != place {
                sharing.check_owners(&original)?;
                self.places.check_way(&original, &place)?;
            }
            let is_inside = place.starts_with(workspace);
            if is_inside || !client.owns(&place) {
                self.places.check(&place)?;
                of_user.push(place);
            }
            if is_inside && original == own {
                break;
            }
        }
        let cleared = sharing.check_object(content);
        let fault = if cleared.is_err() {
            "may have been made from something private".to_owned()
        } else if has_secret_name(&own) {
            "has the name of a private file".to_owned()
        } else if path.starts_with(EXTERNAL) && !has_original {
            "is from a repository that mesh cannot find".to_owned()
        } else if let Some(private) = self.traces.in_object(content)? {
            format!("has text of the private file {}", private.display())
        } else if let Some(private) = &self.places.within_reach
            && path.starts_with(OUTPUTS)
            && has_original
            && content.length > 0
            && !self.store.privacy().is_product(content)
        {
            format!("was made by Bazel itself, which can read private files: {private}")
        } else {
            return cleared;
        };
        // An output base can be in the workspace.
        let is_same = |place: &&PathBuf| {
            !client.owns(place)
                && self.store.hash_file(place).is_ok_and(|it| it.name.digest() == content)
        };
        let Some(source) = of_user.iter().find(is_same) else {
            return Err(OnlyHere::of_text(&format!("{} {fault}", path.display())));
        };
        sharing.own_object(content, source);
        sharing.check_owners(source)
    }

    /// Checks the files of an image, which its user has imported for the team.
    pub(crate) fn check_image(&self) -> Result<Cleared, OnlyHere> {
        self.places.sharing.check_command()
    }

    /// Checks that the words and variables of an action may be sent.
    pub(crate) fn check_text(&self, text: &str) -> Result<(), OnlyHere> {
        self.traces.in_text(text)?.map_or(Ok(()), |private| {
            Err(OnlyHere::of_text(&format!(
                "its command has text of the private file {}",
                private.display()
            )))
        })
    }
}
