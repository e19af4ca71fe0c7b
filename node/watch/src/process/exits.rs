//! Notices when processes end that are not children of this one.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::event::epoll;
use rustix::process::{PidfdFlags, pidfd_open};

use crate::Pid;

/// Mark of the socket that ends the thread. No process has this id.
const CLOSED: u64 = 0;

/// Maximum number of events that one wait returns.
const EVENTS_MAX: usize = 64;

/// Watches processes on its own thread, which ends when this is dropped.
#[derive(Debug)]
pub struct Exits {
    shared: Arc<WatchedProcesses>,
    _open: UnixStream,
}

#[derive(Debug)]
struct WatchedProcesses {
    epoll: OwnedFd,
    /// Descriptors of the watched processes.
    watched: Mutex<BTreeMap<Pid, OwnedFd>>,
}

impl Exits {
    /// Starts the thread, which calls `ended` for each watched process that has ended.
    pub fn start(ended: impl Fn(Pid) + Send + 'static) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let (open, far) = UnixStream::pair()?;
        let closed = epoll::EventData::new_u64(CLOSED);
        epoll::add(&epoll, &far, closed, epoll::EventFlags::IN)?;
        let shared = Arc::new(WatchedProcesses { epoll, watched: Mutex::default() });
        let watching = Arc::clone(&shared);
        std::thread::Builder::new().name("mesh-exits".to_owned()).spawn(move || {
            watch(&watching, ended);
            drop(far);
        })?;
        Ok(Self { shared, _open: open })
    }

    /// Returns true if the end of this process will be reported.
    pub fn contains(&self, pid: Pid) -> bool {
        self.shared.watched.lock().contains_key(&pid)
    }

    /// Watches a process. Returns false if it has already ended.
    pub fn add(&self, pid: Pid) -> bool {
        let Some(number) = super::id_of(pid) else {
            return false;
        };
        let Ok(process) = pidfd_open(number, PidfdFlags::empty()) else { return false };
        let data = epoll::EventData::new_u64(u64::from(pid));
        let mut watched = self.shared.watched.lock();
        if watched.contains_key(&pid) {
            return true;
        }
        let added = epoll::add(&self.shared.epoll, &process, data, epoll::EventFlags::IN);
        watched.insert(pid, process);
        added.is_ok()
    }
}

fn watch(shared: &WatchedProcesses, ended: impl Fn(Pid)) {
    let mut events = Vec::with_capacity(EVENTS_MAX);
    loop {
        events.clear();
        let buffer = rustix::buffer::spare_capacity(&mut events);
        match epoll::wait(&shared.epoll, buffer, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(_) => return,
        }
        for event in &events {
            let data = event.data.u64();
            if data == CLOSED {
                return;
            }
            let Ok(pid) = Pid::try_from(data) else { continue };
            // Closing the descriptor removes it from the set.
            shared.watched.lock().remove(&pid);
            ended(pid);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn an_end_is_reported_once() {
        let (sender, receiver) = mpsc::channel();
        let exits = Exits::start(move |pid| sender.send(pid).unwrap()).unwrap();
        let mut child = Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
        assert!(exits.add(child.id()));
        assert!(exits.add(child.id()), "it is watched already");
        drop(child.stdin.take());
        assert_eq!(receiver.recv().unwrap(), child.id());
        child.wait().unwrap();
        drop(exits);
        assert!(receiver.recv().is_err(), "the thread has ended");
    }
}
