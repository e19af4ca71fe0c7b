//! The ways in which a command can be run.

use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::time::Duration;

use mesh_protocol::name::Digest;
use mesh_store::Store;
use mesh_watch::streams::{is_null, is_same, metadata_of};

use super::host::HostedCall;
use crate::os::descriptors::{Input, Sink};

/// Relation of a command to others. All but a single one return their output instead of printing it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// It has the standard streams of this process.
    #[default]
    Single,
    /// It is one of many.
    Item(ItemStreams),
    /// It runs tests. It always runs, standard error goes to standard output, and a failure on another member is a
    /// result. Its caller gets the [`Inputs`](crate::Inputs), and remembers the verdicts itself.
    Test,
    /// It is a call of a build.
    Hosted(HostedCall),
}

/// Streams of a command that is one of many. By default, it gets no input, and a process group of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ItemStreams {
    /// It has the standard input and the process group of this process.
    pub has_input: bool,
    /// Its standard error goes to standard output.
    pub is_joined: bool,
}

impl ItemStreams {
    /// Returns the streams of this process. A terminal does not count as input.
    pub fn own() -> Self {
        let has_input = !io::stdin().is_terminal()
            && metadata_of(&io::stdin()).is_ok_and(|found| !is_null(&found));
        Self { has_input, is_joined: is_same(&io::stdout(), &io::stderr()) }
    }
}

/// Options for one run of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecordOptions {
    /// It runs even if its result is known.
    pub is_new: bool,
    /// Its relation to other commands.
    pub role: Role,
    /// Time after which it is ended.
    pub timeout: Option<Duration>,
    /// The paths that it used are returned.
    pub has_footprint: bool,
    /// Its result is also remembered and repeated if it exits with an error.
    pub remembers_failure: bool,
    /// It uses the network, so it always runs, and nobody follows its system calls.
    pub has_network: bool,
    /// Number of equal commands before it in the same run. Each has a result of its own.
    pub occurrence: u64,
    /// Nobody follows its system calls, because that may have disturbed its last run.
    pub is_unwatched: bool,
    /// The user says that its result may be repeated, whatever it does with randomness and time.
    pub is_repeatable: bool,
}

impl RecordOptions {
    /// Returns true if the command runs tests.
    pub fn is_test(self) -> bool {
        self.role == Role::Test
    }

    /// Returns the streams that the command has on another member.
    pub(crate) fn streams(self) -> ItemStreams {
        match self.role {
            Role::Single | Role::Test => ItemStreams::default(),
            Role::Item(streams) => streams,
            Role::Hosted(call) => ItemStreams { has_input: true, is_joined: call.is_joined },
        }
    }

    pub(crate) fn plan(self, store: &Store) -> RecordingPlan {
        let (is_many, is_test, streams) =
            (self.role != Role::Single, self.is_test(), self.streams());
        let is_detached = is_many && !streams.has_input;
        let is_joined =
            is_test || streams.is_joined || !is_many && is_same(&io::stdout(), &io::stderr());
        let (input, variant) = match self.role {
            Role::Hosted(call) => (call.input, call.variant),
            _ if is_detached => (Input::Constant, None),
            _ => (Input::of(io::stdin().as_fd(), store), None),
        };
        let sinks = match self.role {
            Role::Single => [Sink::of(&io::stdout()), Sink::of(&io::stderr())],
            Role::Hosted(call) if call.is_terminal => {
                [if is_joined { Sink::Terminal } else { Sink::Pipe }, Sink::Terminal]
            }
            _ => [Sink::Pipe; 2],
        };
        let occurrence = (self.occurrence > 0).then(|| Digest::of(&self.occurrence.to_le_bytes()));
        RecordingPlan {
            input,
            sinks,
            is_joined,
            is_many,
            is_detached,
            has_group: is_detached && mesh_watch::packet::has_socket_pairs(),
            is_test,
            is_watched: !self.has_network && !self.is_unwatched,
            variant: variant.or(occurrence),
        }
    }
}

/// Connections of a command to its surroundings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordingPlan {
    pub(crate) input: Input,
    pub(crate) sinks: [Sink; 2],
    /// Standard output and standard error are the same file.
    pub(crate) is_joined: bool,
    pub(crate) is_many: bool,
    /// It gets no input.
    pub(crate) is_detached: bool,
    /// It has a process group of its own, to which this process forwards signals.
    pub(crate) has_group: bool,
    pub(crate) is_test: bool,
    pub(crate) is_watched: bool,
    /// See [`HostedCall::new`].
    pub(crate) variant: Option<Digest>,
}
