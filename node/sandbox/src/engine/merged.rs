//! The file system of a job as an ordinary directory in the store, for the engines that cannot mount.
//!
//! Layers and mounts are merged in memory first. Each path is then created once, below directories that were created
//! for the job, so that no link of a thunk is ever followed.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mesh_protocol::limits;
use rustix::io::Errno;

use super::ipc::{EntrySpec, LayerSpec, MountSpec, SandboxSpec, Step, StepError};
use super::mounts::{DEVICE_NODES, LINKS};

/// Directory of all roots, in the store: hard links do not cross file systems.
pub(super) const PARENT: &str = "jobs";

/// Maximum size of a tree's file that the job gets a copy of in a writable directory. Larger ones can be replaced,
/// but their mode and times cannot be changed.
pub(super) const COPY_BYTES_MAX: u64 = 1 << 20;

const DIRECTORY: Item = Item::New(EntrySpec::Directory { mode: 0o755 });

pub(super) enum Item {
    New(EntrySpec),
    /// A hard link to this file of the store.
    Linked(PathBuf),
}

/// The merged file system, by relative paths. A directory is directly followed by its content.
#[derive(Default)]
pub(super) struct Merged {
    pub(super) items: BTreeMap<PathBuf, Item>,
    /// Mount points, and whether the job may write below them.
    mounts: BTreeMap<PathBuf, bool>,
}

pub(super) fn create_parent() -> Result<(), StepError> {
    mesh_store::files::create_private_directory(PARENT.as_ref()).step_at("create directory", PARENT)
}

/// Inputs that are read-only in a sandbox, but that the job can change here because of their permissions.
pub(super) struct Unprotected(Vec<(PathBuf, Option<State>)>);

impl Unprotected {
    /// Notes the state of some paths, each given as it is reached now and as it will be later.
    pub(super) fn of(paths: impl Iterator<Item = (PathBuf, PathBuf)>) -> Self {
        Self(paths.map(|(now, later)| (later, state_of(&now))).collect())
    }

    /// Returns one that the job has changed.
    pub(super) fn changed(&self) -> Option<&Path> {
        self.0.iter().find(|(path, before)| state_of(path) != *before).map(|(path, _)| &**path)
    }
}

/// Mode, modification time and time of the last change, which also shows new attributes.
type State = (u32, i64, (i64, i64));

fn state_of(path: &Path) -> Option<State> {
    let found = path.symlink_metadata().ok()?;
    Some((found.mode(), found.mtime(), (found.ctime(), found.ctime_nsec())))
}

impl Item {
    pub(super) fn is_directory(&self) -> bool {
        matches!(self, Self::New(EntrySpec::Directory { .. }))
    }
}

impl Merged {
    pub(super) fn of(spec: &SandboxSpec) -> io::Result<Self> {
        let mut merged = Self::default();
        let layer = |index: u32| spec.layers.get(index as usize).ok_or(Errno::INVAL);
        merged.add_layer(layer(0)?)?;
        // A link to itself makes each look-up fail in a way that the broker recognises.
        let link = |target: &str| Item::New(EntrySpec::Symlink(target.to_owned()));
        for (at, what) in &spec.mounts {
            let at = Path::new(at);
            match what {
                MountSpec::Overlay(0) => {}
                MountSpec::Overlay(index) => merged.add_layer(layer(*index)?)?,
                MountSpec::Writable => drop(merged.mounts.insert(at.to_owned(), true)),
                MountSpec::Bind(source) => {
                    merged.mount(at, false)?;
                    merged.add_stored(
                        at.to_owned(),
                        source.into(),
                        fs::metadata(source)?.file_type(),
                    )?;
                }
                MountSpec::Devices(_) => {
                    merged.mount(at, false)?;
                    for (name, target) in
                        DEVICE_NODES.map(|name| (name, name)).into_iter().chain(LINKS)
                    {
                        merged.insert(at.join(name), link(target))?;
                    }
                    merged.mounts.insert(at.join("shm"), true);
                    merged
                        .insert(at.join("shm"), Item::New(EntrySpec::Directory { mode: 0o1777 }))?;
                }
                MountSpec::Processes => {
                    // The broker writes listings there.
                    merged.mount(at, true)?;
                    for name in ["self", "thread-self"] {
                        merged.insert(at.join(name), link(name))?;
                    }
                }
                MountSpec::Host(_) | MountSpec::ProcessesAndDrivers => {
                    return Err(Errno::NODEV.into());
                }
            }
        }
        Ok(merged)
    }

