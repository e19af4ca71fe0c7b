//! The control groups of this process: their directories, their limits, and the place for the groups of jobs.
//!
//! Jobs never leave the group in which mesh was started, so that the limits of a systemd unit, a container or a
//! batch job also hold for them. In version 2, a group cannot have both processes and children with limits
//! (cgroups(7), "no internal processes"). mesh therefore moves the processes of its group into a leaf:
//!
//! ```text
//!   mesh.service ─┬─ mesh-main                 the node, or the command
//!                 └─ mesh-<pid> ─┬─ launcher
//!                                └─ job-<n> …
//! ```
//!
//! It does so only if systemd has delegated the group, or if no other program is in it. The scope of a terminal
//! or of a login stays as it is.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use mesh_watch::process::ancestors::parent_of;
use rustix::fs::Access;

use super::Kind;

/// Name of the leaf into which mesh moves the processes of its group.
const MAIN: &str = "mesh-main";

/// Name of the leaf in which systemd 254 and newer start a node (`DelegateSubgroup=`).
const OF_SYSTEMD: &str = "node";

/// Attribute with which systemd 251 and newer mark a delegated group.
const DELEGATED: &str = "user.delegate";

/// Number of attempts to empty a group, whose processes may fork meanwhile.
const VACATE_ATTEMPTS: usize = 4;

/// Maximum number of ancestors of a process that are examined.
const ANCESTORS_MAX: usize = 16;

/// Returns the directories of the groups of this process.
pub(super) fn groups() -> Vec<(Kind, PathBuf)> {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    own.lines().filter_map(|line| place(line, &mounts)).collect()
}

fn place(line: &str, mounts: &str) -> Option<(Kind, PathBuf)> {
    let mut fields = line.splitn(3, ':');
    let (_, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
    let kind = match controllers {
        "" => Kind::UnifiedV2,
        "memory" => Kind::MemoryV1,
        "pids" => Kind::PidsV1,
        _ => return None,
    };
    let mount = mounts.lines().find_map(|mount| mount_point(mount, controllers, path))?;
    Some((kind, mount))
}

/// Returns the directory of the group `path` if this line of mountinfo describes its hierarchy.
fn mount_point(line: &str, controller: &str, path: &str) -> Option<PathBuf> {
    let (front, back) = line.split_once(" - ")?;
    let mut back = back.split(' ');
    let (kind, options) = (back.next()?, back.nth(1)?);
    let fits = match controller {
        "" => kind == "cgroup2",
        name => kind == "cgroup" && options.split(',').any(|option| option == name),
    };
    let mut front = front.split(' ').skip(3);
    let (root, at) = (front.next()?, front.next()?);
    // In a container, the path of the group does not always start with the root of the mount.
    let inside = path.strip_prefix(root).unwrap_or_default().trim_start_matches('/');
    fits.then(|| Path::new(at).join(inside))
}

/// Returns the memory that this process and its jobs may use, in bytes: that of the machine, or less in a unit,
/// a container or a batch job with a limit.
pub fn memory_bytes() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| {
        let information = rustix::system::sysinfo();
        let installed = information.totalram.saturating_mul(u64::from(information.mem_unit));
        groups().iter().filter_map(|(kind, own)| least_limit(*kind, own)).fold(installed, u64::min)
    });
    *BYTES
}

/// Returns the smallest limit on the memory of a group and of those above it.
fn least_limit(kind: Kind, own: &Path) -> Option<u64> {
    let file = kind.memory_file()?;
    let groups = own.ancestors().take_while(|group| group.join("cgroup.procs").exists());
    groups.filter_map(|group| fs::read_to_string(group.join(file)).ok()?.trim().parse().ok()).min()
}

/// Returns a count that grows when a limit of a unit, a container or a batch job makes a `fork` fail. The group of a job
/// does not always show that: since Linux 6.11, the event belongs to the group that has the limit.
pub(in crate::engine) fn refused_processes() -> u64 {
    static FILES: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
        let mut files = Vec::new();
        let has_limit = |group: &&Path| {
            fs::read_to_string(group.join("pids.max")).is_ok_and(|it| it.trim() != "max")
        };
        for (_, own) in groups() {
            let mut limited = Vec::from_iter(own.ancestors().filter(has_limit));
            limited.extend(limited.first().map(|_| &*own));
            files.extend(limited.into_iter().filter_map(|group| {
                // The second also counts the limits of other programs below.
                let names = ["pids.events.local", "pids.events"];
                names.into_iter().map(|it| group.join(it)).find(|it| it.exists())
            }));
        }
        files
    });
    let count =
        |file| fs::read_to_string(file).ok()?.strip_prefix("max ")?.trim().parse::<u64>().ok();
    FILES.iter().filter_map(count).sum()
}

/// Returns the group below which launchers have their directories: `own`, unless that is the leaf of a group that
/// mesh may arrange.
pub(super) fn parent_of_launchers(kind: Kind, own: &Path) -> &Path {
    let is_leaf = |parent: &&Path| {
        kind == Kind::UnifiedV2
            && (own.ends_with(MAIN) || own.ends_with(OF_SYSTEMD) && is_delegated(parent))
    };
    own.parent().filter(is_leaf).unwrap_or(own)
}

