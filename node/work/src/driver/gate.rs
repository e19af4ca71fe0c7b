//! Decides which thunks of a driver its node may learn of, by [their owners](mesh_store::privacy).

use std::collections::{BTreeMap, BTreeSet};

use mesh_node_net::in_place::in_place;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::graph::Outputs;
use mesh_protocol::name::ThunkName;
use mesh_protocol::thunk::{OutputObject, Reduction, Thunk};
use mesh_store::Store;
use mesh_store::privacy::{Cleared, Refusal};

pub(super) struct Gate {
    /// `None` in the driver of a job, which was checked when it was submitted, and has the paths of another machine.
    store: Option<Store>,
    /// True if the user keeps all thunks here.
    is_closed: bool,
    pub(super) audience: Audience,
    /// The thunk with the real paths for each substituted or relocated one.
    originals: BTreeMap<ThunkName, ThunkName>,
    /// Thunks whose last run had to stay.
    refused: BTreeSet<ThunkName>,
}

impl Gate {
    pub(super) fn new(store: Option<Store>, is_closed: bool) -> Self {
        let (audience, originals, refused) = Default::default();
        Self { store, is_closed, audience, originals, refused }
    }

    /// Looks at a thunk that may not be in the store.
    pub(super) fn add(&self, name: ThunkName, thunk: &Thunk) {
        self.store
            .iter()
            .for_each(|it| _ = in_place(|| it.steps().owners_of_step(name, Some(thunk))));
    }

    pub(super) fn add_variant(&mut self, name: ThunkName, variant: ThunkName) {
        self.originals.insert(variant, self.original(name));
    }

    pub(super) fn original(&self, name: ThunkName) -> ThunkName {
        self.originals.get(&name).copied().unwrap_or(name)
    }

    fn check(&self, name: ThunkName, is_public: bool) -> Result<Cleared<ThunkName>, Refusal> {
        let Some(store) = &self.store else { return Ok(Cleared::received(name)) };
        in_place(|| {
            let owners = store.steps().owners_of_step(self.original(name), None);
            Ok(store.privacy().inquiry().check(&owners, is_public)?.with(name))
        })
    }

    /// Returns the name of a thunk if other members may be asked for its result. With it, they could fetch its inputs.
    pub(super) fn for_look_up(&self, name: ThunkName) -> Option<Cleared<ThunkName>> {
        self.check(name, false).ok()
    }

    /// Returns the name of a thunk that starts, if it may go to the node.
    pub(super) fn admit(&mut self, name: ThunkName, thunk: &Thunk) -> Option<Cleared<ThunkName>> {
        self.refused.remove(&name);
        let refusal = match self.check(name, self.audience.is_public(thunk)) {
            Ok(name) => return Some(name),
            Err(refusal) => refusal,
        };
        self.refused.insert(name);
        if let Some(store) = self.store.as_ref().filter(|_| !self.is_closed) {
            store.privacy().note_refusal(refusal);
        }
        None
    }

    /// Returns the executor for the result of a run in this process.
    pub(super) fn executor(&self, name: ThunkName) -> &'static str {
        match self.is_closed || self.refused.contains(&name) {
            true => Reduction::PRIVATE,
            false => Reduction::LOCAL,
        }
    }

    /// Passes the owners of a thunk to its new result.
    pub(super) fn on_result(&self, name: ThunkName, outputs: &Outputs) {
        let Some(store) = &self.store else { return };
        in_place(|| {
            if let Ok(Some(result)) = store.find_recorded(name) {
                store.steps().own_result(self.original(name), &result);
            }
        });
        self.on_outputs(name, outputs);
    }

    /// Passes the owners of a thunk that has made thunks to all later ones, any of which it may have written.
    pub(super) fn on_outputs(&self, name: ThunkName, outputs: &Outputs) {
        let is_dynamic = outputs.values().any(|it| matches!(it, OutputObject::Thunk(_)));
        if let Some(store) = self.store.as_ref().filter(|_| is_dynamic) {
            in_place(|| {
                store.privacy().own_all(&store.steps().owners_of_step(self.original(name), None))
            });
        }
    }
}
