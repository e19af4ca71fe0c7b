//! Accepts the calls of interposers.
//!
//! Each call needs a thread, because planning and waiting block. Idle threads accept calls themselves, and the last one
//! starts another before it serves its call (the pattern "Leader/Followers"). Most calls therefore wake one existing thread.

use std::io::{self, Read as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use mesh_watch::Pid;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use rustix::net::Shutdown;

use super::answer::{Answerer, CallReply};
use super::real_tool::ToolCaller;
use super::{CurrentPass, Pass};
use crate::interpose::protocol::{self, Answer, RealTool};

/// Number of idle threads at which a thread ends after its call.
const IDLE_THREADS_MAX: usize = 8;

/// Handle on the threads. The socket closes with the last of them.
pub(crate) struct CallServer(Weak<Threads>);

struct Threads {
    listener: UnixListener,
    pass: CurrentPass,
    idle: AtomicUsize,
}

impl CallServer {
    pub(crate) fn start(listener: UnixListener, pass: CurrentPass) -> io::Result<Self> {
        let threads = Arc::new(Threads { listener, pass, idle: AtomicUsize::new(0) });
        threads.spawn()?;
        Ok(Self(Arc::downgrade(&threads)))
    }

    /// Refuses further calls. Their interposers become the real tools.
    pub(crate) fn stop(&self) {
        self.0.upgrade().inspect(|threads| threads.stop());
    }
}

impl Drop for CallServer {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Threads {
    fn spawn(self: &Arc<Self>) -> io::Result<()> {
        let threads = Arc::clone(self);
        let builder = std::thread::Builder::new().name("mesh-call".to_owned());
        builder.spawn(move || threads.serve()).map(drop)
    }

    fn serve(self: &Arc<Self>) {
        while self.idle.load(Ordering::Relaxed) < IDLE_THREADS_MAX {
            self.idle.fetch_add(1, Ordering::Relaxed);
            let Ok((socket, _)) = self.listener.accept() else { return self.stop() };
            let was_last = self.idle.fetch_sub(1, Ordering::Relaxed) == 1;
            // This call may wait for a later one. Without a thread for that, the connection closes, and the interposer
            // becomes the real tool.
            if was_last && self.spawn().is_err() {
                continue;
            }
            // The id is 0 for a caller in an outer namespace, which the type of rustix cannot represent.
            let pid =
                getsockopt(&socket, PeerCredentials).map_or(0, |peer| peer.pid().cast_unsigned());
            let pass = Arc::clone(&self.pass.borrow());
            pass.calls.add(pid);
            serve_call(&socket, &pass, pid);
            pass.calls.remove(pid);
        }
    }

    /// Makes `connect` fail, and `accept` in all threads.
    fn stop(&self) {
        let _ = rustix::net::shutdown(&self.listener, Shutdown::Both);
    }
}

/// Serves one call. Errors are ignored: they mean that the calling process has died.
fn serve_call(socket: &UnixStream, pass: &Arc<Pass>, pid: Pid) {
    let Ok(Some((request, streams))) = protocol::receive_request(socket) else { return };
    let caller = ToolCaller::of(&request);
    let call = request.arguments.join(" ");
    match (Answerer { pass }).answer(request, streams, pid) {
        CallReply::Done(done) => drop(protocol::send_answer(socket, &Answer::Done(done))),
        CallReply::Local(program, further) => {
            let tool = RealTool { further, ..caller.become_tool(&pass.context, &program, false) };
            drop(protocol::send_answer(socket, &Answer::Tool(tool)));
        }
        // Waits for the end of the caller.
        CallReply::Never => drop((&*socket).read(&mut [0])),
        CallReply::Report { program, reason } => {
            let tool = caller.become_tool(&pass.context, &program, true);
            let mut status = [0];
            let sent = protocol::send_answer(socket, &Answer::Tool(tool));
            let ended = sent.and_then(|()| (&*socket).read_exact(&mut status));
            if ended.is_ok() && status == [0] {
                pass.context.console.note(&format_args!("{call}: succeeded locally, but {reason}"));
            }
        }
    }
}
