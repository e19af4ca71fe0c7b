//! Devices that jobs can have, such as GPUs, as files of the Container Device Interface describe them.
//!
//! Goals: a job gets the nodes, libraries and variables of the devices that its thunk demands, read-only and for
//! itself alone; the name of a thunk changes with the driver. Non-goal: running hooks, which are programs that change a
//! container as root.

mod cdi;
mod links;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Devices, are_valid_devices};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::plan::PlanError;
use crate::plan::devices::DeviceEdits;
use crate::{BoxError, EngineError};

/// Variable with other directories than the standard ones, separated by colons.
pub const PATH_VARIABLE: &str = "MESH_CDI_PATH";

/// Maximum number of files of all devices. Each is open while the launcher starts.
const FILES_MAX: usize = 512;

/// Number of hexadecimal digits in the name of a driver.
const DRIVER_DIGITS: usize = 12;

/// Returns the directories with descriptions of devices. Later ones take precedence.
pub fn directories() -> Vec<PathBuf> {
    let list = std::env::var_os(PATH_VARIABLE).unwrap_or_else(|| "/etc/cdi:/var/run/cdi".into());
    std::env::split_paths(&list).collect()
}

struct Kind {
    common: DeviceEdits,
    devices: Vec<DeviceEdits>,
    driver: OnceLock<String>,
    /// Positions of the devices that no job has, and one permit for each.
    free: Mutex<Vec<usize>>,
    permits: Arc<Semaphore>,
}

/// The devices of this machine. Clones share them.
#[derive(Clone, Default)]
pub struct DevicePool {
    kinds: BTreeMap<String, Arc<Kind>>,
    /// Files of the host that jobs may get.
    pub(crate) host_files: Vec<PathBuf>,
    /// Messages for the owner about everything that is ignored.
    pub notes: BTreeSet<String>,
}

/// Devices that one job has until this is dropped.
#[derive(Default)]
pub(crate) struct DeviceLease {
    pub(crate) edits: DeviceEdits,
    taken: Vec<(Arc<Kind>, Vec<usize>, OwnedSemaphorePermit)>,
}

impl Drop for DeviceLease {
    fn drop(&mut self) {
        for (kind, devices, _) in &self.taken {
            kind.free.lock().extend(devices);
        }
    }
}

impl DevicePool {
    /// Reads the descriptions in these directories. Of several for one kind, the last one counts.
    pub fn read(directories: &[PathBuf]) -> Self {
        let mut pool = Self::default();
        for directory in directories {
            let paths =
                std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
            let is_spec =
                |path: &PathBuf| path.extension().is_some_and(|it| it == "json" || it == "yaml");
            for path in BTreeSet::from_iter(paths.filter(is_spec)) {
                if let Err(error) = cdi::Spec::read(&path).and_then(|spec| pool.add(spec)) {
                    let error = error.to_string();
                    let error = error.lines().next().unwrap_or_default();
                    pool.notes.insert(format!("{} is ignored: {error}", path.display()));
                }
            }
        }
        pool
    }

    fn add(&mut self, mut spec: cdi::Spec) -> Result<(), BoxError> {
        if spec.devices.is_empty()
            || !are_valid_devices(&Devices::from([(format!("{}@0", spec.kind), 1)]))
        {
            return Err("it needs devices, and a kind of the form VENDOR/CLASS".into());
        }
        if self.kinds.len() >= limits::DEVICE_KINDS && !self.kinds.contains_key(&spec.kind) {
            return Err(
                format!("a node offers at most {} kinds of devices", limits::DEVICE_KINDS).into()
            );
        }
        let common = self.edits(&spec.kind, &spec.container_edits)?;
        // A device may have several names, and one name may stand for all: only new nodes make a new device.
        spec.devices.sort_by_key(|device| device.container_edits.device_nodes.len());
        let (mut devices, mut known) = (Vec::new(), BTreeSet::<u32>::new());
        for device in &spec.devices {
            let edits = self.edits(&spec.kind, &device.container_edits)?;
            if edits.nodes.is_empty() || edits.nodes.values().any(|node| !known.contains(node)) {
                known.extend(edits.nodes.values());
                devices.push(edits);
            }
        }
        let (free, permits) =
            (Mutex::new((0..devices.len()).collect()), Semaphore::new(devices.len()).into());
        let kind = Kind { common, devices, driver: OnceLock::new(), free, permits };
        if self.kinds.insert(spec.kind.clone(), Arc::new(kind)).is_some() {
            self.notes
                .insert(format!("{}: only the last one of its descriptions counts", spec.kind));
        }
        Ok(())
    }

