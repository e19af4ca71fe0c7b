//! Buckets: the entries of a table whose keys begin with the same 14 bits, packed into one value.
//!
//! sled needs time at each start, and memory, for each of its keys. Buckets bound their number.
//!
//! ```text
//! entry    length of the key | length of the value | key | value
//! ```

/// The bits in which the first two bytes of a bucket's keys differ. More buckets slow the start, and larger ones each write.
pub(super) const LOW_BITS: u16 = 0b11;

/// A table, and the first two bytes of the lowest key.
pub(super) type Name = [u8; 3];

/// Appends an entry. Keys and values are shorter than 256 bytes.
pub(super) fn push(bucket: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    bucket.extend([key.len() as u8, value.len() as u8]);
    bucket.extend_from_slice(key);
    bucket.extend_from_slice(value);
}

/// Returns the keys and values of one or more buckets.
pub(crate) fn entries(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let ([key, value], rest) = bytes.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(usize::from(*key))?;
        let (value, rest) = rest.split_at_checked(usize::from(*value))?;
        bytes = rest;
        Some((key, value))
    })
}

/// Returns a bucket after changes. The last change of a key counts, and an empty value removes it.
pub(super) fn merge(bucket: &[u8], changes: &[u8]) -> Vec<u8> {
    if changes.is_empty() {
        return bucket.to_vec();
    }
    let mut all = Vec::from_iter(entries(bucket).chain(entries(changes)));
    all.sort_by_key(|(key, _)| *key);
    let mut merged = Vec::with_capacity(bucket.len() + changes.len());
    for (key, value) in all.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last) {
        if !value.is_empty() {
            push(&mut merged, key, value);
        }
    }
    merged
}
