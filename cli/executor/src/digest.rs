//! Digests in the form of the protocol.

use mesh_protocol::name::Digest;
use tonic::Status;

use crate::api::{self, digest_function};
use crate::limits;

pub(crate) fn parse(digest: Option<&api::Digest>) -> Result<Digest, Status> {
    let digest = digest.ok_or_else(|| Status::invalid_argument("a digest is missing"))?;
    of_parts(&digest.hash, &digest.size_bytes.to_string())
}

/// Parses a hash and a size.
pub(crate) fn of_parts(hash: &str, size: &str) -> Result<Digest, Status> {
    let wrong =
        |_| Status::invalid_argument("a digest needs a SHA-256 hash in lower case, and a size");
    let digest: Digest = format!("{hash}-{size}").parse().map_err(wrong)?;
    match digest.length <= limits::BLOB_BYTES {
        true => Ok(digest),
        false => Err(Status::invalid_argument(format!(
            "a blob has at most {} bytes",
            limits::BLOB_BYTES
        ))),
    }
}

pub(crate) fn encode(digest: Digest) -> Option<api::Digest> {
    Some(api::Digest { hash: digest.hex(), size_bytes: digest.length.cast_signed() })
}

/// Refuses other hashes, some of which are as long.
pub(crate) fn check_function(function: i32) -> Result<(), Status> {
    match digest_function::Value::try_from(function) {
        Ok(digest_function::Value::Unknown | digest_function::Value::Sha256) => Ok(()),
        _ => Err(Status::invalid_argument("the only digest function is SHA-256")),
    }
}
