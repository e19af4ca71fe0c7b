//! Results for the team: members at other paths and with other names reuse each other's commands and tests.
//!
//! A command runs at its real path, in the [fixed environment](mesh_protocol::disclosure::TeamRule) of its project. Its
//! trace also notes [`ties`]: signs that it has used the path, the user or the machine. Its observations are published
//! in a [`portable`] form, relative to the [`places`] that differ between members. Another member compares them with its
//! own files, and turns them into a result of its own memo.
//!
//! ```text
//!   observations, ties ─export─▶ portable part ─▶ reduction under the shared key ─▶ node
//!                                                                                    │
//!   own observations ◀─import─ same ties? same files? ◀── parts of all publishers ◀──┘
//! ```
//!
//! Goals: a reused result is the one that the command would have here; nothing private is published; a look-up that
//! finds nothing costs one round trip. Non-goal: proving that a member's result is true.

mod commands;
mod content;
mod places;
mod portable;
mod signs;
mod ties;
mod verdicts;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::disclosure::{LOCATING_VARIABLES, ROOT_VARIABLE, Rule};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::name_of_results;
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_store::Store;
use parking_lot::Mutex;
use serde::Serialize;

pub(crate) use self::commands::SharedCommand;
use self::places::Places;
pub(crate) use self::ties::{Ties, is_mark};
pub use self::verdicts::{OwnVerdict, TeamVerdict, TeamVerdicts};
use crate::elsewhere::Sharing;
use crate::{BuildError, RecordedCommand};

/// Encoding of a shared key. Its version rises with any change of what is published, or of the rules for ties.
const KEY: Format = Format { magic: *b"\x89MTEAM\0\x01", bytes_max: 64 << 20 };

/// Umask of commands with a fixed environment.
const UMASK: u32 = 0o022;

/// Number of look-ups in a row that find nothing, after which only each [`SAMPLED`]th command is looked up.
const MISSES_MAX: u64 = 64;
const SAMPLED: u64 = 16;

/// Time after which a look-up counts as slow, and the number of slow and empty ones after which no more are made.
const SLOW: Duration = Duration::from_millis(1500);
const SLOW_MAX: u32 = 2;

/// Maximum number of commands that one process publishes. Each takes memory in all processes that open the memo.
const PUBLISHED_MAX: u32 = 10_000;

/// A result of another member, which is in the store.
#[derive(Clone, Debug)]
pub struct Published {
    /// Its publisher.
    pub peer: PeerId,
    /// Name of the publisher.
    pub member: String,
    /// The result.
    pub object: Digest,
}

/// The way to other members. All calls block for a limited time.
pub trait Exchange: Debug + Send + Sync {
    /// Returns the results that trusted members have published under a name, the latest first.
    fn find(&self, name: ThunkName) -> Vec<Published>;

    /// Fetches objects that a result names. Returns false if some did not arrive.
    fn fetch(&self, result: &Published, objects: &[Digest]) -> bool;

    /// Publishes the reduction with this name. With `is_urgent`, waits until other members have a copy.
    fn announce(&self, name: ThunkName, is_urgent: bool);
}

/// The other members of a project.
#[derive(Debug)]
pub struct Team {
    store: Store,
    project: String,
    rule: Arc<Rule>,
    sharing: Sharing,
    exchange: Box<dyn Exchange>,
    effort: Mutex<Effort>,
    /// Reasons why the results of others did not apply, by shared key, until the command has run.
    refusals: Mutex<BTreeMap<ThunkName, String>>,
}

/// Look-ups and publications so far.
#[derive(Debug, Default)]
struct Effort {
    misses: u64,
    slow: u32,
    published: u32,
}

impl Effort {
    /// Returns true if the next command is looked up, and counts it as a miss.
    fn may_look_up(&mut self) -> bool {
        self.misses += 1;
        self.slow < SLOW_MAX && (self.misses <= MISSES_MAX || self.misses.is_multiple_of(SAMPLED))
    }

    /// Returns true if the result of another command is published, and counts it.
    fn may_publish(&mut self) -> bool {
        self.published = self.published.saturating_add(1);
        self.published <= PUBLISHED_MAX
    }

    fn count(&mut self, has_found: bool, time: Duration) {
        match has_found {
            true => self.misses = 0,
            false => self.slow += u32::from(time >= SLOW),
        }
    }
}

