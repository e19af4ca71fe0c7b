//! Signals to this process. It ends by the signal that ends the build, so that its own parent sees
//! the same as with a plain build, and it survives the signal for files that grow too large.
#![allow(unsafe_code)] // signal(2): no crate of ours removes installed handlers.

use rustix::process::{Resource, Rlimit, Signal, getpid, kill_process, setrlimit};

/// Ends this process as if it had no handler for this signal. Returns only if that fails.
pub fn end_by(signal: Signal) {
    // A program that crashed has left its own core dump.
    let no_core = Rlimit { current: Some(0), maximum: Some(0) };
    let _ = setrlimit(Resource::Core, no_core);
    // SAFETY: removes a handler and installs none.
    unsafe { libc::signal(signal.as_raw(), libc::SIG_DFL) };
    let _ = kill_process(getpid(), signal);
}

/// Stops this process as if it had no handler for `SIGTSTP`. Returns when it continues.
pub fn suspend() {
    // SAFETY: all-zero is the default action. The second call installs the action that the first one has removed.
    unsafe {
        let (default, mut handler) = std::mem::zeroed::<(libc::sigaction, libc::sigaction)>();
        libc::sigaction(libc::SIGTSTP, &raw const default, &raw mut handler);
        libc::raise(libc::SIGTSTP);
        libc::sigaction(libc::SIGTSTP, &raw const handler, std::ptr::null_mut());
    }
}

/// Makes a write beyond the file size limit (`ulimit -f`) fail like one to a full disk, instead of
/// ending this process. Programs that it starts get the previous handling of the signal.
pub fn outlive_file_limit() {
    extern "C" fn do_nothing(_: libc::c_int) {}
    let handler: extern "C" fn(libc::c_int) = do_nothing;
    // SAFETY: the handler does nothing, and handlers do not outlive an execve(2) (signal(7)). If
    // the signal was ignored, it is ignored again.
    unsafe {
        if libc::signal(libc::SIGXFSZ, handler as libc::sighandler_t) == libc::SIG_IGN {
            libc::signal(libc::SIGXFSZ, libc::SIG_IGN);
        }
    }
}
