//! `mesh put`

use std::path::Path;

use mesh_node::control::Request;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_store::Store;

use super::{input, print_line, try_node};
use crate::args::PutArgs;
use crate::error::CliError;
use crate::ui::stderr;

pub(crate) fn run(store: &Store, args: &PutArgs) -> Result<(), CliError> {
    let mut names = Vec::new();
    let put = args.paths.iter().try_for_each(|path| {
        let name = put(store, path)?;
        names.push(name.digest());
        if args.pin {
            store.pin(name.digest(), &path.to_string_lossy())?;
        }
        print_line(name)
    });
    store.note_puts(&names)?;
    // Objects must be durable before other members learn of them.
    store.flush()?;
    notify_node(&names);
    put
}

/// Notifies the node, so that other members find the objects at once. If this fails, the node publishes them
/// when it starts next.
pub(super) fn notify_node(names: &[Digest]) {
    for some in names.chunks(limits::STORED_NAMES) {
        if let Err(error) = try_node(&Request::Stored(some.to_vec())) {
            return stderr::write_line(format_args!(
                "mesh: stored, but this machine's node could not be notified: {error}"
            ));
        }
    }
}

fn put(store: &Store, path: &Path) -> Result<ValueName, CliError> {
    if input::is_stdin(path) {
        return input::store_stdin(store);
    }
    let found = std::fs::metadata(path).map_err(CliError::io(path))?;
    if found.is_dir() {
        return Ok(store.put_tree(path)?);
    }
    Ok(store.name_file(path)?.name)
}
