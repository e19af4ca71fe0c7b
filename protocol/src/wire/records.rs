//! Keys of look-ups, and the provider records that lead to the members who can answer them.

use serde::{Deserialize, Serialize};

use crate::name::{Digest, ThunkName};

/// A thing that a member provides. Reductions sort first, and so are published first, because they save runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum RecordKey {
    /// The reduction of a thunk, with its outputs.
    Reduction(ThunkName),
    /// An object. A thunk is an object, too.
    Provider(Digest),
}

/// Stands for a key in a provider record. A name lets every member fetch its object, and so the members that only store
/// the record must not learn it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Marker(pub [u8; 16]);

impl RecordKey {
    /// Returns the digest of the thunk or object.
    pub fn digest(&self) -> Digest {
        match self {
            Self::Reduction(thunk) => thunk.digest(),
            Self::Provider(digest) => *digest,
        }
    }

    /// Returns its marker.
    pub fn marker(&self) -> Marker {
        let kind = match self {
            Self::Reduction(_) => "mesh 1 marker of a reduction",
            Self::Provider(_) => "mesh 1 marker of an object",
        };
        let hash = blake3::derive_key(kind, &self.digest().sha256);
        Marker(std::array::from_fn(|at| hash[at]))
    }
}
