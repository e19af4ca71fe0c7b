//! `mesh force`

mod json_lines;
mod names;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_events::Event;
use mesh_node::driver::RunFailures;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::graph::FailureCause;
use mesh_protocol::name::{OutputRef, ThunkName};
use mesh_protocol::sched::force::{ForceError, ThunkEvent};
use mesh_protocol::thunk::OutputObject;
use mesh_runner::Session;
use mesh_sandbox::Outcome;
use mesh_store::Store;
pub(super) use names::{ForceTarget, fill_placeholder};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use super::reliance::Reliance;
use super::run_result::RunResult;
use super::{output_streams, runtime, session};
use crate::args::ForceArgs;
use crate::config::{BuildSettings, must_rerun};
use crate::error::CliError;
use crate::ui::BuildConsole;
use crate::{exit, home};

/// State that both forms of the command share.
#[derive(Clone)]
struct ForceContext {
    store: Store,
    session: Session,
    console: BuildConsole,
    failures: RunFailures,
    /// Maximum size of content in JSON results, in bytes.
    contents: Option<u64>,
    /// Number of thunks that run here at the same time.
    slots: u32,
    /// Home of the node, if other members may run thunks.
    node: Option<PathBuf>,
    audience: Audience,
    reliance: Reliance,
    /// The thunks whose earlier results were revoked, if all have to run again.
    revoked: Option<Arc<Mutex<BTreeSet<ThunkName>>>>,
}

pub(crate) fn run(store: &Store, args: &ForceArgs) -> Result<(), CliError> {
    let settings = BuildSettings::here(args)?;
    settings.send.obey();
    store.privacy().begin_build();
    let console = session::console(&args.work, &settings, None)?;
    console.account().list_in(home::directory()?);
    let runtime = runtime::start()?;
    let done = runtime.block_on(async {
        let context = start(store, &settings, &console, &args.names).await?;
        let context = ForceContext { contents: args.contents, ..context };
        let done = if args.names == ["-"] {
            json_lines::run(&context).await
        } else {
            names::run(&context, &args.names, args.json).await
        };
        context.check_reliance().and(done)
    });
    console.finish();
    super::withheld::note_refusals(store, &console);
    let code = done.as_ref().map_or_else(CliError::code, |()| exit::SUCCESS);
    console.sum_up(&console.account().finish(store, code)?, code);
    done
}

async fn start(
    store: &Store,
    settings: &BuildSettings,
    console: &BuildConsole,
    names: &[String],
) -> Result<ForceContext, CliError> {
    let mut options = session::options(store, settings, console)?;
    let failures = RunFailures::default();
    options.events = options.events.and(watcher(store.clone(), console.clone(), failures.clone()));
    let mut audience = options.audience.clone();
    // A placeholder outside the project belongs to one that may not have opted in.
    let mut files = names.iter().filter_map(|name| std::fs::canonicalize(name).ok());
    audience.has_volunteers &= files.all(|file| file.starts_with(&audience.project));
    let reliance = Reliance::begin(audience.clone());
    options.audience = audience.clone();
    let node = (!settings.local.value).then(|| options.home.clone());
    let slots = settings.slots.value;
    Ok(ForceContext {
        store: store.clone(),
        session: Session::open(store, options).await,
        console: console.clone(),
        failures,
        contents: None,
        slots,
        node,
        audience,
        reliance,
        revoked: must_rerun().then(Arc::default),
    })
}

/// Returns a watcher that records failed runs, and prints their standard error and the reasons.
fn watcher(store: Store, console: BuildConsole, failures: RunFailures) -> impl Fn(&Event) {
    move |event| {
        failures.add(event);
        match event {
            Event::Graph(ThunkEvent::Failed(name, failure)) => {
                let mut text = format!("mesh: {name:?} failed: {}\n", failure.reason);
                if let Some(stdout) = failures.last_failure(*name).map(|run| run.stdout)
                    && stdout.digest().length > 0
                {
                    text.push_str(&format!("hint: its standard output: mesh cat {stdout}\n"));
                }
                console.print(text.as_bytes());
            }
            Event::Ended(_, Ok(outcome)) => show(&store, &console, outcome),
            Event::Ended(name, Err(reason)) => {
                console.print(format!("mesh: {name:?}: {reason}\n").as_bytes());
            }
            _ => {}
        }
    }
}

