//! Reports the calls that run as if mesh were absent, and their ends.

use std::fmt::Display;
use std::sync::OnceLock;

use mesh_events::{Event, Events, LocalCause};
use mesh_frontend::{Call, LocalReason, Tool};
use mesh_watch::Pid;
use mesh_watch::process::exits::Exits;

pub(crate) struct LocalCalls {
    events: Events,
    /// Started by the first call.
    exits: OnceLock<Option<Exits>>,
}

impl LocalCalls {
    pub(super) fn new(events: Events) -> Self {
        Self { events, exits: OnceLock::new() }
    }

    /// Reports a call whose tool runs in this process of the build, or has run already.
    pub(super) fn report(
        &self,
        process: Option<Pid>,
        argv: &[String],
        cause: LocalCause,
        text: impl Display,
    ) {
        // The time of a probe is that of the script which makes it.
        let process = process.filter(|_| cause != LocalCause::Probe);
        self.events.emit(&Event::LocalCall {
            argv: argv.to_vec(),
            cause,
            text: text.to_string(),
            process,
        });
        if let Some(pid) = process.filter(|pid| !self.follow(*pid)) {
            self.events.emit(&Event::LocalCallEnded(pid));
        }
    }

    /// Returns true if the end of a process will be reported.
    fn follow(&self, pid: Pid) -> bool {
        let events = self.events.clone();
        let start = || Exits::start(move |pid| events.emit(&Event::LocalCallEnded(pid))).ok();
        self.exits.get_or_init(start).as_ref().is_some_and(|exits| exits.add(pid))
    }
}

/// Classifies the reason of a frontend. `otherwise` is for a gap in a model.
pub(super) fn cause_of(call: &Call, reason: &LocalReason, otherwise: LocalCause) -> LocalCause {
    match reason {
        LocalReason::Question(_) | LocalReason::Conftest | LocalReason::TemporarySource(_) => {
            LocalCause::Probe
        }
        LocalReason::SpecialOutput(path) if path == "/dev/null" => LocalCause::Probe,
        // Cargo and build scripts test rustc in this way, and makefiles the options of a compiler.
        LocalReason::StandardInput
            if Tool::suggested_by(&call.program) == Some(Tool::Rustc)
                || call.arguments.iter().any(|it| it == "/dev/null") =>
        {
            LocalCause::Probe
        }
        LocalReason::UnknownCompiler(_) if otherwise == LocalCause::Unmodelled => {
            LocalCause::UnknownCompiler
        }
        LocalReason::Failed(_) | LocalReason::DiskFull(_) => LocalCause::Error,
        _ => otherwise,
    }
}
