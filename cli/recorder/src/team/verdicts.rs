//! Shared verdicts. One result has all tests of a suite that a member has run itself, so that a suite costs one look-up.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_store::BuildError;
use serde::{Deserialize, Serialize};

use super::portable::{Context, Identity, Part};
use super::results::Team;
use crate::formats::objects::{put_observed, read_object, read_observed};
use crate::model::age::RunDate;
use crate::model::change::Changes;
use crate::model::command::RecordedCommand;
use crate::model::fact::{Evidence, HostDependency};
use crate::model::places::Places;
use crate::model::text::printable;
use crate::model::unshared::{Difference, Refusal, Unshareable, Unshared};
use crate::replay::inputs::{ChangedInput, InputChecker, Inputs};
use crate::replay::outlines::Outlines;

/// Beginning of the tags of such results, and a part of their names.
const TAG: &str = "verdicts-";

const VERDICTS: Format =
    Format { magic: *b"\x89MVERDS\x02", bytes_max: limits::SHARED_RESULT_BYTES };

/// The last run of a test on behalf of this member.
#[derive(Clone, Copy, Debug)]
pub struct OwnVerdict<'a> {
    /// Name of the test.
    pub name: &'a str,
    /// Text that tells it from other tests of this name, such as its file or its command.
    pub source: &'a str,
    /// True if it was skipped.
    pub is_skipped: bool,
    /// True if it has failed with these inputs. Nobody reuses a pass with them.
    pub has_failed: bool,
    /// Its date.
    pub date: RunDate,
    /// Its duration.
    pub time: Duration,
    /// Its inputs, or the reason why they are not known.
    pub inputs: &'a Result<Inputs, String>,
}

/// A verdict of another member that holds here.
#[derive(Clone, Debug)]
pub struct TeamVerdict {
    /// Name of that member.
    pub member: String,
    /// True if the test was skipped. Otherwise, it has passed.
    pub is_skipped: bool,
    /// Its duration.
    pub time: Duration,
    /// Its date.
    pub date: RunDate,
    /// The inputs that it would have here.
    pub inputs: Inputs,
}

/// The verdicts of one member at one time.
#[derive(Serialize, Deserialize)]
struct Snapshot {
    identity: Identity,
    parts: Vec<Part>,
    /// By the digest of name and source.
    tests: BTreeMap<Digest, Shared>,
}

#[derive(Serialize, Deserialize)]
struct Shared {
    is_skipped: bool,
    has_failed: bool,
    date: RunDate,
    time: Duration,
    /// Positions of its parts, or the reason why other members have to run it.
    parts: Result<[u32; 2], String>,
}

/// The verdicts that other members have published for a suite.
pub struct TeamVerdicts<'t> {
    team: &'t Team,
    places: Places,
    identity: Identity,
    snapshots: Vec<(String, Snapshot)>,
    /// Own observations for the parts that were compared, by the positions of snapshot and part.
    compared: BTreeMap<(usize, u32), Result<Digest, Refusal>>,
    checker: InputChecker,
}

impl std::fmt::Debug for TeamVerdicts<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.places.fmt(f)
    }
}

fn id_of(places: &Places, name: &str, source: &str) -> Digest {
    Digest::of(&[name.as_bytes(), &[0xff], &places.encode(source.as_ref())].concat())
}

impl Team {
    /// Returns the shared key of the suite that a command lists, or the reason why it has none.
    pub fn suite_key(&self, listing: &RecordedCommand) -> Result<ThunkName, Unshareable> {
        Ok(self.name(listing, TAG)?.1)
    }

    /// Looks up the verdicts for the suite that a command lists.
    pub fn verdicts(&self, listing: &RecordedCommand) -> Option<TeamVerdicts<'_>> {
        let (places, name) = self.name(listing, TAG).ok()?;
        // A dishonest member cannot fill the memory with many results of the largest size.
        let mut bytes = 0;
        let found = self.find(name).into_iter().take_while(|it| {
            bytes += it.object.length;
            bytes <= 4 * limits::SHARED_RESULT_BYTES
        });
        let snapshots = found
            .filter_map(|it| Some((it.member, read_object(&self.store, VERDICTS, it.object)?)));
        Some(TeamVerdicts {
            team: self,
            identity: Identity::of(&places),
            places,
            snapshots: snapshots.collect(),
            compared: BTreeMap::new(),
            checker: InputChecker::new(self.store.clone()),
        })
    }

    /// Publishes verdicts of the suite that a command lists.
    pub fn share_verdicts<'a>(
        &self,
        listing: &RecordedCommand,
        verdicts: impl Iterator<Item = OwnVerdict<'a>>,
    ) -> Result<(), BuildError> {
        let Ok((places, name)) = self.name(listing, TAG) else { return Ok(()) };
        let context = Context { team: self, places: &places, is_test: true };
        let (mut parts, mut positions) = (Vec::new(), BTreeMap::new());
        let mut position_of = |object: Digest| {
            let export = || {
                let observed =
                    read_observed(&self.store, object).ok_or(Unshareable::InputsCollected)?;
                let part = context.export(&observed, &Changes::new())?;
                let at = parts.iter().position(|known| *known == part).unwrap_or(parts.len());
                parts.extend((at == parts.len()).then_some(part));
                Ok::<_, Unshareable>(at as u32)
            };
            positions
                .entry(object)
                .or_insert_with(export)
                .clone()
                .map_err(|reason| reason.to_string())
        };
        let tests = verdicts.map(|verdict| {
            let OwnVerdict { name, source, is_skipped, has_failed, date, time, inputs } = verdict;
            let parts = inputs.clone().and_then(|inputs| {
                let [first, own] = inputs.parts();
                Ok([position_of(first)?, position_of(own)?])
            });
            (id_of(&places, name, source), Shared { is_skipped, has_failed, date, time, parts })
        });
        let tests = BTreeMap::from_iter(tests);
        // The verdicts of a suite that exceeds the limit stay here.
        let is_empty = tests.is_empty();
        let snapshot =
            codec::encode(VERDICTS, &Snapshot { identity: Identity::of(&places), parts, tests });
        snapshot.ok().filter(|_| !is_empty).map_or(Ok(()), |it| self.publish(name, TAG, &it, None))
    }
}

