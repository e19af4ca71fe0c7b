//! Shared results of commands and of watched build steps.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use serde::{Deserialize, Serialize};

use super::key::SharedKey;
use super::results::Team;
use super::runs::{Candidates, Match, ONLY, Outcome, Runs};
use crate::model::change::{Change, Changes};
use crate::model::command::RecordedCommand;
use crate::model::fact::{Evidence, Fact, Facts, HostDependency};
use crate::model::manifest::Manifest;
use crate::model::system;
use crate::model::unshared::{Refusal, Unshareable, Unshared};
use crate::observe::options::RecordingPlan;
use crate::os::descriptors::{Input, Sink};
use crate::programs::content::SEARCHED_BYTES_MAX;
use crate::replay::declarations::Declarations;
use crate::trust::changes::check_changes;

/// Maximum total size of the files of a shared result.
const OUTPUT_BYTES_MAX: u64 = 1 << 30;

/// Maximum number of refusals that wait for the end of their commands.
const REFUSALS_MAX: usize = 4096;

/// A successful run of a command. Its paths have placeholders.
#[derive(Serialize, Deserialize)]
struct Effects {
    changes: Vec<(Vec<u8>, Change)>,
    streams: [Digest; 2],
    input_end: Option<u64>,
    usage: Usage,
    /// Its programs, by which each member decides whether it has a reason for reuse.
    facts: Facts,
}

impl Outcome for Effects {
    const TAG: &str = "command-";
}

/// A command whose results the team shares.
pub(crate) struct SharedCommand<'a> {
    pub(crate) key: SharedKey<'a>,
    command: &'a RecordedCommand,
}

impl<'a> SharedCommand<'a> {
    /// Returns the shared form of a command with this standard input, or the reason why it has none.
    pub(crate) fn new(
        team: &'a Team,
        command: &'a RecordedCommand,
        plan: &RecordingPlan,
        stdin: BorrowedFd<'_>,
    ) -> Result<Self, Unshareable> {
        if command.input.is_some() {
            // Nobody knows whether it comes from a private file.
            return Err(Unshareable::PipedInput);
        }
        // A command that reads a stream is not remembered.
        let input = match plan.input {
            Input::File(content, position, _) => {
                let file = std::fs::read_link(format!("/proc/self/fd/{}", stdin.as_raw_fd()));
                let is_open = file.is_ok_and(|file| team.sharing.check_content(&file).is_ok());
                is_open.then_some(Some((content, position))).ok_or(Unshareable::PrivateInput)?
            }
            Input::Constant | Input::Stream => None,
        };
        let sinks = plan.sinks.map(|sink| if sink == Sink::File { Sink::Pipe } else { sink });
        let key =
            SharedKey::of_command(team, command, (input, sinks, plan.is_joined, plan.variant))?;
        Ok(Self { key, command })
    }

