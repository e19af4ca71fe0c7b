//! The part of the memo for watched commands and tests.
//!
//! A thunk has one result. A command has one for each state of the files that it reads, so its key leads to a list of
//! objects. These are collected like any others, and their entries with them.
//!
//! The entries are in a [`Table`] instead of the log: a million commands cost no `fsync`, and delay no build.
//! A lost entry only makes a command run again.

use std::io;
use std::path::Path;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;

use super::log::record::{DIGEST_BYTES, digest_bytes, digest_from};
use crate::blob::table::{Key, Table};
use crate::error::{Context, StoreError};
use crate::layout::Layout;
use crate::{ObjectCopy, Store};

/// Number of buckets. A table then has room for 262,144 entries in 16 MiB.
const BUCKETS: u16 = 16 * 1024;

/// Size of the smallest object whose digest with the path of a project is worth an entry.
const NAMED_BYTES_MIN: u64 = 128 * 1024;

type Objects = Table<DIGEST_BYTES, 16>;

/// Results by the keys of their commands, descriptions of commands by the files that they have made, and outputs by the
/// files that builds have derived from them.
#[derive(Debug)]
pub(crate) struct Recorded {
    results: Objects,
    makers: Objects,
    origins: Objects,
}

impl Recorded {
    pub(crate) fn open(layout: &Layout) -> Self {
        Self {
            results: Table::at(layout.path("results")),
            makers: Table::at(layout.path("makers")),
            origins: Table::at(layout.path("origins")),
        }
    }

    /// Returns the number of results.
    pub(crate) fn count(&self) -> u64 {
        self.results.retain(|_| true)
    }

    /// Removes the entries whose objects `keep` refuses.
    pub(crate) fn retain(&self, keep: impl Fn(Digest) -> bool) {
        for table in [&self.results, &self.makers, &self.origins] {
            table.retain(|value| digest_from(value).is_some_and(&keep));
        }
    }
}

fn with_key<T>(subject: &Digest, rank: usize, take: impl FnOnce(&Key<'_>) -> T) -> T {
    let [first, second, ..] = subject.sha256;
    // Neighbouring buckets share a block of the disk.
    let bucket = u16::from_le_bytes([first, second]).wrapping_add(rank as u16) % BUCKETS;
    take(&Key { bucket, subject: &[&subject.sha256[..], &[rank as u8]].concat(), version: &[] })
}

fn subject_of(file: &Path) -> Digest {
    Digest::of(file.as_os_str().as_encoded_bytes())
}

/// The observed runs of a store, and the files that they have made.
#[derive(Clone, Copy, Debug)]
pub struct Runs<'a>(pub(crate) &'a Store);

impl Runs<'_> {
    /// Returns the objects with the results of a command, the latest first. They may have been collected.
    pub fn results(self, key: Digest) -> Vec<Digest> {
        let table = &self.0.inner().recorded.results;
        let at = |rank| digest_from(&with_key(&key, rank, |key| table.get(key))?);
        (0..limits::RESULTS_KEPT).filter_map(at).collect()
    }

    /// Makes an object the latest result of a command, in place of the oldest one if there are too many.
    pub fn add_result(self, key: Digest, result: Digest) -> Result<(), StoreError> {
        let mut all = self.results(key);
        if all.first() == Some(&result) {
            return Ok(());
        }
        all.retain(|known| *known != result);
        all.insert(0, result);
        self.set_results(key, &all)
    }

    /// Replaces the results of a command by the first [`limits::RESULTS_KEPT`] of these.
    pub fn set_results(self, key: Digest, results: &[Digest]) -> Result<(), StoreError> {
        let table = &self.0.inner().recorded.results;
        let set = |rank| -> io::Result<()> {
            with_key(&key, rank, |key| match results.get(rank) {
                Some(result) => table.try_set(key, &digest_bytes(*result)),
                None => table.remove(key),
            })
        };
        (0..limits::RESULTS_KEPT).try_for_each(set).with_path("write", table.path())
    }

    /// Returns the object that describes the last command that has made a file.
    pub fn maker(self, file: &Path) -> Option<Digest> {
        digest_from(&with_key(&subject_of(file), 0, |key| self.0.inner().recorded.makers.get(key))?)
    }

    /// Records the object that describes the command that has made a file.
    pub fn set_maker(self, file: &Path, maker: Digest) {
        let table = &self.0.inner().recorded.makers;
        with_key(&subject_of(file), 0, |key| table.set(key, &digest_bytes(maker)));
    }

    /// Returns the object that a file with this content stands for, if the store has it.
    pub fn origin(self, content: Digest) -> Option<Digest> {
        let found = with_key(&content, 0, |key| self.0.inner().recorded.origins.get(key))?;
        digest_from(&found).filter(|origin| self.0.contains(*origin))
    }

    /// Records that a file with this content stands for an object, from which it differs only in the path of a project.
    pub fn set_origin(self, content: Digest, origin: Digest) {
        let table = &self.0.inner().recorded.origins;
        with_key(&content, 0, |key| table.set(key, &digest_bytes(origin)));
    }
}