    fn edits(&mut self, kind: &str, given: &cdi::Edits) -> Result<DeviceEdits, BoxError> {
        if given.hooks.iter().any(|hook| !hook.updates_libraries() && hook.links().is_none()) {
            self.notes.insert(format!("{kind}: hooks are ignored, except those that create links"));
        }
        if let Some(node) = given.device_nodes.iter().find(|node| node.is_restricted()) {
            return Err(format!("mesh cannot restrict the permissions of {}", node.path).into());
        }
        let variables = given.env.iter().filter_map(|it| it.split_once('='));
        let environment =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut edits = DeviceEdits { environment, ..DeviceEdits::default() };
        let binds = given.device_nodes.iter().chain(&given.mounts);
        let mut left: Vec<_> =
            binds.map(|bind| (bind.source().to_owned(), bind.path.clone())).collect();
        while let Some((source, at)) = left.pop() {
            let failed = |error| format!("{}: {error}", source.display());
            let found = source.metadata().map_err(failed)?.file_type();
            match at.as_str().strip_prefix("/dev/") {
                Some(name) if found.is_char_device() || found.is_block_device() => {
                    edits.nodes.insert(name.to_owned(), self.host_file(&source)?);
                }
                None if found.is_file() => drop(edits.files.insert(at, self.host_file(&source)?)),
                _ if found.is_dir() => {
                    for entry in source.read_dir().map_err(failed)?.flatten() {
                        left.push((entry.path(), at.join(&entry.file_name().to_string_lossy())?));
                    }
                }
                _ => drop(self.notes.insert(format!(
                    "{kind}: {at} is ignored: it is no file, and no device in /dev"
                ))),
            }
        }
        edits.links = self.links(&edits.files, &given.hooks);
        Ok(edits)
    }

    /// Returns the links that hooks would add to these files.
    fn links(
        &self,
        files: &BTreeMap<AbsPath, u32>,
        hooks: &[cdi::Hook],
    ) -> BTreeMap<AbsPath, String> {
        let mut all = BTreeMap::from_iter(hooks.iter().filter_map(cdi::Hook::links).flatten());
        if hooks.iter().any(cdi::Hook::updates_libraries) {
            let of_file =
                |(at, file): (_, &u32)| links::of_library(at, &self.host_files[*file as usize]);
            let found = BTreeMap::from_iter(files.iter().flat_map(of_file));
            // Some programs load `libcuda.so`, a link to the name of a library.
            let aliases = all.iter().filter_map(|(path, target)| {
                let is_library = found.contains_key(&links::listed(target)?);
                is_library.then_some((links::listed(path.file_name()?)?, target.clone()))
            });
            all.extend(Vec::from_iter(aliases));
            all.extend(found);
        }
        all.retain(|path, _| !files.contains_key(path));
        all
    }

    fn host_file(&mut self, path: &Path) -> Result<u32, BoxError> {
        if let Some(known) = self.host_files.iter().position(|known| known == path) {
            return Ok(known as u32);
        }
        if self.host_files.len() >= FILES_MAX {
            return Err(format!("devices have more than {FILES_MAX} files").into());
        }
        self.host_files.push(path.to_owned());
        Ok(self.host_files.len() as u32 - 1)
    }

    /// Returns the numbers of devices with their drivers. The first call hashes the drivers' files.
    pub fn counts(&self, store: &Store) -> Devices {
        let counts = self.kinds.iter().map(|(name, kind)| {
            let driver = kind.driver.get_or_init(|| self.driver(kind, store));
            (format!("{name}@{driver}"), u16::try_from(kind.devices.len()).unwrap_or(u16::MAX))
        });
        counts.collect()
    }

    /// Hashes what all devices of a kind have in common. Nodes and their variables differ between equal machines.
    fn driver(&self, kind: &Kind, store: &Store) -> String {
        let files = kind.devices.iter().chain([&kind.common]).flat_map(|edits| &edits.files);
        let files =
            files.map(|(at, file)| match store.hash_file(&self.host_files[*file as usize]) {
                Ok(named) => format!("{at}\0{}\0", named.name),
                Err(_) => format!("{at}\0unreadable\0"),
            });
        let variables =
            kind.common.environment.iter().map(|(name, value)| format!("{name}={value}\0"));
        let links = kind.common.links.iter().map(|(at, target)| format!("{at}\0-> {target}\0"));
        let text = String::from_iter(BTreeSet::from_iter(files.chain(variables).chain(links)));
        Digest::of(text.as_bytes()).hex()[..DRIVER_DIGITS].to_owned()
    }

    /// Waits until the devices are free. All jobs take kinds in the same order, so that they cannot block each other.
    pub(crate) async fn acquire(
        &self,
        wanted: &Devices,
        store: &Store,
    ) -> Result<DeviceLease, EngineError> {
        let mut lease = DeviceLease::default();
        for (name, count) in wanted {
            let kind = name.split_once('@').and_then(|(kind, _)| self.kinds.get(kind));
            let kind = kind.filter(|_| self.counts(store).get(name) >= Some(count));
            let kind = kind.ok_or_else(|| EngineError::NoDevice(name.clone(), *count))?;
            if kind.driver.get() != Some(&self.driver(kind, store)) {
                // As a failure of the machine, it would come back to the only worker with this device.
                let reason = format!("the driver of {name} has changed; restart the node");
                return Err(PlanError::Build(reason.into()).into());
            }
            let permit = Arc::clone(&kind.permits).acquire_many_owned((*count).into()).await;
            let permit = permit.map_err(|_| EngineError::Died)?;
            let mut free = kind.free.lock();
            let devices: Vec<usize> = free.drain(..usize::from(*count)).collect();
            lease.edits.add(&kind.common);
            devices.iter().for_each(|device| lease.edits.add(&kind.devices[*device]));
            lease.taken.push((Arc::clone(kind), devices, permit));
        }
        Ok(lease)
    }
}
