//! The user of one job. No other process has it, so that it stands for all processes of the job.

use std::collections::BTreeSet;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::engine::identity;
use crate::engine::ipc::{Step, StepError};
use crate::engine::process::{self, SingleThreaded};

/// Ids that neither Debian nor systemd assigns, and that rootless containers have.
const IDS: Range<u32> = 60_706..61_184;

pub(super) struct JobUser {
    /// Id of the user and of the group.
    pub(super) id: u32,
    /// An abstract socket, whose name keeps other nodes from using this id, and disappears with the keeper.
    _claim: OwnedFd,
}

impl JobUser {
    /// Claims an id that no job and no process has.
    pub(super) fn claim() -> Result<Self, StepError> {
        let processes = std::fs::read_dir("/proc").step("list the processes")?.flatten();
        let used: BTreeSet<u32> =
            processes.filter_map(|it| Some(it.metadata().ok()?.uid())).collect();
        let socket = rustix::net::socket_with(
            AddressFamily::UNIX,
            SocketType::STREAM,
            SocketFlags::CLOEXEC,
            None,
        );
        let socket = socket.step("create a socket")?;
        let id = IDS.filter(|id| !used.contains(id)).find(|id| {
            let name = SocketAddrUnix::new_abstract_name(format!("mesh-job-user-{id}").as_bytes());
            name.and_then(|name| rustix::net::bind(&socket, &name)).is_ok()
        });
        let id = id.ok_or(Errno::USERS).step("find a free user id for the job")?;
        Ok(Self { id, _claim: socket })
    }

    /// Kills and reaps all processes of the job, whose orphans this process adopts.
    pub(super) fn kill_all(&self, single: &SingleThreaded) {
        // The first child to end is init, or an orphan of it: no program starts afterwards.
        let _ = process::reap(true);
        // Only the user itself reaches all at once, so that none can fork meanwhile. The job may have used up the
        // container's processes, or kill this child first: it is then tried again.
        while process::reap(false).is_ok() {
            let killed = process::try_in_child(0, single, || {
                identity::become_user(self.id).map(|()| process::kill_all_others())
            });
            match killed {
                Ok(()) => while let Ok(Some(_)) = process::reap(true) {},
                Err(_) => self.kill_each(),
            }
        }
    }

    fn kill_each(&self) {
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let own = processes.filter(|it| it.metadata().is_ok_and(|found| found.uid() == self.id));
        let pids = own.filter_map(|it| it.file_name().to_str()?.parse().ok());
        for pid in pids.filter_map(rustix::process::Pid::from_raw) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }
}
