//! Construction of trees from files whose contents are in the store.

use foldhash::{HashMap, HashSet};
use mesh_protocol::codec::Message;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::tree::{self, Entries, Leaf, Tree};
use parking_lot::Mutex;

use crate::plan::Files;
use crate::reason::{LocalReason, PlanResult};

/// Writer of trees. It remembers which ones are in the store.
#[derive(Debug, Default)]
pub(crate) struct TreeStore {
    put: Mutex<HashSet<ValueName>>,
    /// Trees by the digest of their leaves. Many compiles have the same system headers.
    built: Mutex<HashMap<Digest, ValueName>>,
}

impl TreeStore {
    /// Stores the tree of these leaves, given with their paths relative to its root. Subtrees are
    /// stored first.
    pub(crate) fn put(
        &self,
        files: &dyn Files,
        leaves: &[(&str, Leaf<'_>)],
    ) -> PlanResult<ValueName> {
        let key = digest_of(leaves);
        if let Some(name) = self.built.lock().get(&key) {
            return Ok(*name);
        }
        let name =
            tree::build(leaves.iter().copied(), &mut |entries| self.put_tree(files, entries))?;
        self.built.lock().insert(key, name);
        Ok(name)
    }

    fn put_tree(&self, files: &dyn Files, entries: Entries) -> PlanResult<ValueName> {
        let tree = Tree::new(entries).map_err(|error| LocalReason::Failed(error.to_string()))?;
        let bytes = tree.encode().map_err(|error| LocalReason::Failed(error.to_string()))?;
        let name = ValueName::of(&bytes);
        if self.put.lock().contains(&name) {
            return Ok(name);
        }
        let put = files.put(&bytes);
        put.map_err(|error| LocalReason::of_io("cannot store a tree", &error))?;
        self.put.lock().insert(name);
        Ok(name)
    }
}

fn digest_of(leaves: &[(&str, Leaf<'_>)]) -> Digest {
    let mut bytes = Vec::with_capacity(leaves.len() * 64);
    for (path, leaf) in leaves {
        let (kind, content): (u8, &[u8]) = match leaf {
            Leaf::File { name, executable } => (u8::from(*executable), &name.0.sha256),
            Leaf::Link(target) => (2, target.as_bytes()),
            Leaf::Directory => (3, &[]),
        };
        for part in [path.as_bytes(), &[0, kind], content, &[0]] {
            bytes.extend_from_slice(part);
        }
    }
    Digest::of(&bytes)
}
