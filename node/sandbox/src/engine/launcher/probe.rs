//! Tests the kernel features that sandboxes need, one by one, for `mesh doctor`. This takes a process of its
//! own, because the tests cannot be undone, and the calling process has several threads.

use std::process::Stdio;

use mesh_protocol::thunk::Isolation;
use rustix::io::Errno;
use rustix::mount::MountFlags;
use serde::{Deserialize, Serialize};

use super::network::JobNetwork;
use super::{NAMESPACES as NAMESPACES_OF_JOBS, begin, namespaces};
use crate::engine::filter::{self, JobFilter};
use crate::engine::init::oom_score::OomScore;
use crate::engine::init::rootfs;
use crate::engine::ipc::{self, Step, StepError};
use crate::engine::process::{self, Cloned, SingleThreaded};
use crate::engine::{Feature, container};

/// Name of the probing process, in `argv[0]`.
pub(super) const PROBE_NAME: &str = "mesh-probe";

/// Result of one test.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeResult {
    /// Name of the feature.
    pub name: String,
    /// Error number; none if the feature works.
    pub errno: Option<i32>,
    /// Step that failed, if the test has several.
    pub step: Option<String>,
}

const NAMESPACES: [(Feature, libc::c_int); 7] = [
    (Feature::UserNamespaces, 0),
    (Feature::MountNamespaces, libc::CLONE_NEWNS),
    (Feature::ProcessNamespaces, libc::CLONE_NEWPID),
    (Feature::NetworkNamespaces, libc::CLONE_NEWNET),
    (Feature::IpcNamespaces, libc::CLONE_NEWIPC),
    (Feature::HostNamespaces, libc::CLONE_NEWUTS),
    (Feature::CgroupNamespaces, libc::CLONE_NEWCGROUP),
];

/// Starts the probing process and returns its results.
pub fn probe() -> std::io::Result<Vec<ProbeResult>> {
    let (near, far) = ipc::socket_pair()?;
    let mut child = mesh_watch::helper::spawn(
        mesh_watch::helper::command().stdin(far).stdout(Stdio::null()).stderr(Stdio::null()),
        PROBE_NAME,
        mesh_watch::helper::Environment::Empty,
    )?;
    let received = ipc::receive::<Vec<ProbeResult>>(&near)?;
    drop(near);
    let status = child.wait()?;
    match received {
        Some((results, _)) => Ok(results),
        None => Err(std::io::Error::other(format!("the probe ended without a result ({status})"))),
    }
}

/// Returns the isolation of the best engine that works on this machine, if any does. This needs no store.
pub fn best_isolation() -> Option<Isolation> {
    let results = probe().ok()?;
    let works = |feature| {
        results.iter().any(|it| Feature::named(&it.name) == Some(feature) && it.errno.is_none())
    };
    let engines =
        [(Feature::Sandbox, Isolation::Sandbox), (Feature::Container, Isolation::Container)];
    engines.into_iter().find_map(|(feature, isolation)| works(feature).then_some(isolation))
}

/// Runs all tests and sends the results. Returns the exit status of the probing process.
pub(super) fn run() -> i32 {
    let Ok((single, control)) = begin() else { return 2 };
    process::reset_signals();
    let container = container::check(Isolation::Container, &single);
    let dropped = namespaces::drop_root();
    let mut results = Vec::new();
    for (feature, flags) in NAMESPACES {
        run_test(&mut results, &single, feature, flags, || Ok(()));
    }
    let mount = libc::CLONE_NEWNS;
    run_test(&mut results, &single, Feature::Tmpfs, mount, mount_memory);
    run_test(&mut results, &single, Feature::Overlays, mount, mount_overlay);
    run_test(&mut results, &single, Feature::Proc, mount | libc::CLONE_NEWPID, mount_processes);
    run_test(&mut results, &single, Feature::Loopback, libc::CLONE_NEWNET, || {
        process::loopback_up().step("bring the loopback up")
    });
    run_test(&mut results, &single, Feature::Filters, 0, || {
        let filter = JobFilter::compile()?;
        filter::install_for_launcher().map_err(|_| Errno::NOSYS).step("install")?;
        filter.install().map_err(|_| Errno::NOSYS).step("install")
    });
    run_test(&mut results, &single, Feature::Notification, 0, || {
        process::has_user_notification().step("ask")
    });
    run_test(&mut results, &single, Feature::OomScores, 0, || {
        if OomScore::open().is_adjustable() {
            Ok(())
        } else {
            Err(Errno::ACCESS).step("raise and lower")
        }
    });
    run_test(&mut results, &single, Feature::HostName, 0, || namespaces::name_host(&single));
    if let Err(error) = dropped {
        results.push(ProbeResult {
            name: Feature::DropRoot.name().to_owned(),
            errno: Some(error.errno),
            step: None,
        });
    }
    let sandbox = process::try_in_child(0, &single, || test_sandbox(&single));
    let needs_container = sandbox.is_err();
    results.push(ProbeResult::of(Feature::Sandbox, sandbox));
    results.extend(needs_container.then(|| ProbeResult::of(Feature::Container, container)));
    i32::from(ipc::send(&control, &results, &[]).is_err())
}

