//! The broker: answers a job's system calls as a sandbox would, or declines the job.
//!
//! Results are shared with the whole mesh, so that a job must not succeed with another answer than elsewhere. Nothing
//! here depends on the job's memory staying the same: a call with a path proceeds only within the root and as the
//! job's user, and sockets are judged by registers. The exception is the name of a socket: a job that changes it during
//! the call can occupy an abstract one.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;

use mesh_watch::calls::{BrokerCall, FileCall};
use mesh_watch::notify::metadata::{self, MetadataChange};
use mesh_watch::notify::naming::NamedFile;
use mesh_watch::notify::proxy::{CALLS_VARIABLE, ProxyMessage, SOCKET_VARIABLE};
use mesh_watch::notify::{self, Answer, Call, memory, restart};
use rustix::fs::{Access, AtFlags, Mode, OFlags};
use rustix::io::{Errno, FdFlags};

use super::calls;
use super::places::{Place, Places};
use super::refusal::Refusal;
use crate::engine::identity::{HOST_NAME, JOB_ID};
use crate::engine::init::Walls;
use crate::engine::init::lookups::LookupLog;
use crate::engine::ipc::{self, SandboxSpec, Step, StepError};
use crate::engine::merged::Unprotected;

/// Numbers of system calls are below this one.
const NUMBERS: i64 = 512;

/// Maximum number of proxied calls without an answer: more than a job has threads.
const PROXIED_MAX: usize = 1 << 16;

/// Requests of ioctl(2) about network interfaces, which work on any socket (netdevice(7), and those of wireless ones).
const NETWORK_REQUESTS: RangeInclusive<u32> = 0x890b..=0x8bff;

/// Position of the name in a `struct sockaddr_un`. An abstract one begins with a zero (unix(7)).
const SOCKET_NAME_AT: u64 = 2;

/// Length of each field of a `struct utsname`.
const NAME_BYTES: usize = 65;

/// The broker's end of a [`notify::proxy`].
pub(super) struct Proxy {
    calls: BTreeSet<i64>,
    socket: OwnedFd,
    /// The end that the program inherits.
    _far: OwnedFd,
    waiting: BTreeMap<u64, Call>,
    is_finished: bool,
}

impl Proxy {
    /// Creates a proxy if the environment of the program asks for one, and adds its socket there.
    pub(super) fn requested_by(environment: &mut Vec<String>) -> Result<Option<Self>, StepError> {
        let list =
            environment.iter().find_map(|it| it.strip_prefix(CALLS_VARIABLE)?.strip_prefix('='));
        let Some(list) = list else { return Ok(None) };
        let calls = list.split(',').filter_map(|number| number.parse().ok());
        let calls = calls.filter(|number| (0..NUMBERS).contains(number)).collect();
        let (socket, far) = ipc::socket_pair().step("create a socket")?;
        rustix::io::ioctl_fionbio(&socket, true).step("set up the proxy")?;
        rustix::io::fcntl_setfd(&far, FdFlags::empty()).step("set up the proxy")?;
        environment.push(format!("{SOCKET_VARIABLE}={}", far.as_raw_fd()));
        Ok(Some(Self { calls, socket, _far: far, waiting: BTreeMap::new(), is_finished: false }))
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = i64> {
        self.calls.iter().copied()
    }
}

pub(super) struct Broker {
    listener: OwnedFd,
    places: Places,
    unprotected: Unprotected,
    program: i32,
    proxy: Option<Proxy>,
    log: Option<LookupLog>,
}

impl Walls for Broker {
    fn sources(&self, _: bool) -> Vec<&OwnedFd> {
        std::iter::once(&self.listener).chain(self.proxy.as_ref().map(|it| &it.socket)).collect()
    }

    fn serve(&mut self, readable: [bool; 2]) -> Result<(), String> {
        match readable {
            [_, true] => self.on_proxied(),
            [true, false] => self.on_call(),
            [false, false] => Ok(()),
        }
    }

    /// Closes a finished proxy if only the program is left.
    fn on_exit(&mut self) {
        self.proxy.take_if(|proxy| proxy.is_finished && self.places.processes.list().len() <= 1);
    }

    fn check(&mut self, _: &SandboxSpec, _: bool) -> Result<(), String> {
        self.unprotected
            .changed()
            .map_or(Ok(()), |path| Err(format!("changes its input {}", path.display())))
    }
}

/// Each method that handles an event returns what the job does if it needs a sandbox for that.
impl Broker {
    pub(super) fn new(
        listener: OwnedFd,
        places: Places,
        unprotected: Unprotected,
        program: i32,
        proxy: Option<Proxy>,
        log: Option<LookupLog>,
    ) -> Self {
        notify::hand_over_processor(&listener);
        Self { listener, places, unprotected, program, proxy, log }
    }

