//! Secrets that stay behind while their command runs on another member.
//!
//! Its result counts only if the command has not read them. That is seen for repeatable tools, and for Python with the
//! probe. A test may also use other programs: it runs here again unless it passes.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::disclosure::{Environment, Rule, Withheld, is_mentioned, is_of_session};
use parking_lot::Mutex;

use super::prediction::Prediction;
use crate::model::command::RecordedCommand;
use crate::model::footprint::Use;
use crate::model::observed::Observed;
use crate::model::system::is_library;
use crate::programs::table;
use crate::replay::variables::{ChangedVariables, are_reads_seen, is_machine_code, lists_all};

/// Experience with the secrets of similar commands.
#[derive(Debug, Default)]
pub(super) struct Secrets {
    /// Those that one has needed, so that the others stay here from the start.
    needed: Mutex<BTreeSet<String>>,
    /// The last search for their names.
    search: Mutex<ChangedVariables>,
    /// The files of a job that were searched.
    foreseen: Mutex<BTreeSet<PathBuf>>,
}

/// The secrets that one command has not received.
#[derive(Debug, Default)]
pub(super) struct LeftBehind(BTreeSet<String>, Arc<Secrets>);

impl Secrets {
    /// Returns the variables that travel with a command, unless it may read a secret. `is_visible` is true if its
    /// reads will be seen.
    pub(super) fn leave_behind(
        self: &Arc<Self>,
        rule: &Rule,
        command: &RecordedCommand,
        is_visible: bool,
    ) -> Result<(Environment, LeftBehind), Withheld> {
        let names = BTreeSet::from_iter(rule.secret_names(&command.environment));
        let needed = self.needed.lock().clone();
        let may_read = |name: &&String| {
            !is_visible && !is_of_session(name)
                || needed.contains(*name)
                || is_mentioned(name, &command.words)
        };
        require_none(names.iter().filter(may_read).cloned())?;
        let mut sent = command.environment.clone();
        sent.retain(|name, _| !names.contains(&*name.to_string_lossy()));
        rule.check_command(&sent, &command.words)?;
        Ok((sent, LeftBehind(names, Arc::clone(self))))
    }
}

fn require_none(read: impl IntoIterator<Item = String>) -> Result<(), Withheld> {
    let read = Vec::from_iter(read);
    if read.is_empty() { Ok(()) } else { Err(Withheld::Secret(read)) }
}

impl LeftBehind {
    /// Fails if a run may have read one of them.
    pub(super) fn check(&self, observed: &Observed, is_test: bool) -> Result<(), Withheld> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut read = self.with_search(|it| it.named_by(observed).0);
        let lists_all = lists_all(&observed.facts);
        let may_read = |name: &&String| match (is_of_session(name), is_test) {
            (true, true) => false,
            (false, false) => !are_reads_seen(&observed.facts),
            _ => lists_all,
        };
        read.extend(self.0.iter().filter(may_read).cloned());
        if !is_test {
            self.1.needed.lock().extend(read.iter().cloned());
        }
        require_none(read)
    }

    /// Fails if the files of a job's command show that it may read one of them. Its work would be in vain.
    pub(super) fn foresee(
        &self,
        prediction: &Prediction,
        first: Option<&Path>,
    ) -> Result<(), Withheld> {
        let all = prediction.common.iter().chain(&prediction.own);
        let mut files = all.filter(|(_, used)| **used == Use::Read).map(|(path, _)| path);
        let is_unknown_program = |file: &Path| {
            file.metadata().is_ok_and(|it| it.permissions().mode() & 0o111 != 0)
                && Some(file) != first
                && !is_library(file)
                && is_machine_code(file)
                && !table::is_repeatable(file, &[])
        };
        let others = Vec::from_iter(self.0.iter().filter(|it| !is_of_session(it)).cloned());
        files.try_for_each(|file| match file {
            _ if self.0.is_empty()
                || !file.is_file()
                || !self.1.foreseen.lock().insert(file.clone()) =>
            {
                Ok(())
            }
            _ if is_unknown_program(file) => require_none(others.clone()),
            _ => require_none(self.with_search(|it| it.search(file, None).0)),
        })
    }

    fn with_search<T>(&self, use_it: impl FnOnce(&mut ChangedVariables) -> T) -> T {
        let mut search = self.1.search.lock();
        if search.names != self.0 {
            *search = ChangedVariables::of_secrets(self.0.clone());
        }
        use_it(&mut search)
    }
}
