//! Runs a command, a shard of tests or an action as a thunk, until its result is valid on this machine.

use mesh_events::Events;
use mesh_protocol::sched::offload::Return;
use mesh_recorder::{
    BuildError, OnlyHere, RecordOptions, RecordedEnd, Recorder, RemoteCommand, RemoteResult,
    Uncacheable,
};

/// Maximum number of its runs at one place.
const RUNS_MAX: u32 = 3;

/// End of a command, with the name of the other member that ran it.
pub type Ran = (RecordedEnd, Option<String>);

/// End of a command, or the reason why it needs another place.
pub(crate) type Outcome = Result<Ran, (Return, OnlyHere)>;

/// End of the thunk of a command.
pub(crate) enum Executed {
    /// It has this report, from the memo or from a run.
    Reported { result: RemoteResult, is_known: bool, member: Option<String> },
    /// The sandbox has ended the command, so that there is nothing to check.
    Ended(Box<RecordedEnd>),
}

/// The sandboxes of one place.
pub(crate) trait Sandboxes {
    /// Stores the thunk of the command.
    fn plan(&self, options: RecordOptions) -> Result<RemoteCommand, OnlyHere>;

    /// Runs that thunk, and answers its queries meanwhile.
    async fn execute(&self, command: &mut RemoteCommand) -> Result<Executed, OnlyHere>;

    /// Returns the receiver of the time that the check of a result takes.
    fn events(&self) -> &Events;

    /// Notes that the command is nondeterministic, as the next ones probably are.
    fn note_own_run(&self) {}
}

/// Plans a command, runs it in these sandboxes, and adopts its result.
pub(crate) async fn run(
    sandboxes: &impl Sandboxes,
    recorder: &Recorder,
    (mut options, is_action): (RecordOptions, bool),
) -> Result<Outcome, BuildError> {
    let mut runs = 0;
    loop {
        runs += 1;
        let mut is_of_others = false;
        let (way, reason) = match sandboxes.plan(options) {
            Err(reason) => (Return::Refused, reason),
            Ok(mut planned) => match sandboxes.execute(&mut planned).await {
                Err(reason) => (Return::NoResult, reason),
                Ok(Executed::Ended(end)) => return Ok(Ok((*end, None))),
                Ok(Executed::Reported { result, is_known, member }) => {
                    let _planning = sandboxes.events().planning();
                    is_of_others = recorder.has_other_answers(&planned, &result);
                    match recorder.adopt(&mut planned, &result, is_known || is_of_others)? {
                        Ok(end) => return Ok(Ok((end, member))),
                        Err(reason) => (Return::Refused, reason),
                    }
                }
            },
        };
        match reason {
            // The memo has the result for other files.
            _ if is_of_others && !options.is_new => options.is_new = true,
            OnlyHere::NeedsOwnRun if !options.is_new => {
                options.is_new = true;
                sandboxes.note_own_run();
            }
            // Watching may have disturbed it, or the planner had an old description of a file, which it has now
            // forgotten. A command runs plainly instead, but then an action would not be cached.
            OnlyHere::OtherInput(_) | OnlyHere::Uncacheable(Uncacheable::Interrupted)
                if is_action && runs < RUNS_MAX => {}
            reason => return Ok(Err((way, reason))),
        }
    }
}
