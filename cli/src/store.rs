//! Opens the user's store with its settings, and stores streams in it.

use std::io::{self, Read};

use mesh_protocol::name::ValueName;
use mesh_store::{Store, StoreOptions, files};

use crate::config::{self, Config};
use crate::error::CliError;
use crate::{home, stderr};

/// Opens the user's store, calls `work` and closes the store, also after an error. Closing flushes new
/// objects to the disk and brings the store within its quota.
pub(crate) fn with_store<T>(
    work: impl FnOnce(&Store) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let store = open_store()?;
    let done = work(&store);
    let closed = store.close();
    let done = done?;
    closed?;
    Ok(done)
}

/// Opens the user's store and prints its notice, if there is one. The caller has to close the store.
pub(crate) fn open_store() -> Result<Store, CliError> {
    let quota_bytes = config::store(&Config::of_home()?, None).quota_bytes.value;
    let home = home::directory()?;
    // Private, because it also contains files beside the store.
    files::create_private_directory(&home).map_err(CliError::io(&home))?;
    let options = StoreOptions::new(home.join("store")).quota_bytes(quota_bytes);
    let store = Store::open(options)?;
    store.trust().accept_unconfirmed_if(|| config::audience().accepts_unconfirmed());
    if let Some(notice) = store.notice() {
        stderr::note!("{notice}");
    }
    Ok(store)
}

/// Stores a stream of any length. The inner error is a defect of its content, such as a damaged archive.
pub(crate) fn put_stream(
    store: &Store,
    content: &mut dyn Read,
) -> Result<io::Result<ValueName>, CliError> {
    let mut file = tempfile::tempfile_in(store.root()).map_err(CliError::io(store.root()))?;
    match io::copy(content, &mut file) {
        Ok(_) => Ok(Ok(ValueName(store.put_file(&file)?))),
        Err(error) if error.raw_os_error().is_some() => Err(CliError::io(store.root())(error)),
        Err(defect) => Ok(Err(defect)),
    }
}
