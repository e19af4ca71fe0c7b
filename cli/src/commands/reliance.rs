//! Fails a command if results of volunteers that it has used are withdrawn.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_node::leasing::Withdrawal;
use mesh_protocol::disclosure::Audience;

use super::{counted, members};
use crate::error::CliError;
use crate::exit;
use crate::history::History;

/// Maximum number of files that an error names.
const OUTPUTS_NAMED: usize = 20;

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
        self.check_build(has_reused, None)
    }

    /// Like [`Self::check`], but also fails if the project at `root` has outputs from such results.
    pub(super) fn check_build(
        &self,
        has_reused: bool,
        root: Option<&Path>,
    ) -> Result<(), CliError> {
        let details = self.audience.accepts_unconfirmed().then(members::details);
        let withdrawals = details.and_then(Result::ok).flatten().unwrap_or_default().withdrawals;
        let matters = |it: &&Withdrawal| {
            it.removed.is_none_or(|removed| removed >= self.since)
                && (has_reused || it.builds.iter().any(|it| it.project == self.audience.project))
        };
        match withdrawals.iter().find(matters) {
            Some(withdrawal) => Err(CliError::new(exit::DATA, withdrawal)),
            None => root.map_or(Ok(()), |root| self.check_outputs(root, &withdrawals)),
        }
    }

    /// Fails if a project still has outputs from the time in which it used results that were withdrawn later. A build
    /// takes them to be up to date.
    fn check_outputs(&self, root: &Path, withdrawals: &[Withdrawal]) -> Result<(), CliError> {
        let project = &self.audience.project;
        for Withdrawal { volunteer, builds, others, removed, .. } in withdrawals {
            let is_named =
                others.contains(project) || builds.iter().any(|it| it.project == *project);
            let Some(first_s) = builds.iter().map(|it| it.at_s).min().filter(|_| is_named) else {
                continue;
            };
            let period =
                UNIX_EPOCH + Duration::from_secs(first_s)..=removed.unwrap_or_else(SystemTime::now);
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
