//! An action of Remote Execution, and its end.
//!
//! An action is a command whose own files are a tree, which it sees at [`ACTION_ROOT`] on every machine. All other files are
//! those of its requester, or of an image.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::time::Duration;

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::Usage;
use mesh_protocol::tree::{Entries, Tree, TreeEntry};
use mesh_store::{BuildError, ErrorKind, Store};
use serde::{Deserialize, Serialize};

use super::observed::Observed;

/// Directory with the files of an action in its sandbox.
pub(crate) const ACTION_ROOT: &str = "/mesh-action";

/// A command with a tree of inputs, and the paths of its outputs. All paths are below the root of that tree, without
/// `.` and `..`; the root itself is empty.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Action {
    /// Its name, which the client has derived from everything here but the label and the files of the image.
    pub digest: Digest,
    /// The program and its arguments.
    pub words: Vec<String>,
    /// Its whole environment.
    pub environment: BTreeMap<String, String>,
    /// Its files.
    pub inputs: ValueName,
    /// Its working directory.
    pub directory: String,
    /// Paths of its outputs, by the names that its client has for them. It need not make all.
    pub outputs: BTreeMap<String, String>,
    /// The system that it has instead of this machine's.
    pub image: Option<ActionImage>,
    /// Time after which it is ended.
    pub timeout: Option<Duration>,
    /// True if its result may be reused.
    pub is_cached: bool,
    /// Its name for people.
    pub label: String,
    /// Name that it shares with actions that probably use the same tools.
    pub kind: String,
    /// Name that it shares with the actions of the same call of its client; empty if there is none.
    pub invocation: String,
}

/// An imported image.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActionImage {
    /// Name by which the client has asked for it.
    pub name: String,
    /// Its files.
    pub root: ValueName,
    /// Its variables.
    pub environment: BTreeMap<String, String>,
}

impl ActionImage {
    /// Returns an image with these parts.
    pub fn new(name: String, root: ValueName, environment: BTreeMap<String, String>) -> Self {
        Self { name, root, environment }
    }
}

impl Action {
    /// Returns an action without variables and outputs.
    pub fn new(digest: Digest, words: Vec<String>, inputs: ValueName) -> Self {
        let (environment, directory, outputs, image, timeout, label, kind) = Default::default();
        let (is_cached, invocation) = (true, String::new());
        Self {
            digest,
            words,
            environment,
            inputs,
            directory,
            outputs,
            image,
            timeout,
            is_cached,
            label,
            kind,
            invocation,
        }
    }

    /// Returns the tree in which it starts: its inputs, with its working directory and the parents of its outputs.
    pub fn first_tree(&self, store: &Store) -> Result<ValueName, BuildError> {
        let parents = self.outputs.values().filter_map(|path| Some(path.rsplit_once('/')?.0));
        with_directories(store, Some(self.inputs), parents.chain([&*self.directory]).collect())
    }
}

/// Stores a tree that has directories at some paths, unless something else is on the way there.
pub(crate) fn with_directories(
    store: &Store,
    tree: Option<ValueName>,
    paths: Vec<&str>,
) -> Result<ValueName, BuildError> {
    let mut below = BTreeMap::<&str, Vec<&str>>::new();
    for path in paths.into_iter().filter(|it| !it.is_empty()) {
        let (first, rest) = path.split_once('/').unwrap_or((path, ""));
        below.entry(first).or_default().push(rest);
    }
    if let Some(tree) = tree.filter(|_| below.is_empty()) {
        return Ok(tree);
    }
    let old = tree.map(|it| store.trees().read_tree(it)).transpose()?;
    let mut new = Entries::new();
    for (name, rests) in below {
        let inner = match old.as_ref().and_then(|it| it.get(name)) {
            Some(TreeEntry::Directory(inner)) => Some(*inner),
            Some(_) => continue,
            None => None,
        };
        new.insert(name.to_owned(), TreeEntry::Directory(with_directories(store, inner, rests)?));
    }
    with_entries(store, old.as_ref(), new)
}

