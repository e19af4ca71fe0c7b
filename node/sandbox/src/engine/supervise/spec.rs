//! Converts a plan to a [`SandboxSpec`]: names become paths in the store, or places in a memory file.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Platform, Thunk};

use super::cache::{CachedStore, SmallFiles};
use crate::engine::SandboxOptions;
use crate::engine::ipc::{self, EntrySpec, LayerSpec, MountSpec, OtherFiles, SandboxSpec};
use crate::plan::devices::DeviceEdits;
use crate::plan::{COPY_FILE_BYTES, Entry, ExecPlan, Layer, MountKind, PlanError};
use crate::{BoxError, EngineError};

/// Smallest memory limit of a job. The kernel refuses limits below what it charges for an empty control group.
const MEMORY_BYTES_MIN: u64 = 8 << 20;

/// Plans a job and looks up its inputs in the store. Returns a memory file with the spec of the sandbox,
/// and one with its small files.
pub(crate) fn prepare(
    thunk: &Thunk,
    store: &CachedStore,
    options: &SandboxOptions,
    devices: &DeviceEdits,
    is_idle: bool,
) -> Result<(OwnedFd, Arc<SmallFiles>), EngineError> {
    let limits = &thunk.spec().limits;
    if Platform::host() != Some(limits.platform) {
        return Err(PlanError::Platform(limits.platform).into());
    }
    let plan = ExecPlan::new(thunk, store, devices, options.huge_pages)?;
    let mut builder = SpecBuilder { store, small_files: store.small_files()?, copied_bytes: 0 };
    let layers = plan.layers.iter().map(|layer| builder.layer(layer)).collect::<Result<_, _>>()?;
    let mount = |mount: &crate::plan::Mount| {
        Ok((mount.at.below_root().to_owned(), builder.mount(&mount.what, devices)?))
    };
    let mounts = plan.mounts.iter().map(mount).collect::<Result<_, EngineError>>()?;
    let stdin = plan.stdin.map(|name| builder.blob(name.digest(), false)).transpose()?;
    let memory_bytes = limits.memory_bytes.map(|bytes| bytes.max(MEMORY_BYTES_MIN));
    let watched_bytes = [memory_bytes, options.memory_bytes].into_iter().flatten().min();
    let files_bytes = options.files_bytes.min(watched_bytes.unwrap_or(u64::MAX));
    if builder.copied_bytes > files_bytes {
        let bytes = builder.copied_bytes;
        return Err(PlanError::Copies { bytes, bytes_max: files_bytes }.into());
    }
    let is_exact = thunk.spec().outputs.values().all(|it| it.required && !it.dynamic);
    let other_files = match (limits.only_outputs, is_exact) {
        (true, _) => OtherFiles::Forbidden,
        (false, true) => OtherFiles::Named,
        (false, false) => OtherFiles::Ignored,
    };
    let spec = SandboxSpec {
        layers,
        mounts,
        executable: plan.executable.into(),
        arguments: plan.arguments,
        environment: plan.environment,
        working_directory: plan.working_directory.into(),
        outputs: plan.outputs.iter().map(AbsPath::to_string).collect(),
        other_files,
        stdin,
        memory_bytes,
        watched_bytes,
        files_bytes: options.files_bytes,
        processes: options.processes_max,
        is_idle,
        root: String::new(),
    };
    let encoded = ipc::encode_spec(&spec).map_err(PlanError::Spec)?;
    Ok((ipc::write_spec(&encoded)?, builder.small_files))
}

fn store_error(error: impl Into<BoxError>) -> EngineError {
    EngineError::Store(error.into())
}

struct SpecBuilder<'a> {
    store: &'a CachedStore,
    small_files: Arc<SmallFiles>,
    /// Total size of the files that are copied into the sandbox.
    copied_bytes: u64,
}

impl SpecBuilder<'_> {
    fn layer(&mut self, layer: &Layer) -> Result<LayerSpec, EngineError> {
        let lower = layer.lower.iter().map(|lower| {
            let directory = self.tree(lower.tree)?;
            Ok(if lower.below.is_empty() {
                directory
            } else {
                format!("{directory}/{}", lower.below)
            })
        });
        let lower = lower.collect::<Result<_, EngineError>>()?;
        let mut entries = Vec::with_capacity(layer.entries.len());
        for (path, entry) in &layer.entries {
            entries.push((path.clone(), self.entry(entry)?));
        }
        let at = layer.at.below_root().to_owned();
        Ok(LayerSpec { at, lower, entries, writable: layer.writable })
    }

    fn entry(&mut self, entry: &Entry) -> Result<EntrySpec, EngineError> {
        Ok(match entry {
            Entry::Directory => EntrySpec::Directory { mode: 0o755 },
            Entry::Temporary => EntrySpec::Directory { mode: 0o1777 },
            Entry::Stub => EntrySpec::Packed { mode: 0o444, offset: 0, length: 0 },
            Entry::Symlink(target) => EntrySpec::Symlink(target.clone()),
            Entry::File { value, executable, writable } => {
                let mode = match (writable, executable) {
                    (false, false) => 0o444,
                    (false, true) => 0o555,
                    (true, false) => 0o644,
                    (true, true) => 0o755,
                };
                self.file(*value, mode)?
            }
        })
    }

    fn file(&mut self, value: Digest, mode: u32) -> Result<EntrySpec, EngineError> {
        self.copied_bytes = self.copied_bytes.saturating_add(value.length);
        if value.length > COPY_FILE_BYTES {
            return Ok(EntrySpec::Stored { mode, path: self.blob(value, false)? });
        }
        let offset = self.store.offset_in(&self.small_files, value)?;
        Ok(EntrySpec::Packed { mode, offset, length: value.length })
    }

    fn mount(&self, what: &MountKind, devices: &DeviceEdits) -> Result<MountSpec, EngineError> {
        Ok(match what {
            MountKind::Overlay(index) => MountSpec::Overlay(*index as u32),
            MountKind::Writable => MountSpec::Writable,
            MountKind::Tree(name) => MountSpec::Bind(self.tree(*name)?),
            MountKind::File { value, executable } => {
                MountSpec::Bind(self.blob(*value, *executable)?)
            }
            MountKind::Devices => MountSpec::Devices(devices.nodes.clone()),
            MountKind::Host(file) => MountSpec::Host(*file),
            MountKind::Processes if devices.nodes.is_empty() => MountSpec::Processes,
            MountKind::Processes => MountSpec::ProcessesAndDrivers,
        })
    }

    fn tree(&self, name: ValueName) -> Result<String, EngineError> {
        text(&self.store.inner().trees().tree_directory(name).map_err(store_error)?)
    }

    fn blob(&self, value: Digest, executable: bool) -> Result<String, EngineError> {
        let store = self.store.inner();
        let path = match executable {
            true => store.executable_blob(value),
            false => store.checked_blob(value),
        };
        text(&path.map_err(store_error)?)
    }
}

fn text(path: &Path) -> Result<String, EngineError> {
    match path.to_str() {
        Some(text) => Ok(text.to_owned()),
        None => Err(store_error(format!("the path {} is not UTF-8", path.display()))),
    }
}
