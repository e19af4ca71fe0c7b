//! Converts the outcome of a run to an input of the state machines: a reduction, or a failure of
//! the program or of the machine.

use std::error::Error;
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_node_transfer::FetchError;
use mesh_protocol::limits;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{Failure, FailureClass};
use mesh_protocol::thunk::Reduction;
use mesh_sandbox::{EngineError, Exit, Outcome};
use mesh_store::{Store, is_disk_full};

use crate::ansi::strip_ansi;

/// Returns the reduction of a successful run by this executor, or the failure with its reason.
pub(crate) fn to_reduction(
    store: &Store,
    name: ThunkName,
    outcome: &Outcome,
    executor: &str,
) -> Result<Reduction, Failure> {
    if !outcome.is_success() {
        let mut reason = reason(outcome);
        if let Some(line) = error_line(store, outcome) {
            reason = format!("{reason}: {line}");
        }
        return Err(Failure::of_program(reason));
    }
    Ok(Reduction {
        thunk: name,
        outputs: outcome.outputs.clone(),
        stdout: outcome.stdout,
        stderr: outcome.stderr,
        usage: outcome.usage,
        executor: executor.to_owned(),
        finished_at_s: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_secs()),
    })
}

/// Returns a failure of this machine, or of the thunk if no machine could run it.
pub(crate) fn failure(error: &(dyn Error + 'static)) -> Failure {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let is_refused = matches!(error.downcast_ref(), Some(EngineError::Refused(_)))
        || error.downcast_ref().is_some_and(FetchError::is_about_content);
    let class = if is_refused {
        FailureClass::Program
    } else if matches!(error.downcast_ref(), Some(EngineError::NeedsSandbox(_))) {
        FailureClass::NeedsSandbox
    } else if matches!(error.downcast_ref(), Some(EngineError::Limit(_))) {
        FailureClass::Limit
    } else if causes.any(|cause| cause.downcast_ref().is_some_and(is_disk_full)) {
        FailureClass::DiskFull
    } else {
        FailureClass::Machine
    };
    Failure { class, reason: mesh_protocol::typed::text::error_chain(error).into() }
}

/// Returns the first line with an error from the program's standard error, or else the last line,
/// without control characters.
fn error_line(store: &Store, outcome: &Outcome) -> Option<String> {
    let bytes = store.read(outcome.stderr.digest(), limits::REASON_STDERR_BYTES).ok()?;
    let text = Vec::from_iter(String::from_utf8_lossy(&bytes).lines().map(rendered)).join("\n");
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let error = lines.clone().find(|line| line.contains("error") || line.contains("Error"));
    let line = error.or_else(|| lines.next_back())?;
    let plain = strip_ansi(line.trim_start_matches("mesh: ").as_bytes());
    let plain = String::from_utf8_lossy(&plain);
    let kept = plain.chars().filter(|character| !character.is_control());
    Some(kept.take(limits::REASON_LINE_CHARS).collect())
}

/// Returns the text for people that a line of rustc's JSON contains. Other lines stay as they are.
fn rendered(line: &str) -> String {
    let message = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    message["rendered"].as_str().unwrap_or(line).to_owned()
}

fn reason(outcome: &Outcome) -> String {
    match outcome.exit {
        Exit::Code(0) => {
            let tags: Vec<&str> = outcome.missing.iter().map(|tag| tag.as_str()).collect();
            format!("it left no output #{}", tags.join(" #"))
        }
        Exit::Code(code) => format!("exit status {code}"),
        Exit::Signal(signal) => format!("ended by signal {signal}"),
        Exit::TimedOut => "it ran out of time".to_owned(),
        Exit::OutOfMemory => "it ran out of memory".to_owned(),
        Exit::TooLarge(excess) => excess.to_string(),
    }
}
