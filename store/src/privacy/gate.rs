//! The gate: decides whether data of some owners may leave this machine, and alone makes the proof that it may.
//!
//! | what leaves | check | taken by |
//! |---|---|---|
//! | a step: its lease, its look-up, its notes | [`Steps::check_step`], [`Inquiry::check`] | the requests of a driver |
//! | a command, an action or a job, and each file for which it asks | [`Inquiry::check`] | its offer, its view, its submission |
//! | the runs that a team shares | [`Inquiry::check_result`] | their key |
//! | a stored result, which outlasts its command | [`Steps::readers_of`] | its attestation |
//! | the name of a stored object | [`Privacy::check_object`] | its provider record |

use std::ops::Deref;

use mesh_protocol::disclosure::{Readers, Restriction};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::{Reduction, Thunk};
use serde::{Deserialize, Serialize};

use super::consent::PrivateSources;
use super::inquiry::{Inquiry, hidden_from_volunteers};
use super::owners::Owners;
use super::secrecy::Consent;
use super::steps::{Steps, name_of_run};
use super::{Privacy, Refusal, process};

/// Something that may leave this machine. A node accepts one from the commands of its own user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Cleared<T = ()>(T);

impl<T> Cleared<T> {
    /// Returns something that another member has sent, and whose gate has therefore cleared it.
    pub fn received(value: T) -> Self {
        Self(value)
    }

    /// Returns something that is made only from the data that was checked, such as another name for it.
    pub fn with<U>(&self, made: U) -> Cleared<U> {
        Cleared(made)
    }

    /// Returns its value.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Cleared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl Inquiry {
    /// Checks that this process may send what belongs to these owners: to its trusted workers, and with `is_public`
    /// also to its volunteers.
    pub fn check(&mut self, owners: &Owners, is_public: bool) -> Result<Cleared, Refusal> {
        let none = Restriction::default();
        let obeyed = process::OBEYED.get().map_or(&none, |it| &it.0);
        for (root, was_restricted) in &owners.0 {
            let restriction = self.restriction_at(root, *was_restricted);
            if !obeyed.implies(&restriction) {
                let keeper = restriction.kept_by.difference(&obeyed.kept_by).next();
                return Err(Refusal::by(keeper.unwrap_or(root)));
            }
            if let Some(other) = is_public.then(|| hidden_from_volunteers(root)).flatten() {
                return Err(Refusal::Volunteers(other.to_owned()));
            }
        }
        check_sources(owners, Consent::Earlier)
    }

    /// Checks that other members may get a result with these owners. To name a private file releases no result.
    pub fn check_result(&mut self, owners: &Owners) -> Result<Cleared, Refusal> {
        self.check(owners, false).and_then(|_| check_sources(owners, Consent::Given))
    }
}

impl Steps<'_> {
    /// Checks that this process may send a thunk. Volunteers count if the thunk is given, and may go to them.
    pub fn check_step(
        self,
        name: ThunkName,
        thunk: Option<&Thunk>,
    ) -> Result<Cleared<ThunkName>, Refusal> {
        let is_public =
            process::OBEYED.get().zip(thunk).is_some_and(|(it, thunk)| it.1.is_public(thunk));
        Ok(self
            .0
            .privacy()
            .inquiry()
            .check(&self.owners_of_step(name, thunk), is_public)?
            .with(name))
    }

    /// Returns the members that may get a stored result now; `None` if it stays on this machine.
    pub fn readers_of(self, result: &Reduction) -> Option<Cleared<Readers>> {
        (result.executor != Reduction::PRIVATE).then_some(())?;
        (!self.0.read_thunk(result.thunk).is_ok_and(|it| it.is_for_one_call())).then_some(())?;
        let privacy = self.0.privacy();
        let mut owners = privacy.of_object(result.thunk.digest());
        if let Some(run) = name_of_run(result) {
            owners.add(&privacy.of_object(run));
        }
        // It was free to leave when it was made, and stays so when CI removes its checkout.
        let (mut inquiry, mut restriction) = (privacy.inquiry(), Restriction::default());
        owners.0.keys().for_each(|root| restriction.add(&inquiry.settings(root).0));
        (!restriction.is_local() && owners.1.is_empty()).then_some(Cleared(restriction.readers))
    }
}

impl Privacy {
    /// Returns the name of an object if other members may learn that this machine has it.
    pub fn check_object(&self, name: Digest) -> Option<Cleared<Digest>> {
        let owners = self.of_object(name);
        (!owners.is_private() && !self.inquiry().restriction(&owners).is_local())
            .then_some(Cleared(name))
    }
}

/// Fails for the private files that have this consent or a weaker one.
fn check_sources(owners: &Owners, least: Consent) -> Result<Cleared, Refusal> {
    let kept = owners.1.iter().filter(|(path, it)| it.consent >= least && !it.is_released(path));
    let kept = PrivateSources(kept.map(|(path, it)| (path.clone(), *it)).collect());
    if kept.0.is_empty() { Ok(Cleared(())) } else { Err(Refusal::Private(kept)) }
}