    fn on_call(&mut self) -> Result<(), String> {
        let Ok(Some(call)) = notify::receive(&self.listener) else { return Ok(()) };
        self.log.iter_mut().try_for_each(|log| log.record(&call))?;
        // The program behind a proxy has to know the handler too.
        restart::adjust(&call, || self.places.processes.program_of(call.pid));
        let proxy = self.proxy.as_mut().filter(|proxy| {
            proxy.calls.contains(&call.number)
                && !self.places.processes.has_thread(self.program, call.pid)
        });
        let Some(proxy) = proxy else { return self.perform(&call) };
        proxy.waiting.insert(call.id, call);
        match ipc::send(&proxy.socket, &call, &[]) {
            Ok(()) if proxy.waiting.len() < PROXIED_MAX => Ok(()),
            _ => Err("watches too many processes".to_owned()),
        }
    }

    fn on_proxied(&mut self) -> Result<(), String> {
        let Some(proxy) = &mut self.proxy else { return Ok(()) };
        let broken = || "breaks the rules of its proxy".to_owned();
        let (message, mut files) = ipc::receive(&proxy.socket).ok().flatten().ok_or_else(broken)?;
        let (id, answer) = match message {
            ProxyMessage::Proceed(id) => (id, Answer::Proceed),
            ProxyMessage::Value(id, value) => (id, Answer::Value(value)),
            ProxyMessage::File(id, close) => {
                (id, Answer::File(files.pop().ok_or_else(broken)?, close))
            }
            ProxyMessage::Finish => {
                proxy.is_finished = true;
                self.on_exit();
                return Ok(());
            }
        };
        match (proxy.waiting.remove(&id).ok_or_else(broken)?, answer) {
            (call, Answer::Proceed) => self.perform(&call),
            (call, answer) => self.send(&call, answer),
        }
    }

    fn perform(&self, call: &Call) -> Result<(), String> {
        match self.answer(call) {
            Ok(answer) => self.send(call, answer),
            Err(Refusal::Fails(errno)) => {
                self.send(call, Answer::Value((-errno.raw_os_error()).into()))
            }
            Err(Refusal::NeedsSandbox(what)) => Err(what),
        }
    }

    fn send(&self, call: &Call, answer: Answer) -> Result<(), String> {
        let sent = notify::answer(&self.listener, call.id, answer);
        sent.map_err(|error| format!("cannot receive an open file: {error}"))
    }

    fn answer(&self, call: &Call) -> Result<Answer, Refusal> {
        let needs_sandbox = |what: &str| Err(Refusal::NeedsSandbox(what.to_owned()));
        let [first, second, ..] = call.arguments;
        match calls::kind_of(call.number) {
            Some(BrokerCall::File(what)) => self.answer_for_file(call, what),
            Some(BrokerCall::Identity) => {
                Ok(Answer::Value(call.identity((JOB_ID, JOB_ID)).ok_or(Errno::INVAL)?))
            }
            Some(BrokerCall::HostName) => self.write(call, first, &machine_names(), 0),
            Some(BrokerCall::Socket) if first as i32 != libc::AF_UNIX => {
                needs_sandbox("opens a network socket")
            }
            Some(BrokerCall::Control) if NETWORK_REQUESTS.contains(&(second as u32)) => {
                needs_sandbox("looks at network interfaces")
            }
            Some(BrokerCall::Bind) => {
                match memory::read(call.pid, second.wrapping_add(SOCKET_NAME_AT)) {
                    Some([0]) => needs_sandbox("binds an abstract socket"),
                    Some(_) => Ok(Answer::Proceed),
                    None => self.check_memory(call).and(Err(Errno::FAULT.into())),
                }
            }
            Some(BrokerCall::Seccomp) if second & libc::SECCOMP_FILTER_FLAG_NEW_LISTENER != 0 => {
                needs_sandbox("watches system calls")
            }
            Some(BrokerCall::Ipc) => needs_sandbox("uses System V IPC or message queues"),
            Some(BrokerCall::Socket | BrokerCall::Control | BrokerCall::Seccomp) | None => {
                Ok(Answer::Proceed)
            }
        }
    }

