//! Decides whether a result has a [`Ground`], and gathers the evidence of second runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use mesh_store::Store;
use parking_lot::Mutex;

use crate::model::change::Change;
use crate::model::command::RecordedCommand;
use crate::model::fact::Fact;
use crate::model::ground::{Finding, Ground};
use crate::model::listing::FILE;
use crate::model::manifest::Manifest;
use crate::model::observation::{Observation, Observations};
use crate::model::system;
use crate::model::uncacheable::Uncacheable;
use crate::observe::options::{RecordOptions, Role};
use crate::programs::table;

/// Number of commands of a batch whose second runs speak for the others.
const SAMPLE_SIZE: usize = 5;

/// Maximum number of different sets of programs in a batch that have a sample.
const SAMPLES_MAX: usize = 1024;

impl Manifest {
    fn has(&self, finding: Finding) -> bool {
        self.observed.facts.contains(&Fact::Finding(finding))
    }

    /// Adds a finding. A result has at most one.
    pub(crate) fn conclude(&mut self, finding: Option<Finding>) {
        self.observed.facts.retain(|fact| !matches!(fact, Fact::Finding(_)));
        self.observed.facts.extend(finding.map(Fact::Finding));
    }

    /// Returns its executed files that the probe has not watched.
    fn programs(&self, store: &Store) -> Vec<PathBuf> {
        let facts = self.observed.facts.iter();
        let ran = facts
            .filter_map(|fact| if let Fact::Ran(file) = fact { Some(file.clone()) } else { None });
        let ran = Vec::from_iter(ran);
        if !ran.is_empty() || self.observed.facts.contains(&Fact::Probed) {
            return ran;
        }
        // Release 0.2.0 has not noted them.
        let seen = self.all_observed(store).unwrap_or_default().seen.into_iter();
        let executable = seen.filter(|(path, seen)| {
            matches!(seen, Observation::Entry { found, content: Some(_), .. } if found.kind == FILE && found.mode & 0o111 != 0)
                && !path.to_string_lossy().contains(".so")
        });
        executable.map(|(path, _)| path.into()).collect()
    }

    /// Returns the ground that it has without a declaration, or else a program that is not known to be repeatable.
    fn ground(&self, store: &Store, more: &[String]) -> Result<Ground, PathBuf> {
        let unknown = self.programs(store).into_iter().find(|it| !table::is_repeatable(it, more));
        let mut evidence = [Ground::SecondRun, Ground::Sample, Ground::Team].into_iter();
        match (unknown, evidence.find(|it| self.has(Finding::Has(*it)))) {
            (unknown, _) if self.has(Finding::Nondeterministic) => Err(unknown.unwrap_or_default()),
            (_, Some(ground)) => Ok(ground),
            (Some(program), None) => Err(program),
            (None, None) if self.observed.facts.contains(&Fact::Probed) => Ok(Ground::Observed),
            (None, None) => Ok(Ground::Tools),
        }
    }

    /// Returns the ground on which the same call as the last one would reuse it.
    pub(crate) fn last_ground(&self, store: &Store, more: &[String]) -> Option<Ground> {
        let is_declared =
            self.has(Finding::Has(Ground::Declared)) || self.has(Finding::Nondeterministic);
        self.ground(store, more).ok().or(is_declared.then_some(Ground::Declared))
    }

    /// Returns its programs and scripts.
    fn code(&self) -> BTreeSet<PathBuf> {
        let files = self.observed.facts.iter().filter_map(|fact| match fact {
            Fact::Ran(file) | Fact::Script(file) => Some(file.clone()),
            _ => None,
        });
        files.collect()
    }

    /// Returns true if this run has seen what an earlier one saw, apart from the outputs of that one.
    fn has_inputs_of(&self, earlier: &Self, store: &Store) -> bool {
        let is_alike = |old: &Observations, new: &Observations| {
            new.iter().all(|(name, seen)| {
                let is_output = earlier.changes.contains_key(name)
                    && !matches!(seen, Observation::Entry { content: Some(_), .. });
                // Only one run has seen the random name of a temporary file.
                is_output
                    || system::is_python_cache(name.as_ref())
                    || old.get(name).is_none_or(|old| old.is_like(seen, name.as_ref()))
            })
        };
        let of_system = || {
            let both = earlier.all_observed(store).zip(self.all_observed(store));
            both.is_some_and(|(old, new)| is_alike(&old.seen, &new.seen))
        };
        is_alike(&earlier.observed.seen, &self.observed.seen)
            && (self.system == earlier.system || of_system())
    }

