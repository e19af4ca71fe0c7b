//! `mesh function`: runs thunks in the invocations of a function platform.
//!
//! Goals: each invocation is a process with a directory of its own, so that a warm container keeps nothing of an
//! earlier one; work is handed back before the deadline; a wrong event gets an error, and the next one is served.
//! Non-goal: a cache across invocations.

mod deadline;
mod http;
pub(crate) mod lambda;
mod wrapped;

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::typed::text;
use mesh_protocol::wire::admission::{Ticket, clean_name};
use mesh_recorder::own_program;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::ephemeral::{self, TemporaryHome};
use super::runtime::{self, Termination};
use crate::args::FunctionArgs;
use crate::config::ENGINE_VARIABLE;
use crate::error::CliError;
use crate::{environment, logging, stderr};

/// Variable with the secret that callers of the HTTP endpoint send as a bearer token.
pub(super) const TOKEN_VARIABLE: &str = "MESH_FUNCTION_TOKEN";

/// Header with which a caller asks for a space in the response whenever this many seconds have passed.
pub(super) const HEARTBEAT_HEADER: &str = "Mesh-Heartbeat";

/// Maximum size of an event, in bytes.
const EVENT_BYTES_MAX: usize = 32 << 20;

/// Maximum size of an output that the response to a batch contains.
const CONTENT_MAX: &str = "4M";

/// Maximum size of the results in a response, in bytes. Lambda allows 6 MiB.
const RESULTS_BYTES_MAX: usize = 6_000_000;

/// Defaults of an event, in seconds.
const IDLE_S: u64 = 5;
const LIFE_S: u64 = 900;

/// Maximum time in an event, in seconds.
const TIME_MAX_S: u64 = limits::EPHEMERAL_LIFE.s();

/// Time before the deadline at which a worker has handed back its thunks, and at which it is killed.
const FAREWELL_TIME: Duration = Duration::from_millis(1500);
const RESPONSE_TIME: Duration = Duration::from_millis(300);

/// Input of an invocation: a ticket, or thunks in the JSON form with their inputs inline.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `ticket` or `thunks`")]
pub(super) struct Event {
    pub(super) ticket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) thunks: Option<Vec<Value>>,
    pub(super) name: Option<String>,
    pub(super) slots: Option<u32>,
    pub(super) idle_exit_s: Option<u64>,
    pub(super) max_lifetime_s: Option<u64>,
}

/// Response to a failed invocation, in the form of Lambda.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Failure {
    error_type: String,
    error_message: String,
}

impl Failure {
    const INVALID: &str = "InvalidEvent";

    fn new(kind: &str, message: impl Display) -> Self {
        Self { error_type: kind.to_owned(), error_message: message.to_string() }
    }

    fn invalid(message: impl Display) -> Self {
        Self::new(Self::INVALID, format_args!("invalid event: {message}"))
    }

    fn of_worker(message: impl Display) -> Self {
        Self::new("WorkerFailed", message)
    }
}

/// The status and the body of a response over HTTP.
type Answer = (StatusCode, Value);

fn answer(invoked: Result<Value, Failure>) -> Answer {
    match invoked {
        Ok(result) => (StatusCode::OK, result),
        Err(failure) if failure.error_type == Failure::INVALID => {
            (StatusCode::BAD_REQUEST, json!(failure))
        }
        Err(failure) => (StatusCode::INTERNAL_SERVER_ERROR, json!(failure)),
    }
}

fn refusal(status: StatusCode, reason: impl Display) -> Answer {
    (status, json!(Failure::new("Refused", reason)))
}

/// Hash of the expected `Authorization`, so that the time of a comparison tells nothing about the token.
struct Token(Digest);

impl Token {
    fn of_environment() -> Option<Self> {
        let token = environment::text(TOKEN_VARIABLE)?;
        Some(Self(Digest::of(format!("Bearer {token}").as_bytes())))
    }

