//! Likely secrets that stay behind while their command runs on another member.
//!
//! Its result counts only if the command has not read them. That is seen for repeatable tools, which read none, and for
//! Python with the probe. A test may also use other programs: it runs here again unless it passes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_protocol::disclosure::{Environment, Rule, Withheld};
use mesh_protocol::name::Digest;
use mesh_store::files;
use parking_lot::Mutex;

use crate::model::fact::Fact;
use crate::model::listing::FILE;
use crate::model::observation::Observation;
use crate::model::observed::Observed;
use crate::model::only_here::OnlyHere;
use crate::model::system::{is_installed, source_of};
use crate::model::text::has_word;
use crate::programs::content::SEARCHED_BYTES_MAX;
use crate::programs::table;

/// Words with which a shell or a tool shows all variables.
const SHOW_ALL: [&str; 5] = ["env", "environ", "export", "printenv", "set"];

/// Maximum size of a file that may be a script.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of files whose search is remembered.
const SEARCHED_MAX: usize = 1 << 16;

/// Experience with the secrets of similar commands.
#[derive(Debug, Default)]
pub(super) struct Secrets {
    /// One has needed them, so that the others stay here from the start.
    are_needed: AtomicBool,
    /// Name of a secret in each searched content.
    searched: Mutex<BTreeMap<Digest, Option<String>>>,
}

/// The secrets that one command has not received.
#[derive(Debug, Default)]
pub(super) struct LeftBehind(Vec<String>, Arc<Secrets>);

impl Secrets {
    /// Removes the secrets from an environment, if the reads of its command will be visible.
    pub(super) fn leave_behind(
        self: &Arc<Self>,
        rule: &Rule,
        environment: &mut Environment,
        words: &[OsString],
        is_visible: bool,
    ) -> LeftBehind {
        let may_leave = is_visible && !self.are_needed.load(Ordering::Relaxed);
        let names = if may_leave { rule.remove_secrets(environment, words) } else { Vec::new() };
        LeftBehind(names, Arc::clone(self))
    }
}

impl LeftBehind {
    /// Fails if a command with these words may have read one of them.
    pub(super) fn check(
        &self,
        words: &[OsString],
        observed: &Observed,
        is_test: bool,
    ) -> Result<(), OnlyHere> {
        let Some(first) = self.0.first() else { return Ok(()) };
        let shows_all =
            |word: &OsString| SHOW_ALL.iter().any(|it| has_word(&word.to_string_lossy(), it));
        let read = observed.facts.iter().find_map(|fact| match fact {
            Fact::Variable(name) if name == "*" && !is_test => Some(first),
            Fact::Variable(name) => self.0.iter().find(|it| *it == name),
            Fact::Ran(file) if file.ends_with("env") || file.ends_with("printenv") => Some(first),
            Fact::Ran(file) if !table::is_repeatable(file, &[]) => Some(first),
            _ => None,
        });
        let has_tools = observed.facts.iter().any(|fact| matches!(fact, Fact::Ran(_)));
        let read = read.or((has_tools && words.iter().any(shows_all)).then_some(first)).cloned();
        let named =
            || observed.seen.iter().find_map(|(path, seen)| self.named_in(path.as_ref(), seen));
        let Some(name) = read.or_else(named) else { return Ok(()) };
        self.1.are_needed.fetch_or(!is_test, Ordering::Relaxed);
        Err(OnlyHere::Withheld(Withheld::Secret(name)))
    }

    /// Returns the name of a secret that a script or a program of the user contains.
    fn named_in(&self, file: &Path, seen: &Observation) -> Option<String> {
        let Observation::Entry { found, content: Some(content), .. } = seen else { return None };
        let is_code = found.length <= SCRIPT_BYTES_MAX || found.mode & 0o111 != 0;
        // The probe sees the reads of Python.
        let is_python = source_of(file).is_some() || file.extension().is_some_and(|it| it == "py");
        if found.kind != FILE || !is_code || is_python || is_installed(file) {
            return None;
        }
        let mut searched = self.1.searched.lock();
        if searched.len() >= SEARCHED_MAX {
            searched.clear();
        }
        let search = || {
            let bytes = files::read(file, SEARCHED_BYTES_MAX).unwrap_or_default();
            self.0
                .iter()
                .find(|name| memchr::memmem::find(&bytes, name.as_bytes()).is_some())
                .cloned()
        };
        searched.entry(*content).or_insert_with(search).clone()
    }
}
