//! Finds results in the memo by their [second keys](SecondKey), files new ones under these, and keeps what samples have
//! shown about toolchains.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_node_net::in_place::in_place;
use mesh_protocol::codec::Message as _;
use mesh_protocol::graph::Outputs;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::relocation::{Agreement, ORIGIN, Origin, SecondKey, Verdict};
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk};
use mesh_store::{ObjectCopy, Store, files};

use crate::stored::origin_in;

/// Directory in the store with an empty file for each pair of toolchains and each outcome of its samples.
const AGREEMENTS: &str = "toolchains";

/// Maximum size of an output that is taken from another build directory, in bytes.
const CONVERTED_BYTES_MAX: u64 = 256 << 20;

/// A thunk with a second key that has no result yet.
struct Open {
    key: ThunkName,
    origin: Origin,
    /// True if the memo has a result under the key, so that other members need not be asked.
    is_found: bool,
    /// The pair of toolchains that its run checks, and the result of the other one.
    sample: Option<(Digest, Reduction)>,
    has_confirmed: bool,
}

pub(super) struct SecondKeys {
    store: Store,
    /// By the names of the thunks as they were added.
    given: BTreeMap<ThunkName, SecondKey>,
    /// By the names of the variants that would run.
    open: BTreeMap<ThunkName, Open>,
    /// These names by their keys.
    steps: BTreeMap<ThunkName, ThunkName>,
}

/// Returns true if the memo has a result that the thunk which would run can use by its second key.
pub fn has_result_by_key(store: &Store, key: SecondKey, name: ThunkName, thunk: &Thunk) -> bool {
    let mut keys = SecondKeys::new(store.clone());
    keys.add(name, key);
    store.is_forgotten(name).is_ok_and(|it| !it)
        && keys.open(name, name, thunk).and_then(|()| keys.find(name)).is_some()
}

impl SecondKeys {
    pub(super) fn new(store: Store) -> Self {
        let (given, open, steps) = Default::default();
        Self { store, given, open, steps }
    }

    pub(super) fn add(&mut self, name: ThunkName, key: SecondKey) {
        self.given.insert(name, key);
    }

    /// Gives the key of an added thunk to the variant that would run. Returns `None` if it has none.
    pub(super) fn open(&mut self, added: ThunkName, name: ThunkName, thunk: &Thunk) -> Option<()> {
        let (key, origin) = self.given.get(&added)?.of(name, thunk)?;
        self.given.remove(&added);
        self.steps.insert(key, name);
        self.open.insert(
            name,
            Open { key, origin, is_found: false, sample: None, has_confirmed: false },
        );
        Some(())
    }

    /// Forgets a thunk that has ended. Returns true if it has run as a sample, with the expected result.
    pub(super) fn close(&mut self, added: ThunkName, name: ThunkName) -> bool {
        self.given.remove(&added);
        let Some(open) = self.open.remove(&name) else { return false };
        self.steps.remove(&open.key);
        open.has_confirmed
    }

    pub(super) fn key_of(&self, name: ThunkName) -> Option<ThunkName> {
        Some(self.open.get(&name)?.key)
    }

    /// Returns the key for which other members should be asked.
    pub(super) fn wanted(&self, name: ThunkName) -> Option<ThunkName> {
        self.open.get(&name).filter(|it| !it.is_found).map(|it| it.key)
    }

    pub(super) fn step_of(&self, key: ThunkName) -> Option<ThunkName> {
        self.steps.get(&key).copied()
    }

    /// Records the result under the key of a thunk as its own and returns the outputs, unless the thunk has to run.
    pub(super) fn find(&mut self, name: ThunkName) -> Option<Outputs> {
        let (store, open) = (&self.store, self.open.get_mut(&name)?);
        in_place(|| {
            let found = origin_in(store, &*store.find_reduction(open.key).ok()??)?;
            let result = store.find_reduction(found.thunk()).ok()??;
            open.is_found = true;
            let pair = open.origin.pair_with(&found);
            let agreement = pair.map_or(Agreement::Unknown, |pair| agreement(store, pair));
            let own = || converted(store, &open.origin, &found, &result);
            match open.origin.verdict(&found, &result, agreement) {
                Verdict::Reuse => own().filter(|it| store.record(it).is_ok()),
                Verdict::Sample => {
                    open.sample = pair.zip(own());
                    None
                }
                _ => None,
            }
        })
        .map(|own| Arc::new(own.outputs))
    }