    fn check(&self, authorization: Option<&[u8]>) -> Result<(), Answer> {
        if authorization.map(Digest::of) == Some(self.0) {
            return Ok(());
        }
        let reason = format!("the bearer token is not the function's {TOKEN_VARIABLE}");
        Err(refusal(StatusCode::UNAUTHORIZED, reason))
    }
}

pub(crate) fn run(args: &FunctionArgs) -> Result<(), CliError> {
    runtime::start()?.block_on(async {
        let termination = Termination::listen()?;
        match args.listen {
            Some(address) => http::serve(address, args, termination).await,
            None => lambda::serve(termination).await,
        }
    })
}

async fn read_event(body: Incoming) -> Result<Bytes, Failure> {
    let read = Limited::new(body, EVENT_BYTES_MAX).collect().await;
    let failed = |error| {
        Failure::invalid(format_args!("{error}; it may have {} MiB", EVENT_BYTES_MAX >> 20))
    };
    Ok(read.map_err(failed)?.to_bytes())
}

/// Serves one event. The platform ends the invocation after `time_left`. With `stop`, it hands back its work early.
async fn invoke(
    event: &[u8],
    time_left: Duration,
    stop: impl Future<Output = ()>,
) -> Result<Value, Failure> {
    let event = text::unmarked(event).map_err(Failure::invalid)?;
    let event: Event = serde_json::from_slice(&event).map_err(Failure::invalid)?;
    let within = |key, value: u64, max| match (1..=max).contains(&value) {
        true => Ok(value),
        false => Err(Failure::invalid(format_args!("`{key}` must be from 1 to {max}"))),
    };
    within("slots", event.slots.unwrap_or(1).into(), limits::CLAIM_CORES.into())?;
    let idle_s = within("idle_exit_s", event.idle_exit_s.unwrap_or(IDLE_S), TIME_MAX_S)?;
    let life_s = within("max_lifetime_s", event.max_lifetime_s.unwrap_or(LIFE_S), TIME_MAX_S)?;
    let life_s = life_s.min(time_left.saturating_sub(FAREWELL_TIME).as_secs());
    if life_s == 0 {
        return Err(Failure::of_worker(
            "no time is left for work; raise the timeout of the function",
        ));
    }
    let (life, kill) = (Duration::from_secs(life_s), time_left - RESPONSE_TIME);
    match (event.ticket, event.thunks) {
        (Some(ticket), None) => {
            let ticket = Ticket::from_pasted(&ticket)
                .map_err(|error| Failure::invalid(format_args!("`ticket`: {error}")))?
                .to_string();
            if event.name.as_deref().is_some_and(|name| name.is_empty() || clean_name(name) != name)
            {
                return Err(Failure::invalid("`name` must be a short line of text"));
            }
            let mut words =
                ephemeral::join_arguments(event.name.as_deref(), event.slots, idle_s, life_s);
            words.extend(["--json", "-"].map(str::to_owned));
            let kill = kill.min(life + limits::DRAIN_TIMEOUT.into());
            let (mut lines, error) = run_mesh(&words, &ticket, kill, stop).await?;
            lines.pop().ok_or_else(|| Failure::of_worker(error))
        }
        (None, Some(thunks)) => {
            let input = String::from_iter(thunks.iter().map(|thunk| format!("{thunk}\n")));
            let mut words = ["force", "-kq", "--local", "--contents", CONTENT_MAX, "-"]
                .map(str::to_owned)
                .to_vec();
            words.extend(event.slots.map(|slots| format!("--slots={slots}")));
            let (lines, error) = run_mesh(&words, &input, life, stop).await?;
            Ok(json!({ "results": results(thunks.len(), lines, &error) }))
        }
        _ => Err(Failure::invalid("it needs either `ticket` or `thunks`")),
    }
}

