//! The bytes that a build writes for an output.

use std::io::Read as _;

use mesh_frontend::own_paths;
use mesh_protocol::name::{Digest, ValueName};
use mesh_recorder::{BuildError, ErrorKind};
use mesh_store::{ObjectCopy, ObjectReader, Store, StoreError};

/// Size of the largest output into which the root is written. Its tool has needed more memory than that.
const BYTES_MAX: u64 = 8 << 30;

/// Opens and checks an output, and returns the bytes of its file with their digest. With a root, they have it in place of
/// [the neutral one](own_paths).
pub fn open_output(
    store: &Store,
    name: ValueName,
    root: Option<&str>,
) -> Result<(ObjectReader, Digest), StoreError> {
    let object = name.digest();
    let Some(root) = root.filter(|_| may_have_paths(store, object)) else {
        return Ok((store.open_checked(object)?, object));
    };
    let (bytes, content) = with_root(store, object, root)?;
    Ok((ObjectReader::of_copy(bytes), content))
}

/// The same, but refuses an output in which the neutral root would remain. The real tool then has to run.
pub(crate) fn open_exact(
    store: &Store,
    name: ValueName,
    root: Option<&str>,
) -> Result<(ObjectReader, Digest), BuildError> {
    let Some(root) = root else { return Ok(open_output(store, name, None)?) };
    let (bytes, content) = with_root(store, name.digest(), root)?;
    if own_paths::is_left(&bytes) {
        return Err(BuildError::new(
            ErrorKind::Data,
            "its output has a mapped path that mesh cannot rewrite",
        ));
    }
    Ok((ObjectReader::of_copy(bytes), content))
}

fn with_root(
    store: &Store,
    object: Digest,
    root: &str,
) -> Result<(ObjectCopy, Digest), StoreError> {
    let mut bytes = ObjectCopy::of(store, object, BYTES_MAX)?;
    if !own_paths::in_file(&mut bytes, root) {
        return Ok((bytes, object));
    }
    // With its origin, later builds have the same steps as a first one.
    let content = bytes.name_with_root(store, object, root);
    Ok((bytes, content))
}

fn may_have_paths(store: &Store, object: Digest) -> bool {
    let mut head = [0; 8];
    let is_read = store.open_blob(object).is_ok_and(|mut file| file.read_exact(&mut head).is_ok());
    is_read && own_paths::may_have_paths(&head)
}
