//! The file of `mesh toolchain export`: a tar archive, compressed with Zstandard.
//!
//! Each toolchain is a directory that has its name. Files that several toolchains have are hard links. An archive is
//! read into the store without being unpacked, so that none of its paths reaches the file system.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::tree::{self, Tree, TreeEntry};
use mesh_store::Store;
use tar::EntryType;

use super::{DEPTH_MAX, Leaf};
use crate::error::CliError;
use crate::store::put_stream;

/// Compression level.
const LEVEL: i32 = 10;

/// Reason why an archive was not read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The archive has this defect.
    Invalid(String),
    /// The store has failed.
    Store(CliError),
}

fn invalid(problem: impl Display) -> ReadError {
    ReadError::Invalid(problem.to_string())
}

/// Writes an archive of toolchains, which are given by their names and their leaves.
pub(super) fn write(
    store: &Store,
    toolchains: &[(ValueName, Vec<Leaf>)],
    destination: &mut dyn Write,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(zstd::Encoder::new(destination, LEVEL)?);
    let mut written = HashMap::new();
    for (toolchain, leaves) in toolchains {
        for (path, entry) in leaves {
            let path = format!("{toolchain}{path}");
            let mut header = tar::Header::new_gnu();
            header.set_mtime(0);
            header.set_size(0);
            header.set_mode(0o755);
            match entry {
                TreeEntry::File { name, executable } => {
                    header.set_mode(if *executable { 0o755 } else { 0o644 });
                    let first = written.entry((name, executable)).or_insert_with(|| path.clone());
                    if *first == path {
                        header.set_size(name.digest().length);
                        let content =
                            store.open_checked(name.digest()).map_err(io::Error::other)?;
                        archive.append_data(&mut header, path, content)?;
                    } else {
                        header.set_entry_type(EntryType::Link);
                        archive.append_link(&mut header, path, first)?;
                    }
                }
                TreeEntry::Symlink(target) => {
                    header.set_entry_type(EntryType::Symlink);
                    // Another spelling of the target would change the name of the toolchain.
                    match header.set_link_name_literal(target) {
                        Ok(()) => archive.append_data(&mut header, path, io::empty())?,
                        Err(_) => archive.append_link(&mut header, path, target)?,
                    }
                }
                TreeEntry::Directory(_) => {
                    header.set_entry_type(EntryType::Directory);
                    archive.append_data(&mut header, path, io::empty())?;
                }
            }
        }
    }
    archive.into_inner()?.finish().map(drop)
}

/// Stores the toolchains of an archive, and returns their names. Each is verified by its name.
pub(super) fn read(store: &Store, source: File) -> Result<Vec<ValueName>, ReadError> {
    let entries = read_entries(store, source)?;
    let leaves = entries.iter().map(|(path, entry)| {
        let leaf = match entry {
            &Some(TreeEntry::File { name, executable }) => tree::Leaf::File { name, executable },
            Some(TreeEntry::Symlink(target)) => tree::Leaf::Link(target),
            Some(TreeEntry::Directory(_)) | None => tree::Leaf::Directory,
        };
        (path.below_root(), leaf)
    });
    let root = tree::build(leaves, &mut |entries| {
        store
            .trees()
            .put_tree_value(&Tree::new(entries).map_err(invalid)?)
            .map_err(|it| ReadError::Store(it.into()))
    })?;
    let root = store.trees().read_tree(root).map_err(|it| ReadError::Store(it.into()))?;
    let names = root.entries().map(|(label, entry)| match entry {
        TreeEntry::Directory(name) if name.to_string() == label => Ok(*name),
        _ => Err(invalid(format_args!("{label} is not a toolchain of that name"))),
    });
    let names = names.collect::<Result<Vec<_>, _>>()?;
    if names.is_empty() { Err(invalid("it is empty")) } else { Ok(names) }
}

/// Stores the files of an archive, and returns its entries. `None` stands for a directory.
fn read_entries(
    store: &Store,
    source: File,
) -> Result<BTreeMap<AbsPath, Option<TreeEntry>>, ReadError> {
    let mut archive = tar::Archive::new(zstd::Decoder::new(source).map_err(invalid)?);
    let mut entries = BTreeMap::new();
    for entry in archive.entries().map_err(invalid)? {
        if entries.len() >= limits::THUNK_ENTRIES {
            return Err(invalid(format_args!(
                "it has more than {} entries",
                limits::THUNK_ENTRIES
            )));
        }
        let mut entry = entry.map_err(invalid)?;
        let path = path_of(&entry.path_bytes())?;
        let target = entry.link_name_bytes().unwrap_or_default().into_owned();
        let content = match entry.header().entry_type() {
            EntryType::Directory => None,
            EntryType::Regular => {
                let executable = entry.header().mode().map_err(invalid)? & 0o111 != 0;
                let name = put_stream(store, &mut entry).map_err(ReadError::Store)?;
                Some(TreeEntry::File { name: name.map_err(invalid)?, executable })
            }
            EntryType::Symlink => {
                Some(TreeEntry::Symlink(String::from_utf8(target).map_err(invalid)?))
            }
            EntryType::Link => {
                let missing = || invalid(format_args!("{path} is a link to no earlier file"));
                Some(entries.get(&path_of(&target)?).cloned().flatten().ok_or_else(missing)?)
            }
            _ => return Err(invalid(format_args!("{path} is a special file"))),
        };
        entries.insert(path, content);
    }
    Ok(entries)
}

fn path_of(name: &[u8]) -> Result<AbsPath, ReadError> {
    let name = str::from_utf8(name).map_err(invalid)?;
    let path: AbsPath = format!("/{}", name.trim_end_matches('/')).parse().map_err(invalid)?;
    if path.components().count() > DEPTH_MAX + 2 {
        return Err(invalid(format_args!("its directories are more than {DEPTH_MAX} levels deep")));
    }
    Ok(path)
}
