//! The metadata of a crate that is still being compiled.
//!
//! rustc announces them before it generates code, and Cargo then starts the crates that use them. The engine stores the
//! file at that moment, and leaves a *note* in the store for the rest of the run: a symbolic link with the name of the
//! thunk, whose text is the name of the file. A build thus finds it in whichever process the thunk runs. For a thunk
//! on another member, the requester's node leaves the note.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::relocation::{RUST_ARCHIVE, RUST_METADATA};
use mesh_protocol::thunk::Thunk;
use mesh_store::Store;

/// End of the line with which rustc announces the metadata.
pub const NOTICE_END: &str = "\"emit\":\"metadata\"}\n";

/// Time between two looks for the metadata.
const LOOK_INTERVAL: Duration = Duration::from_millis(25);

/// Returns the position of the metadata among the outputs of a thunk, if it also generates code.
pub fn position(thunk: &Thunk) -> Option<usize> {
    let position = |wanted| thunk.spec().outputs.keys().position(|tag| tag.as_str() == wanted);
    position(RUST_ARCHIVE).and(position(RUST_METADATA))
}

/// Waits until a running thunk has written its metadata, which it may never do.
pub async fn metadata_of(store: &Store, thunk: ThunkName) -> ValueName {
    let path = path_of(store, thunk);
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        if let Some(name) = path.read_link().ok().and_then(|it| it.to_str()?.parse().ok()) {
            return name;
        }
    }
}

/// The store removes from this directory what a killed engine has left.
fn path_of(store: &Store, thunk: ThunkName) -> PathBuf {
    store.root().join(format!("tmp/{}.{RUST_METADATA}", thunk.digest().hex()))
}

/// Dropping it removes the note.
pub struct Note(PathBuf);

impl Note {
    /// Returns `None` after an error, which only lets the users of the crate wait for its end.
    pub fn leave(store: &Store, thunk: ThunkName, metadata: ValueName) -> Option<Self> {
        let path = path_of(store, thunk);
        let _ = std::fs::remove_file(&path);
        symlink(metadata.to_string(), &path).ok().map(|()| Self(path))
    }
}

impl Drop for Note {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}
