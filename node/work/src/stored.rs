//! Reads what results in the store say about paths and second keys.

use std::io::Read as _;

use mesh_protocol::codec::Message as _;
use mesh_protocol::name::ValueName;
use mesh_protocol::relocation::{ORIGIN, Origin, common_root, find_common_root};
use mesh_protocol::thunk::Reduction;
use mesh_store::{Store, StoreError};

/// Returns the origin in a result that is filed under a second key.
pub(crate) fn origin_in(store: &Store, filed: &Reduction) -> Option<Origin> {
    let object = filed.outputs.get(&ORIGIN.parse().ok()?)?.object();
    Origin::decode(&store.read(object.digest(), Origin::FORMAT.bytes_max).ok()?).ok()
}

/// Returns true if an object contains the [common root](common_root).
pub(crate) fn contains_common_root(store: &Store, name: ValueName) -> Result<bool, StoreError> {
    /// Number of bytes that are searched at once.
    const PIECE: u64 = 256 * 1024;
    let mut reader = store.open_checked(name.digest())?;
    let mut buffer = vec![0; reader.length().min(PIECE) as usize + common_root().len()];
    let mut filled = 0;
    loop {
        // The end of a piece may be the beginning of the text.
        let kept = filled.min(common_root().len() - 1);
        buffer.copy_within(filled - kept..filled, 0);
        let read = reader
            .read(&mut buffer[kept..])
            .map_err(|error| store.read_error(name.digest(), error))?;
        filled = kept + read;
        if read == 0 || find_common_root(&buffer[..filled]).is_some() {
            return Ok(read > 0);
        }
    }
}
