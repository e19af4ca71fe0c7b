//! Paths in stored formats. Serde refuses one that is not UTF-8; any other one has the same bytes in this way.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(path.as_os_str().as_encoded_bytes())
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<PathBuf, D::Error> {
    Ok(OsString::from_vec(Vec::deserialize(from)?).into())
}

#[cfg(test)]
mod tests {
    use mesh_protocol::codec::{self, Format};

    #[test]
    fn a_path_in_utf_8_keeps_its_encoding() {
        #[derive(serde::Serialize)]
        struct Bytes(#[serde(with = "super")] std::path::PathBuf);

        let format = Format { magic: *b"\x89MPATHS\x01", bytes_max: 1000 };
        let path = std::path::PathBuf::from("/é".repeat(100));
        assert_eq!(
            codec::encode(format, &path).unwrap(),
            codec::encode(format, &Bytes(path)).unwrap()
        );
    }
}
