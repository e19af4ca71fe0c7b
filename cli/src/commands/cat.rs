//! `mesh cat`

use std::io::Read;

use mesh_protocol::name::Digest;
use mesh_store::Store;

use super::resolve;
use crate::args::NamesArgs;
use crate::error::CliError;
use crate::output::print_bytes;

pub(crate) fn run(store: &Store, args: &NamesArgs) -> Result<(), CliError> {
    args.names
        .iter()
        .try_for_each(|name| print(store, resolve::find_anywhere(store, name)?.name().digest()))
}

/// Writes an object to standard output.
pub(super) fn print(store: &Store, name: Digest) -> Result<(), CliError> {
    copy(store, name, &mut print_bytes)
}

/// Passes the content of an object to `write`, in chunks.
pub(super) fn copy(
    store: &Store,
    name: Digest,
    write: &mut dyn FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut file = store.open_checked(name)?;
    let mut chunk = vec![0; 128 * 1024];
    loop {
        match file.read(&mut chunk).map_err(CliError::io(store.root()))? {
            0 => return Ok(()),
            count => write(&chunk[..count])?,
        }
    }
}