/// Stores a tree with further entries.
pub(crate) fn with_entries(
    store: &Store,
    old: Option<&Tree>,
    new: Entries,
) -> Result<ValueName, BuildError> {
    let kept =
        old.iter().flat_map(|it| it.entries()).map(|(name, it)| (name.to_owned(), it.clone()));
    let modes = old.map_or_default(|it| it.modes().clone());
    let tree = Tree::with_modes(kept.chain(new).collect(), modes);
    Ok(store.trees().put_tree_value(&tree.map_err(|it| BuildError::new(ErrorKind::Data, it))?)?)
}

/// Something that an action has left at or below the path of an output.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ActionOutput {
    /// A regular file with this content; true if it is executable.
    File(Digest, bool),
    /// A symbolic link with this text.
    Link(String),
    /// A directory. Its entries have paths of their own.
    Directory,
}

/// End of an action. All its objects are in the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActionEnd {
    /// Exit status, as a shell reports it.
    pub code: u8,
    /// True if it was ended at its time limit.
    pub is_timed_out: bool,
    /// Its outputs with everything in them, by path.
    pub outputs: BTreeMap<String, ActionOutput>,
    /// [`Action::outputs`]. A client asks for a result without sending its action.
    pub names: BTreeMap<String, String>,
    /// Standard output and standard error.
    pub streams: [Digest; 2],
    /// Usage of its run.
    pub usage: Usage,
    /// The files of this machine on which it depends, if these are known.
    #[serde(skip)]
    pub(crate) observed: Option<Observed>,
}

impl ActionEnd {
    /// Returns an end without outputs, which no cache takes.
    pub fn new(code: u8, streams: [Digest; 2], usage: Usage) -> Self {
        let (outputs, names) = Default::default();
        Self { code, is_timed_out: false, outputs, names, streams, usage, observed: None }
    }

    /// Adds an entry of a tree to the outputs, with everything in it.
    pub fn add(&mut self, store: &Store, path: &str, entry: &TreeEntry) -> Result<(), BuildError> {
        let output = match entry {
            TreeEntry::File { name, executable } => ActionOutput::File(name.digest(), *executable),
            TreeEntry::Symlink(text) => ActionOutput::Link(text.clone()),
            TreeEntry::Directory(tree) => {
                for (name, inner) in store.trees().read_tree(*tree)?.entries() {
                    self.add(store, [path, name].join("/").trim_start_matches('/'), inner)?;
                }
                ActionOutput::Directory
            }
        };
        self.outputs.insert(path.to_owned(), output);
        Ok(())
    }

    /// Returns the contents of its files and streams.
    pub fn objects(&self) -> impl Iterator<Item = Digest> {
        let files = self.outputs.values().filter_map(|output| match output {
            ActionOutput::File(content, _) => Some(*content),
            _ => None,
        });
        files.chain(self.streams)
    }

    /// Returns the path of a link that may lead out of the root. The client would create it, and follow it to any file of
    /// the user, so it counts only from a run on this machine.
    pub fn leaving_link(&self) -> Option<&str> {
        let leaves = |path: &str, text: &str| {
            let mut steps =
                Path::new(text).components().filter(|it| *it != Component::CurDir).peekable();
            let ups = std::iter::from_fn(|| steps.next_if_eq(&Component::ParentDir)).count();
            // After a name, which may be that of another link, `..` can lead anywhere.
            ups > path.matches('/').count() || !steps.all(|it| matches!(it, Component::Normal(_)))
        };
        self.outputs.iter().find_map(|(path, output)| {
            matches!(output, ActionOutput::Link(text) if leaves(path, text)).then_some(&**path)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_may_go_up_to_the_root_and_then_only_down() {
        for (text, leaves) in [
            ("x", false),
            ("./../../x/y", false),
            ("../../../x", true),
            ("x/../y", true),
            ("/etc/passwd", true),
        ] {
            let mut end = ActionEnd::new(0, [Digest::of(b""); 2], Usage::default());
            end.outputs.insert("a/b/link".to_owned(), ActionOutput::Link(text.to_owned()));
            assert_eq!(end.leaving_link().is_some(), leaves, "{text}");
        }
    }
}
