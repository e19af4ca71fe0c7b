//! Observed runs as members exchange them, and the check for reuse in the team.
//!
//! Commands, tests and actions differ only in their [`Outcome`]. One result has all runs that a member files under one
//! [key](SharedKey): one of a command or an action, and one for each test of a suite, which so costs one look-up.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::codec::{self, Format};
use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::exchange::Published;
use super::key::SharedKey;
use super::portable::{Identity, Part};
use crate::formats::objects::{put_observed, read_object};
use crate::model::fact::HostDependency;
use crate::model::observed::Observed;
use crate::model::text::Text;
use crate::model::unshared::{Refusal, Unshareable};

pub(super) const RUNS: Format =
    Format { magic: *b"\x89MRUNS\0\x01", bytes_max: limits::SHARED_RESULT_BYTES };

/// Id of the run in a result that has only one.
pub(super) const ONLY: Digest = Digest { sha256: [0; 32], length: 0 };

/// Everything about a run but its inputs.
pub(super) trait Outcome: Serialize + DeserializeOwned {
    /// Beginning of the tags of such results in the memo.
    const TAG: &str;
}

/// The runs of one member under one key.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Runs<T> {
    identity: Identity,
    /// Their inputs. Tests have many in common.
    parts: Vec<Part>,
    runs: BTreeMap<Digest, Run<T>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Run<T> {
    /// Positions of its parts, or the reason why other members have to run it.
    parts: Result<Vec<u32>, Text>,
    outcome: T,
}

impl<T> Runs<T> {
    /// Returns true if their member differs in a property from this one, whose identity is found when it is needed.
    fn differ_in(
        &self,
        dependency: HostDependency,
        own: &OnceCell<Identity>,
        key: &SharedKey<'_>,
    ) -> bool {
        self.identity.differs(own.get_or_init(|| Identity::of(&key.places)), dependency)
    }
}

impl<T: Outcome> Runs<T> {
    pub(super) fn new(key: &SharedKey<'_>) -> Self {
        Self::of(Identity::of(&key.places))
    }

    pub(super) fn of(identity: Identity) -> Self {
        Self { identity, parts: Vec::new(), runs: BTreeMap::new() }
    }

    /// Adds the only run.
    pub(super) fn with_only(mut self, inputs: Part, outcome: T) -> Self {
        let parts = Ok(vec![self.position_of(inputs)]);
        self.add(ONLY, parts, outcome);
        self
    }

    /// Adds a part unless it has an equal one.
    pub(super) fn position_of(&mut self, part: Part) -> u32 {
        let at = self.parts.iter().position(|known| *known == part).unwrap_or(self.parts.len());
        self.parts.extend((at == self.parts.len()).then_some(part));
        at as u32
    }

    pub(super) fn add(&mut self, id: Digest, parts: Result<Vec<u32>, Text>, outcome: T) {
        self.runs.insert(id, Run { parts, outcome });
    }

    pub(super) fn outcomes(&self) -> impl Iterator<Item = &T> {
        self.runs.values().map(|it| &it.outcome)
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, Unshareable> {
        codec::encode(RUNS, self).map_err(Unshareable::of_error)
    }

    /// Makes them the latest that this member shares, with the outputs and the usage of a single run.
    pub(super) fn publish(
        &self,
        key: &SharedKey<'_>,
        run: Option<(BTreeSet<Digest>, Usage)>,
    ) -> Result<(), Unshareable> {
        let name = key.cleared.ok_or(Unshareable::PrivateFile)?;
        key.team.publish(name, T::TAG, &self.encode()?, run).map_err(Unshareable::of_error)
    }
}

/// The observations that a run would make here.
#[derive(Debug)]
pub(super) struct Imported {
    pub(super) observed: Observed,
    stored: OnceCell<Result<Digest, Unshareable>>,
}

/// A run whose inputs are those of this member.
pub(super) struct Match<'a, T> {
    key: &'a SharedKey<'a>,
    /// Not set for one that this member keeps itself.
    pub(super) source: Option<&'a Published>,
    pub(super) runs: &'a Runs<T>,
    identity: &'a OnceCell<Identity>,
    pub(super) outcome: &'a T,
    pub(super) inputs: Vec<&'a Imported>,
}