/// Prints the standard error of a run.
fn show(store: &Store, console: &BuildConsole, outcome: &Outcome) {
    match output_streams::messages(store, outcome.stderr) {
        Ok(text) => console.print(&text),
        Err(error) => console.note(error),
    }
}

impl ForceContext {
    /// Forces an output.
    async fn submit(&self, output: OutputRef) -> Result<OutputObject, ForceError> {
        if let Some(revoked) = &self.revoked {
            let mut revoked = revoked.lock();
            if revoked.insert(output.thunk)
                && let Err(error) = self.store.copies().set_aside(output.thunk)
            {
                self.console.note(format_args!("cannot revoke the earlier result: {error}"));
            }
        }
        self.session.submit(output).await
    }

    /// Returns the number of thunks that can run at the same time, here and on all workers. Blocks.
    fn width(&self) -> u32 {
        let remote = |home| mesh_runner::workers::slots(home, &self.audience);
        self.slots.saturating_add(self.node.as_deref().map_or(0, remote))
    }

    /// Fails if results that the driver may have used were withdrawn.
    fn check_reliance(&self) -> Result<(), CliError> {
        if !self.audience.accepts_unconfirmed() {
            return Ok(());
        }
        tokio::task::block_in_place(|| {
            self.reliance.check(self.store.trust().has_found_unconfirmed())
        })
    }

    /// Describes why an output could not be forced.
    fn failure(&self, error: &ForceError) -> ForceFailure {
        let mut keys = Map::new();
        if let Some((blamed, run)) = self.failures.to_blame(error) {
            keys.insert("failed".to_owned(), json!(blamed));
            match RunResult::from(&run).to_json(&self.store) {
                Ok(ended) => keys.extend(ended),
                Err(problem) => self.console.note(problem),
            }
        }
        ForceFailure { code: code(error), reason: error.to_string(), keys }
    }

    /// Returns the keys that describe the successful run of a thunk.
    fn remembered(&self, thunk: ThunkName) -> Result<Map<String, Value>, CliError> {
        let Some(known) = self.store.find_reduction(thunk)? else {
            let text = format!("the result of {thunk} is no longer in the store");
            return Err(
                CliError::new(exit::NOT_FOUND, text).hint("run `mesh force` again to compute it")
            );
        };
        let mut keys = RunResult::from(&*known).to_json(&self.store)?;
        keys.extend(known.unconfirmed_by().map(|_| ("unconfirmed".to_owned(), json!(true))));
        Ok(keys)
    }
}

/// Reason why something could not be forced.
#[derive(Clone)]
struct ForceFailure {
    code: u8,
    reason: String,
    /// Keys of JSON results that describe the failed run.
    keys: Map<String, Value>,
}

impl ForceFailure {
    fn new(code: u8, reason: String) -> Self {
        Self { code, reason, keys: Map::new() }
    }

    /// Adds the reason to a JSON result, and returns the exit code.
    fn report(self, result: &mut Map<String, Value>) -> u8 {
        result.insert("error".to_owned(), json!(self.reason));
        result.insert("code".to_owned(), json!(self.code));
        result.extend(self.keys);
        self.code
    }
}

impl From<CliError> for ForceFailure {
    fn from(error: CliError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<ForceFailure> for CliError {
    fn from(failure: ForceFailure) -> Self {
        match failure.code {
            exit::FULL => Self::full(failure.reason),
            code => Self::new(code, failure.reason),
        }
    }
}

/// Returns the exit code for an output that could not be forced.
fn code(error: &ForceError) -> u8 {
    match error.cause {
        FailureCause::NoOutput if error.is_absence() => exit::NOT_FOUND,
        FailureCause::Program | FailureCause::NoOutput | FailureCause::Stopped => exit::FOUND_WRONG,
        FailureCause::Machine => exit::UNAVAILABLE,
        FailureCause::DiskFull => exit::FULL,
        FailureCause::NotFound => exit::NOT_FOUND,
        FailureCause::Graph => exit::DATA,
    }
}
