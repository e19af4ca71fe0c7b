//! Finds what the [second key](SecondKey) of a compile or a link can leave out.
//!
//! A plan only collects the [`KeyParts`]. Files are read afterwards, and only for a step without a known result.

mod essence;
pub(crate) mod unit;

use std::sync::Arc;

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::relocation::SecondKey;
use mesh_protocol::thunk::Thunk;

use crate::own_paths::neutral_root;
use crate::toolchain::closure::Closure;
use unit::{Sources, Unit};

/// Findings of a plan for the second key of its thunk. Only compiles and links have one.
#[derive(Debug, Default)]
pub struct KeyParts {
    /// The toolchain, unless a general library shapes the output. Those that the step also reads as files stay exact, and
    /// these are their contents.
    pub(crate) toolchain: Option<(Arc<Closure>, Vec<ValueName>)>,
    /// The path of the build directory of a link below the root, unless its name may matter; true if a path leaves it.
    pub(crate) build: Option<(Box<str>, bool)>,
    /// True if the step has no maps of paths but those of mesh.
    pub(crate) has_only_own_maps: bool,
    pub(crate) unit: Option<Unit>,
    pub(crate) note: Option<(ThunkName, Vec<u8>)>,
}

impl KeyParts {
    /// Takes what would spare other checkouts a part of this plan, with its key. File it when the step has a result.
    pub fn take_note(&mut self) -> Option<(ThunkName, Vec<u8>)> {
        self.note.take()
    }

    pub(crate) fn key(&self, thunk: &Thunk, sources: Sources<'_>) -> Option<SecondKey> {
        let mut key = SecondKey::default();
        if let Some((closure, read)) = &self.toolchain {
            let with = |name: Digest, it: &ValueName| {
                Digest::of([name.sha256, it.digest().sha256].as_flattened())
            };
            for (toolchain, general) in closure.general_names() {
                key.generalise(*toolchain, read.iter().fold(*general, with));
            }
        }
        if let Some((below_root, is_left)) = &self.build {
            key.omit_build(below_root, *is_left);
        }
        let mut whole = key.clone();
        let arguments = &thunk.spec().function.arguments;
        let added = self.unit.as_ref().and_then(|it| it.add_to(&mut whole, arguments, sources));
        let mut key = Some(if added.is_some() { whole } else { key })
            .filter(|it| *it != SecondKey::default())?;
        key.map_root_to(if self.has_only_own_maps { neutral_root() } else { "" });
        Some(key)
    }
}
