//! The part of a report that lists what each other member received.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesh_events::Event;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::relocation::common_root;
use mesh_protocol::thunk::{InputMode, Source, Thunk};
use mesh_protocol::tree::TreeEntry;
use mesh_store::Store;
use serde::Serialize;

use crate::node::members;

/// Collects the inputs and variables of the work that each member received.
#[derive(Clone, Debug, Default)]
pub(crate) struct SentLedger(BTreeMap<PeerId, Received>);

#[derive(Clone, Debug, Default)]
struct Received {
    leases: u64,
    variables: BTreeSet<String>,
    files: BTreeSet<String>,
    /// Directories with their paths. They are listed once, in the end.
    trees: BTreeSet<(String, ValueName)>,
}

/// Entry of a report. docs/reference/privacy.md describes the keys.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Sent {
    peer: String,
    name: Option<String>,
    leases: u64,
    variables: BTreeSet<String>,
    files: BTreeSet<String>,
}

impl SentLedger {
    pub(super) fn add(&mut self, event: &Event) {
        match event {
            Event::Sent(_, thunk, member) => self.add_thunk(*member, thunk),
            Event::CommandSent { member, variables, files } => {
                let received = self.0.entry(*member).or_default();
                received.leases += 1;
                received.variables.extend(variables.iter().cloned());
                received.files.extend(files.iter().cloned());
            }
            _ => {}
        }
    }

    fn add_thunk(&mut self, member: PeerId, thunk: &Thunk) {
        let received = self.0.entry(member).or_default();
        received.leases += 1;
        received.variables.extend(thunk.spec().function.environment.keys().cloned());
        for (path, input) in &thunk.spec().inputs {
            let path = path.as_str().to_owned();
            match (input.mode, &input.source) {
                (InputMode::Tree, Source::Value(name)) => received.trees.insert((path, *name)),
                _ => received.files.insert(path),
            };
        }
    }

    /// Returns the entries of a report. `root` is that of the project.
    pub(crate) fn finish(self, store: &Store, root: &Path) -> Vec<Sent> {
        // Without a node, the report has only ids.
        let names = (!self.0.is_empty()).then(members::names).and_then(Result::ok);
        let (names, root) = (names.unwrap_or_default(), root.to_string_lossy());
        let sent = |(peer, Received { leases, variables, mut files, trees }): (PeerId, _)| {
            files.extend(files_in(store, trees));
            let own = |path: String| match path.strip_prefix(common_root()) {
                Some(rest) => format!("{root}{rest}"),
                None => path,
            };
            let files = files.into_iter().map(own).collect();
            Sent {
                peer: peer.to_string(),
                name: names.get(&peer).cloned(),
                leases,
                variables,
                files,
            }
        };
        self.0.into_iter().map(sent).collect()
    }
}

/// Returns the paths of the files in trees. A tree that the store no longer has stands for its files.
fn files_in(store: &Store, trees: BTreeSet<(String, ValueName)>) -> Vec<String> {
    let (mut files, mut left, mut seen) = (Vec::new(), Vec::from_iter(trees.clone()), trees);
    while let Some((path, name)) = left.pop() {
        let Ok(tree) = store.trees().read_tree(name) else {
            files.push(path);
            continue;
        };
        for (entry, content) in tree.entries() {
            let path = format!("{}/{entry}", path.trim_end_matches('/'));
            match content {
                TreeEntry::File { .. } => files.push(path),
                TreeEntry::Directory(name) if seen.insert((path.clone(), *name)) => {
                    left.push((path, *name));
                }
                TreeEntry::Directory(_) | TreeEntry::Symlink(_) => {}
            }
        }
    }
    files
}