    fn answer_for_file(&self, call: &Call, what: FileCall) -> Result<Answer, Refusal> {
        let file = call.file().ok_or(Errno::NOSYS)?;
        let (first, second) = (call.arguments[file.rest], call.arguments[file.rest + 1]);
        let (open_flags, mode) = match what {
            FileCall::Open => (OFlags::from_bits_retain(first as u32), second),
            FileCall::Create => (OFlags::CREATE | OFlags::WRONLY | OFlags::TRUNC, first),
            _ => (OFlags::empty(), first),
        };
        let mode = Mode::from_raw_mode(mode as u32);
        let follows = what != FileCall::ReadLink && !open_flags.contains(OFlags::NOFOLLOW);
        let Some((place, flags)) = self.locate(call, file, follows)? else {
            return Ok(Answer::Proceed);
        };
        let Place { base, ref path, is_special } = place;
        let done = |()| Answer::Value(0);
        let is_own = |id: u64| [JOB_ID, u32::MAX].contains(&(id as u32));
        let answer = match what {
            FileCall::Stat => {
                let change =
                    MetadataChange { owner: (JOB_ID, JOB_ID), ..MetadataChange::default() };
                match metadata::read(call, (base, path, flags), &change) {
                    Ok((at, bytes)) => return self.write(call, at, &bytes, 0),
                    Err(errno) => Err(errno),
                }
            }
            FileCall::SetOwner if is_own(first) && is_own(second) => {
                rustix::fs::statat(base, path, flags).map(drop).map(done)
            }
            FileCall::SetOwner => return Err(Errno::INVAL.into()),
            _ if !is_special => Ok(Answer::Proceed),
            FileCall::Open | FileCall::Create => {
                let file = self.places.open_file(&place, open_flags, mode)?;
                Ok(Answer::File(file, open_flags.contains(OFlags::CLOEXEC)))
            }
            FileCall::Access => {
                rustix::fs::accessat(base, path, Access::from_bits_retain(first as _), flags)
                    .map(done)
            }
            FileCall::Attribute => rustix::fs::statat(base, path, flags).and(Err(Errno::NODATA)),
            FileCall::SetMode => rustix::fs::chmodat(base, path, mode, AtFlags::empty()).map(done),
            FileCall::ReadLink => {
                let mut target =
                    self.places.read_link(call.pid, &place)?.into_os_string().into_encoded_bytes();
                target.truncate(second as u32 as usize);
                return self.write(call, first, &target, target.len() as i64);
            }
            FileCall::Other => {
                return Err(Refusal::NeedsSandbox(
                    "executes, enters or changes a path in /proc or /dev".to_owned(),
                ));
            }
        };
        // The kernel knows the exact error.
        Ok(if is_special { answer? } else { answer.unwrap_or(Answer::Proceed) })
    }

    /// Returns the file of a call, and the flags with which it is reached. Returns `None` if the call names none.
    fn locate(
        &self,
        call: &Call,
        NamedFile { directory, address, mut flags, .. }: NamedFile,
        follows: bool,
    ) -> Result<Option<(Place<'_>, AtFlags)>, Refusal> {
        let path = if address == 0 { Some(Vec::new()) } else { memory::path(call.pid, address) };
        let Some(path) = path else { return self.check_memory(call).map(|()| None) };
        if path.is_empty() {
            let place = (self.places.descriptor(call.pid, directory), AtFlags::empty());
            return Ok(flags.contains(AtFlags::EMPTY_PATH).then_some(place));
        }
        flags &= AtFlags::SYMLINK_NOFOLLOW;
        let follows = follows && flags.is_empty() || path.ends_with(b"/");
        flags.set(AtFlags::SYMLINK_NOFOLLOW, !follows);
        let place =
            self.places.find(call.pid, directory, OsStr::from_bytes(&path).as_ref(), follows)?;
        Ok(Some((place, flags)))
    }

    /// Writes the result of a call to its caller, and returns `value` as the answer.
    fn write(
        &self,
        call: &Call,
        address: u64,
        bytes: &[u8],
        value: i64,
    ) -> Result<Answer, Refusal> {
        match memory::write(call.pid, address, bytes) {
            true => Ok(Answer::Value(value)),
            false => self.check_memory(call).and(Err(Errno::FAULT.into())),
        }
    }

    /// Distinguishes a caller that hides its memory (`PR_SET_DUMPABLE`) from one with a wrong address.
    fn check_memory(&self, call: &Call) -> Result<(), Refusal> {
        match self.places.read_link(call.pid, &self.places.descriptor(call.pid, libc::AT_FDCWD)) {
            Err(Errno::ACCESS) => Err(Refusal::NeedsSandbox("hides its memory".to_owned())),
            _ => Ok(()),
        }
    }
}

/// Returns the `struct utsname` of a sandbox.
fn machine_names() -> Vec<u8> {
    let real = rustix::system::uname();
    let names =
        [real.sysname(), c"", real.release(), real.version(), real.machine(), real.domainname()];
    let mut names = names.map(|name| name.to_bytes().to_vec());
    names[1] = HOST_NAME.to_vec();
    names.iter_mut().for_each(|name| name.resize(NAME_BYTES, 0));
    names.concat()
}
