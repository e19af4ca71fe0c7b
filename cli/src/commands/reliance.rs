//! Fails a command if results of volunteers that it has used are withdrawn while it runs.

use std::time::SystemTime;

use mesh_node::leasing::Withdrawal;
use mesh_protocol::disclosure::Audience;

use super::members;
use crate::error::CliError;
use crate::exit;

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
        let details = self.audience.accepts_unconfirmed().then(members::details);
        let withdrawals = details.and_then(Result::ok).flatten().unwrap_or_default().withdrawals;
        let matters = |it: &&Withdrawal| {
            it.removed.is_none_or(|removed| removed >= self.since)
                && (has_reused || it.builds.iter().any(|it| it.project == self.audience.project))
        };
        match withdrawals.iter().find(matters) {
            Some(withdrawal) => Err(CliError::new(exit::DATA, withdrawal)),
            None => Ok(()),
        }
    }
}
