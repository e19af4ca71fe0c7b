//! Gives the user's terminal to the programs that interact with it.
//!
//! A build writes to a substitute ([`crate::output`]), which has no keyboard and no job control. A program shows that
//! it needs more when it reads the terminal, opens it, or changes its modes. That call waits until no step is pending.
//! mesh then replaces the substitute by the real terminal in the descriptors of this program, and of each that starts later.

use std::path::Path;

use mesh_watch::notify::{Call, memory};
use mesh_watch::{Listener, Pid, TerminalRequest};
use rustix::termios::tcgetpgrp;

use super::OutputCapture;

impl OutputCapture {
    /// Returns true if a path leads to the terminal or its substitute.
    pub(crate) fn is_terminal(&self, path: &Path) -> bool {
        let terminal = self.terminal.as_ref();
        terminal.is_some_and(|terminal| path.metadata().is_ok_and(|found| terminal.is(&found)))
    }

    /// Returns true if a request needs the real terminal. Otherwise, prepares the substitute for it.
    pub(crate) fn needs_terminal(&self, path: &Path, request: TerminalRequest) -> bool {
        let Some(terminal) = self.terminal.as_ref().filter(|_| self.is_terminal(path)) else {
            return false;
        };
        match request {
            _ if self.has_yielded() => true,
            // Node.js and others restore modes that they have never changed.
            TerminalRequest::SetModes(modes) => terminal.modes() != Some(modes),
            TerminalRequest::SetGroup => true,
            TerminalRequest::GetGroup(_) => false,
            TerminalRequest::GetSize => {
                self.follow_terminal();
                false
            }
        }
    }

    /// Writes the foreground process group to the memory of a program that asks the substitute. Returns true if it did.
    pub(crate) fn report_group(&self, pid: Pid, path: &Path, address: u64) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| {
            path.metadata().is_ok_and(|found| terminal.is_substitute(&found))
                && tcgetpgrp(&terminal.real).is_ok_and(|group| {
                    memory::write(pid, address, &group.as_raw_pid().to_ne_bytes())
                })
        })
    }

    /// Replaces the substitute in all descriptors of a process whose call waits. Blocks while the terminal does.
    pub(crate) fn give_terminal(&self, listener: &Listener, call: &Call) {
        let Some(terminal) = &self.terminal else { return };
        self.yield_terminal();
        for entry in
            std::fs::read_dir(format!("/proc/{}/fd", call.pid)).into_iter().flatten().flatten()
        {
            if entry.path().metadata().is_ok_and(|found| terminal.is_substitute(&found))
                && let Ok(number) = entry.file_name().to_string_lossy().parse()
            {
                // The caller may have been killed.
                let _ = listener.replace_file(call, number, &terminal.real);
            }
        }
    }
}
