//! The objects that volunteers may fetch: the inputs of their leases, for as long as their claim stream is open.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Weak};

use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::tree::TreeEntry;
use mesh_store::Store;
use parking_lot::Mutex;

/// The readable objects of all volunteers.
#[derive(Default)]
pub(super) struct Grants(Mutex<BTreeMap<PeerId, Weak<Mutex<Names>>>>);

/// The readable objects of one volunteer. Dropping the last handle ends its access.
pub struct Readable(Arc<Mutex<Names>>);

#[derive(Default)]
struct Names {
    objects: HashSet<ValueName>,
    /// Those of the objects whose entries are readable too.
    trees: HashSet<ValueName>,
}

impl Grants {
    pub(super) fn of(&self, volunteer: PeerId) -> Readable {
        let mut all = self.0.lock();
        all.retain(|_, names| names.strong_count() > 0);
        let names = all.get(&volunteer).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(volunteer, Arc::downgrade(&names));
        Readable(names)
    }

    /// Returns true if a volunteer may fetch an object. Waits while a lease is being added.
    pub(super) fn allows(&self, volunteer: PeerId, name: ValueName) -> bool {
        let names = self.0.lock().get(&volunteer).and_then(Weak::upgrade);
        names.is_some_and(|names| names.lock().objects.contains(&name))
    }
}

impl Readable {
    /// Adds a thunk and its inputs. Blocks.
    pub fn add(&self, store: &Store, name: ThunkName, thunk: &Thunk) -> Result<(), String> {
        let (mut names, (files, trees)) = (self.0.lock(), thunk.files_and_trees());
        if names.objects.len() > limits::GRANTED_OBJECTS {
            return Err("the leases of a volunteer have too many inputs".to_owned());
        }
        names.objects.extend(files.into_iter().chain([ValueName(name.digest())]));
        let mut open = Vec::from_iter(trees);
        while let Some(name) = open.pop() {
            if names.trees.contains(&name) {
                continue;
            }
            // The volunteer reports a missing tree, as any worker would.
            let Ok(tree) = store.trees().read_tree(name) else { continue };
            names.trees.insert(name);
            names.objects.insert(name);
            for (_, entry) in tree.entries() {
                match entry {
                    TreeEntry::File { name, .. } => drop(names.objects.insert(*name)),
                    TreeEntry::Directory(name) => open.push(*name),
                    TreeEntry::Symlink(_) => {}
                }
            }
        }
        Ok(())
    }
}
