//! Manifests and observations as objects of the store.

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_store::{BuildError, ErrorKind, Store};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::migrate;
use crate::model::manifest::Manifest;
use crate::model::observed::Observed;

/// Maximum size of such an object.
const BYTES_MAX: u64 = 64 << 20;

const MANIFEST: Format = Format { magic: *b"\x89MMANIF\x03", bytes_max: BYTES_MAX };
const OBSERVED: Format = Format { magic: *b"\x89MSEEN\0\x02", bytes_max: BYTES_MAX };

pub(crate) fn encode_manifest(manifest: &Manifest) -> Result<Vec<u8>, BuildError> {
    codec::encode(MANIFEST, manifest).map_err(internal)
}

pub(crate) fn read_manifest(store: &Store, digest: Digest) -> Option<Manifest> {
    let bytes = store.read(digest, BYTES_MAX).ok()?;
    codec::decode(MANIFEST, &bytes).ok().or_else(|| migrate::manifest(&bytes))
}

pub(crate) fn put_observed(store: &Store, observed: &Observed) -> Result<Digest, BuildError> {
    Ok(store.put_bytes(&codec::encode(OBSERVED, observed).map_err(internal)?)?)
}

pub(crate) fn read_observed(store: &Store, digest: Digest) -> Option<Observed> {
    let bytes = store.read(digest, BYTES_MAX).ok()?;
    codec::decode(OBSERVED, &bytes).ok().or_else(|| migrate::observed(&bytes))
}

pub(crate) fn internal(error: codec::CodecError) -> BuildError {
    BuildError::new(ErrorKind::Internal, error)
}

pub(crate) fn read_object<T: Serialize + DeserializeOwned>(
    store: &Store,
    format: Format,
    digest: Digest,
) -> Option<T> {
    codec::decode(format, &store.read(digest, format.bytes_max).ok()?).ok()
}