    /// Returns the outputs of the samples that need not run any more. A build may have made all its steps samples before
    /// the first has ended.
    pub(super) fn find_again(&mut self) -> Vec<(ThunkName, Outputs)> {
        let samples = self.open.iter().filter(|(_, it)| it.sample.is_some() && !it.has_confirmed);
        let names = Vec::from_iter(samples.map(|(name, _)| *name));
        names.into_iter().filter_map(|name| Some((name, self.find(name)?))).collect()
    }

    /// Files the result of a run under its key. Returns true if the run was a sample, with the expected result.
    pub(super) fn on_result(&mut self, name: ThunkName) -> bool {
        let (store, Some(open)) = (&self.store, self.open.get_mut(&name)) else { return false };
        in_place(|| {
            let Ok(Some(own)) = store.find_recorded(name) else { return false };
            if let Err(error) = file(store, open, &own) {
                tracing::warn!(%name, %error, "cannot record the second key of a step");
            }
            let Some((pair, other)) = &open.sample else { return false };
            let is_equal = own.outputs == other.outputs
                && [own.stdout, own.stderr] == [other.stdout, other.stderr];
            // A volunteer's word confirms nothing, and refutes nothing.
            if [&own, other].iter().all(|it| it.unconfirmed_by().is_none())
                && let Err(error) = note(store, *pair, is_equal)
            {
                tracing::warn!(%error, "cannot record the comparison of two toolchains");
            }
            open.has_confirmed = is_equal;
            is_equal
        })
    }
}

/// Returns the result of another thunk as that of one with the same key.
fn converted(store: &Store, own: &Origin, found: &Origin, result: &Reduction) -> Option<Reduction> {
    for messages in [result.stdout, result.stderr].iter().filter(|_| own.has_other_build(found)) {
        let messages = store.read(messages.digest(), CONVERTED_BYTES_MAX).ok()?;
        (!found.is_named_in(&messages)).then_some(())?;
    }
    let mut converted = Reduction { thunk: own.thunk(), ..result.clone() };
    for (tag, output) in converted.outputs.iter_mut().filter(|_| own.has_other_build(found)) {
        let OutputObject::File { name, .. } = output else { return None };
        let bytes = ObjectCopy::of(store, name.digest(), CONVERTED_BYTES_MAX).ok()?;
        if let Cow::Owned(changed) = own.convert(found, tag, &bytes)? {
            *name = ValueName(store.put_bytes(&changed).ok()?);
        }
    }
    Some(converted)
}

/// Records the origin of a result under its key.
fn file(store: &Store, open: &Open, result: &Reduction) -> Result<(), Box<dyn std::error::Error>> {
    let origin = ValueName(store.put_bytes(&open.origin.encode()?)?);
    file_beside(store, result, open.key, (ORIGIN, origin))
}

/// Records an object under a key. That has the run and the executor of the result, and so is as private.
pub(super) fn file_beside(
    store: &Store,
    result: &Reduction,
    key: ThunkName,
    (tag, name): (&str, ValueName),
) -> Result<(), Box<dyn std::error::Error>> {
    let outputs = [(tag.parse()?, OutputObject::File { name, executable: false })].into();
    let nothing = ValueName(store.put_bytes(&[])?);
    let filed =
        Reduction { thunk: key, outputs, stdout: nothing, stderr: nothing, ..result.clone() };
    Ok(store.record(&filed)?)
}

fn path_of(store: &Store, pair: Digest, is_equal: bool) -> PathBuf {
    let outcome = if is_equal { "equal" } else { "different" };
    store.root().join(AGREEMENTS).join(format!("{}.{outcome}", pair.hex()))
}

fn agreement(store: &Store, pair: Digest) -> Agreement {
    match [false, true].map(|is_equal| path_of(store, pair, is_equal).exists()) {
        [true, _] => Agreement::Refuted,
        [false, true] => Agreement::Confirmed,
        [false, false] => Agreement::Unknown,
    }
}

