//! The nodes, files and variables that [devices](crate::devices) add to a plan.

use std::collections::BTreeMap;

use mesh_protocol::path::AbsPath;

/// Directory with links to all libraries of the drivers, in place of the loader's cache. The directories of the
/// libraries cannot go into the search path, because their other files would hide those that a program brings.
pub(crate) const LIBRARY_DIRECTORY: &str = "/usr/lib/mesh-drivers";

/// Variable with the directories in which the loader searches for libraries.
const SEARCH_VARIABLE: &str = "LD_LIBRARY_PATH";

/// Additions to a sandbox. Numbers are positions in the host files of the [pool](crate::devices::DevicePool).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct DeviceEdits {
    /// Device nodes, by their paths below `/dev`.
    pub(crate) nodes: BTreeMap<String, u32>,
    pub(crate) files: BTreeMap<AbsPath, u32>,
    /// Symbolic links, with their targets.
    pub(crate) links: BTreeMap<AbsPath, String>,
    pub(crate) environment: BTreeMap<String, String>,
}

impl DeviceEdits {
    pub(crate) fn add(&mut self, other: &Self) {
        self.nodes.extend(other.nodes.clone());
        self.files.extend(other.files.clone());
        self.links.extend(other.links.clone());
        self.environment.extend(other.environment.clone());
    }

    /// Returns the variables of a job whose thunk has these.
    pub(crate) fn variables(&self, own: &BTreeMap<String, String>) -> Vec<String> {
        let both = own.iter().chain(&self.environment);
        let mut all =
            BTreeMap::from_iter(both.map(|(name, value)| (name.as_str(), value.as_str())));
        let search;
        if self.links.keys().any(|path| path.as_str().starts_with(LIBRARY_DIRECTORY)) {
            let given = all.get(SEARCH_VARIABLE).copied().filter(|it| !it.is_empty());
            search = Vec::from_iter(given.into_iter().chain([LIBRARY_DIRECTORY])).join(":");
            all.insert(SEARCH_VARIABLE, &search);
        }
        all.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }
}
