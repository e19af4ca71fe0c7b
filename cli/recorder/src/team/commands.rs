//! Shared results of commands and of watched build steps.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::wire::copies::RunMark;
use mesh_store::BuildError;
use serde::{Deserialize, Serialize};

use super::exchange::Published;
use super::portable::{Context, Identity, Part};
use super::results::Team;
use crate::formats::objects::read_object;
use crate::model::change::{Change, Changes};
use crate::model::command::RecordedCommand;
use crate::model::fact::{Evidence, Fact, Facts, HostDependency};
use crate::model::manifest::Manifest;
use crate::model::observed::Observed;
use crate::model::places::Places;
use crate::model::system;
use crate::model::unshared::{Refusal, Unshareable, Unshared};
use crate::observe::options::RecordingPlan;
use crate::os::descriptors::{Input, Sink};
use crate::programs::content::SEARCHED_BYTES_MAX;
use crate::replay::declarations::Declarations;
use crate::trust::changes::check_changes;

/// Results of the first version do not name their programs, so that their reason for reuse is unknown.
const RESULT: Format = Format { magic: *b"\x89MSHARE\x02", bytes_max: limits::SHARED_RESULT_BYTES };

/// Beginning of the tags of such results.
const TAG: &str = "command-";

/// Maximum total size of the files of a shared result.
const OUTPUT_BYTES_MAX: u64 = 1 << 30;

/// Maximum number of refusals that wait for the end of their commands.
const REFUSALS_MAX: usize = 4096;

/// A successful run of a command.
#[derive(Serialize, Deserialize)]
struct SharedRun {
    identity: Identity,
    part: Part,
    changes: Vec<(Vec<u8>, Change)>,
    streams: [Digest; 2],
    input_end: Option<u64>,
    /// Its programs, by which each member decides whether it has a reason for reuse.
    programs: Vec<Vec<u8>>,
    is_probed: bool,
}

