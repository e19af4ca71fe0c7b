//! Shared verdicts. One result has all tests of a suite that a member has run itself.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_protocol::name::{Digest, ThunkName};
use serde::{Deserialize, Serialize};

use super::key::SharedKey;
use super::results::Team;
use super::runs::{Candidates, Match, Outcome, Runs};
use crate::formats::objects::read_observed;
use crate::model::age::RunDate;
use crate::model::change::Changes;
use crate::model::command::RecordedCommand;
use crate::model::fact::{Evidence, HostDependency};
use crate::model::text::Text;
use crate::model::unshared::{Difference, Refusal, Unshareable, Unshared};
use crate::replay::check::ChangedInput;
use crate::replay::inputs::{InputChecker, Inputs};
use crate::replay::outlines::Outlines;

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
    pub inputs: &'a Result<Inputs, Text>,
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

/// A run of a test.
#[derive(Debug, Serialize, Deserialize)]
struct Verdict {
    is_skipped: bool,
    has_failed: bool,
    date: RunDate,
    time: Duration,
}

impl Outcome for Verdict {
    const TAG: &str = "verdicts-";
}

/// The verdicts that other members have published for a suite.
#[derive(Debug)]
pub struct TeamVerdicts<'t> {
    key: SharedKey<'t>,
    candidates: Candidates<Verdict>,
    checker: InputChecker,
}

fn id_of(key: &SharedKey<'_>, name: &str, source: &str) -> Digest {
    Digest::of(&[name.as_bytes(), &[0xff], &key.places.encode(source.as_ref())].concat())
}

impl Team {
    fn key_of_suite(&self, listing: &RecordedCommand) -> Result<SharedKey<'_>, Unshareable> {
        Ok(SharedKey { is_test: true, ..SharedKey::of_command(self, listing, Verdict::TAG)? })
    }

    /// Returns the shared key of the suite that a command lists, or the reason why it has none.
    pub fn suite_key(&self, listing: &RecordedCommand) -> Result<ThunkName, Unshareable> {
        Ok(self.key_of_suite(listing)?.name)
    }

    /// Looks up the verdicts for the suite that a command lists. They also hold for sources that differ in code which the
    /// tests have not used.
    pub fn verdicts(
        &self,
        listing: &RecordedCommand,
        outlines: Outlines,
    ) -> Option<TeamVerdicts<'_>> {
        let key = self.key_of_suite(listing).ok()?;
        let checker = InputChecker::with_outlines(self.store.clone(), outlines);
        Some(TeamVerdicts { candidates: Candidates::of_team(&key), key, checker })
    }

    /// Publishes verdicts of the suite that a command lists.
    pub fn share_verdicts<'a>(
        &self,
        listing: &RecordedCommand,
        verdicts: impl Iterator<Item = OwnVerdict<'a>>,
    ) -> Result<(), Unshareable> {
        let key = self.key_of_suite(listing)?;
        let (mut runs, mut positions) = (Runs::new(&key), BTreeMap::new());
        for OwnVerdict { name, source, is_skipped, has_failed, date, time, inputs } in verdicts {
            let position_of = |object: Digest| {
                let export = || {
                    let observed =
                        read_observed(&self.store, object).ok_or(Unshareable::InputsCollected)?;
                    Ok::<_, Unshareable>(runs.position_of(key.export(&observed, &Changes::new())?))
                };
                let position = positions.entry(object).or_insert_with(export);
                position.clone().map_err(|reason| reason.to_string().into())
            };
            let parts =
                inputs.clone().and_then(|it| it.parts().into_iter().map(position_of).collect());
            runs.add(
                id_of(&key, name, source),
                parts,
                Verdict { is_skipped, has_failed, date, time },
            );
        }
        if runs.outcomes().next().is_some() { runs.publish(&key, None) } else { Ok(()) }
    }
}

impl TeamVerdicts<'_> {
    /// Returns a verdict of a test that holds here, or else the refusal of the one that comes closest.
    pub fn find(&mut self, name: &str, source: &str) -> Option<Result<TeamVerdict, Unshared>> {
        let Self { key, candidates, checker } = self;
        let (test, now) = ((&*key, id_of(key, name, source)), RunDate::now());
        let mut adopt = |run: Match<'_, Verdict>| adopt(&run, key, checker);
        let is_pass = |it: &Verdict| !it.has_failed && it.date.lasts_until(now);
        let (mut found, mut member) = candidates.find(test, is_pass, &mut adopt)?;
        if found.is_ok()
            && let Some((Ok(_), other)) = candidates.find(test, |it| it.has_failed, &mut adopt)
        {
            let reason = Unshareable::Reported("it has failed with these inputs".into());
            (found, member) = (Err(reason.into()), other);
        }
        Some(found.map_err(|refusal| Unshared::VerdictRefused(member, refusal)))
    }
}

fn adopt(
    run: &Match<'_, Verdict>,
    key: &SharedKey<'_>,
    checker: &mut InputChecker,
) -> Result<TeamVerdict, Refusal> {
    let Verdict { is_skipped, date, time, .. } = *run.outcome;
    // No file shows why a test was skipped.
    let properties = [HostDependency::User, HostDependency::Machine];
    if let Some(dependency) = properties.into_iter().find(|it| is_skipped && run.differs_in(*it)) {
        return Err(Refusal::Depends(dependency, Evidence::Skipped.into()));
    }
    let parts = run.store_inputs()?.try_into().map_err(|_| Unshareable::InputsCollected)?;
    let (inputs, member) =
        (Inputs::of_parts(parts), run.source.map_or_default(|it| it.member.clone()));
    match checker.changed(&inputs) {
        Some(ChangedInput::Content(file) | ChangedInput::Output(file)) => {
            Err(Refusal::Differs(key.shown(&file), Difference::Content))
        }
        Some(change) => Err(Unshareable::of_error(change).into()),
        None => Ok(TeamVerdict { member, is_skipped, date, time, inputs }),
    }
}
