//! The files of the user that a client of Remote Execution can reach: the workspace, other repositories, and what their
//! links lead to.

use std::path::{Path, PathBuf};

use mesh_store::privacy::VERSION_CONTROL;

use super::client::Client;
use super::private_files;
use super::sharing::Sharing;
use crate::model::only_here::OnlyHere;
use crate::model::system;

/// Endings of the names of the files with Bazel's rules and options.
const RULE_FILES: [&str; 5] = ["BUILD", "WORKSPACE", ".bazel", ".bzl", "bazelrc"];

const LOCK: &str = "MODULE.bazel.lock";

/// Texts in these files, without spaces, that make Bazel run an action by itself.
const LOCAL: [&str; 8] = [
    "local=True",
    "local=1",
    "\"local\"",
    "'local'",
    "=local",
    "no-remote",
    "no-sandbox",
    "strategy",
];

/// What a search of the places has found besides the files that are private at first sight.
#[derive(Default)]
struct Rules {
    /// The rules and options of Bazel, without spaces.
    text: String,
    /// Files that git ignores, or that were made from private ones.
    ignored: Vec<PathBuf>,
}

/// The places from which a client takes its inputs.
#[derive(Debug)]
pub(super) struct ClientPlaces {
    pub(super) workspace: PathBuf,
    pub(super) client: Client,
    /// The rules without those of a command: to mention an input releases nothing.
    pub(super) sharing: Sharing,
    /// Directories to which links lead. As for a project, the permissions of those above them do not count.
    linked: Vec<PathBuf>,
    /// The refusal of the private files that the client may have read by itself.
    pub(super) within_reach: Option<OnlyHere>,
}

impl ClientPlaces {
    /// Also returns their private files. Fails if a link leads to a project with further restrictions.
    pub(super) fn of(
        workspace: &Path,
        client: Client,
        sharing: Sharing,
    ) -> Result<(Self, Vec<PathBuf>), OnlyHere> {
        let (mut links, mut files) = (client.links(), Vec::new());
        let (linked, within_reach, mut rules) = Default::default();
        let mut places =
            Self { workspace: workspace.into(), client, sharing, linked, within_reach };
        let mut private = places.search(workspace, &mut links, &mut rules)?;
        // Links in private directories come last, so that they do not make private what an open one leads to.
        loop {
            if let Some(link) = links.pop() {
                let Some(place) = places.follow(&link)? else { continue };
                if places.check_way(&link, &place).and(places.check(&place)).is_err() {
                    private.push(place);
                } else if place.is_dir() {
                    private.extend(places.search(&place, &mut links, &mut rules)?);
                }
                continue;
            }
            let Some(path) = private.pop() else { break };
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
        let Rules { text, ignored } = rules;
        // A label ends with the name of its file.
        let labels = std::collections::HashSet::<&str>::from_iter(
            text.split(['"', '\'']).filter_map(|it| it.rsplit(['/', ':']).next()),
        );
        let is_named = |file: &&PathBuf| {
            file.file_name()
                .is_some_and(|it| labels.contains(&*it.to_string_lossy().replace(' ', "")))
        };
        let has_local_actions = LOCAL.iter().any(|it| text.contains(it));
        let reached = files.iter().chain(&ignored).filter(|it| has_local_actions || is_named(it));
        let reached = Vec::from_iter(reached.map(PathBuf::as_path));
        places.within_reach = reached.first().map(|first| {
            let reason = places.sharing.check_origins(&reached).err();
            reason.unwrap_or_else(|| OnlyHere::PrivateFile(first.into()))
        });
        // An ignored directory can be large, and a template is named.
        files.extend(ignored.iter().filter(is_named).cloned());
        Ok((places, files))
    }

    fn search(
        &self,
        directory: &Path,
        links: &mut Vec<PathBuf>,
        rules: &mut Rules,
    ) -> Result<Vec<PathBuf>, OnlyHere> {
        let note = |file: &Path| {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            if self.client.owns_directly(file) {
                return false;
            }
            if RULE_FILES.iter().any(|it| name.ends_with(it)) {
                let text = std::fs::read_to_string(file).unwrap_or_default();
                rules.text.extend(text.split(' '));
            }
            // Bazel's own settings and its lock file are no inputs.
            if !name.contains("bazelrc")
                && name != LOCK
                && self.sharing.check_origins(&[file]).is_err()
            {
                rules.ignored.push(file.to_owned());
            }
            false
        };
        private_files::with_links(directory, &self.sharing.rule, links, note)
            .map_err(OnlyHere::of_error)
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
            true => self.sharing.check_content(place).map(drop),
            false => self.sharing.check_declared(place, self.root_of(place)).map(drop),
        }
    }

    /// Checks the same for the links by which a path leads to a place.
    pub(super) fn check_way(&self, path: &Path, place: &Path) -> Result<(), OnlyHere> {
        self.sharing.check_links(path, place, |directory| {
            self.check(directory).is_err() && !self.client.owns(directory)
        })
    }
}