/// A command whose results the team shares.
pub(crate) struct SharedCommand<'a> {
    team: &'a Team,
    command: &'a RecordedCommand,
    places: Places,
    pub(crate) name: ThunkName,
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
        let (places, name) = team.name(command, (input, sinks, plan.is_joined, plan.variant))?;
        Ok(Self { team, command, places, name })
    }

    fn context(&self) -> Context<'_> {
        Context { team: self.team, places: &self.places, is_test: false }
    }

    /// Returns a result of another member that the command would have here, with the name of that member. Earlier runs
    /// on this machine have changed the paths in `writable`.
    pub(crate) fn fetch(
        &self,
        declarations: Declarations<'_>,
        writable: impl Fn() -> BTreeSet<PathBuf>,
    ) -> Option<(Manifest, String)> {
        let mut closest = None::<(Refusal, String)>;
        for result in self.team.find(self.name) {
            let Some(run) = read_object(&self.team.store, RESULT, result.object) else { continue };
            let facts = self.facts_of(&run).filter(|it| declarations.reason(it).is_ok());
            let Some(facts) = facts else { continue };
            match self.adopt(&result, (run, facts), &writable()) {
                Ok(manifest) => return Some((manifest, result.member)),
                Err(refusal) if closest.as_ref().is_none_or(|(it, _)| refusal.is_closer(it)) => {
                    closest = Some((refusal, result.member));
                }
                Err(_) => {}
            }
        }
        let mut refusals = self.team.refusals.lock();
        if let Some((refusal, member)) = closest.filter(|_| refusals.len() < REFUSALS_MAX) {
            refusals.insert(self.name, Unshared::ResultRefused(member, refusal));
        }
        None
    }

    /// Returns the time at which a member has last withdrawn its results, in seconds since 1970.
    pub(crate) fn withdrawn_at(&self) -> Result<Option<u64>, BuildError> {
        self.team.withdrawn_at(self.name)
    }

    /// Withdraws its results from all members.
    pub(crate) fn withdraw(&self) -> Result<(), BuildError> {
        self.team.withdraw(&[RunMark::named(self.name.digest())])
    }

    /// Returns the reason why the last [`Self::fetch`] has accepted no result, if it has found any.
    pub(crate) fn take_refusal(&self) -> Option<Unshared> {
        self.team.refusals.lock().remove(&self.name)
    }

    /// Returns the facts from which the reason for reuse of a run follows. Members publish only steady ones.
    fn facts_of(&self, run: &SharedRun) -> Option<Facts> {
        let ran = run.programs.iter().map(|it| Some(Fact::Ran(self.places.decode(it)?.into())));
        let others = run.is_probed.then_some(Fact::Probed).into_iter().chain([Fact::Steady]);
        ran.chain(others.map(Some)).collect()
    }

    fn adopt(
        &self,
        result: &Published,
        (mut run, facts): (SharedRun, Facts),
        writable: &BTreeSet<PathBuf>,
    ) -> Result<Manifest, Refusal> {
        let Team { store, sharing, exchange, .. } = self.team;
        let usage = run.part.take_usage();
        run.part.check_dependencies(&run.identity, &Identity::of(&self.places))?;
        let seen = self.context().import(&run.part)?;
        let changes =
            run.changes.into_iter().map(|(path, it)| Some((self.places.decode(&path)?, it)));
        let changes = changes.collect::<Option<Changes>>();
        let changes = changes.ok_or(Unshareable::MissingOutputPlace)?;
        let changes =
            check_changes(changes, &sharing.for_command(self.command, false), writable, false);
        let changes = changes.map_err(Unshareable::Forbidden)?;
        let mut objects = Vec::from_iter(contents(&changes).map(|(_, it)| it).chain(run.streams));
        if !fits(&objects, run.streams) {
            return Err(Unshareable::LargeOutputs.into());
        }
        store.put_bytes(&[]).map_err(Unshareable::of_error)?;
        objects.retain(|object| !store.contains(*object));
        if !exchange.fetch(result, &objects) {
            return Err(Unshareable::OutputsLost.into());
        }
        Manifest::new(
            store,
            Observed { seen, facts },
            changes,
            run.streams,
            (run.input_end, 0),
            usage,
        )
        .map_err(|error| Unshareable::of_error(error).into())
    }

    /// Publishes a result whose changes are on this machine, or returns the reason why it stays here.
    pub(crate) fn share(&self, manifest: &Manifest) -> Result<(), Unshareable> {
        if !self.team.effort.lock().may_publish() {
            return Err(Unshareable::TooMany);
        }
        let (store, streams) = (&self.team.store, [manifest.stdout, manifest.stderr]);
        let mut changes = manifest.changes.clone();
        changes.retain(|path, _| !system::is_python_cache(path.as_ref()));
        if !fits(&Vec::from_iter(contents(&changes).map(|(_, it)| it)), streams) {
            return Err(Unshareable::LargeOutputs);
        }
        let observed = manifest.all_observed(store).ok_or(Unshareable::InputsCollected)?;
        let mut part = self.context().export(&observed, &changes)?;
        part.set_usage(manifest.usage);
        let variables = self.command.environment.iter();
        let secrets = self
            .team
            .rule
            .secrets(variables.filter_map(|(name, it)| name.to_str().zip(it.to_str())));
        let files = contents(&changes).map(|(path, content)| (Some(Path::new(path)), content));
        for (file, content) in files.chain(streams.map(|stream| (None, stream))) {
            let bytes = store.read(content, SEARCHED_BYTES_MAX).map_err(Unshareable::of_error)?;
            let has = |value: &&str| memchr::memmem::find(&bytes, value.as_bytes()).is_some();
            if file.is_some_and(|file| self.team.sharing.check_content(file).is_err())
                || secrets.0.keys().any(has)
            {
                return Err(Unshareable::PrivateOutput);
            }
            let evidence = file
                .map_or(Evidence::InOutput, |file| Evidence::InFile(self.context().shown(file)));
            for dependency in self.places.named_in(&bytes) {
                part.depend_on(dependency, evidence.clone());
            }
        }
        if changes.values().any(Change::has_own_time) {
            part.depend_on(HostDependency::Machine, Evidence::SetTime);
        }
        let outputs = contents(&changes).map(|(_, it)| it).chain(streams).collect();
        let changes = changes.into_iter().map(|(path, change)| (self.places.encode(&path), change));
        let (identity, input_end) = (Identity::of(&self.places), manifest.input_end);
        let programs = observed.facts.iter().filter_map(|fact| match fact {
            Fact::Ran(file) => Some(self.places.encode(file.as_os_str())),
            _ => None,
        });
        let (programs, is_probed) = (programs.collect(), observed.facts.contains(&Fact::Probed));
        let changes = changes.collect();
        let run = SharedRun { identity, part, changes, streams, input_end, programs, is_probed };
        let bytes = codec::encode(RESULT, &run).map_err(Unshareable::of_error)?;
        self.team
            .publish(self.name, TAG, &bytes, Some((outputs, manifest.usage)))
            .map_err(Unshareable::of_error)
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
