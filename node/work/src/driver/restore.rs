//! Results of relocated thunks, converted to those of the original ones ([`mesh_protocol::relocation`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::relocation::Relocation;
use mesh_protocol::sched::kept_outputs::AbsentOutputs;
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk, is_cut};
use mesh_store::{Store, StoreError};

use crate::stored::contains_common_root;

/// Maximum size of a dependency file or a preprocessed source that is converted.
const DEPENDENCY_BYTES: u64 = 32 * 1024 * 1024;

/// Finds the result of a thunk in the memo: its own, or that of its relocated variant.
pub fn find_result(
    store: &Store,
    relocation: Option<&Relocation>,
    name: ThunkName,
    thunk: &Thunk,
) -> Result<Option<Arc<Reduction>>, StoreError> {
    if let Some(known) = store.find_reduction(name)? {
        return Ok(Some(known));
    }
    if store.is_forgotten(name)? {
        return Ok(None);
    }
    // A thunk whose inputs are not all values has no variant yet.
    let relocation = relocation.filter(|_| thunk.dependencies().is_empty());
    let relocated = relocation.and_then(|relocation| Some((relocation, relocation.thunk(thunk)?)));
    let Some((relocation, relocated)) = relocated else { return Ok(None) };
    let Ok((relocated, _)) = relocated.encode() else { return Ok(None) };
    restore(store, &AbsentOutputs::default(), relocation, name, relocated)
}

/// Finds the result of a thunk whose values are in the store, or kept by workers for this build.
pub(super) fn find_available(
    store: &Store,
    absent: &AbsentOutputs,
    thunk: ThunkName,
) -> Result<Option<Arc<Reduction>>, StoreError> {
    let complete = store.find_reduction(thunk)?;
    if complete.is_some() || absent.absent().next().is_none() {
        return Ok(complete);
    }
    let is_kept = |name| absent.has_common_root(name).is_some();
    let is_available = |it: &Reduction| {
        it.values().any(is_kept)
            && it.values().all(|name| is_kept(name) || store.contains(name.digest()))
    };
    Ok(store.find_recorded(thunk)?.filter(is_available).map(Arc::new))
}

/// Converts the result of a relocated thunk to that of the original one, and records it. Returns `None` if there
/// is no result, or if it cannot be converted because the path of the project matters.
pub(super) fn restore(
    store: &Store,
    absent: &AbsentOutputs,
    relocation: &Relocation,
    name: ThunkName,
    relocated: ThunkName,
) -> Result<Option<Arc<Reduction>>, StoreError> {
    let Some(known) = find_available(store, absent, relocated)? else { return Ok(None) };
    let Reduction { mut outputs, mut stdout, mut stderr, .. } = (*known).clone();
    if !restore_available(store, absent, relocation, &mut outputs, [&mut stdout, &mut stderr])? {
        return Ok(None);
    }
    let restored = Reduction { thunk: name, outputs, stdout, stderr, ..(*known).clone() };
    store.record(&restored)?;
    Ok(Some(Arc::new(restored)))
}

/// Converts the outputs and streams of a relocated thunk to those of the original one. Returns false if that is
/// not possible, because the path of the project matters.
pub fn restore_outputs(
    store: &Store,
    relocation: &Relocation,
    outputs: &mut BTreeMap<Tag, OutputObject>,
    streams: [&mut ValueName; 2],
) -> Result<bool, StoreError> {
    restore_available(store, &AbsentOutputs::default(), relocation, outputs, streams)
}

fn restore_available(
    store: &Store,
    absent: &AbsentOutputs,
    relocation: &Relocation,
    outputs: &mut BTreeMap<Tag, OutputObject>,
    streams: [&mut ValueName; 2],
) -> Result<bool, StoreError> {
    for (tag, output) in outputs {
        // Only frontends of compilers and binutils allow the relocation. Their outputs are files.
        let OutputObject::File { name, .. } = output else { return Ok(false) };
        match absent.has_common_root(*name) {
            _ if relocation.accepts(tag) => continue,
            Some(false) => continue,
            // Workers do not keep the files that could be converted.
            Some(true) => return Ok(false),
            None if !contains_common_root(store, *name)? => continue,
            None => {}
        }
        match restore_dependencies(store, relocation, tag, *name)? {
            Some(converted) => *name = converted,
            None => return Ok(false),
        }
    }
    for stream in streams {
        *stream = restore_stream(store, relocation, *stream)?;
    }
    Ok(true)
}

fn restore_dependencies(
    store: &Store,
    relocation: &Relocation,
    tag: &Tag,
    name: ValueName,
) -> Result<Option<ValueName>, StoreError> {
    if name.digest().length > DEPENDENCY_BYTES {
        return Ok(None);
    }
    let bytes = store.read(name.digest(), DEPENDENCY_BYTES)?;
    let text = std::str::from_utf8(&bytes).ok();
    let converted = text.and_then(|text| relocation.restore_dependencies(tag, text));
    converted.map(|text| store.put_bytes(text.as_bytes()).map(ValueName)).transpose()
}

/// Converts what a thunk has printed. A cut stream stays as it is, because it is never shown as the output of the
/// original tool.
fn restore_stream(
    store: &Store,
    relocation: &Relocation,
    name: ValueName,
) -> Result<ValueName, StoreError> {
    if name.digest().length == 0 || is_cut(name) {
        return Ok(name);
    }
    let bytes = store.read(name.digest(), limits::STREAM_BYTES)?;
    match relocation.restore_text(&bytes) {
        Some(text) => store.put_bytes(&text).map(ValueName),
        None => Ok(name),
    }
}
