//! Events of the commands of a [`Dispatcher`](crate::Dispatcher).

use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::peer::PeerId;
use mesh_recorder::{OnlyHere, RecordOptions, RecordedCommand, RecordedEnd, RemoteCommand};

/// Something that has happened to a command.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A member has received the command, and the files for which it has asked.
    Sent(PeerId, &'a RemoteCommand),
    /// The command was meant for another member, and has to run here.
    Returned(&'a OnlyHere),
    /// The command has run, or its result was repeated.
    Ended {
        /// The command.
        command: &'a RecordedCommand,
        /// The way in which it was run.
        options: RecordOptions,
        /// Its end.
        end: &'a RecordedEnd,
        /// Name of the other member that ran it.
        member: Option<&'a str>,
        /// Time since it got its place.
        time: Duration,
    },
    /// The first command of a job starts here, to show which files the others need.
    Learning,
    /// It has not shown that, for this reason.
    NotLearned(&'a str),
}

/// Receives events, on any thread. It must be quick.
pub type Observer = Arc<dyn Fn(Event<'_>) + Send + Sync>;
