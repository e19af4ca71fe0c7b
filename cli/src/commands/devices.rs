//! Chooses the drivers of the devices that a thunk demands.

use std::sync::OnceLock;

use mesh_protocol::thunk::Devices;
use mesh_sandbox::devices::{self, DevicePool};
use mesh_store::Store;

use crate::node::members;

/// Adds a driver to each kind that has none: that of this machine, or else that of a connected worker.
pub(super) fn add_drivers(store: &Store, wanted: Devices) -> Result<Devices, String> {
    if wanted.keys().all(|name| name.contains('@')) {
        return Ok(wanted);
    }
    // A stream of thunks would hash the driver for each of them.
    static OWN: OnceLock<Devices> = OnceLock::new();
    let own = OWN.get_or_init(|| DevicePool::read(&devices::directories()).counts(store)).clone();
    let workers = members::connected_workers().unwrap_or_default().into_iter();
    let others = workers.filter_map(|member| member.profile).flat_map(|profile| profile.devices);
    let known: Vec<(String, u16)> = own.into_iter().chain(others).collect();
    let complete = |(kind, count): (String, u16)| {
        let is_meant = |name: &str| name == kind || name.split('@').next() == Some(&kind);
        match known.iter().find(|(name, there)| is_meant(name) && *there >= count) {
            Some((name, _)) => Ok((name.clone(), count)),
            None => Err(format!(
                "neither this machine nor a connected member has {count} of the device {kind}; `mesh peers` shows theirs"
            )),
        }
    };
    wanted.into_iter().map(complete).collect()
}
