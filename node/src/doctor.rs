//! Checks of what sandboxes can do on this machine, with hints for its owner.

use std::path::Path;

use mesh_sandbox::engine::{self as sandbox, Feature, ProbeResult};
use rustix::process::Resource;

/// Result of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// The feature works.
    Works,
    /// Jobs run, but with fewer features or weaker limits.
    Limited,
    /// No job can run in a sandbox.
    Broken,
}

/// One check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    /// Name of the checked feature.
    pub name: String,
    /// Result.
    pub status: Status,
    /// Details of the result.
    pub detail: String,
    /// Advice for the owner, or a consequence; empty if there is none.
    pub hint: &'static str,
}

/// Settings of the kernel that refuse user namespaces: file, value, and remedy.
const SWITCHES: [(&str, &str, &str); 3] = [
    (
        "/proc/sys/kernel/apparmor_restrict_unprivileged_userns",
        "1",
        "AppArmor refuses user namespaces to programs without a profile: install the .deb of mesh, \
         or load its profile for this program (docs/install.md)",
    ),
    (
        "/proc/sys/kernel/unprivileged_userns_clone",
        "0",
        "as root, allow user namespaces: sysctl kernel.unprivileged_userns_clone=1",
    ),
    (
        "/proc/sys/user/max_user_namespaces",
        "0",
        "as root, allow user namespaces: sysctl user.max_user_namespaces=15000",
    ),
];

const NAMESPACES_HINT: &str = "a container, a chroot or a systemd unit refuses namespaces: run mesh \
    outside of it, or as root in a container";

const PROC_HINT: &str = "parts of /proc are covered, as in most containers: run the container with \
    --security-opt systempaths=unconfined, or run mesh outside of it";

const GROUPS_HINT: &str = "mesh checks memory and process limits itself, because the kernel cannot \
    enforce them; for limits by the kernel, use `mesh service install`, or \
    systemd-run --user --scope -p Delegate=yes mesh …";

/// Runs all checks. The program must call [`mesh_sandbox::run_launcher_if_asked`] at the beginning
/// of `main`.
pub fn probe() -> Vec<Check> {
    let mut checks = vec![kernel()];
    match sandbox::probe() {
        Ok(probed) => checks.extend(causes(probed.iter().map(check).collect())),
        Err(error) => checks.push(Check {
            name: "sandboxes".to_owned(),
            status: Status::Broken,
            detail: error.to_string(),
            hint: "",
        }),
    }
    checks.extend(control_groups());
    checks.push(descriptors());
    checks
}

/// Removes failures that follow from missing user namespaces.
fn causes(mut checks: Vec<Check>) -> Vec<Check> {
    let is_cause = |check: &Check| {
        Feature::named(&check.name) == Some(Feature::UserNamespaces)
            && check.status == Status::Broken
    };
    if checks.iter().any(is_cause) {
        checks.retain(|check| check.status == Status::Works || is_cause(check));
    }
    checks
}

fn kernel() -> Check {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(['.', '-']).map_while(|n| n.parse::<u32>().ok());
    let version = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
    let old = version < (5, 11);
    Check {
        name: "kernel".to_owned(),
        status: if old { Status::Broken } else { Status::Works },
        detail: release,
        hint: if old { "mesh needs Linux 5.11 or newer" } else { "" },
    }
}

fn check(probed: &ProbeResult) -> Check {
    let feature = Feature::named(&probed.name);
    let (status, detail) = match probed.errno {
        None => (Status::Works, "works".to_owned()),
        Some(errno) => {
            let text = std::io::Error::from_raw_os_error(errno).to_string();
            let text = probed.step.iter().fold(text, |text, step| format!("cannot {step}: {text}"));
            (severity(feature), text)
        }
    };
    let hint = match (status, feature) {
        (Status::Works, Some(Feature::Container)) => "mesh uses it instead of sandboxes",
        (_, Some(Feature::Container)) => {
            "it needs root with the default capabilities of a container"
        }
        (Status::Works, _) => "",
        (_, Some(Feature::Proc)) => PROC_HINT,
        (_, Some(Feature::Overlays)) => "load the overlay module: modprobe overlay",
        (_, Some(Feature::Filters)) => "build the kernel with CONFIG_SECCOMP_FILTER",
        (_, Some(Feature::Notification)) => "placeholders that programs open cannot be forced",
        (_, Some(Feature::Loopback)) => "jobs cannot connect to their own servers on localhost",
        (_, Some(Feature::OomScores)) => {
            "when memory runs out, the kernel may kill other programs before those of jobs"
        }
        (_, Some(Feature::HostName | Feature::HostNamespaces)) => {
            "jobs see the name of this machine"
        }
        (_, Some(Feature::CgroupNamespaces)) => "jobs see the name of their control group",
        (_, Some(Feature::DropRoot)) => "run mesh as an ordinary user",
        _ => namespaces_hint(),
    };
    Check { name: probed.name.clone(), status, detail, hint }
}

/// Returns the remedy for namespaces that are refused.
fn namespaces_hint() -> &'static str {
    let is_set = |path, value| std::fs::read_to_string(path).is_ok_and(|text| text.trim() == value);
    let switch = SWITCHES.into_iter().find(|(path, value, _)| is_set(*path, *value));
    switch.map_or(NAMESPACES_HINT, |(_, _, remedy)| remedy)
}

fn severity(feature: Option<Feature>) -> Status {
    match feature {
        Some(
            Feature::Loopback
            | Feature::Notification
            | Feature::Container
            | Feature::OomScores
            | Feature::HostName
            | Feature::HostNamespaces
            | Feature::CgroupNamespaces,
        ) => Status::Limited,
        _ => Status::Broken,
    }
}

/// Checks control groups. If the writable ones bound both memory and processes, the others do not
/// matter.
fn control_groups() -> Vec<Check> {
    let found = sandbox::cgroup_hierarchies();
    let works = |part: &str| found.iter().any(|(name, _, works)| *works && name.contains(part));
    let bounded = works("memory") && works("pids");
    if found.is_empty() {
        return vec![Check {
            name: "control groups".to_owned(),
            status: Status::Limited,
            detail: "none are mounted".to_owned(),
            hint: GROUPS_HINT,
        }];
    }
    let check = |(name, place, works): (String, std::path::PathBuf, bool)| {
        let writable = if works { "writable" } else { "not delegated" };
        Check {
            name,
            status: if works || bounded { Status::Works } else { Status::Limited },
            detail: format!("{writable}: {}", shown(&place)),
            hint: if works || bounded { "" } else { GROUPS_HINT },
        }
    };
    found.into_iter().map(check).collect()
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

fn descriptors() -> Check {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let soft = limit.current.unwrap_or(u64::MAX);
    // A job needs six, and up to 64 more while its outputs are collected.
    let few = soft < 512;
    Check {
        name: "open files".to_owned(),
        status: if few { Status::Limited } else { Status::Works },
        detail: format!("up to {soft}"),
        hint: if few { "raise the limit: ulimit -n 4096" } else { "" },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_that_follow_from_missing_user_namespaces_are_not_reported() {
        let check = |name: &str, status| Check {
            name: name.to_owned(),
            status,
            detail: String::new(),
            hint: "",
        };
        let all = |status| {
            vec![check(Feature::UserNamespaces.name(), status), check("overlays", Status::Broken)]
        };
        assert_eq!(causes(all(Status::Works)).len(), 2);
        assert_eq!(
            causes(all(Status::Broken)),
            [check(Feature::UserNamespaces.name(), Status::Broken)]
        );
    }
}
