//! `mesh` inside a build, which has to run the tools themselves and not the interposers.

use std::path::{Path, PathBuf};

use mesh_frontend::Inode;
use mesh_watch::mounts::Mounts;

use super::binding::{REAL_VARIABLE, below, may_be_bound};

/// Shows the tools themselves to this process, which must have only one thread. A `mesh run` or
/// `mesh make` inside a build plans with them, and copies them to sandboxes.
pub fn unmask_tools() {
    let Some(real) = std::env::var_os(REAL_VARIABLE).map(PathBuf::from) else { return };
    let hidden = mount_points().into_iter().filter(|point| may_be_bound(point));
    let hidden = hidden.map(|tool| (below(&real, &tool), tool));
    let hidden: Vec<(PathBuf, PathBuf)> =
        hidden.filter(|(original, tool)| are_different(original, tool)).collect();
    let binds: Vec<(&Path, &Path)> =
        hidden.iter().map(|(original, tool)| (original.as_path(), tool.as_path())).collect();
    if !binds.is_empty() {
        // If this fails, the command finds the interposers, which work outside of sandboxes.
        let _ = Mounts::new(&binds).and_then(|mounts| mounts.enter());
    }
}

/// Returns the mount points in the order in which they were mounted (proc_pid_mountinfo(5)). Paths
/// with spaces are escaped there, but no tools are in such directories.
fn mount_points() -> Vec<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from).collect()
}

/// Returns true if both exist, and are different files.
fn are_different(one: &Path, other: &Path) -> bool {
    Inode::at(one).zip(Inode::at(other)).is_some_and(|(one, other)| one != other)
}
