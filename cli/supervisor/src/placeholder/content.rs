//! The bytes that a build writes for an output.

use std::io::Read as _;

use mesh_frontend::own_paths;
use mesh_protocol::name::{Digest, ValueName};
use mesh_store::{ObjectReader, Store, StoreError};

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
    let mut bytes = store.read(object, BYTES_MAX)?;
    if !own_paths::in_file(&mut bytes, root) {
        return Ok((ObjectReader::held(bytes), object));
    }
    let content = Digest::of(&bytes);
    // Later builds then have the same steps as a first one.
    store.set_origin(content, object);
    Ok((ObjectReader::held(bytes), content))
}

fn may_have_paths(store: &Store, object: Digest) -> bool {
    let mut head = [0; 8];
    let is_read = store.open_blob(object).is_ok_and(|mut file| file.read_exact(&mut head).is_ok());
    is_read && own_paths::may_have_paths(&head)
}