impl TeamVerdicts<'_> {
    /// Also accepts verdicts for sources that differ in code which the tests have not used.
    #[must_use]
    pub fn with_outlines(self, outlines: Outlines) -> Self {
        Self { checker: InputChecker::with_outlines(self.team.store.clone(), outlines), ..self }
    }

    /// Returns a verdict of a test that holds here, or else the refusal of the one that comes closest.
    pub fn find(&mut self, name: &str, source: &str) -> Option<Result<TeamVerdict, Unshared>> {
        let (id, mut closest) = (id_of(&self.places, name, source), None::<(Refusal, usize)>);
        let (all, now) = (0..self.snapshots.len(), RunDate::now());
        for at in all.clone() {
            match self.check(at, id, |it| !it.has_failed && it.date.lasts_until(now)) {
                Some(Ok(verdict)) => {
                    let has_failed =
                        |at: &usize| matches!(self.check(*at, id, |it| it.has_failed), Some(Ok(_)));
                    let Some(at) = all.clone().find(has_failed) else { return Some(Ok(verdict)) };
                    let reason = "it has failed with these inputs".to_owned();
                    closest = Some((Unshareable::Reported(reason).into(), at));
                    break;
                }
                Some(Err(refusal))
                    if closest.as_ref().is_none_or(|(it, _)| refusal.is_closer(it)) =>
                {
                    closest = Some((refusal, at));
                }
                _ => {}
            }
        }
        closest.map(|(refusal, at)| {
            Err(Unshared::VerdictRefused(self.snapshots[at].0.clone(), refusal))
        })
    }

    fn check(
        &mut self,
        at: usize,
        id: Digest,
        is_wanted: impl Fn(&Shared) -> bool,
    ) -> Option<Result<TeamVerdict, Refusal>> {
        let (member, Snapshot { identity, parts, tests }) = &self.snapshots[at];
        let Shared { is_skipped, date, time, parts: positions, .. } =
            tests.get(&id).filter(|it| is_wanted(it))?;
        let positions = match positions {
            Ok(positions) => positions,
            Err(reason) => return Some(Err(Unshareable::Reported(printable(reason)).into())),
        };
        let [first, own] = positions.map(|position| parts.get(position as usize));
        let (first, own) = (first?, own?);
        let context = Context { team: self.team, places: &self.places, is_test: true };
        let mut import = |position: u32, part: &Part| {
            let compare = || {
                let stored = put_observed(&self.team.store, &context.import(part)?.into());
                stored.map_err(|error| Unshareable::of_error(error).into())
            };
            self.compared.entry((at, position)).or_insert_with(compare).clone()
        };
        let mut check = || {
            for part in [first, own] {
                part.check_dependencies(identity, &self.identity)?;
            }
            // No file shows why a test was skipped.
            let differs = |dependency: &HostDependency| {
                *is_skipped && identity.differs(&self.identity, *dependency)
            };
            if let Some(dependency) =
                [HostDependency::User, HostDependency::Machine].into_iter().find(differs)
            {
                return Err(Refusal::Depends(dependency, Evidence::Skipped));
            }
            let inputs =
                Inputs::of_parts([import(positions[0], first)?, import(positions[1], own)?]);
            match self.checker.changed(&inputs) {
                Some(ChangedInput::Content(file) | ChangedInput::Output(file)) => {
                    return Err(Refusal::Differs(context.shown(&file), Difference::Content));
                }
                Some(change) => return Err(Unshareable::of_error(change).into()),
                None => {}
            }
            let (is_skipped, date, time) = (*is_skipped, *date, *time);
            Ok(TeamVerdict { member: member.clone(), is_skipped, date, time, inputs })
        };
        Some(check())
    }
}
