//! Stores the outputs of a job.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ValueName};
use mesh_protocol::thunk::{Output, OutputObject, Thunk};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::{Store, StoreError};

use super::{BoxError, EngineError};

/// Name of the thunk that a dynamic directory returns.
const RETURNED: &str = "thunk";

/// Check that runs repeatedly during a collection. An error ends the collection.
pub(crate) type CancelCheck<'a> = &'a dyn Fn() -> io::Result<()>;

/// Stores one output, which is open for reading. Returns `None` if it is of a kind that the store cannot
/// hold. An error of `check_cancelled` ends the collection.
pub(crate) fn collect(
    store: &Store,
    output: &Output,
    opened: OwnedFd,
    check_cancelled: CancelCheck<'_>,
) -> Result<Option<OutputObject>, EngineError> {
    let file = File::from(opened);
    let found = file.metadata()?;
    if found.is_dir() {
        let path = format!("/proc/self/fd/{}/.", file.as_raw_fd());
        return match collect_tree(
            store,
            Path::new(&path),
            0,
            ignored_in(output.path.as_str()),
            check_cancelled,
        ) {
            Ok(name) => Ok(Some(OutputObject::Tree(name))),
            // The output counts as missing.
            Err(StoreError::Unsupported { path: inner, problem }) => {
                let inner = inner.trim_prefix(&path).display().to_string();
                let inner = inner.trim_start_matches("./");
                let text =
                    format!("{}/{inner} is {problem}, so that {0} was not stored", output.path);
                Err(EngineError::Unsupported(text))
            }
            Err(StoreError::Form { source, .. }) => {
                Err(EngineError::Unsupported(format!("{} was not stored: {source}", output.path)))
            }
            Err(error) => Err(EngineError::Store(error.into())),
        };
    }
    if !found.is_file() {
        return Ok(None);
    }
    let put = store.put_file_while(&file, check_cancelled);
    let name = ValueName(put.map_err(|e| EngineError::Store(e.into()))?);
    Ok(Some(OutputObject::File { name, executable: is_executable(&found) }))
}

/// Returns the names in an output directory that belong to the sandbox.
pub(crate) fn ignored_in(directory: &str) -> &'static [&'static str] {
    if directory == "/" { &["dev", "proc", "tmp"] } else { &[] }
}

fn is_executable(found: &Metadata) -> bool {
    found.permissions().mode() & 0o111 != 0
}

/// Stores a directory. The processes of the job have ended, so it does not change.
fn collect_tree(
    store: &Store,
    directory: &Path,
    depth: usize,
    ignored: &[&str],
    check_cancelled: CancelCheck<'_>,
) -> Result<ValueName, StoreError> {
    let unsupported =
        |path: &Path, problem| StoreError::Unsupported { path: path.to_owned(), problem };
    let io = |path: &Path| {
        let path = path.to_owned();
        move |source| StoreError::Io { action: "collect", path, source }
    };
    if depth > limits::TREE_DEPTH {
        return Err(unsupported(directory, "nested too deeply for a tree"));
    }
    let mut entries = BTreeMap::new();
    for entry in fs::read_dir(directory).map_err(io(directory))? {
        check_cancelled().map_err(io(directory))?;
        let entry = entry.map_err(io(directory))?;
        let path = entry.path();
        let Ok(name) = entry.file_name().into_string() else {
            return Err(unsupported(&path, "not a name in UTF-8"));
        };
        if ignored.contains(&name.as_str()) {
            continue;
        }
        let kind = entry.file_type().map_err(io(&path))?;
        let stored = if kind.is_dir() {
            TreeEntry::Directory(collect_tree(store, &path, depth + 1, &[], check_cancelled)?)
        } else if kind.is_symlink() {
            let target = fs::read_link(&path).map_err(io(&path))?;
            let target = target.into_os_string().into_string();
            TreeEntry::Symlink(target.map_err(|_| unsupported(&path, "a link that is not UTF-8"))?)
        } else if kind.is_file() {
            let file = File::open(&path).map_err(io(&path))?;
            let executable = is_executable(&file.metadata().map_err(io(&path))?);
            TreeEntry::File {
                name: ValueName(store.put_file_while(&file, check_cancelled)?),
                executable,
            }
        } else {
            return Err(unsupported(&path, "neither a file nor a directory"));
        };
        entries.insert(name, stored);
    }
    let tree = Tree::new(entries).map_err(|source| StoreError::Form {
        what: directory.display().to_string(),
        source: source.into(),
    })?;
    store.trees().put_tree_value(&tree)
}