/// Returns whether the process `owner` and its descendants may create groups with limits below `parent`.
pub(super) fn is_usable(kind: Kind, parent: &Path, owner: u32) -> bool {
    let is_writable = |path: &Path| rustix::fs::access(path, Access::WRITE_OK).is_ok();
    if kind != Kind::UnifiedV2 {
        return is_writable(parent);
    }
    let is_ours = || processes(parent).into_iter().all(|pid| descends_from(pid, owner));
    has_controllers(&parent.join("cgroup.controllers"))
        && is_writable(&parent.join("cgroup.subtree_control"))
        && (is_root(parent) || is_delegated(parent) || is_ours())
}

/// Enables the controllers for the children of a usable group of version 2.
pub(super) fn enable_controllers(parent: &Path) -> Option<()> {
    let control = parent.join("cgroup.subtree_control");
    if has_controllers(&control) {
        return Some(());
    }
    (0..VACATE_ATTEMPTS).find_map(|_| {
        if !is_root(parent) {
            vacate(parent);
        }
        fs::write(&control, "+memory +pids").ok()
    })
}

/// Moves the processes of a group into its leaf. A failure shows when the controllers are enabled.
fn vacate(group: &Path) {
    let leaf = group.join(MAIN);
    let _ = fs::create_dir(&leaf);
    for pid in processes(group) {
        let _ = fs::write(leaf.join("cgroup.procs"), pid.to_string());
    }
}

/// Returns whether a group is the root of the whole hierarchy, which may have both processes and children. The root
/// of a container is not.
fn is_root(group: &Path) -> bool {
    !group.join("cgroup.type").exists()
}

fn is_delegated(group: &Path) -> bool {
    let mut value = [0];
    rustix::fs::getxattr(group, DELEGATED, &mut value) == Ok(1) && value == *b"1"
}

fn has_controllers(path: &Path) -> bool {
    let text = fs::read_to_string(path).unwrap_or_default();
    let has = |name| text.split_whitespace().any(|word| word == name);
    has("memory") && has("pids")
}

fn processes(group: &Path) -> Vec<u32> {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Returns whether a process is `ancestor`, or one of its descendants.
fn descends_from(pid: u32, ancestor: u32) -> bool {
    let parent = |pid: &u32| parent_of(*pid);
    std::iter::successors(Some(pid), parent).take(ANCESTORS_MAX).any(|pid| pid == ancestor)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a directory with the files of a group of version 2 that is not the root.
    fn group(path: &Path, processes: &[u32], memory_max: &str) -> PathBuf {
        fs::create_dir_all(path).unwrap();
        let processes: String = processes.iter().map(|pid| format!("{pid}\n")).collect();
        for (file, text) in [
            ("cgroup.type", "domain\n"),
            ("cgroup.controllers", "cpu memory pids\n"),
            ("cgroup.subtree_control", ""),
            ("cgroup.procs", &processes),
            ("memory.max", memory_max),
        ] {
            fs::write(path.join(file), text).unwrap();
        }
        path.to_owned()
    }

    #[test]
    fn the_directory_of_a_group_follows_from_its_mount() {
        let mounts = "30 25 0:26 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                      31 25 0:27 /docker/x /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
        let memory = place("4:memory:/a/b", mounts).unwrap();
        assert_eq!(memory, (Kind::MemoryV1, "/sys/fs/cgroup/memory/a/b".into()));
        let unified = place("0::/docker/x/y", mounts).unwrap();
        assert_eq!(unified, (Kind::UnifiedV2, "/sys/fs/cgroup/y".into()));
        assert_eq!(place("8:pids:/", mounts), None);
        assert_eq!(place("3:cpuset:/", mounts), None);
    }

    #[test]
    fn the_smallest_limit_on_the_way_to_the_root_counts() {
        let mount = tempfile::tempdir().unwrap();
        let slice = group(&mount.path().join("user.slice"), &[], "3000\n");
        let unit = group(&slice.join("job.scope"), &[], "2000\n");
        let leaf = group(&unit.join("step"), &[], "max\n");
        assert_eq!(least_limit(Kind::UnifiedV2, &leaf), Some(2000));
        assert_eq!(least_limit(Kind::UnifiedV2, &slice), Some(3000));
        assert_eq!(least_limit(Kind::PidsV1, &leaf), None);
    }

    #[test]
    fn a_group_with_other_programs_is_left_alone() {
        let (mount, own) = (tempfile::tempdir().unwrap(), std::process::id());
        let shell = std::os::unix::process::parent_id();
        let terminal = group(&mount.path().join("terminal.scope"), &[shell, own], "max\n");
        assert!(!is_usable(Kind::UnifiedV2, &terminal, own));
        assert!(is_usable(Kind::UnifiedV2, &terminal, shell));
    }

    #[test]
    fn launchers_stay_in_the_group_of_their_unit() {
        let unit = Path::new("/sys/fs/cgroup/app.slice/mesh.service");
        assert_eq!(parent_of_launchers(Kind::UnifiedV2, unit), unit);
        assert_eq!(parent_of_launchers(Kind::UnifiedV2, &unit.join(MAIN)), unit);
        let undelegated = unit.join(OF_SYSTEMD);
        assert_eq!(parent_of_launchers(Kind::UnifiedV2, &undelegated), undelegated);
    }
}
