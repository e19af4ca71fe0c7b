//! `mesh get`

use std::fs::File;
use std::io::Write;
use std::path::Path;

use mesh_protocol::codec::Message;
use mesh_protocol::name::ValueName;
use mesh_protocol::tree::Tree;
use mesh_store::{ExportOptions, Store};

use super::cat;
use super::new_directory;
use super::resolve::{self, Found};
use crate::args::GetArgs;
use crate::error::CliError;
use crate::output::is_stream;
use crate::{exit, output};

pub(crate) fn run(store: &Store, args: &GetArgs) -> Result<(), CliError> {
    let found = resolve::find_anywhere(store, &args.name)?;
    let name = found.name();
    let is_tree = match found {
        Found::Tree(_) => true,
        Found::File { .. } => false,
        Found::Value(name) => {
            let mut first = [0; 8];
            let mut file = store.open_blob(name.digest())?;
            let read = std::io::Read::read(&mut file, &mut first);
            read.map_err(CliError::io(&args.path))? == 8 && first == Tree::FORMAT.magic
        }
    };
    let owners = store.privacy().of_object(name.digest());
    match is_stream(&args.path) {
        true => store.privacy().note_use(&owners),
        false => store.privacy().inquiry().mark(&args.path, &owners),
    }
    if is_tree {
        if is_stream(&args.path) {
            let text = format!("{name} is a directory, which cannot be written to standard output");
            return Err(CliError::new(exit::USAGE, text).hint("name a new directory instead of -"));
        }
        // Fails if the directory exists, so that two trees never mix.
        return new_directory::create(&args.path, |made| {
            Ok(store.trees().export_tree(name, made)?)
        });
    }
    if is_stream(&args.path) {
        return cat::print(store, name.digest());
    }
    let executable = matches!(found, Found::File { executable: true, .. });
    get_file(store, name, executable, &args.path)
}

/// Writes a file to `path`. If that is a symbolic link, replaces its target.
fn get_file(store: &Store, name: ValueName, executable: bool, path: &Path) -> Result<(), CliError> {
    let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    match std::fs::metadata(&target) {
        Ok(there) if there.is_dir() => {
            let text = format!("{} is a directory", path.display());
            return Err(CliError::new(exit::USAGE, text).hint("name a file in that directory"));
        }
        // A pipe or a device must be written to, not replaced.
        Ok(there) if !there.is_file() => {
            let mut to = output::file::open(path, File::options().write(true))
                .map_err(CliError::io(path))?;
            return cat::copy(store, name.digest(), &mut |bytes| {
                to.write_all(bytes).map_err(CliError::io(path))
            });
        }
        _ => {}
    }
    let mode = if executable { 0o755 } else { 0o644 };
    Ok(store.export(name.digest(), &target, &ExportOptions { mode, mtime: None })?)
}
