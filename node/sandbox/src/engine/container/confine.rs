//! The walls around a job without namespaces: a root directory, a user, and Landlock (landlock(7)).

use std::fs::File;

use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd,
    Ruleset, RulesetAttr, RulesetCreatedAttr, Scope,
};
use mesh_protocol::thunk::Isolation;
use mesh_watch::notify::memory;
use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::DumpableBehavior;
use rustix::thread::CapabilitySet;

use super::user::JobUser;
use crate::BoxError;
use crate::engine::identity;
use crate::engine::ipc::{Step, StepError};
use crate::engine::mounts::DEVICE_NODES;

/// Oldest version of Landlock that lets a job move files between directories (Linux 5.19).
const REQUIRED: ABI = ABI::V2;
/// Version that also confines signals and abstract sockets (Linux 6.12).
const WANTED: ABI = ABI::V6;

/// Checks for the capabilities that the engine needs. Docker, podman and containerd grant them to root by default.
pub(super) fn check_capabilities() -> Result<(), StepError> {
    let needed = CapabilitySet::CHOWN
        | CapabilitySet::DAC_OVERRIDE
        | CapabilitySet::FOWNER
        | CapabilitySet::KILL
        | CapabilitySet::SETGID
        | CapabilitySet::SETUID
        | CapabilitySet::SYS_CHROOT;
    let own = rustix::thread::capabilities(None).step("read the capabilities")?.effective;
    let missing: Vec<&str> = (needed - own).iter_names().map(|(name, _)| name).collect();
    match missing.is_empty() {
        true => Ok(()),
        false => Err(Errno::PERM)
            .step(format!("confine jobs without root's capabilities {}", missing.join(", "))),
    }
}

/// Confines the init process to the root. For the job, it can still read `/proc` and `input`, and open the devices.
pub(super) fn init(
    isolation: Isolation,
    root: &str,
    input: &str,
    user: &JobUser,
) -> Result<(), StepError> {
    let devices = DEVICE_NODES.map(|name| format!("/dev/{name}"));
    let devices = devices.iter().map(|path| (path.as_str(), AccessFs::from_file(WANTED)));
    let others = [
        (root, AccessFs::from_all(WANTED)),
        // Writing is for the memory of the job, where process_vm_writev(2) is refused. The job gets no such file.
        ("/proc", AccessFs::ReadFile | AccessFs::ReadDir | AccessFs::WriteFile),
        (input, AccessFs::ReadFile.into()),
    ];
    restrict(isolation, devices.chain(others))?;
    memory::keep_proc(File::open("/proc").step("open /proc")?.into());
    rustix::process::chroot(root).step("change the root")?;
    rustix::process::chdir("/").step("enter the new root")?;
    rustix::process::umask(Mode::from_raw_mode(0o022));
    identity::become_user(user.id)?;
    // The job has the same user, and must not reach the descriptors of this process.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)
        .step("protect the memory of the init process")
}

/// Confines a child of the init process to the root alone, and keeps it from signalling its parent.
pub(super) fn program(isolation: Isolation) -> Result<(), StepError> {
    // The broker reads the arguments of its calls.
    rustix::process::set_dumpable_behavior(DumpableBehavior::Dumpable)
        .step("open the memory to the broker")?;
    restrict(isolation, [("/", AccessFs::from_all(WANTED))])
}

fn restrict<'a>(
    isolation: Isolation,
    allowed: impl IntoIterator<Item = (&'a str, BitFlags<AccessFs>)>,
) -> Result<(), StepError> {
    let restrict = || -> Result<(), BoxError> {
        let mut rules = Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::from_all(REQUIRED))?
            .set_compatibility(CompatLevel::BestEffort)
            .handle_access(AccessFs::from_all(WANTED))?
            .handle_access(AccessNet::from_all(WANTED))?
            .scope(Scope::from_all(WANTED))?
            .create()?;
        for (path, access) in allowed {
            rules = rules.add_rule(PathBeneath::new(PathFd::new(path)?, access))?;
        }
        Ok(rules.restrict_self().map(drop)?)
    };
    match isolation {
        Isolation::Bare => Ok(()),
        _ => restrict().map_err(|_| Errno::OPNOTSUPP).step("use Landlock of Linux 5.19 or newer"),
    }
}
