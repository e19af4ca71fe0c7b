//! Makes a process execute another program than it has asked for.
//!
//! A listener cannot change the arguments of a call, but a debugger can (ptrace(2)). The caller gets a descriptor of the
//! program, and is stopped on its way back from execve(2). Its registers are changed to those of execveat(2) with that
//! descriptor, and the kernel restarts the call. Its memory stays as it is, because it may share that with its parent.

use std::fs::File;
use std::io;
use std::sync::LazyLock;

use super::{Listener, filter};
use crate::notify::Call;
use crate::process::ancestors::status_of;

/// Returns true if the system is known to allow redirections.
pub fn can_redirect() -> bool {
    // The test may start a process.
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        // No process has this id, so that only a filter of system calls gives another error.
        let nobody = nix::unistd::Pid::from_raw(-1);
        cfg!(target_arch = "x86_64")
            && nix::sys::ptrace::interrupt(nobody) == Err(nix::Error::ESRCH)
            && filter::ptrace_scope() <= filter::SCOPE_OF_DESCENDANTS
            && status_of("self", "TracerPid").is_some_and(|tracer| tracer == "0")
            && filter::is_available()
    });
    *IS_ALLOWED
}

impl Listener {
    /// Answers a call of execve(2): the caller executes `program` with the same arguments and environment. Blocks until the
    /// caller has stopped. After an error, the call still waits for an answer.
    pub fn redirect(&self, call: &Call, program: &File) -> io::Result<()> {
        // The end of its debugger's thread releases the caller in any state, with its signals or its exit status.
        let ended = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("mesh-redirect".to_owned());
            thread.spawn_scoped(scope, || self.debug(call, program)).map(|thread| thread.join())
        })?;
        match ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            // The caller was killed, or will make its call again after a signal.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => {
                Ok(())
            }
            ended => ended,
        }
    }

    #[cfg(target_arch = "x86_64")]
    fn debug(&self, call: &Call, program: &File) -> io::Result<()> {
        use nix::sys::ptrace;
        use nix::sys::wait::{Id, WaitPidFlag, waitid};

        use crate::notify::{self, Answer, memory};

        /// `ERESTARTSYS`, with which a signal ends the wait for our answer before Linux 5.19.
        const INTERRUPTED: i64 = -512;
        /// `ERESTARTNOINTR`. The kernel restarts a call that ends with one of these errors.
        const RESTART: i64 = -513;

        if call.number != libc::SYS_execve {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let [path, arguments, environment, ..] = call.arguments;
        let descriptor = notify::add_file(&self.channel.descriptor, call.id, program)?;
        let empty_path = path + memory::path(call.pid, path).ok_or(nix::Error::ESRCH)?.len() as u64;
        let caller = nix::unistd::Pid::from_raw(call.pid.cast_signed());
        ptrace::seize(caller, ptrace::Options::empty())?;
        ptrace::interrupt(caller)?;
        self.answer(call, Answer::Value(RESTART))?;
        let change = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        while waitid(Id::Pid(caller), change) == Err(nix::Error::EINTR) {}
        let mut registers = ptrace::getregs(caller)?;
        // Otherwise, a handler of a signal runs first.
        if (registers.orig_rax, registers.rdi) == (call.number as u64, path)
            && matches!(registers.rax.cast_signed(), INTERRUPTED | RESTART)
        {
            registers.orig_rax = libc::SYS_execveat as u64;
            (registers.rdi, registers.rsi) = (descriptor.into(), empty_path);
            (registers.rdx, registers.r10) = (arguments, environment);
            registers.r8 = libc::AT_EMPTY_PATH as u64;
            ptrace::setregs(caller, registers)?;
        }
        Ok(())
    }

    /// Fails, because the registers of this architecture are not handled.
    #[cfg(not(target_arch = "x86_64"))]
    fn debug(&self, _: &Call, _: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
