//! Results of runs, as exit status and as JSON.

use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::{Reduction, Usage};
use mesh_sandbox::{Exit, Outcome};
use mesh_store::Store;
use serde_json::{Map, Value, json};

use super::output_streams;
use crate::error::CliError;
use crate::exit;

/// Signal of the kernel's out-of-memory killer.
const SIGKILL: i32 = 9;

/// Signal for a process whose file exceeds the size limit.
const SIGXFSZ: i32 = 25;

/// Returns the exit status that a shell would report.
pub(crate) fn status(exit: Exit) -> u8 {
    let code = match exit {
        Exit::Code(code) => code,
        Exit::Signal(signal) => i32::from(exit::SIGNALLED) + signal,
        Exit::TimedOut => exit::TIMED_OUT.into(),
        Exit::OutOfMemory => i32::from(exit::SIGNALLED) + SIGKILL,
        Exit::TooLarge(_) => i32::from(exit::SIGNALLED) + SIGXFSZ,
    };
    u8::try_from(code).unwrap_or(u8::MAX)
}

/// Result of a run, without its outputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RunResult {
    pub(crate) exit: Exit,
    pub(crate) stdout: ValueName,
    pub(crate) stderr: ValueName,
    pub(crate) usage: Usage,
}

impl From<&Outcome> for RunResult {
    fn from(outcome: &Outcome) -> Self {
        let Outcome { exit, stdout, stderr, usage, .. } = *outcome;
        Self { exit, stdout, stderr, usage }
    }
}

impl From<&Reduction> for RunResult {
    fn from(&Reduction { stdout, stderr, usage, .. }: &Reduction) -> Self {
        Self { exit: Exit::Code(0), stdout, stderr, usage }
    }
}

impl RunResult {
    /// Returns the keys that describe a run in every JSON result: `status` as a shell reports it, what ended
    /// the run if the program did not exit by itself, the names of the streams, and how much of them was cut
    /// off.
    pub(crate) fn to_json(self, store: &Store) -> Result<Map<String, Value>, CliError> {
        let Self { exit, stdout, stderr, usage } = self;
        let mut keys = Map::new();
        let mut add = |key: &str, value: Value| keys.insert(key.to_owned(), value);
        add("status", json!(status(exit)));
        match exit {
            Exit::Code(_) => None,
            Exit::Signal(signal) => add("signal", json!(signal)),
            Exit::TimedOut => add("timed_out", json!(true)),
            Exit::OutOfMemory => add("out_of_memory", json!(true)),
            Exit::TooLarge(excess) => add("too_large", json!(excess.to_string())),
        };
        add("stdout", json!(stdout));
        add("stderr", json!(stderr));
        for (key, name) in [("stdout_cut_bytes", stdout), ("stderr_cut_bytes", stderr)] {
            let cut_bytes = output_streams::cut_bytes(store, name)?;
            if cut_bytes > 0 {
                add(key, json!(cut_bytes));
            }
        }
        add("usage", json!(usage));
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use mesh_sandbox::Excess;

    use super::*;

    #[test]
    fn an_exit_status_is_that_of_a_shell() {
        let large = Exit::TooLarge(Excess::Files { files_max: 1 });
        let codes =
            [Exit::Code(3), Exit::Signal(11), Exit::TimedOut, Exit::OutOfMemory, large].map(status);
        assert_eq!(codes, [3, 139, 124, 137, 153]);
    }

    #[test]
    fn json_names_what_ended_a_run() {
        let directory = tempfile::tempdir().unwrap();
        let options = mesh_store::StoreOptions::new(directory.path().join("store"));
        let store = Store::open(options).unwrap();
        let empty = ValueName::of(b"");
        let keys = |exit| {
            let run = RunResult { exit, stdout: empty, stderr: empty, usage: Usage::default() };
            let keys = run.to_json(&store).unwrap();
            ["status", "signal", "timed_out", "out_of_memory", "stdout_cut_bytes"]
                .map(|key| keys.get(key).cloned().unwrap_or(Value::Null).to_string())
        };
        let null = "null";
        assert_eq!(keys(Exit::Code(3)), ["3", null, null, null, null]);
        assert_eq!(keys(Exit::Signal(11)), ["139", "11", null, null, null]);
        assert_eq!(keys(Exit::TimedOut), ["124", null, "true", null, null]);
        assert_eq!(keys(Exit::OutOfMemory), ["137", null, null, "true", null]);
    }
}
