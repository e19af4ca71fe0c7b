//! Serialises an [`Arc`] as its content, for `#[serde(with)]`.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Writes the content.
pub fn serialize<T: Serialize + ?Sized, S: Serializer>(
    it: &Arc<T>,
    to: S,
) -> Result<S::Ok, S::Error> {
    T::serialize(it, to)
}

/// Reads a content that nothing else shares.
pub fn deserialize<'de, T: ?Sized, D: Deserializer<'de>>(from: D) -> Result<Arc<T>, D::Error>
where
    Box<T>: Deserialize<'de>,
{
    Box::deserialize(from).map(Arc::from)
}
