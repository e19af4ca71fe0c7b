//! Memory that is left to this process. Readers and simulations that do not fit end with an error, before the allocator
//! aborts the process or the kernel kills it.

use std::fs;
use std::path::Path;

use mesh_watch::proc::{MemoryInfo, Status};
use rustix::process::{Resource, getrlimit};

/// Memory that must remain available between two checks, in bytes.
pub(crate) const MARGIN_BYTES: u64 = 96 << 20;

/// Returns the number of bytes that this process may still allocate, by the limits of the process,
/// of its control groups and of the machine.
pub(crate) fn available() -> u64 {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let status = Status::of("self");
    let of_process = [(Resource::As, "VmSize"), (Resource::Data, "VmData")].map(|(limit, used)| {
        Some(getrlimit(limit).current?.saturating_sub(status.as_ref()?.bytes(used)?))
    });
    let of_machine = MemoryInfo::read().map(|memory| memory.allocatable_bytes());
    let groups = read("/proc/self/cgroup".as_ref());
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let of_groups = Path::new(group).ancestors().filter_map(|group| {
        let group = Path::new("/sys/fs/cgroup").join(group);
        let limit: u64 = read(&group.join("memory.max")).trim().parse().ok()?;
        Some(limit.saturating_sub(field(&read(&group.join("memory.stat")), "anon ")?))
    });
    of_process.into_iter().flatten().chain(of_machine).chain(of_groups).min().unwrap_or(u64::MAX)
}

/// Returns the number after `key` at the start of a line.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

/// Returns true if this process can allocate this many bytes.
pub(crate) fn has_room(bytes: u64) -> bool {
    bytes.saturating_add(MARGIN_BYTES) <= available()
}