    /// Returns a result of another member that the command would have here, with the name of that member. Earlier runs
    /// on this machine have changed the paths in `writable`.
    pub(crate) fn fetch(
        &self,
        declarations: Declarations<'_>,
        writable: impl Fn() -> BTreeSet<PathBuf>,
    ) -> Option<(Manifest, String)> {
        let SharedKey { team, places, name, .. } = &self.key;
        // Members publish only steady runs.
        let facts_of = |run: &Effects| {
            let facts =
                places.decode_facts(&run.facts)?.into_iter().chain([Fact::Steady]).collect();
            declarations.reason(&facts).is_ok().then_some(facts)
        };
        let adopt = |run: Match<'_, Effects>| {
            self.adopt(&run, facts_of(run.outcome).unwrap_or_default(), &writable())
        };
        let mut all = Candidates::of_team(&self.key);
        let (found, member) = all.find((&self.key, ONLY), |it| facts_of(it).is_some(), adopt)?;
        match found {
            Ok(manifest) => Some((manifest, member)),
            Err(refusal) => {
                let mut refusals = team.refusals.lock();
                if refusals.len() < REFUSALS_MAX {
                    refusals.insert(*name, Unshared::ResultRefused(member, refusal));
                }
                None
            }
        }
    }

    fn adopt(
        &self,
        run: &Match<'_, Effects>,
        facts: Facts,
        writable: &BTreeSet<PathBuf>,
    ) -> Result<Manifest, Refusal> {
        let SharedKey { team, places, .. } = &self.key;
        let Effects { streams, input_end, usage, .. } = *run.outcome;
        let [inputs] = run.inputs[..] else { return Err(Unshareable::InputsCollected.into()) };
        let changes =
            run.outcome.changes.iter().map(|(path, it)| Some((places.decode(path)?, it.clone())));
        let changes =
            changes.collect::<Option<Changes>>().ok_or(Unshareable::MissingOutputPlace)?;
        let sharing = team.sharing.for_command(self.command, false);
        let changes =
            check_changes(changes, &sharing, writable, false).map_err(Unshareable::Forbidden)?;
        let objects = Vec::from_iter(contents(&changes).map(|(_, it)| it).chain(streams));
        if !fits(&objects, streams) {
            return Err(Unshareable::LargeOutputs.into());
        }
        run.fetch(objects.into_iter())?;
        let mut observed = inputs.observed.clone();
        observed.facts.extend(facts);
        Manifest::new(&team.store, observed, changes, streams, (input_end, 0), usage)
            .map_err(|error| Unshareable::of_error(error).into())
    }

    /// Returns the reason why the last [`Self::fetch`] has accepted no result, if it has found any.
    pub(crate) fn take_refusal(&self) -> Option<Unshared> {
        self.key.team.refusals.lock().remove(&self.key.name)
    }

    /// Publishes a result whose changes are on this machine, or returns the reason why it stays here.
    pub(crate) fn share(&self, manifest: &Manifest) -> Result<(), Unshareable> {
        if !self.key.team.effort.lock().may_publish() {
            return Err(Unshareable::TooMany);
        }
        let (store, streams) = (&self.key.team.store, [manifest.stdout, manifest.stderr]);
        let mut changes = manifest.changes.clone();
        changes.retain(|path, _| !system::is_python_cache(path.as_ref()));
        if !fits(&Vec::from_iter(contents(&changes).map(|(_, it)| it)), streams) {
            return Err(Unshareable::LargeOutputs);
        }
        let observed = manifest.all_observed(store).ok_or(Unshareable::InputsCollected)?;
        let mut part = self.key.export(&observed, &changes)?;
        let variables = self.command.environment.iter();
        let secrets = self
            .key
            .team
            .rule
            .secrets(variables.filter_map(|(name, it)| name.to_str().zip(it.to_str())));
        let files = contents(&changes).map(|(path, content)| (Some(Path::new(path)), content));
        for (file, content) in files.chain(streams.map(|stream| (None, stream))) {
            let bytes = store.read(content, SEARCHED_BYTES_MAX).map_err(Unshareable::of_error)?;
            let has = |value: &&str| memchr::memmem::find(&bytes, value.as_bytes()).is_some();
            if file.is_some_and(|file| self.key.team.sharing.check_content(file).is_err())
                || secrets.0.keys().any(has)
            {
                return Err(Unshareable::PrivateOutput);
            }
            let evidence =
                file.map_or(Evidence::InOutput, |file| Evidence::InFile(self.key.shown(file)));
            for dependency in self.key.places.named_in(&bytes) {
                part.depend_on(dependency, evidence.clone());
            }
        }
        if changes.values().any(Change::has_own_time) {
            part.depend_on(HostDependency::Machine, Evidence::SetTime);
        }
        let outputs = contents(&changes).map(|(_, it)| it).chain(streams).collect();
        let changes =
            changes.into_iter().map(|(path, change)| (self.key.places.encode(&path), change));
        let programs = observed.facts.iter().filter(|it| matches!(it, Fact::Ran(_) | Fact::Probed));
        let facts = programs.filter_map(|it| self.key.places.encode_fact(it)).collect();
        let Manifest { input_end, usage, .. } = *manifest;
        let effects = Effects { changes: changes.collect(), streams, input_end, usage, facts };
        Runs::new(&self.key).with_only(part, effects).publish(&self.key, Some((outputs, usage)))
    }
}

/// Returns the regular files among some changes, with their contents.
fn contents(changes: &Changes) -> impl Iterator<Item = (&OsString, Digest)> {
    changes.iter().filter_map(|(path, change)| Some((path, change.content()?)))
}

fn fits(files: &[Digest], streams: [Digest; 2]) -> bool {
    files.iter().fold(0, |sum, file| file.length.saturating_add(sum)) <= OUTPUT_BYTES_MAX
        && streams.iter().all(|stream| stream.length <= limits::STREAM_BYTES)
}
