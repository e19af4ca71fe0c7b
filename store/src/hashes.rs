//! Sets of hashes that stay small for millions of them.

/// A set of very many hashes, in eight bytes for each. It may contain others by mistake.
#[derive(Default)]
pub(crate) struct Hashes(Vec<u64>);

impl Hashes {
    fn short(hash: &[u8]) -> u64 {
        hash.first_chunk().map_or(0, |it| u64::from_be_bytes(*it))
    }

    pub(crate) fn add(&mut self, hash: &[u8]) {
        self.0.push(Self::short(hash));
    }

    /// Returns the test for a member.
    pub(crate) fn sorted(mut self) -> impl Fn(&[u8]) -> bool {
        self.0.sort_unstable();
        move |hash| self.0.binary_search(&Self::short(hash)).is_ok()
    }
}