    /// Puts an empty directory in the place of whatever is at a path.
    fn mount(&mut self, at: &Path, is_writable: bool) -> io::Result<()> {
        self.remove(at);
        self.mounts.insert(at.to_owned(), is_writable);
        self.insert(at.to_owned(), DIRECTORY)
    }

    fn add_layer(&mut self, layer: &LayerSpec) -> io::Result<()> {
        let at = Path::new(&layer.at);
        self.mount(at, layer.writable)?;
        for lower in layer.lower.iter().rev() {
            self.add_stored(at.to_owned(), lower.into(), fs::symlink_metadata(lower)?.file_type())?;
        }
        layer
            .entries
            .iter()
            .try_for_each(|(path, entry)| self.insert(at.join(path), Item::New(entry.clone())))
    }

    fn add_stored(&mut self, at: PathBuf, source: PathBuf, kind: fs::FileType) -> io::Result<()> {
        if kind.is_symlink() {
            let target = fs::read_link(source)?.display().to_string();
            return self.insert(at, Item::New(EntrySpec::Symlink(target)));
        }
        if !kind.is_dir() {
            return self.insert(at, Item::Linked(source));
        }
        let mode = fs::metadata(&source)?.permissions().mode() & 0o1777;
        self.insert(at.clone(), Item::New(EntrySpec::Directory { mode }))?;
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            self.add_stored(at.join(entry.file_name()), entry.path(), entry.file_type()?)?;
        }
        Ok(())
    }

    /// Adds an item as an overlay does: directories merge, and anything else hides what was there.
    fn insert(&mut self, at: PathBuf, item: Item) -> io::Result<()> {
        if self.items.len() as u64 >= limits::SANDBOX_FILES {
            return Err(Errno::NOSPC.into());
        }
        for parent in at.ancestors().skip(1) {
            if self.items.get(parent).is_some_and(Item::is_directory) {
                break;
            }
            self.items.insert(parent.to_owned(), DIRECTORY);
        }
        if !item.is_directory() {
            self.remove(&at);
        }
        self.items.insert(at, item);
        Ok(())
    }

    fn remove(&mut self, at: &Path) {
        let paths = self.items.range(at.to_owned()..).map(|(path, _)| path);
        for path in Vec::from_iter(paths.take_while(|path| path.starts_with(at)).cloned()) {
            self.items.remove(&path);
        }
    }

    pub(super) fn is_writable(&self, path: &Path) -> bool {
        path.ancestors().find_map(|at| self.mounts.get(at)) == Some(&true)
    }
}

/// Removes the root of a job that has no processes. Inner directories move to the top first, because a job can nest
/// them more deeply than paths, the stack or the open files allow.
pub(super) fn wipe(root: &Path) -> io::Result<()> {
    let root = root.to_owned();
    let top = root.with_extension("wiped");
    fs::create_dir_all(&top)?;
    let mut left =
        fs::read_dir(&top)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    left.extend(root.exists().then_some(root));
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                fs::remove_file(entry.path())?;
                continue;
            }
            // Only root can remove a directory that the job has closed.
            fs::set_permissions(entry.path(), fs::Permissions::from_mode(0o700))?;
            let moved = top.join(std::os::unix::fs::DirEntryExt::ino(&entry).to_string());
            fs::rename(entry.path(), &moved)?;
            left.push(moved);
        }
        fs::remove_dir(directory)?;
    }
    fs::remove_dir(top)
}