/// Returns the outputs that a stored dynamic one stands for. If it is a thunk, or a directory with one, these are the
/// thunk and a tree with the objects that came with it, so that they reach the requester.
pub(crate) fn expand_dynamic(
    store: &Store,
    tag: &Tag,
    object: OutputObject,
) -> Result<Vec<(Tag, OutputObject)>, BoxError> {
    let (file, mut objects) = match object {
        OutputObject::Tree(tree) => match store.trees().read_tree(tree)?.get(RETURNED) {
            Some(TreeEntry::File { name, .. }) => (Some(*name), vec![TreeEntry::Directory(tree)]),
            _ => (None, Vec::new()),
        },
        _ => (Some(object.object()), Vec::new()),
    };
    let file = file.filter(|name| name.digest().length <= limits::THUNK_BYTES);
    let bytes = file.map(|name| store.read(name.digest(), limits::THUNK_BYTES)).transpose()?;
    let Some(bytes) = bytes.filter(|bytes| !objects.is_empty() || is_meant_as_thunk(bytes)) else {
        return Ok(vec![(tag.clone(), object)]);
    };
    let (thunk, contents) = match Thunk::is_encoded(&bytes) {
        true => (Thunk::decode(&bytes)?, Vec::new()),
        false => Thunk::with_contents(std::str::from_utf8(&bytes)?, &Ok)?,
    };
    let (name, canonical) = thunk.encode()?;
    store.put_bytes(&canonical)?;
    for content in contents {
        objects.push(TreeEntry::File {
            name: ValueName(store.put_bytes(&content)?),
            executable: false,
        });
    }
    let mut outputs = vec![(tag.clone(), OutputObject::Thunk(name))];
    if !objects.is_empty() {
        let tree = Tree::new((0..).map(|number: u32| number.to_string()).zip(objects).collect())?;
        outputs.push((tag.of_objects()?, OutputObject::Tree(store.trees().put_tree_value(&tree)?)));
    }
    Ok(outputs)
}

/// Returns true for the canonical encoding, and for JSON with the keys that every thunk has.
fn is_meant_as_thunk(bytes: &[u8]) -> bool {
    let text = std::str::from_utf8(bytes).unwrap_or_default().trim_start();
    let has_keys = || [r#""function""#, r#""executable""#].iter().all(|key| text.contains(key));
    Thunk::is_encoded(bytes) || text.starts_with('{') && has_keys()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use mesh_store::StoreOptions;

    use super::*;

    /// Returns a check that succeeds `count` times and then fails.
    fn times(count: u32) -> impl Fn() -> io::Result<()> {
        let left = Cell::new(count);
        move || match left.get().checked_sub(1) {
            Some(less) => {
                left.set(less);
                Ok(())
            }
            None => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    #[test]
    fn an_interrupted_collection_leaves_nothing_behind() {
        let place = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions::new(place.path().join("store"))).unwrap();
        let large = place.path().join("large");
        fs::write(&large, vec![7; 4 * limits::STORE_HELD_BYTES as usize]).unwrap();
        let output = Output::required("/large".parse().unwrap());
        let open = |path: &Path| OwnedFd::from(File::open(path).unwrap());
        let tried = collect(&store, &output, open(&large), &times(1));
        assert!(matches!(tried, Err(EngineError::Store(_))), "{tried:?}");
        let directory = place.path().join("directory");
        fs::create_dir(&directory).unwrap();
        fs::rename(&large, directory.join("large")).unwrap();
        assert!(collect(&store, &output, open(&directory), &times(2)).is_err());
        let left =
            |below: &str| fs::read_dir(place.path().join("store").join(below)).unwrap().count();
        assert_eq!((left("tmp"), left("blobs")), (0, 0));
        let whole = collect(&store, &output, open(&directory), &times(u32::MAX)).unwrap();
        assert!(matches!(whole, Some(OutputObject::Tree(_))), "{whole:?}");
    }
}
