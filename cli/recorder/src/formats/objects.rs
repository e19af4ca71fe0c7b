//! Manifests and observations as objects of the store.

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_store::{BuildError, ErrorKind, Store};
use serde::{Deserialize, Serialize};

use super::marks::{decode_observed, decode_usage, encode_observed, encode_usage};
use crate::model::change::Changes;
use crate::model::manifest::Manifest;
use crate::model::observation::{Observation, Observations};
use crate::model::observed::Observed;

/// Maximum size of a manifest.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

const MANIFEST: Format = Format { magic: *b"\x89MMANIF\x02", bytes_max: MANIFEST_BYTES_MAX };

const OBSERVATIONS: Format = Format { magic: *b"\x89MSEEN\0\x01", bytes_max: MANIFEST_BYTES_MAX };

#[derive(Serialize, Deserialize)]
struct StoredManifest {
    system: Digest,
    /// Observations, with the marks of the facts and of the usage.
    seen: Observations,
    changes: Changes,
    stdout: Digest,
    stderr: Digest,
    input_end: Option<u64>,
    code: u8,
}

pub(crate) fn encode_manifest(manifest: &Manifest) -> Result<Vec<u8>, BuildError> {
    let Manifest { system, stdout, stderr, input_end, code, usage, .. } = *manifest;
    let mut seen = encode_observed(&manifest.observed);
    seen.extend(encode_usage(usage).map(|mark| (mark, Observation::Absent)));
    let changes = manifest.changes.clone();
    let stored = StoredManifest { system, seen, changes, stdout, stderr, input_end, code };
    codec::encode(MANIFEST, &stored).map_err(internal)
}

pub(crate) fn read_manifest(store: &Store, digest: Digest) -> Option<Manifest> {
    let StoredManifest { system, seen, changes, stdout, stderr, input_end, code } =
        read_object(store, MANIFEST, digest)?;
    let usage =
        seen.keys().find_map(|path| decode_usage(path.as_encoded_bytes())).unwrap_or_default();
    let observed = decode_observed(seen);
    Some(Manifest { system, observed, changes, stdout, stderr, input_end, code, usage })
}

pub(crate) fn put_observed(store: &Store, observed: &Observed) -> Result<Digest, BuildError> {
    let bytes = codec::encode(OBSERVATIONS, &encode_observed(observed)).map_err(internal)?;
    Ok(store.put_bytes(&bytes)?)
}

pub(crate) fn read_observed(store: &Store, digest: Digest) -> Option<Observed> {
    read_object(store, OBSERVATIONS, digest).map(decode_observed)
}

pub(crate) fn internal(error: codec::CodecError) -> BuildError {
    BuildError::new(ErrorKind::Internal, error)
}

pub(crate) fn read_object<T: Serialize + serde::de::DeserializeOwned>(
    store: &Store,
    format: Format,
    digest: Digest,
) -> Option<T> {
    let bytes = store.read(digest, MANIFEST_BYTES_MAX).ok()?;
    codec::decode(format, &bytes).ok()
}
