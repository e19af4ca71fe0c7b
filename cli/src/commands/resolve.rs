//! Resolution of names on the command line to objects in the store.

use std::collections::BTreeSet;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ObjectName, Tag, ThunkName, ValueName};
use mesh_protocol::thunk::{InputMode, OutputObject, Source, Thunk};
use mesh_protocol::tree::TreeEntry;
use mesh_protocol::wire::records::RecordKey;
use mesh_store::Store;

use crate::error::CliError;
use crate::exit;
use crate::node::{fetch_by_node, find_by_node};

/// Result of resolving a name.
pub(crate) enum Found {
    /// A value that may be a file or a tree.
    Value(ValueName),
    /// A file that a thunk wrote.
    File { name: ValueName, executable: bool },
    /// A directory that a thunk wrote.
    Tree(ValueName),
}

impl Found {
    /// Returns the name of the value.
    pub(crate) fn name(&self) -> ValueName {
        match self {
            Self::Value(name) | Self::Tree(name) | Self::File { name, .. } => *name,
        }
    }
}

/// Resolves a thunk's output by the memo; a value resolves to itself.
pub(crate) fn find(store: &Store, text: &str) -> Result<Found, CliError> {
    follow(store, text.parse()?, |_| Ok(false))
}

/// As [`find`], but has this machine's node, if one runs, fetch what the store does not have.
pub(crate) fn find_anywhere(store: &Store, text: &str) -> Result<Found, CliError> {
    let found = follow(store, text.parse()?, |it| fetch_by_node(RecordKey::Reduction(it)))?;
    fetch_missing(store, found.name().digest())?;
    Ok(found)
}

/// Has this machine's node fetch an object that the store does not have. Fails if the node cannot. Without
/// a running node, this does nothing, and the caller fails when it reads the object.
fn fetch_missing(store: &Store, digest: Digest) -> Result<(), CliError> {
    if !store.contains(digest) {
        fetch_by_node(RecordKey::Provider(digest))?;
    }
    Ok(())
}

/// Follows results to a value. `fetch` gets each thunk that the memo lacks, and returns true if it has added its result.
fn follow(
    store: &Store,
    name: ObjectName,
    fetch: impl Fn(ThunkName) -> Result<bool, CliError>,
) -> Result<Found, CliError> {
    let (start, mut tag) = match name {
        ObjectName::Value(name) => return Ok(Found::Value(name)),
        ObjectName::Thunk(thunk, tag) => (thunk, tag),
    };
    let mut thunk = start;
    for step in 0..limits::REDUCTION_CHAIN {
        let reduction = match store.find_reduction(thunk)? {
            None if fetch(thunk)? => store.find_reduction(thunk)?,
            known => known,
        };
        let Some(reduction) = reduction else {
            let text =
                format!("{thunk} has no result here: it has not run, or its result was removed");
            return Err(CliError::new(exit::NOT_FOUND, text));
        };
        let outputs = &reduction.outputs;
        let given = tag.take().filter(|tag| step == 0 || outputs.contains_key(tag));
        let Some(chosen) = given.or_else(|| mesh_protocol::graph::primary(outputs)) else {
            let text = format!("{thunk} has several outputs");
            return Err(CliError::new(exit::DATA, text).hint(tags_hint(thunk, outputs.keys())));
        };
        match outputs.get(&chosen) {
            Some(OutputObject::File { name, executable }) => {
                return Ok(Found::File { name: *name, executable: *executable });
            }
            Some(OutputObject::Tree(name)) => return Ok(Found::Tree(*name)),
            Some(OutputObject::Thunk(next)) => {
                thunk = *next;
                tag = Some(chosen);
            }
            None => {
                let text = format!("{thunk} left no output #{chosen}");
                return Err(CliError::new(exit::NOT_FOUND, text));
            }
        }
    }
    let text = format!("{start} leads to more than {} thunks in a row", limits::REDUCTION_CHAIN);
    Err(CliError::new(exit::DATA, text))
}

/// Returns the hint that lists the outputs of a thunk.
pub(crate) fn tags_hint<'a>(thunk: ThunkName, tags: impl Iterator<Item = &'a Tag>) -> String {
    let tags = Vec::from_iter(tags.map(Tag::as_str)).join(" ");
    format!("add one of these tags, as in {thunk}#TAG: {tags}")
}

/// As [`thunk`], but has this machine's node fetch it if the store does not have it.
pub(crate) fn thunk_anywhere(store: &Store, name: ThunkName) -> Result<Thunk, CliError> {
    fetch_missing(store, name.digest())?;
    thunk(store, name)
}

/// Check of the inputs of thunks before they run. Otherwise, one machine after the other would try in
/// vain to find a missing one.
pub(crate) struct InputCheck {
    store: Store,
    /// Trees of which nothing is missing.
    complete: BTreeSet<ValueName>,
}

impl InputCheck {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, complete: BTreeSet::new() }
    }

    /// Fails if neither this store nor a connected member has an input, or a file in an input tree,
    /// and the result of the thunk is not known either.
    pub(crate) fn check(&mut self, name: ThunkName, thunk: &Thunk) -> Result<(), CliError> {
        let mut search = InputSearch::default();
        for input in thunk.spec().inputs.values() {
            if let Source::Value(value) = input.source {
                let depth = (input.mode == InputMode::Tree).then_some(0);
                self.find_missing(value, depth, &mut search);
            }
        }
        if let Some(Source::Value(value)) = thunk.spec().stdin {
            self.find_missing(value, None, &mut search);
        }
        if search.missing.is_empty() || self.store.find_reduction(name)?.is_some() {
            return Ok(());
        }
        for value in search.missing {
            let provided = find_by_node(RecordKey::Provider(value.digest()))?;
            if provided.is_some_and(|found| found.is_known()) {
                continue;
            }
            let reduced = find_by_node(RecordKey::Reduction(name))?;
            if reduced.is_some_and(|found| found.reduction.is_some()) {
                return Ok(());
            }
            let text = format!("{name} needs {value}, which no connected member has");
            return Err(CliError::new(exit::NOT_FOUND, text));
        }
        Ok(())
    }

    /// Looks for a value, and for everything in it if it is a tree at this depth.
    fn find_missing(&mut self, value: ValueName, depth: Option<usize>, search: &mut InputSearch) {
        if self.complete.contains(&value) || !search.visited.insert(value) {
            return;
        }
        if !self.store.contains(value.digest()) {
            search.missing.insert(value);
            return;
        }
        // A tree that is invalid or nested too deeply is an error of the thunk, which its run reports.
        let Some(depth) = depth.filter(|depth| *depth < limits::TREE_DEPTH) else { return };
        let Ok(tree) = self.store.trees().read_tree(value) else { return };
        for (_, entry) in tree.entries() {
            match entry {
                TreeEntry::File { name, .. } => self.find_missing(*name, None, search),
                TreeEntry::Directory(name) => self.find_missing(*name, Some(depth + 1), search),
                TreeEntry::Symlink(_) => {}
            }
        }
        if search.missing.is_empty() {
            self.complete.insert(value);
        }
    }
}

/// State of the check of one thunk.
#[derive(Default)]
struct InputSearch {
    visited: BTreeSet<ValueName>,
    missing: BTreeSet<ValueName>,
}

/// Reads a thunk from the store.
pub(crate) fn thunk(store: &Store, name: ThunkName) -> Result<Thunk, CliError> {
    let bytes = store.read(name.digest(), limits::THUNK_BYTES)?;
    Thunk::decode(&bytes)
        .map_err(|error| CliError::new(exit::DATA, format_args!("{name}: {error}")))
}
