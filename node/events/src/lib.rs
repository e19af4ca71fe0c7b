//! The events of a session: of a build, of a series of commands, or of a run of tests.
//!
//! Drivers, supervisors and runners emit them. The record of the session is a fold over them, and every view derives from
//! that record. A text in an event is for people; what code needs to know is an enum beside it.

mod calls;
mod leases;
mod verdicts;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::name::ThunkName;
use mesh_protocol::outcome::Outcome;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::sched::offload::{Recall, WorkId};
use mesh_protocol::shared;
use mesh_protocol::thunk::{Thunk, Usage};
use serde::{Deserialize, Serialize};

pub use self::calls::{CommandEnd, LocalCause, ReturnCause};
pub use self::leases::{LeaseTimes, LeaseUpdate};
pub use self::verdicts::{DueReason, TestResult, Verdict};

/// Something that has happened in a session. A member that is `None` is this machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Event {
    /// mesh has begun to work out a step, or to restore its result. Several may overlap.
    PlanningBegan,
    /// One of those has ended.
    PlanningEnded,
    /// A call has become a thunk, with a description such as `cc src/a.c`.
    Planned(ThunkName, String),
    /// Other copies of the project cannot use the result of a thunk.
    PathBound { reason: String, advice: Option<String> },
    /// A thunk has advanced in the graph.
    Graph(ThunkEvent),
    /// An earlier run of this executor has made the result of a thunk. [`ThunkEvent::Reused`] follows.
    Found { thunk: ThunkName, usage: Usage, executor: String },
    /// Another member knew the result of a thunk; the member that ran it, if that is known.
    Learned(ThunkName, Option<PeerId>),

    /// A thunk, or that of a command, could run now.
    Ready(ThunkName),
    /// This member has received a lease, and with it the thunk and its inputs.
    Sent(ThunkName, #[serde(with = "shared")] Arc<Thunk>, PeerId),
    /// The first copy has started on this member.
    Started(ThunkName, #[serde(with = "shared")] Arc<Thunk>, Option<PeerId>),
    /// A copy has ended: its outcome, or the failure of its machine.
    Ended(ThunkName, Result<Outcome, String>),
    /// The node reports on a lease.
    Lease(LeaseUpdate),
    /// The mesh has returned no result, and the thunk runs in this process.
    FellBack { thunk: ThunkName, cause: Recall, text: String },
    /// A ready thunk has a result, has failed, or is no longer needed. No copy of it runs.
    Settled(ThunkName),
    /// The node has refused the session, with this error.
    NodeUnusable(String),
    /// The node has ended. The rest runs in this process.
    Alone,

    /// A call of a build runs as if mesh were absent; in this process, if [`Self::LocalCallEnded`] follows.
    LocalCall { argv: Vec<String>, cause: LocalCause, text: String, process: Option<u32> },
    /// That process has ended.
    LocalCallEnded(u32),
    /// A call of a build has been recorded, or has repeated the result of a run with this usage.
    WatchedCall { argv: Vec<String>, text: String, reused: Option<Usage>, outputs: Vec<PathBuf> },

    /// A command with these words has got a core of this machine.
    CommandStarted(WorkId, Vec<String>),
    /// It has left that core without an end.
    CommandDropped(WorkId),
    /// A command is offered as this thunk.
    CommandOffered(WorkId, ThunkName),
    /// A member has received a command with these variables and files. Only if [`Events::lists_files`].
    CommandSent { member: PeerId, variables: Vec<String>, files: Vec<String> },
    /// An offered command has come back.
    CommandReturned { id: Option<WorkId>, cause: ReturnCause, text: String },
    /// A command has run, or its result was repeated.
    CommandEnded(CommandEnd),
    /// A command that has failed on the member with this name runs again, and only that run counts.
    CommandRetried(Option<String>),
    /// The first command of a job starts here, to show which files the others need.
    Learning,
    /// It has not shown that, for this reason.
    NotLearned(String),

    /// The name of a selected test. The options ask only for these.
    TestListed(String),
    /// This many more tests will get a result, unless they are cancelled.
    TestsExpected(usize),
    /// The options select no test.
    NoTestSelected,
    /// Some tests have to run.
    TestsDue { suite: String, reason: DueReason, tests: Vec<String> },
    /// One command on this machine runs the selected tests of a suite, which are all if `is_complete`.
    SuiteInOnePiece { suite: String, is_complete: bool, text: String },
    /// Reports that such a command has printed. They may also be in the output of a result that follows.
    SuiteSummary { text: String, is_in_result: bool },
    /// Other members do not get the verdicts of a suite, although the project has a team.
    SuiteUnshared { suite: String, text: String },
    /// Something about a suite that the user has to know, and that no verdict shows.
    SuiteNote { suite: String, text: String },
    /// This many commands run tests.
    ShardsRunning(usize),
    /// A test does not run again.
    TestConcluded(TestResult),
    /// No more results of tests follow.
    TestsEnded,
}

/// The receiver of a session's events. It is called on any thread, and must be quick.
#[derive(Clone)]
pub struct Events {
    receive: Arc<dyn Fn(&Event) + Send + Sync>,
    /// True if it wants [`Event::CommandSent`], whose lists are long.
    pub lists_files: bool,
}

impl Events {
    /// Creates one that calls a function.
    pub fn new(receive: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        Self { receive: Arc::new(receive), lists_files: false }
    }

    /// Returns one that also calls this function, afterwards.
    pub fn and(self, also: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        let Self { receive, lists_files } = self;
        let both = move |event: &Event| {
            receive(event);
            also(event);
        };
        Self { receive: Arc::new(both), lists_files }
    }

    /// Passes on an event.
    pub fn emit(&self, event: &Event) {
        (self.receive)(event);
    }

    /// Counts the time until the result is dropped as planning.
    pub fn planning(&self) -> Planning<'_> {
        self.emit(&Event::PlanningBegan);
        Planning(self)
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Events")
    }
}

/// A period of planning.
#[must_use]
pub struct Planning<'a>(&'a Events);

impl Drop for Planning<'_> {
    fn drop(&mut self) {
        self.0.emit(&Event::PlanningEnded);
    }
}