impl ObjectCopy {
    /// Returns the digest of a copy into which the path of this project was written, and records its
    /// [origin](crate::Runs::origin). A large one is hashed only once, since branches and reverts bring it back.
    pub fn name_with_root(&self, store: &Store, origin: Digest, root: &str) -> Digest {
        let table = &store.inner().recorded.origins;
        let subject = (origin.length >= NAMED_BYTES_MIN).then(|| {
            Digest::of(format!("{} {origin} {root}", env!("CARGO_PKG_VERSION")).as_bytes())
        });
        let known = subject.and_then(|it| digest_from(&with_key(&it, 1, |key| table.get(key))?));
        let content = known.unwrap_or_else(|| Digest::of(self));
        if let (Some(subject), None) = (subject, known) {
            with_key(&subject, 1, |key| table.set(key, &digest_bytes(content)));
        }
        store.runs().set_origin(content, origin);
        content
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreOptions;

    #[test]
    fn the_name_of_an_object_with_a_root_is_the_digest_of_its_bytes() {
        let home = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(home.path())).unwrap();
        let mut random = mesh_protocol::random::Random::new(1);
        for _ in 0..100 {
            let object = vec![random.below(3) as u8; (NAMED_BYTES_MIN - random.below(2)) as usize];
            let (origin, root) =
                (store.put_bytes(&object).unwrap(), format!("/{}", random.below(3)));
            let bytes = [root.as_bytes(), &object[root.len()..]].concat();
            let content = ObjectCopy::from(bytes.clone()).name_with_root(&store, origin, &root);
            assert_eq!((content, store.runs().origin(content)), (Digest::of(&bytes), Some(origin)));
        }
    }

    #[test]
    fn a_command_has_its_latest_results_as_long_as_the_store_has_their_objects() {
        let home = tempfile::tempdir().unwrap();
        let [store, other] = [(); 2].map(|()| Store::open(StoreOptions::new(home.path())).unwrap());
        let (key, result) = (Digest::of(b"command"), |number: u8| Digest::of(&[number]));
        for number in (0..10).chain([5]) {
            store.runs().add_result(key, result(number)).unwrap();
        }
        assert_eq!(other.runs().results(key), [5, 9, 8, 7, 6, 4, 3, 2].map(result));
        assert_eq!(other.runs().results(Digest::of(b"another")), []);

        store.runs().set_maker("/a".as_ref(), result(9));
        store.runs().set_maker("/b".as_ref(), result(3));
        store.inner().recorded.retain(|object| object != result(9));
        assert_eq!(other.runs().results(key), [5, 8, 7, 6, 4, 3, 2].map(result));
        assert_eq!(["/a", "/b"].map(|it| other.runs().maker(it.as_ref())), [None, Some(result(3))]);

        store.runs().add_result(key, result(2)).unwrap();
        assert_eq!(other.runs().results(key), [2, 5, 8, 7, 6, 4, 3].map(result));
        assert_eq!(store.space().clear_memo(false).unwrap(), 7);
        assert_eq!((other.runs().results(key), other.runs().maker("/b".as_ref())), (vec![], None));
    }
}