    /// Returns true if this run has made what an earlier one made, apart from times. A directory that it has found, or
    /// a file that it has missed, it need not have changed again.
    fn has_outputs_of(&self, earlier: &Self) -> bool {
        type Made<'a> =
            BTreeMap<&'a OsString, (Option<mesh_protocol::name::Digest>, Option<&'a OsString>)>;
        fn made(manifest: &Manifest) -> Made<'_> {
            let files = manifest
                .changes
                .iter()
                .filter(|(path, _)| !system::is_python_cache(Path::new(path)));
            let files = files.filter_map(|(path, change)| match change {
                Change::Link(text, _) => Some((path, (None, Some(text)))),
                _ => Some((path, (Some(change.content()?), None))),
            });
            files.collect()
        }
        (self.code, self.stdout, self.stderr) == (earlier.code, earlier.stdout, earlier.stderr)
            && made(self) == made(earlier)
    }
}

/// The evidence that the commands of one call of mesh have given.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Number of equal second runs, by the code of the commands; nothing once one has differed.
    samples: Mutex<BTreeMap<BTreeSet<PathBuf>, Option<usize>>>,
}

/// A call whose result needs a ground.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) store: &'a Store,
    pub(crate) command: &'a RecordedCommand,
    pub(crate) options: RecordOptions,
}

impl Call<'_> {
    fn ground(self, manifest: &Manifest) -> Result<Ground, PathBuf> {
        // A build watches only the tools that mesh knows, and those that the user has named.
        let is_declared =
            self.options.is_repeatable || matches!(self.options.role, Role::Hosted(_));
        let ground = manifest.ground(self.store, &self.command.repeatable);
        ground.or_else(|program| is_declared.then_some(Ground::Declared).ok_or(program))
    }
}

impl Evidence {
    /// Returns true if an earlier result, whose inputs hold, may be repeated. It may gain a finding.
    pub(crate) fn admits(&self, call: Call<'_>, manifest: &mut Manifest) -> bool {
        if call.ground(manifest).is_ok() {
            if manifest.has(Finding::Has(Ground::SecondRun)) {
                self.count(call, manifest, true);
            }
            return true;
        }
        if manifest.has(Finding::Varies) || manifest.has(Finding::Nondeterministic) {
            self.count(call, manifest, false);
            return false;
        }
        let is_vouched_for = self.speaks_for(call, manifest);
        manifest.conclude(is_vouched_for.then_some(Finding::Has(Ground::Sample)));
        is_vouched_for
    }

    /// Compares a new result with the `earlier` ones of its command, and gives it a finding. Fails if it has no ground.
    pub(crate) fn judge(
        &self,
        call: Call<'_>,
        manifest: &mut Manifest,
        mut earlier: impl Iterator<Item = Manifest>,
    ) -> Result<(), Uncacheable> {
        manifest.conclude(None);
        let program = match call.ground(manifest) {
            Ok(ground) => {
                manifest.conclude((ground == Ground::Declared).then_some(Finding::Has(ground)));
                return Ok(());
            }
            Err(program) => program,
        };
        let first = earlier.find(|it| manifest.has_inputs_of(it, call.store));
        // Two equal tosses of a coin prove nothing after two different ones.
        let agrees = first.map(|it| !it.has(Finding::Varies) && manifest.has_outputs_of(&it));
        agrees.into_iter().for_each(|agrees| self.count(call, manifest, agrees));
        let name = || program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let (finding, end) = match agrees {
            Some(true) => (Some(Finding::Has(Ground::SecondRun)), Ok(())),
            Some(false) => (Some(Finding::Varies), Err(Uncacheable::Varying)),
            None if self.speaks_for(call, manifest) => (Some(Finding::Has(Ground::Sample)), Ok(())),
            None => (None, Err(Uncacheable::Unconfirmed(name()))),
        };
        manifest.conclude(finding);
        end
    }

    fn count(&self, call: Call<'_>, manifest: &Manifest, agrees: bool) {
        let mut samples = self.samples.lock();
        if call.options.is_sampled
            && (samples.len() < SAMPLES_MAX || !agrees && samples.contains_key(&manifest.code()))
        {
            let count = samples.entry(manifest.code()).or_insert(Some(0));
            *count = count.filter(|_| agrees).map(|it| it + 1);
        }
    }

    fn speaks_for(&self, call: Call<'_>, manifest: &Manifest) -> bool {
        let code = manifest.code();
        call.options.is_sampled
            && !code.is_empty()
            && self.samples.lock().get(&code).is_some_and(|count| *count >= Some(SAMPLE_SIZE))
    }
}
