//! Proven failures, after which the tool need not run again.
//!
//! A call whose sandbox failed is planned again at its place in the build. A plain build would fail
//! there in the same way if
//!
//! - the tool ran on this machine, in this build, and ended by itself with status 1;
//! - its messages are about the source, and about nothing that a sandbox may lack
//!   ([`DiagnosticFormat`]);
//! - the compiler itself, asked here which files it reads, lists only files that the sandbox had,
//!   and no file has changed: both plans are the thunk that failed.
//!
//! Then the answer is the recorded status and output, and the files are left as the tool would have
//! left them. In every other case, the real tool runs.
//!
//! [`DiagnosticFormat`]: mesh_frontend::DiagnosticFormat

use mesh_frontend::{Call, Frontends, PlannedOutput, PlannedThunk, StaleObject, TerminalInfo};
use mesh_node::ansi::strip_ansi;
use mesh_node::driver::restore_outputs;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::thunk::Reduction;
use mesh_sandbox::Outcome;

use super::answer::Answerer;
use super::answer::{CallReply, CallerInfo};
use crate::step::streams::{CallerStreams, OutputRules};

/// Exit status of a compiler that found errors.
pub(super) const FOUND_ERRORS: u8 = 1;

/// Tag of a compiler's main output.
const OBJECT: &str = "out";

impl Answerer<'_> {
    /// Answers a call whose sandbox has failed, if the failure is proven to be the tool's own.
    pub(super) fn replay_failure(&self, call: &Call, origin: &CallerInfo) -> Option<CallReply> {
        let planned = self.plan(call, origin.pid, Frontends::plan).ok()?;
        let (name, _) = planned.thunk.encode().ok()?;
        let outcome = self.failed_run(&planned, name)?;
        let format = planned.diagnostics.filter(|_| outcome.stdout.digest().length == 0)?;
        let messages =
            self.pass.context.store.read(outcome.stderr.digest(), limits::STREAM_BYTES).ok()?;
        let messages = String::from_utf8(strip_ansi(&messages)).ok()?;
        let rules = origin.output_rules(call, &planned);
        let terminal =
            origin.streams.is_terminal.then(|| terminal_info(call, &origin.streams, rules));
        if terminal.is_some_and(|terminal| !format.matches_pipe_output(terminal, &messages)) {
            return None;
        }
        let removed = removed_by(&planned, &outcome, format.classify(&messages)?)?;
        let again = self.plan(call, origin.pid, Frontends::plan_with_compiler).ok()?;
        if again.thunk != planned.thunk {
            return None;
        }
        let reduction = reduction_of(name, outcome);
        let mut result =
            self.pass.results().result(&planned.outputs, &reduction, origin.umask, rules).ok()?;
        result.done.status = FOUND_ERRORS;
        result.removed = removed;
        self.pass.results().write_outputs(result, origin.pid).ok()
    }

    /// Returns the outcome of a failed run of this thunk, or of its relocated variant.
    fn failed_run(&self, planned: &PlannedThunk, name: ThunkName) -> Option<Outcome> {
        let relocation = self.pass.context.relocation_of(planned);
        let relocated = relocation.and_then(|it| it.thunk(&planned.thunk).map(|thunk| (it, thunk)));
        let Some((relocation, thunk)) = relocated else {
            return self.pass.context.failures.outcome(name);
        };
        let mut outcome = self.pass.context.failures.outcome(thunk.encode().ok()?.0)?;
        let streams = [&mut outcome.stdout, &mut outcome.stderr];
        let restored =
            restore_outputs(&self.pass.context.store, &relocation, &mut outcome.outputs, streams);
        restored.is_ok_and(|is_whole| is_whole).then_some(outcome)
    }
}

/// Returns the older outputs that the failing tool has removed; `None` if its effect on one of them
/// is not known.
fn removed_by(
    planned: &PlannedThunk,
    outcome: &Outcome,
    object: StaleObject,
) -> Option<Vec<PlannedOutput>> {
    let mut removed = Vec::new();
    for output in &planned.outputs {
        let is_object = output.tag.as_str() == OBJECT;
        let is_left = outcome.outputs.contains_key(&output.tag);
        let is_here = output.path.symlink_metadata().is_ok();
        match (is_object, is_left) {
            (true, false) if is_here && object == StaleObject::Removed => {
                removed.push(output.clone());
            }
            (true, false) | (false, true) => {}
            (false, false) if !is_here => {}
            _ => return None,
        }
    }
    Some(removed)
}

/// Returns the terminal to which a call's errors go, as GCC sees it.
fn terminal_info(call: &Call, streams: &CallerStreams, rules: OutputRules) -> TerminalInfo {
    let variable = |name: &str| call.environment.get(name).map(String::as_str);
    let given = variable("COLUMNS").and_then(|text| text.parse().ok()).filter(|width| *width > 0);
    let may_have_links =
        rules.links.is_some_and(|links| links.end.is_some() && !links.are_in_thunk);
    TerminalInfo { columns: given.or(streams.columns.map(usize::from)), may_have_links }
}

/// Converts a failure to the form of a result. It is never recorded.
fn reduction_of(thunk: ThunkName, outcome: Outcome) -> Reduction {
    let Outcome { outputs, stdout, stderr, usage, .. } = outcome;
    let (executor, finished_at_s) = (String::new(), 0);
    Reduction { thunk, outputs, stdout, stderr, usage, executor, finished_at_s }
}
