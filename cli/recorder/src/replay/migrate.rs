//! The directory in which release 0.1.0 listed the manifests of each command. It is only read.

use std::path::Path;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_store::files;

const NAMES: Format = Format { magic: *b"\x89MNAMES\x01", bytes_max: 4096 };

pub(super) fn manifests_of(home: &Path, command: Digest) -> Vec<Digest> {
    let name = command.hex();
    let path = home.join("commands").join(&name[..2]).join(&name[2..]);
    let bytes = files::read(&path, NAMES.bytes_max).unwrap_or_default();
    codec::decode(NAMES, &bytes).unwrap_or_default()
}
