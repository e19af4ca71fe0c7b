//! The results of actions that release 0.4.0 has stored.

use std::collections::BTreeMap;

use mesh_protocol::codec::Format;
use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_store::Store;

use super::portable::Part;
use crate::formats::objects::read_object;
use crate::model::action::{ActionEnd, ActionImage};
use crate::model::fact::HostDependency;

const RESULT: Format =
    Format { magic: *b"\x89MACTN\0\x01", bytes_max: limits::SHARED_RESULT_BYTES };

/// Returns the inputs, the image and the end of the action whose result is this object.
pub(super) fn action(
    store: &Store,
    object: Digest,
) -> Option<(Part, Option<ActionImage>, ActionEnd)> {
    type Unused = BTreeMap<(HostDependency, String), String>;
    let (image, (_, seen, above, programs, ignores_caches), end): (_, (Unused, _, _, _, _), _) =
        read_object(store, RESULT, object)?;
    Some((Part { seen, above, programs, ignores_caches, ..Part::default() }, image, end))
}