fn note(store: &Store, pair: Digest, is_equal: bool) -> std::io::Result<()> {
    files::create_private_directory(&store.root().join(AGREEMENTS))?;
    files::open_lock(&path_of(store, pair, is_equal)).map(drop)
}

#[cfg(test)]
mod tests {
    use mesh_protocol::path::AbsPath;
    use mesh_protocol::thunk::{Function, Input, Limits, Output, Platform, ThunkSpec, Usage};
    use mesh_store::StoreOptions;

    use super::*;

    /// Opens the compile of a source with one of the toolchains that have the same general name.
    fn open(keys: &mut SecondKeys, source: u8, toolchain: u8) -> ThunkName {
        let (toolchain, path) =
            (ValueName::of(&[toolchain]), |it: &str| it.parse::<AbsPath>().unwrap());
        let (symlinks, directories, stdin, environment) = Default::default();
        let (executable, arguments) = (path("/cc"), vec![source.to_string()]);
        let thunk = Thunk::try_from(ThunkSpec {
            function: Function {
                executable,
                arguments,
                environment,
                working_directory: path("/p"),
            },
            inputs: [(AbsPath::root(), Input::tree(toolchain))].into(),
            outputs: [("out".parse().unwrap(), Output::required(path("/p/a.o")))].into(),
            limits: Limits::for_platform(Platform::X86_64Linux),
            symlinks,
            directories,
            stdin,
        });
        let (thunk, mut key) = (thunk.unwrap(), SecondKey::default());
        let name = thunk.encode().unwrap().0;
        key.generalise(toolchain, Digest::of(b"general"));
        keys.add(name, key);
        keys.open(name, name, &thunk).unwrap();
        name
    }

    fn run(keys: &mut SecondKeys, thunk: ThunkName, object: &[u8]) -> bool {
        let [name, nothing] = [object, b""].map(|it| ValueName(keys.store.put_bytes(it).unwrap()));
        let outputs =
            [("out".parse().unwrap(), OutputObject::File { name, executable: false })].into();
        let (usage, executor, finished_at_s) = (Usage::default(), Reduction::LOCAL.to_owned(), 0);
        let result = Reduction {
            thunk,
            outputs,
            stdout: nothing,
            stderr: nothing,
            usage,
            executor,
            finished_at_s,
        };
        keys.store.record(&result).unwrap();
        keys.on_result(thunk);
        keys.close(thunk, thunk)
    }

    /// Returns the keys of a new store with twenty results of the first toolchain.
    fn with_results(directory: &std::path::Path) -> SecondKeys {
        let mut keys =
            SecondKeys::new(Store::open(StoreOptions::new(directory.join("store"))).unwrap());
        for source in 0..20 {
            let name = open(&mut keys, source, 1);
            assert!(keys.find(name).is_none() && !run(&mut keys, name, b"object"));
        }
        keys
    }

    #[test]
    fn the_first_equal_sample_spares_those_that_wait() {
        let directory = tempfile::tempdir().unwrap();
        let keys = &mut with_results(directory.path());
        let names = Vec::from_iter((0..20).map(|source| open(keys, source, 2)));
        assert!(names.iter().all(|it| keys.find(*it).is_none()) && keys.find_again().is_empty());
        assert!(run(keys, names[0], b"object"));
        assert!(keys.find_again().len() >= 17);
    }

    #[test]
    fn one_different_sample_ends_the_sharing_of_two_toolchains() {
        let directory = tempfile::tempdir().unwrap();
        let keys = &mut with_results(directory.path());
        let hits = |keys: &mut SecondKeys, sources: std::ops::Range<u8>| {
            sources
                .filter(|it| {
                    let name = open(keys, *it, 2);
                    keys.find(name).is_some()
                })
                .count()
        };
        let [equal, different] = [0, 1].map(|source| open(keys, source, 2));
        assert!(keys.find(equal).is_none() && keys.find(different).is_none());
        assert!(run(keys, equal, b"object"));
        assert!(hits(keys, 2..10) >= 6);
        assert!(!run(keys, different, b"other"));
        assert_eq!(hits(keys, 10..20), 0);
    }
}
