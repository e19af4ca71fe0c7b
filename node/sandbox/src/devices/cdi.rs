//! Files of the Container Device Interface (CNCF, SPEC.md 1.0), in JSON or YAML. Unknown keys are ignored.
//!
//! The crate container-device-interface 1.1 would add 56 crates for this, among them an HTTP client.

use std::path::Path;

use mesh_protocol::path::AbsPath;
use serde::Deserialize;

use crate::BoxError;

/// Maximum size of a file. That of a machine with eight GPUs has some ten kilobytes.
const BYTES_MAX: u64 = 4 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    pub(super) kind: String,
    pub(super) devices: Vec<Device>,
    /// Edits that come with any of the devices.
    #[serde(default)]
    pub(super) container_edits: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Device {
    pub(super) container_edits: Edits,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Edits {
    pub(super) env: Vec<String>,
    pub(super) device_nodes: Vec<Bind>,
    pub(super) mounts: Vec<Bind>,
    pub(super) hooks: Vec<Hook>,
}

/// A program that changes a container before it starts.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Hook {
    /// Its arguments, with the name of the program.
    pub(super) args: Vec<String>,
}

/// A device node or a mount.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Bind {
    #[serde(alias = "containerPath")]
    pub(super) path: AbsPath,
    host_path: Option<String>,
    /// Letters for reading, writing and mknod(2); by default, all.
    permissions: Option<String>,
}

impl Bind {
    /// Returns true for a device that may only be read, or only be written. No mount can enforce that.
    pub(super) fn is_restricted(&self) -> bool {
        self.permissions
            .as_ref()
            .is_some_and(|it| !(it.is_empty() || it.contains('r') && it.contains('w')))
    }

    pub(super) fn source(&self) -> &Path {
        self.host_path.as_deref().unwrap_or(self.path.as_str()).as_ref()
    }
}

impl Spec {
    pub(super) fn read(path: &Path) -> Result<Self, BoxError> {
        Ok(serde_saphyr::from_slice(&mesh_store::files::read_followed(path, BYTES_MAX)?)?)
    }
}
