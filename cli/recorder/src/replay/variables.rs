//! Decides whether a result holds although variables have changed.
//!
//! That needs a run in which [all reads were visible](crate::observe). The probe has reported those of Python. A
//! repeatable tool, and Python itself, read only variables that their files contain.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

use mesh_protocol::disclosure::{Environment, matches};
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
use crate::model::system::{is_installed, source_of};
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
    pub(super) names: BTreeSet<String>,
    /// True for each searched content that may read one of them.
    searched: BTreeMap<Digest, bool>,
    /// For each part of the inputs of a test: its first program shows its reads, and none of them is read.
    parts: BTreeMap<Digest, (bool, bool)>,
}

/// Returns true if all reads of variables in a run were visible.
pub(super) fn are_reads_seen(facts: &Facts) -> bool {
    facts.contains(&Fact::VariablesSeen) && !reads_any(facts)
}

fn reads_any(facts: &Facts) -> bool {
    facts.contains(&Fact::AnyVariable) || facts.contains(&Fact::Variable("*".to_owned()))
}

impl ChangedVariables {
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
        parts[0].0 && parts.iter().all(|(_, are_unread)| *are_unread)
    }

    /// Returns true if a run whose first program shows its reads has read none of them.
    pub(super) fn are_unread_in(&mut self, observed: &Observed) -> bool {
        let is_unread = |name: &String| {
            name.len() <= NAME_BYTES_MAX
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
                && !OF_RUNTIMES.split(' ').any(|pattern| matches(pattern, name))
                && !observed.facts.contains(&Fact::Variable(name.clone()))
        };
        let code = UsedCode::of(&observed.facts);
        !reads_any(&observed.facts)
            && self.names.iter().all(is_unread)
            && !observed
                .seen
                .iter()
                .any(|(path, seen)| self.are_named_in(path.as_ref(), seen, &code))
    }

    fn are_named_in(&mut self, file: &Path, seen: &Observation, code: &UsedCode) -> bool {
        let Observation::Entry { found, content: Some(content), .. } = seen else { return false };
        let is_python = source_of(file).is_some() || file.extension().is_some_and(|it| it == "py");
        if found.kind != FILE || is_python && is_installed(file) {
            return false;
        }
        // All tests import such a module. The probe sees its reads. Its source stands for its compiled form.
        let source = source_of(file).unwrap_or_else(|| file.into());
        if code.has(&source) {
            let has = |bytes: &[u8], word: &[u8]| memchr::memmem::find(bytes, word).is_some();
            let bytes = files::read(&source, SEARCHED_BYTES_MAX);
            if bytes.is_ok_and(|it| {
                !has(&it, b"ctypes") && Digest::of(&it) == *content || source != file
            }) {
                return false;
            }
        }
        if self.searched.len() >= SEARCHED_MAX {
            self.searched.clear();
        }
        let search = || {
            let is_code = is_machine_code(file);
            if !is_code && found.length > SETTINGS_BYTES_MAX {
                return false;
            }
            let bytes = files::read(file, SEARCHED_BYTES_MAX).ok();
            // The content has to be the one that ran: an earlier one may come back.
            let Some(bytes) = bytes.filter(|it| is_installed(file) || Digest::of(it) == *content)
            else {
                return true;
            };
            let has = |text: &str| memchr::memmem::find(&bytes, text.as_bytes()).is_some();
            let has_prefix_of = |name: &str| {
                let prefix =
                    name.split_once('_').map(|it| it.0).filter(|it| is_code && it.len() > 2);
                prefix.is_some_and(|it| has(&format!("{it}_\0")) || has(&format!("{it}_%")))
            };
            is_code && is_unknown_library(file) && (has("getenv\0") || has("environ\0"))
                || is_python && has("ctypes") && has("getenv")
                || self.names.iter().any(|name| has(name) || has_prefix_of(name))
        };
        *self.searched.entry(*content).or_insert_with(search)
    }
}

fn is_machine_code(file: &Path) -> bool {
    let mut magic = [0; 4];
    let read = std::fs::File::open(file).and_then(|mut it| it.read_exact(&mut magic));
    read.is_ok() && magic == *b"\x7fELF"
}

/// Returns true for a library of the project or of a Python package, except for NumPy. Nothing says how it finds its variables.
fn is_unknown_library(file: &Path) -> bool {
    let text = file.to_string_lossy();
    let is_library = text.ends_with(".so") || text.contains(".so.");
    match text.split_once("-packages/") {
        Some((_, package)) => !package.starts_with("numpy/") && !package.starts_with("numpy.libs/"),
        None => is_library && !is_installed(file) && !file.parent().is_some_and(is_of_conda),
    }
}

fn is_of_conda(directory: &Path) -> bool {
    directory.with_file_name(CONDA_RECORDS).is_dir()
}