impl<T> Match<'_, T> {
    /// Returns true if its member differs from this one in a property.
    pub(super) fn differs_in(&self, dependency: HostDependency) -> bool {
        self.runs.differ_in(dependency, self.identity, self.key)
    }

    /// Stores each part of its inputs, once for all runs that have it.
    pub(super) fn store_inputs(&self) -> Result<Vec<Digest>, Unshareable> {
        let put =
            |it: &Observed| put_observed(&self.key.team.store, it).map_err(Unshareable::of_error);
        self.inputs.iter().map(|it| it.stored.get_or_init(|| put(&it.observed)).clone()).collect()
    }

    /// Brings its outputs into the store.
    pub(super) fn fetch(&self, objects: impl Iterator<Item = Digest>) -> Result<(), Unshareable> {
        let team = self.key.team;
        team.store.put_bytes(&[]).map_err(Unshareable::of_error)?;
        let missing = Vec::from_iter(objects.filter(|it| !team.store.contains(*it)));
        let are_there = match self.source {
            Some(result) => team.exchange.fetch(result, &missing),
            None => missing.is_empty(),
        };
        are_there.then_some(()).ok_or(Unshareable::OutputsLost)
    }
}

/// Results that may hold here, the latest first.
#[derive(Debug)]
pub(super) struct Candidates<T> {
    /// That of this member, which costs some system calls.
    identity: OnceCell<Identity>,
    all: Vec<(Option<Published>, Runs<T>)>,
    /// The parts that were compared, by the positions of result and part.
    compared: BTreeMap<(usize, u32), Result<Imported, Refusal>>,
}

impl<T: Outcome> Candidates<T> {
    /// Returns these results of this member's memo.
    pub(super) fn own(all: impl Iterator<Item = Runs<T>>) -> Self {
        Self::new(all.map(|runs| (None, runs)).collect())
    }

    /// Looks up the results of other members.
    pub(super) fn of_team(key: &SharedKey<'_>) -> Self {
        // A dishonest member cannot fill the memory with many results of the largest size.
        let mut bytes = 0;
        let found = key.cleared.into_iter().flat_map(|it| key.team.find(it)).take_while(|it| {
            bytes += it.object.length;
            bytes <= 4 * limits::SHARED_RESULT_BYTES
        });
        let read = |it: Published| {
            read_object(&key.team.store, RUNS, it.object).map(|runs| (Some(it), runs))
        };
        Self::new(found.filter_map(read).collect())
    }

    fn new(all: Vec<(Option<Published>, Runs<T>)>) -> Self {
        Self { identity: OnceCell::new(), all, compared: BTreeMap::new() }
    }

    /// Adopts the latest wanted run with this id whose inputs are those of this member. Otherwise, returns the refusal
    /// of the one that comes closest, if any is wanted. Either comes with the name of the other member.
    pub(super) fn find<R>(
        &mut self,
        (key, id): (&SharedKey<'_>, Digest),
        is_wanted: impl Fn(&T) -> bool,
        mut adopt: impl FnMut(Match<'_, T>) -> Result<R, Refusal>,
    ) -> Option<(Result<R, Refusal>, String)> {
        let mut closest = None::<(Refusal, String)>;
        for (at, (source, runs)) in self.all.iter().enumerate() {
            let Some(Run { parts, outcome }) =
                runs.runs.get(&id).filter(|it| is_wanted(&it.outcome))
            else {
                continue;
            };
            let identity = &self.identity;
            let mut check = || {
                let positions = parts.as_ref().map_err(|it| Unshareable::Reported(it.clone()))?;
                let part =
                    |it: &u32| runs.parts.get(*it as usize).ok_or(Unshareable::InputsCollected);
                for position in positions {
                    let differs = |it| runs.differ_in(it, identity, key);
                    if let Some((it, evidence)) =
                        part(position)?.dependencies.iter().find(|(it, _)| differs(**it))
                    {
                        return Err(Refusal::Depends(*it, evidence.clone()));
                    }
                }
                for position in positions {
                    let part = part(position)?;
                    let import =
                        || Ok(Imported { observed: key.import(part)?, stored: OnceCell::new() });
                    let compared = self.compared.entry((at, *position)).or_insert_with(import);
                    compared.as_ref().map_err(Refusal::clone)?;
                }
                let inputs = positions.iter().flat_map(|it| &self.compared[&(at, *it)]).collect();
                adopt(Match { key, source: source.as_ref(), runs, identity, outcome, inputs })
            };
            let member = || source.as_ref().map_or_default(|it| it.member.clone());
            match check() {
                Ok(adopted) => return Some((Ok(adopted), member())),
                Err(refusal) if closest.as_ref().is_none_or(|(it, _)| refusal.is_closer(it)) => {
                    closest = Some((refusal, member()));
                }
                Err(_) => {}
            }
        }
        closest.map(|(refusal, member)| (Err(refusal), member))
    }
}
