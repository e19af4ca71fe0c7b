//! Makes a command wait for the disputes about results of volunteers that it has used, and fail or begin again if those
//! are withdrawn.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mesh_node::leasing::Withdrawal;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::ThunkName;
use mesh_store::Store;
use mesh_supervisor::FinishedStep;

use super::runtime::{self, Termination};
use crate::error::{CliError, tolerating};
use crate::history::History;
use crate::node::members;
use crate::text::counted;
use crate::{exit, stderr};

/// Maximum number of files that an error names.
const OUTPUTS_NAMED: usize = 20;

/// Time between two questions to the node during a dispute.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum time for which a command waits until the node has removed withdrawn results from the memo.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(60);

/// The state of the results that a command has used, at its end.
#[derive(Default)]
pub(super) struct Settlement {
    /// All recent withdrawals.
    withdrawals: Vec<Withdrawal>,
    /// One that has happened during the command, and concerns it.
    own: Option<Withdrawal>,
    /// Name of a volunteer whose trial concerns the command, and has not ended.
    on_trial: Option<String>,
}

impl Settlement {
    /// Returns the volunteer whose results the command has used, if another run cannot find them any more.
    pub(super) fn removed(&self) -> Option<&str> {
        let own = self.own.as_ref().filter(|it| it.removed.is_some() && self.on_trial.is_none());
        own.map(|it| it.volunteer.as_str())
    }
}

/// Returns true if a command only brings files up to date, so that another run remakes those that were removed.
pub(super) fn is_incremental(command: &[OsString]) -> bool {
    let program = command.first().and_then(|it| Path::new(it).file_name()?.to_str());
    matches!(
        (program, command.get(1).and_then(|it| it.to_str())),
        (Some("make" | "gmake" | "ninja"), _)
            | (Some("cmake"), Some("--build"))
            | (Some("meson"), Some("compile"))
            | (Some("cargo"), Some("build"))
    )
}

/// A command that may use unconfirmed results.
#[derive(Clone)]
pub(super) struct Reliance {
    audience: Audience,
    since: SystemTime,
}

impl Reliance {
    /// Begins before the command looks into the memo.
    pub(super) fn begin(audience: Audience) -> Self {
        Self { audience, since: SystemTime::now() }
    }

    /// Fails if the project has received results that were withdrawn meanwhile. With `has_reused`, the command has
    /// found unconfirmed results in the memo, which any project may have received. Blocks.
    pub(super) fn check(&self, has_reused: bool) -> Result<(), CliError> {
        let settlement = self.settle(has_reused, Some(&|note| stderr::note!("{note}")));
        self.check_build(&settlement, None)
    }

    /// Asks the node about the results that the command has used. With `waiting`, which receives a note for the user,
    /// it blocks until their disputes have ended, or a signal arrives.
    pub(super) fn settle(&self, has_reused: bool, waiting: Option<&dyn Fn(String)>) -> Settlement {
        let mut settlement = self.look(has_reused).unwrap_or_default();
        let is_open = |it: &Settlement, since: Instant| {
            let is_in_memo = it.own.as_ref().is_some_and(|it| it.removed.is_none());
            it.on_trial.is_some() || is_in_memo && since.elapsed() < REMOVAL_PATIENCE
        };
        let mut since = Instant::now();
        let Some(note) = waiting.filter(|_| is_open(&settlement, since)) else { return settlement };
        if let Some(volunteer) = &settlement.on_trial {
            note(format!(
                "a check has contradicted the volunteer {volunteer}; waiting for its trial"
            ));
        }
        let Ok(runtime) = runtime::start_without_threads() else { return settlement };
        let Ok(termination) = runtime.block_on(async { Termination::listen() }) else {
            return settlement;
        };
        while is_open(&settlement, since) {
            let pause =
                async { tokio::time::timeout(POLL_INTERVAL, termination.requested()).await };
            if runtime.block_on(pause).is_ok() {
                break;
            }
            // A node that has stopped decides nothing.
            let Some(next) = self.look(has_reused) else { break };
            since = if settlement.on_trial.is_some() { Instant::now() } else { since };
            settlement = next;
        }
        settlement
    }

    /// Returns `None` if no node answers.
    fn look(&self, has_reused: bool) -> Option<Settlement> {
        let details = self.audience.accepts_unconfirmed().then(members::details)?.ok()??;
        details.membership.reach.as_ref()?;
        let matters = |it: &&Withdrawal| {
            it.removed.is_none_or(|removed| removed >= self.since)
                && (has_reused || it.builds.iter().any(|it| it.project == self.audience.project))
        };
        Some(Settlement {
            own: details.withdrawals.iter().rfind(matters).cloned(),
            on_trial: details.disputes.iter().find(matters).map(|it| it.volunteer.clone()),
            withdrawals: details.withdrawals,
        })
    }

