//! Decides whether a result holds although variables have changed, or have stayed behind.
//!
//! That needs a run in which [all reads were visible](crate::observe). The probe has reported those of Python. A
//! repeatable tool, and Python itself, read only variables that their files contain. A variable of the session
//! counts only for a run that is seen to use it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

use memchr::memmem::find;
use mesh_protocol::disclosure::{Environment, is_of_session, leads_to_service, matches};
use mesh_protocol::name::Digest;
use mesh_store::{Store, files};
use serde::{Deserialize, Serialize};

use super::inputs::Inputs;
use crate::formats::objects::read_observed;
use crate::model::code::UsedCode;
use crate::model::fact::{Fact, Facts};
use crate::model::listing::FILE;
use crate::model::observation::Observation;
use crate::model::observed::Observed;
use crate::model::system::{is_installed, is_library, is_package, source_of};
use crate::model::text::has_word;
use crate::programs::content::SEARCHED_BYTES_MAX;
use crate::programs::table::CONDA_RECORDS;

/// Variables whose names the loader, libc, Python and their usual libraries put together from parts.
const OF_RUNTIMES: &str =
    "GLIBC_* GOMP_* KMP_* LC_* LD_* MAGICK_* MALLOC_* MKL_* NPY_* OMP_* OPENBLAS_* PYTHON*";

/// Maximum size of a file without machine code that may name a variable.
const SETTINGS_BYTES_MAX: u64 = 1 << 20;

/// Maximum length of a name that the probe reports.
const NAME_BYTES_MAX: usize = 100;

/// Maximum number of files whose search is remembered.
const SEARCHED_MAX: usize = 1 << 16;

/// The names of an environment, with digests in place of the values.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VariableFingerprints(BTreeMap<String, String>);

impl VariableFingerprints {
    /// Returns those of an environment.
    pub fn of(environment: &Environment) -> Self {
        let variables = environment.iter().map(|(name, value)| {
            let digest = Digest::of(value.as_encoded_bytes()).hex();
            (name.as_encoded_bytes().escape_ascii().to_string(), digest[..32].to_owned())
        });
        Self(variables.collect())
    }

    /// Returns the digest of a variable, if it is set.
    pub fn get(&self, name: &str) -> Option<&String> {
        self.0.get(name)
    }

    /// Returns the variables that are new, gone or different since an earlier environment.
    pub fn since(&self, earlier: &Self) -> ChangedVariables {
        let names = self.0.keys().chain(earlier.0.keys());
        let names = names.filter(|name| self.0.get(*name) != earlier.0.get(*name));
        ChangedVariables { names: names.cloned().collect(), ..ChangedVariables::default() }
    }
}

/// The variables in which two environments differ.
#[derive(Debug, Default)]
pub struct ChangedVariables {
    pub(crate) names: BTreeSet<String>,
    /// True for secrets that have stayed behind. Unlike changes, they are the normal case.
    are_secrets: bool,
    /// For each searched content: those of them that it names, and true if it may read others.
    searched: BTreeMap<Digest, (Vec<String>, bool)>,
    /// For each part of the inputs of a test: its first program shows its reads, and none of them is read.
    parts: BTreeMap<Digest, (bool, bool)>,
}

/// Returns true if all reads of variables in a run were visible.
pub(crate) fn are_reads_seen(facts: &Facts) -> bool {
    facts.contains(&Fact::VariablesSeen) && !reads_any(facts)
}

fn reads_any(facts: &Facts) -> bool {
    facts.contains(&Fact::AnyVariable) || lists_all(facts)
}

/// Returns true if a run was seen to go through all variables.
pub(crate) fn lists_all(facts: &Facts) -> bool {
    facts.contains(&Fact::Variable("*".to_owned()))
}

impl ChangedVariables {
    /// Returns the difference between the environments of a command here and on another member.
    pub(crate) fn of_secrets(names: BTreeSet<String>) -> Self {
        Self { names, are_secrets: true, ..Self::default() }
    }

    /// Returns true if a test has read none of them. The answer counts as long as its inputs hold.
    pub fn are_unread_by(&mut self, store: &Store, inputs: &Inputs) -> bool {
        let parts = inputs.parts().map(|part| {
            if let Some(known) = self.parts.get(&part) {
                return *known;
            }
            let found = read_observed(store, part).map_or((false, false), |observed| {
                (observed.facts.contains(&Fact::VariablesSeen), self.are_unread_in(&observed))
            });
            *self.parts.entry(part).or_insert(found)
        });
        // Any library may look whether there is a display.
        let has_other_services = self.names.iter().any(|name| leads_to_service(name));
        !has_other_services && parts[0].0 && parts.iter().all(|(_, are_unread)| *are_unread)
    }