/// Returns the umask of a command, if that is fixed.
pub(crate) fn umask_of(command: &RecordedCommand) -> Option<u32> {
    command.environment.contains_key(std::ffi::OsStr::new(ROOT_VARIABLE)).then_some(UMASK)
}

impl Team {
    /// Returns the team of a rule, unless nothing is shared.
    pub(crate) fn of(store: &Store, rule: &Arc<Rule>, exchange: Box<dyn Exchange>) -> Option<Self> {
        let team = rule.team.as_ref().filter(|team| !team.is_local)?;
        Some(Self {
            store: store.clone(),
            project: team.project.clone(),
            rule: Arc::clone(rule),
            sharing: Sharing::new(&team.root, &[], Arc::clone(rule)),
            exchange,
            effort: Mutex::default(),
            refusals: Mutex::default(),
        })
    }

    /// Returns the places of a command and its shared key, of which `more` is a part; or the reason why it has none.
    fn name(
        &self,
        command: &RecordedCommand,
        more: impl Serialize,
    ) -> Result<(Places, ThunkName), String> {
        let places = Places::of(&command.environment).ok_or("its environment is not fixed")?;
        if !command.directory.starts_with(places.root()) {
            return Err("it runs outside of the project".to_owned());
        }
        let outgoing = self.rule.outgoing(&command.environment, &command.words);
        if outgoing.map_err(|reason| reason.to_string())? != command.environment {
            return Err("one of its variables may be a secret".to_owned());
        }
        let variables = command.environment.iter();
        let variables =
            variables.filter(|(name, _)| !LOCATING_VARIABLES.iter().any(|it| name == it));
        let key = (
            (&self.project, std::env::consts::ARCH, command.compares_times, more),
            places.encode(command.directory.as_os_str()),
            Vec::from_iter(command.words.iter().map(|word| places.encode(word))),
            Vec::from_iter(variables.map(|(name, value)| (name.as_bytes(), places.encode(value)))),
        );
        let key = codec::encode(KEY, &key).map_err(|error| error.to_string())?;
        Ok((places, name_of_results(Digest::of(&key))))
    }

    /// Returns the results of other members, unless the user has forgotten them or look-ups have not paid.
    fn find(&self, name: ThunkName) -> Vec<Published> {
        if !self.effort.lock().may_look_up() {
            return Vec::new();
        }
        let begun = Instant::now();
        let found = self.exchange.find(name);
        self.effort.lock().count(!found.is_empty(), begun.elapsed());
        match found.is_empty() || self.store.is_forgotten(name).unwrap_or(true) {
            true => Vec::new(),
            false => found,
        }
    }

    /// Makes a result the latest that this member publishes under a name. Its tag begins with `kind`.
    fn publish(&self, name: ThunkName, kind: &str, result: &[u8]) -> Result<(), BuildError> {
        let (latest, empty) = (self.store.put_bytes(result)?, self.store.put_bytes(&[])?);
        let known = self.store.find_recorded(name)?.into_iter().flat_map(|it| it.outputs);
        let earlier = known.map(|(_, output)| output.object().digest());
        let earlier = earlier.filter(|it| *it != latest && self.store.contains(*it));
        let all = std::iter::once(latest).chain(earlier).zip(0..limits::RESULTS_KEPT);
        let outputs = all.filter_map(|(object, rank)| {
            let output = OutputObject::File { name: ValueName(object), executable: false };
            Some((format!("{kind}{rank}").parse().ok()?, output))
        });
        self.store.record(&Reduction {
            thunk: name,
            outputs: outputs.collect(),
            stdout: ValueName(empty),
            stderr: ValueName(empty),
            usage: Usage::default(),
            executor: Reduction::LOCAL.to_owned(),
            finished_at_s: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        })?;
        self.exchange.announce(name, kind == mesh_protocol::records::KEPT_RESULT);
        Ok(())
    }
}

fn encode(format: Format, value: &impl Serialize) -> Result<Vec<u8>, String> {
    codec::encode(format, value).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_ups_that_find_nothing_become_rare_and_slow_ones_end() {
        let made = |effort: &mut Effort, count| (0..count).filter(|_| effort.may_look_up()).count();
        let mut effort = Effort::default();
        assert_eq!(made(&mut effort, 64 + 1600), 64 + 100);
        effort.count(true, SLOW);
        assert_eq!(made(&mut effort, 10), 10);
        (0..SLOW_MAX).for_each(|_| effort.count(false, SLOW));
        assert_eq!(made(&mut effort, 10), 0);
    }
}
