//! The inputs of a thunk that influence its placement.

use std::collections::BTreeMap;

use crate::limits;
use crate::name::ValueName;
use crate::thunk::{InputMode, Source, Thunk};

/// Heavy inputs of unfinished thunks. Marks those that several thunks needed at the same time.
#[derive(Debug, Default)]
pub(super) struct SharedInputs(BTreeMap<ValueName, Uses>);

#[derive(Debug, Default)]
struct Uses {
    thunks: u32,
    is_shared: bool,
}

impl SharedInputs {
    pub(super) fn add_uses(&mut self, heavy: &[ValueName]) {
        for name in heavy {
            let uses = self.0.entry(*name).or_default();
            uses.thunks += 1;
            uses.is_shared |= uses.thunks > 1;
        }
    }

    pub(super) fn remove_uses(&mut self, heavy: &[ValueName]) {
        for name in heavy {
            let Some(uses) = self.0.get_mut(name) else { continue };
            uses.thunks -= 1;
            if uses.thunks == 0 {
                self.0.remove(name);
            }
        }
    }

    pub(super) fn is_shared(&self, name: &ValueName) -> bool {
        self.0.get(name).is_some_and(|uses| uses.is_shared)
    }
}

/// Returns the total size of the files that a thunk reads.
pub(super) fn input_bytes(thunk: &Thunk) -> u64 {
    let bytes = thunk.spec().inputs.values().map(|input| match (&input.source, input.mode) {
        (Source::Output(_), _) | (_, InputMode::Tree) => 0,
        (Source::Value(name), _) => name.digest().length,
    });
    bytes.fold(0, u64::saturating_add)
}

/// Returns the inputs that influence the placement of a thunk: its trees, and its largest files.
pub(super) fn heavy_inputs(thunk: &Thunk) -> Vec<ValueName> {
    let spec = thunk.spec();
    let values = spec.inputs.values().filter_map(|input| match &input.source {
        Source::Value(name) => Some((input.mode == InputMode::Tree, name.digest().length, *name)),
        Source::Output(_) => None,
    });
    let mut heavy: Vec<(bool, u64, ValueName)> =
        values.filter(|(tree, length, _)| *tree || *length >= limits::LOCALITY_BYTES_MIN).collect();
    heavy.sort_unstable_by(|a, b| b.cmp(a));
    heavy.dedup();
    heavy.truncate(limits::LOCALITY_INPUTS);
    heavy.into_iter().map(|(_, _, name)| name).collect()
}

/// Returns the trees among a thunk's inputs.
pub(super) fn trees(thunk: &Thunk) -> impl Iterator<Item = ValueName> {
    thunk.spec().inputs.values().filter_map(|input| match (&input.source, input.mode) {
        (Source::Value(name), InputMode::Tree) => Some(*name),
        _ => None,
    })
}
