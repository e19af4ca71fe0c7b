//! The results of actions. An action has no place on this machine, so that its own runs are kept and checked like those
//! of other members.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::disclosure::{Rule, TeamRule};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::Reduction;
use mesh_store::{BuildError, Store};
use serde::{Deserialize, Serialize};

use super::exchange::Exchange;
use super::key::SharedKey;
use super::migrate;
use super::portable::Identity;
use super::results::Team;
use super::runs::{Candidates, Match, ONLY, Outcome, RUNS, Runs};
use crate::formats::objects::read_object;
use crate::model::action::{Action, ActionEnd, ActionImage};
use crate::model::change::Changes;
use crate::model::fact::Fact;
use crate::model::observed::Observed;
use crate::model::unshared::Unshareable;

/// A successful run of an action.
#[derive(Serialize, Deserialize)]
struct Ended {
    image: Option<ActionImage>,
    end: ActionEnd,
}

impl Outcome for Ended {
    const TAG: &str = "action-";
}

fn read(store: &Store, object: Digest) -> Option<Runs<Ended>> {
    read_object(store, RUNS, object).or_else(|| {
        let (inputs, image, end) = migrate::action(store, object)?;
        Some(Runs::of(Identity::ANY).with_only(inputs, Ended { image, end }))
    })
}

/// The results that this member has, and those that others publish.
#[derive(Debug)]
pub struct ActionCache {
    team: Team,
    /// True if nothing is published or fetched.
    is_local: bool,
}

/// Returns the name of the runs that stay here. All names of an action have the same mark, and are withdrawn together.
fn private_name(shared: ThunkName) -> ThunkName {
    let mut key = shared.digest();
    key.sha256[31] ^= 1;
    ThunkName(key)
}

/// Returns the name of the runs of others that were taken in this [state](mesh_store::Trust::state) of trust.
fn adopted_name(shared: ThunkName, trust: Digest) -> ThunkName {
    let mut key = shared.digest();
    key.sha256[16..].copy_from_slice(&trust.sha256[16..]);
    ThunkName(key)
}

impl ActionCache {
    /// Opens the results for the project in `workspace`. `shared` is what the user has released.
    pub fn new(
        store: &Store,
        (rule, workspace, shared): (&Arc<Rule>, &Path, &[PathBuf]),
        is_local: bool,
        exchange: Box<dyn Exchange>,
    ) -> Self {
        let team = TeamRule { root: workspace.to_owned(), ..TeamRule::default() };
        Self { team: Team::new(store, (rule, &team), shared, exchange), is_local }
    }

    fn key_of(&self, action: Digest) -> SharedKey<'_> {
        SharedKey::of_action(&self.team, action, self.is_local)
    }

    /// Returns the end that an action would have here, with the name of the other member that has just provided it.
    /// `image_of` returns the image that a name has on this machine. Blocks.
    pub fn find(
        &self,
        action: Digest,
        image_of: &dyn Fn(&str) -> Option<ActionImage>,
        asks_others: bool,
    ) -> Option<(ActionEnd, Option<String>)> {
        let (team, key) = (&self.team, self.key_of(action));
        let adopted = adopted_name(key.name, team.trust());
        let is_wanted = |Ended { image, end }: &Ended| {
            end.code == 0 && image.as_ref().is_none_or(|it| image_of(&it.name).as_ref() == Some(it))
        };
        let adopt = |run: Match<'_, Ended>| {
            run.fetch(run.outcome.end.objects())?;
            if run.source.is_some() {
                // It then outlasts its publisher. After a failure, the next look-up asks again.
                let _ = team.record(
                    adopted,
                    Ended::TAG,
                    &run.runs.encode()?,
                    (None, Reduction::PRIVATE),
                );
            }
            Ok((run.outcome.end.clone(), run.source.map(|it| it.member.clone())))
        };
        let own = [key.name, private_name(key.name), adopted]
            .map(|it| team.recorded(it).unwrap_or_default());
        let mut own =
            Candidates::own(own.into_iter().flatten().filter_map(|it| read(&team.store, it)));
        if let Some((Ok(found), _)) = own.find((&key, ONLY), is_wanted, adopt) {
            return Some(found);
        }
        let mut others = asks_others.then(|| Candidates::of_team(&key))?;
        let is_safe = |it: &Ended| is_wanted(it) && it.end.leaving_link().is_none();
        others.find((&key, ONLY), is_safe, adopt)?.0.ok()
    }

    /// Returns true if an entry of the memo has the results of an action, and one of these has made one of the objects.
    pub fn has_made(store: &Store, results: &Reduction, objects: &BTreeSet<Digest>) -> bool {
        let all = results.outputs.iter().filter(|(tag, _)| tag.as_str().starts_with(Ended::TAG));
        let mut all = all.filter_map(|(_, it)| read(store, it.object().digest()));
        all.any(|runs| {
            runs.outcomes().flat_map(|it| it.end.objects()).any(|it| objects.contains(&it))
        })
    }

    /// Withdraws the results of an action from all members, if a new end differs from an old one. Blocks.
    pub fn replace(
        &self,
        action: &Action,
        old: &ActionEnd,
        new: &ActionEnd,
    ) -> Result<(), BuildError> {
        if old.code != new.code || old.objects().ne(new.objects()) {
            self.key_of(action.digest).withdraw()?;
            // The run has reported why it cannot be added.
            let _ = self.add(action, new);
        }
        Ok(())
    }

    /// Adds the end of an action if it may be reused. Fails with the reason why a successful one is not. Blocks.
    pub(crate) fn add(&self, action: &Action, end: &ActionEnd) -> Result<(), Unshareable> {
        let Some(Observed { seen, facts }) =
            end.observed.as_ref().filter(|_| action.is_cached && end.code == 0)
        else {
            return Ok(());
        };
        let key = self.key_of(action.digest);
        // The client vouches that the result depends only on files, and not on the user, the host or the time.
        let facts = facts.iter().filter(|it| **it == Fact::Python).cloned().collect();
        let mut inputs = key.export(&Observed { seen: seen.clone(), facts }, &Changes::new())?;
        inputs.dependencies.clear();
        let ended = Ended { image: action.image.clone(), end: end.clone() };
        let runs = Runs::of(Identity::ANY).with_only(inputs, ended);
        if key.cleared.is_some() {
            return runs.publish(&key, Some((end.objects().collect(), end.usage)));
        }
        let kept = self.team.record(
            private_name(key.name),
            Ended::TAG,
            &runs.encode()?,
            (None, Reduction::PRIVATE),
        );
        kept.map_err(Unshareable::of_error)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use mesh_store::StoreOptions;

    use super::*;

    #[test]
    fn the_result_of_an_action_in_a_released_home_is_read() {
        let (place, mut found) = (tempfile::tempdir().unwrap(), Vec::new());
        let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/0.4.0.tar.gz");
        assert!(
            Command::new("tar")
                .args(["-xzf", archive])
                .current_dir(&place)
                .status()
                .unwrap()
                .success()
        );
        let store = Store::open(StoreOptions::new(place.path().join("home/store"))).unwrap();
        store.for_each_reduction(&mut |it| found.extend(it.outputs)).unwrap();
        let (_, result) =
            found.iter().find(|(tag, _)| tag.as_str().starts_with(Ended::TAG)).unwrap();
        let runs = read(&store, result.object().digest()).unwrap();
        let [Ended { image: None, end }] = Vec::from_iter(runs.outcomes())[..] else { panic!() };
        assert!(!end.outputs.is_empty() && end.objects().all(|it| store.contains(it)), "{end:?}");
    }
}
