//! Finds what the [second key](SecondKey) of a compile can leave out.
//!
//! A plan only collects the [`KeyParts`]. Files are read afterwards, and only for a step without a known result.

mod essence;
pub(crate) mod unit;

use std::sync::Arc;

use mesh_protocol::name::ThunkName;
use mesh_protocol::relocation::SecondKey;
use mesh_protocol::thunk::Thunk;

use crate::plan::Files;
use crate::toolchain::closure::Closure;
use unit::{Essences, Unit};

/// Findings of a plan for the second key of its thunk. Only compiles have one.
#[derive(Debug, Default)]
pub struct KeyParts {
    /// The toolchain, unless the step reads one of its general libraries, or uses it for its output.
    pub(crate) closure: Option<Arc<Closure>>,
    pub(crate) unit: Option<Unit>,
    pub(crate) note: Option<(ThunkName, Vec<u8>)>,
}

impl KeyParts {
    /// Takes what would spare other checkouts a part of this plan, with its key. File it when the step has a result.
    pub fn take_note(&mut self) -> Option<(ThunkName, Vec<u8>)> {
        self.note.take()
    }

    pub(crate) fn key(
        &self,
        thunk: &Thunk,
        cache: &Essences,
        files: &dyn Files,
    ) -> Option<SecondKey> {
        let mut key = SecondKey::default();
        for (toolchain, general) in self.closure.iter().flat_map(|it| it.general_names()) {
            key.generalise(*toolchain, *general);
        }
        let mut whole = key.clone();
        let arguments = &thunk.spec().function.arguments;
        let added =
            self.unit.as_ref().and_then(|it| it.add_to(&mut whole, arguments, (cache, files)));
        Some(if added.is_some() { whole } else { key }).filter(|it| *it != SecondKey::default())
    }
}