    /// Returns true if a run has read none of them. For any but those of the session, its first program has to show
    /// its reads.
    pub(super) fn are_unread_in(&mut self, observed: &Observed) -> bool {
        let is_reported = |name: &String| {
            name.len() <= NAME_BYTES_MAX
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
                && !OF_RUNTIMES.split(' ').any(|pattern| matches(pattern, name))
        };
        let others = || self.names.iter().filter(|name| !is_of_session(name));
        let has_others = others().next().is_some();
        if lists_all(&observed.facts)
            || has_others && (reads_any(&observed.facts) || !others().all(is_reported))
        {
            return false;
        }
        let (named, is_blind) = self.named_by(observed);
        named.is_empty() && !(has_others && is_blind)
    }

    /// Returns those of them that a run has looked for or whose names are in its files, and true if one of its
    /// libraries may read others.
    pub(crate) fn named_by(&mut self, observed: &Observed) -> (BTreeSet<String>, bool) {
        let is_read = |name: &&String| observed.facts.contains(&Fact::Variable((*name).clone()));
        let mut named = BTreeSet::from_iter(self.names.iter().filter(is_read).cloned());
        let (code, mut is_blind) = (UsedCode::of(&observed.facts), false);
        for (path, seen) in &observed.seen {
            let Observation::Entry { found, content: Some(content), .. } = seen else { continue };
            if found.kind != FILE || is_followed(path.as_ref(), *content, &code) {
                continue;
            }
            if self.searched.len() >= SEARCHED_MAX {
                self.searched.clear();
            }
            if !self.searched.contains_key(content) {
                self.searched.insert(*content, self.search(path.as_ref(), Some(*content)));
            }
            let (names, may_read_others) = &self.searched[content];
            named.extend(names.iter().cloned());
            is_blind |= may_read_others;
        }
        (named, is_blind)
    }

    /// Returns those of them that a file names, and true if it may read others. It has to have this content.
    pub(crate) fn search(&self, file: &Path, content: Option<Digest>) -> (Vec<String>, bool) {
        let is_of_others = is_installed(file);
        if is_of_others && is_python(file) {
            return (Vec::new(), false);
        }
        // Shells contain the names with which they keep their books, and `_` is in any file.
        let is_searched = |name: &&String| !is_of_session(name) || !is_of_others && *name != "_";
        let names = Vec::from_iter(self.names.iter().filter(is_searched));
        let is_code = !names.is_empty() && is_machine_code(file);
        let is_large = || file.metadata().is_ok_and(|it| it.len() > SETTINGS_BYTES_MAX);
        // The description of a package may name any variable.
        if names.is_empty() || !is_code && (is_large() || self.are_secrets && is_package(file)) {
            return (Vec::new(), false);
        }
        let bytes = files::read(file, SEARCHED_BYTES_MAX).ok();
        // The content has to be the one that ran: an earlier one may come back.
        let has_run = |it: &Vec<u8>| is_of_others || content.is_none_or(|to| Digest::of(it) == to);
        let Some(bytes) = bytes.filter(has_run) else {
            return (names.into_iter().cloned().collect(), true);
        };
        let has = |text: &str| find(&bytes, text.as_bytes()).is_some();
        let is_named = |name: &&String| {
            let prefix = name.split_once('_').map(|it| it.0).filter(|it| it.len() > 2);
            // Rust and Go put their strings together without a border, but a word such as `TOKEN` is part of many.
            if !is_code || is_of_session(name) || self.are_secrets && !name.contains('_') {
                return has_word(&bytes, name);
            }
            has(name)
                || prefix.is_some_and(|it| has(&format!("{it}_\0")) || has(&format!("{it}_%")))
        };
        let may_read_others =
            is_code && is_unknown_library(file) && (has("getenv\0") || has("environ\0"))
                || is_python(file) && has("ctypes") && has("getenv");
        (names.into_iter().filter(is_named).cloned().collect(), may_read_others)
    }
}

/// Returns true for a module that all tests import. The probe sees its reads. Its source stands for its compiled form.
fn is_followed(file: &Path, content: Digest, code: &UsedCode) -> bool {
    let source = source_of(file).unwrap_or_else(|| file.into());
    code.has(&source)
        && files::read(&source, SEARCHED_BYTES_MAX).is_ok_and(|it| {
            find(&it, b"ctypes").is_none() && Digest::of(&it) == content || source != file
        })
}

fn is_python(file: &Path) -> bool {
    source_of(file).is_some() || file.extension().is_some_and(|it| it == "py")
}

/// Returns true for a program or a library in the format ELF.
pub(crate) fn is_machine_code(file: &Path) -> bool {
    let mut magic = [0; 4];
    let read = std::fs::File::open(file).and_then(|mut it| it.read_exact(&mut magic));
    read.is_ok() && magic == *b"\x7fELF"
}

/// Returns true for a library of the project or of a Python package, except for NumPy. Nothing says how it finds its variables.
fn is_unknown_library(file: &Path) -> bool {
    let text = file.to_string_lossy();
    match text.split_once("-packages/") {
        Some((_, package)) => !package.starts_with("numpy/") && !package.starts_with("numpy.libs/"),
        None => is_library(file) && !is_installed(file) && !file.parent().is_some_and(is_of_conda),
    }
}

fn is_of_conda(directory: &Path) -> bool {
    directory.with_file_name(CONDA_RECORDS).is_dir()
}