    /// Like [`Self::check`], but also fails if the project at `root` has outputs from withdrawn results.
    pub(super) fn check_build(
        &self,
        settlement: &Settlement,
        root: Option<&Path>,
    ) -> Result<(), CliError> {
        match settlement {
            Settlement { own: Some(withdrawal), .. } => Err(CliError::new(exit::DATA, withdrawal)),
            Settlement { on_trial: Some(volunteer), .. } => {
                let text = format!(
                    "the outputs may be false, because the trial of the volunteer {volunteer} has not ended; build \
                     again to learn its result"
                );
                Err(CliError::new(exit::DATA, text))
            }
            Settlement { withdrawals, .. } => {
                root.map_or(Ok(()), |root| self.check_outputs(root, withdrawals))
            }
        }
    }

    /// Returns the time in which the project may have used the results of a withdrawal.
    fn period(&self, withdrawal: &Withdrawal) -> Option<RangeInclusive<SystemTime>> {
        let (Withdrawal { builds, others, removed, .. }, project) =
            (withdrawal, &self.audience.project);
        let is_named = others.contains(project) || builds.iter().any(|it| it.project == *project);
        let first_s = builds.iter().map(|it| it.at_s).min().filter(|_| is_named)?;
        Some(UNIX_EPOCH + Duration::from_secs(first_s)..=removed.unwrap_or_else(SystemTime::now))
    }

    /// Removes the outputs that may be false: those of these steps, and of earlier builds that used the same volunteer.
    /// A file that the build cannot make again stays, so that the next check names it.
    pub(super) fn remove_outputs(
        &self,
        settlement: &Settlement,
        (root, steps): (&Path, &[FinishedStep]),
        store: &Store,
    ) -> Result<(), CliError> {
        // The node does this only after the build has left, and the next one might be faster.
        store.trust().withdraw_unconfirmed(|_| true)?;
        let Some(period) = settlement.own.as_ref().and_then(|it| self.period(it)) else {
            return Ok(());
        };
        let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
        let mut is_new: BTreeMap<PathBuf, bool> = BTreeMap::new();
        for (path, origin) in History::of_project(root)?.outputs {
            // A user has edited a file that is younger than its build.
            let built = UNIX_EPOCH + Duration::from_secs(origin.at_s + 1);
            if modified(&path).is_some_and(|it| period.contains(&it) && it < built) {
                is_new.insert(path, creates_outputs(store, origin.thunk));
            }
        }
        for FinishedStep { outputs, thunk, .. } in steps {
            let creates = creates_outputs(store, *thunk);
            outputs.iter().for_each(|path| *is_new.entry(path.clone()).or_default() |= creates);
        }
        for (path, is_new) in is_new {
            let done = match is_new {
                true => fs::remove_file(&path),
                false => File::open(&path).and_then(|it| it.set_modified(*period.start())),
            };
            tolerating(ErrorKind::NotFound, done).map_err(CliError::io(&path))?;
        }
        Ok(())
    }

    /// Fails if a project still has outputs from the time in which it used results that were withdrawn later. A build
    /// takes them to be up to date.
    fn check_outputs(&self, root: &Path, withdrawals: &[Withdrawal]) -> Result<(), CliError> {
        for withdrawal @ Withdrawal { volunteer, .. } in withdrawals {
            let Some(period) = self.period(withdrawal) else { continue };
            let is_suspect = |path: &PathBuf| {
                path.metadata().and_then(|it| it.modified()).is_ok_and(|it| period.contains(&it))
            };
            let suspects =
                Vec::from_iter(History::of_project(root)?.outputs.into_keys().filter(is_suspect));
            if !suspects.is_empty() {
                let named = suspects
                    .iter()
                    .take(OUTPUTS_NAMED)
                    .map(|path| format!("\n  {}", path.display()));
                let message = format!(
                    "{} may be false, because the results of the volunteer {volunteer} were withdrawn; clean the \
                     project and build again:{}{}",
                    counted(suspects.len(), "output"),
                    String::from_iter(named),
                    if suspects.len() > OUTPUTS_NAMED { "\n  …" } else { "" }
                );
                return Err(CliError::new(exit::DATA, message));
            }
        }
        Ok(())
    }
}

/// Returns true if a step makes its outputs from other files, unlike `strip` or an update of an archive.
fn creates_outputs(store: &Store, thunk: ThunkName) -> bool {
    store.read_thunk(thunk).is_ok_and(|thunk| {
        let spec = thunk.spec();
        spec.outputs.values().all(|output| !spec.inputs.contains_key(&output.path))
    })
}
