//! Turns what happens to commands into events.

use std::ffi::OsStr;
use std::time::Duration;

use mesh_events::{CommandEnd, Event, Events, ReturnCause};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::offload::WorkId;
use mesh_recorder::{OnlyHere, RecordedEnd, RemoteCommand};

use crate::SessionOptions;

#[derive(Clone)]
pub(crate) struct Reporter {
    pub(crate) events: Events,
}

impl Reporter {
    pub(crate) fn new(options: &SessionOptions) -> Self {
        Self { events: options.events.clone() }
    }

    pub(crate) fn sent(&self, member: PeerId, command: &RemoteCommand) {
        if self.events.lists_files {
            let variables = texts(command.variables());
            self.events.emit(&Event::CommandSent {
                member,
                variables,
                files: texts(command.files()),
            });
        }
    }

    /// Reports a command that has come back. One of a submitted job has no number.
    pub(crate) fn returned(&self, id: Option<WorkId>, reason: &OnlyHere, is_expected: bool) {
        let cause = match reason {
            _ if is_expected => ReturnCause::Withdrawn,
            OnlyHere::Connected(_) => ReturnCause::Network,
            OnlyHere::NoResult(_) => ReturnCause::NoResult,
            _ => ReturnCause::Refused,
        };
        self.events.emit(&Event::CommandReturned { id, cause, text: reason.to_string() });
    }

    pub(crate) fn ended(
        &self,
        id: Option<WorkId>,
        argv: Vec<String>,
        (end, member): (&RecordedEnd, Option<&str>),
        time: Duration,
    ) {
        self.events.emit(&Event::CommandEnded(CommandEnd {
            id,
            argv,
            code: end.code,
            is_reused: end.is_reused,
            is_disturbed: end.is_disturbed,
            member: member.map(str::to_owned),
            time: time.into(),
            usage: end.usage,
            uncacheable: end.uncacheable.as_ref().map(ToString::to_string),
        }));
    }

    pub(crate) fn learning(&self) {
        self.events.emit(&Event::Learning);
    }

    pub(crate) fn not_learned(&self, reason: &str) {
        self.events.emit(&Event::NotLearned(reason.to_owned()));
    }
}

fn texts(all: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Vec<String> {
    all.into_iter().map(|it| it.as_ref().to_string_lossy().into_owned()).collect()
}