/// Returns a result for each thunk of a batch: its line, or an error. Outputs outside of the response would be lost.
fn results(count: usize, lines: Vec<Value>, error: &str) -> Vec<Value> {
    let mut results: Vec<Value> =
        (1..=count).map(|line| json!({"line": line, "error": error})).collect();
    let mut room = RESULTS_BYTES_MAX;
    for result in lines {
        let at = result["line"].as_u64().and_then(|line| (line as usize).checked_sub(1));
        let Some(place) = at.and_then(|at| results.get_mut(at)) else { continue };
        match room
            .checked_sub(result.to_string().len())
            .filter(|_| has_all(&result, &result["contents"]))
        {
            Some(left) => (*place, room) = (result, left),
            None => {
                place["error"] = "an output is a directory, or too large for the response".into()
            }
        }
    }
    results
}

/// Returns true if `contents` has all values that a part of a result names.
fn has_all(part: &Value, contents: &Value) -> bool {
    match part {
        Value::Object(fields) => fields.values().all(|field| has_all(field, contents)),
        Value::String(text) => {
            contents.get(text).is_some()
                || !text.parse::<ValueName>().is_ok_and(|it| it.digest().length > 0)
        }
        _ => true,
    }
}

/// Runs this program in a new home, and removes that. Returns the lines of JSON that it has printed, and the reason
/// for any that are missing.
async fn run_mesh(
    words: &[String],
    input: &str,
    time: Duration,
    stop: impl Future<Output = ()>,
) -> Result<(Vec<Value>, String), Failure> {
    let run = async {
        let home = TemporaryHome::new()?;
        let (stdin, stdout) = (home.path().join("stdin"), home.path().join("stdout"));
        fs::write(&stdin, input)?;
        let mut command = command(home.path());
        command.args(words).stdin(File::open(stdin)?).stdout(File::create(&stdout)?);
        let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let error = match tokio::time::timeout(time, follow(&mut child, stop)).await {
            Ok(ended) => ended.map(|(status, last)| {
                last.filter(|_| status.code().is_some()).unwrap_or(status.to_string())
            })?,
            Err(_) => {
                child.kill().await.map(|()| "the invocation reached its deadline".to_owned())?
            }
        };
        let lines = fs::read(stdout)?;
        io::Result::Ok((
            serde_json::Deserializer::from_slice(&lines)
                .into_iter()
                .map_while(Result::ok)
                .collect(),
            error,
        ))
    };
    run.await.map_err(|error| Failure::of_worker(format_args!("cannot run a worker: {error}")))
}

/// Returns this program without the credentials that platforms put into the environment.
fn command(home: &Path) -> Command {
    let mut command = Command::new(own_program::PATH);
    let kept = [ENGINE_VARIABLE, logging::VARIABLE, mesh_sandbox::devices::PATH_VARIABLE];
    command.arg0("mesh").arg("--with-parent").process_group(0).env_clear();
    // Lambda is a wall. A server may run on any machine, so that its owner has to say so, as the image does.
    let engine = if std::env::var_os(lambda::API_VARIABLE).is_some() { "any" } else { "auto" };
    command.env("MESH_HOME", home).env("TMPDIR", home).env(ENGINE_VARIABLE, engine);
    command.envs(kept.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    command
}

/// Copies the messages of a child to the log until it ends, and returns the last one.
async fn follow(
    child: &mut tokio::process::Child,
    stop: impl Future<Output = ()>,
) -> io::Result<(ExitStatus, Option<String>)> {
    let mut stop = std::pin::pin!(stop);
    let mut lines =
        BufReader::new(child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?).split(b'\n');
    let (mut last, mut unsignalled) = (None, child.id().and_then(|pid| Pid::from_raw(pid as i32)));
    loop {
        tokio::select! {
            line = lines.next_segment() => {
                let Some(line) = line? else { return Ok((child.wait().await?, last)) };
                let line = String::from_utf8_lossy(&line);
                last = line.strip_prefix("mesh: ").map(str::to_owned).or(last);
                stderr::write_line(line);
            }
            () = &mut stop, if unsignalled.is_some() => {
                unsignalled.take().map_or(Ok(()), |pid| kill_process(pid, Signal::TERM))?;
            }
        }
    }
}