/// Runs one test in a child with a new user namespace. The child's exit status is the error number.
fn run_test(
    results: &mut Vec<ProbeResult>,
    single: &SingleThreaded,
    feature: Feature,
    flags: libc::c_int,
    attempt: impl FnOnce() -> Result<(), StepError>,
) {
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    let errno = match process::clone(flags | libc::CLONE_NEWUSER, single) {
        Ok(Cloned::Child) => {
            let tried = namespaces::map(user, group).and_then(|()| attempt());
            process::exit(tried.map_or_else(|error| error.errno, |()| 0));
        }
        Ok(Cloned::Parent { .. }) => match process::reap(true) {
            Ok(Some(ended)) => ended.status >> 8,
            _ => Errno::CHILD.raw_os_error(),
        },
        // This is the kernel's error for the limits in /proc/sys/user, but its text speaks of a full disk.
        Err(Errno::NOSPC) => libc::EPERM,
        Err(errno) => errno.raw_os_error(),
    };
    results.push(ProbeResult {
        name: feature.name().to_owned(),
        errno: (errno != 0).then_some(errno),
        step: None,
    });
}

impl ProbeResult {
    fn of(feature: Feature, result: Result<(), StepError>) -> Self {
        let (errno, step) = result.err().map(|error| (error.errno, error.step)).unzip();
        Self { name: feature.name().to_owned(), errno, step }
    }
}

/// Performs the steps of the launcher, with `/` in place of the store, and then those of an init process.
fn test_sandbox(single: &SingleThreaded) -> Result<(), StepError> {
    rustix::process::chdir("/").step("enter /")?;
    namespaces::enter(single, None, &[])?;
    let filter = JobFilter::compile()?;
    filter::install_for_launcher().map_err(|_| Errno::NOSYS).step("filter system calls")?;
    build_sandbox(&filter, single).map(drop)
}

/// Builds an empty sandbox in a launcher. Returns its network, which is still unused.
pub(super) fn build_sandbox(
    filter: &JobFilter,
    single: &SingleThreaded,
) -> Result<JobNetwork, StepError> {
    let network = JobNetwork::make(single).step("create a network namespace")?;
    process::try_in_child(NAMESPACES_OF_JOBS, single, || {
        rootfs::begin()?;
        rootfs::build_empty()?;
        filter.install().map_err(|_| Errno::NOSYS).step("filter system calls")
    })?;
    Ok(network)
}

fn mount_memory() -> Result<(), StepError> {
    rustix::mount::mount("tmpfs", "/tmp", "tmpfs", MountFlags::empty(), c"size=1m").step("mount")
}

fn mount_overlay() -> Result<(), StepError> {
    mount_memory()?;
    for directory in ["lower", "upper", "work", "root"] {
        std::fs::create_dir(format!("/tmp/{directory}")).step("create a directory")?;
    }
    let options = c"lowerdir=/tmp/lower,upperdir=/tmp/upper,workdir=/tmp/work,userxattr";
    rustix::mount::mount("overlay", "/tmp/root", "overlay", MountFlags::empty(), options)
        .step("mount")
}

fn mount_processes() -> Result<(), StepError> {
    rustix::mount::mount("proc", "/proc", "proc", MountFlags::empty(), c"subset=pid").step("mount")
}
