//! The results of actions. Each is filed under the name of its action, with the files of the system that it has used, and
//! counts where these are the same.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::disclosure::{ROOT_VARIABLE, Rule, TeamRule};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::records::name_of_results;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::{BuildError, Store};
use serde::{Deserialize, Serialize};

use super::exchange::Exchange;
use super::portable::{Context, Part};
use super::results::Team;
use crate::formats::objects::read_object;
use crate::model::action::{ACTION_ROOT, Action, ActionEnd, ActionImage};
use crate::model::change::Changes;
use crate::model::fact::Fact;
use crate::model::observed::Observed;
use crate::model::places::Places;
use crate::model::unshared::Unshareable;

/// Its magic is also a part of the names, so that another version has other results.
const RESULT: Format =
    Format { magic: *b"\x89MACTN\0\x01", bytes_max: limits::SHARED_RESULT_BYTES };

/// Beginning of the tags of such results.
const TAG: &str = "action-";

/// A successful run of an action.
#[derive(Serialize, Deserialize)]
struct Run {
    image: Option<ActionImage>,
    part: Part,
    end: ActionEnd,
}

/// The results that this member has, and those that others publish.
#[derive(Debug)]
pub struct ActionCache {
    team: Team,
    places: Places,
    /// True if nothing is published or fetched.
    is_local: bool,
}

/// Returns the name under which a member publishes its own runs of an action.
fn name_of(action: Digest) -> ThunkName {
    let platform = std::env::consts::ARCH.as_bytes();
    name_of_results(Digest::of(&[&RESULT.magic, platform, &action.sha256, &[1]].concat()))
}

/// Returns the name of the runs that stay here. All names of an action have the same [mark](RunMark::named).
fn private_name_of(action: Digest) -> ThunkName {
    let mut key = name_of(action).digest();
    key.sha256[31] ^= 1;
    ThunkName(key)
}

/// Returns the name of the runs of others that were taken in this [state](mesh_store::Trust::state) of trust.
fn adopted_name_of(action: Digest, trust: Digest) -> ThunkName {
    let mut key = name_of(action).digest();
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
        let places = Places::of(&[(ROOT_VARIABLE.into(), ACTION_ROOT.into())].into());
        let places = places.expect("the environment names the root");
        Self { team: Team::new(store, (rule, &team), shared, exchange), places, is_local }
    }

    fn context(&self) -> Context<'_> {
        Context { team: &self.team, places: &self.places, is_test: false }
    }

    /// Returns the end that an action would have here, with the name of the other member that has just provided it.
    /// `image_of` returns the image that a name has on this machine. Blocks.
    pub fn find(
        &self,
        action: Digest,
        image_of: &dyn Fn(&str) -> Option<ActionImage>,
        asks_others: bool,
    ) -> Option<(ActionEnd, Option<String>)> {
        let Team { store, exchange, .. } = &self.team;
        let valid = |object| {
            let run: Run = read_object(store, RESULT, object)?;
            let has_image =
                run.image.as_ref().is_none_or(|it| image_of(&it.name).as_ref() == Some(it));
            (run.end.code == 0 && has_image && self.context().import(&run.part).is_ok())
                .then_some(run.end)
        };
        let adopted = adopted_name_of(action, self.team.trust());
        let own = [name_of(action), private_name_of(action), adopted];
        let own = own.map(|name| self.team.recorded(name).unwrap_or_default());
        let mut own = own.into_iter().flatten().filter_map(valid);
        if let Some(end) = own.find(|end| end.objects().all(|it| store.contains(it))) {
            return Some((end, None));
        }
        (asks_others && !self.is_local).then_some(())?;
        self.team.find(name_of(action)).into_iter().find_map(|result| {
            let end = valid(result.object).filter(|it| it.leaving_link().is_none())?;
            store.put_bytes(&[]).ok()?;
            let missing = Vec::from_iter(end.objects().filter(|it| !store.contains(*it)));
            exchange.fetch(&result, &missing).then_some(())?;
            // It then outlasts its publisher. After a failure, the next look-up asks again.
            let bytes = store.read(result.object, RESULT.bytes_max).ok()?;
            let _ = self.team.record(adopted, TAG, &bytes, (None, Reduction::PRIVATE));
            Some((end, Some(result.member)))
        })
    }

    /// Returns true if an entry of the memo has the results of an action, and one of these has made one of the objects.
    pub fn has_made(store: &Store, results: &Reduction, objects: &BTreeSet<Digest>) -> bool {
        let runs = results.outputs.iter().filter(|(tag, _)| tag.as_str().starts_with(TAG));
        let mut runs =
            runs.filter_map(|(_, it)| read_object::<Run>(store, RESULT, it.object().digest()));
        runs.any(|run| run.end.objects().any(|it| objects.contains(&it)))
    }

    /// Withdraws the results of an action from all members, if a new end differs from an old one. Blocks.
    pub fn replace(
        &self,
        action: &Action,
        old: &ActionEnd,
        new: &ActionEnd,
    ) -> Result<(), BuildError> {
        if old.code != new.code || old.objects().ne(new.objects()) {
            self.team.withdraw(&[RunMark::named(name_of(action.digest).digest())])?;
            // The run has reported why it cannot be added.
            let _ = self.add(action, new);
        }
        Ok(())
    }

    /// Adds the end of an action if it may be reused. Fails with the reason why a successful one is not. Blocks.
    pub fn add(&self, action: &Action, end: &ActionEnd) -> Result<(), Unshareable> {
        let Some(Observed { seen, facts }) =
            end.observed.as_ref().filter(|_| action.is_cached && end.code == 0)
        else {
            return Ok(());
        };
        // The client vouches that the result depends only on files, and not on the user, the host or the time.
        let facts = facts.iter().filter(|it| **it == Fact::Python).cloned().collect();
        let part =
            self.context().export(&Observed { seen: seen.clone(), facts }, &Changes::new())?;
        let run = Run { image: action.image.clone(), part, end: end.clone() };
        let bytes = codec::encode(RESULT, &run).map_err(Unshareable::of_error)?;
        let added = match self.is_local {
            true => self.team.record(
                private_name_of(action.digest),
                TAG,
                &bytes,
                (None, Reduction::PRIVATE),
            ),
            false => self.team.publish(
                name_of(action.digest),
                TAG,
                &bytes,
                Some((end.objects().collect(), end.usage)),
            ),
        };
        added.map_err(Unshareable::of_error)
    }
}
