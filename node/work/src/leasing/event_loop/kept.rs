//! Outputs that stay on workers: which ones a worker keeps, and how a requester fetches them later.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_node_net::in_place::in_place;
use mesh_node_transfer::Sources;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::kept_outputs::OutputPolicy;
use mesh_protocol::sched::lease::{Leases, OutputCopy, Ready, SessionId, Wish};

use super::LeasingLoop;
use crate::leasing::client::ClientId;
use crate::leasing::executor::ThunkExecutor;
use crate::leasing::tasks::TaskResult;

impl ThunkExecutor {
    /// Fetches outputs from the workers that keep them. Returns those that are still missing.
    pub(super) async fn fetch_kept(
        &self,
        holders: Vec<PeerId>,
        mut names: BTreeSet<ValueName>,
    ) -> BTreeSet<ValueName> {
        let sources = Sources { origin: None, hints: holders };
        if let Err(error) = self.transfers.fetch(names.clone(), &sources).await {
            tracing::info!(%error, "cannot fetch an output that a worker has kept");
        }
        in_place(|| names.retain(|name| !self.store.contains(name.digest())));
        names
    }

    /// Publishes the result of a thunk, if it is recorded and complete.
    fn publish_complete(&self, thunk: ThunkName) {
        if let (Some(cache), Ok(Some(known))) = (&self.cache, self.store.find_reduction(thunk)) {
            cache.publish_reduction(&known);
        }
    }
}

impl LeasingLoop {
    pub(super) fn copy_outputs(&mut self, copy: OutputCopy) {
        let names: BTreeSet<ValueName> = copy.names.iter().copied().collect();
        let executor = self.executor.clone();
        let broken = TaskResult::Copied(copy.clone(), names.clone());
        self.tasks.spawn(broken, async move {
            let missing = executor.fetch_kept(copy.holders.clone(), names).await;
            if let Some(thunk) = copy.thunk {
                in_place(|| executor.publish_complete(thunk));
            }
            TaskResult::Copied(copy, missing)
        });
    }

    /// Returns the policy for a driver's outputs. Audits and volunteers need the inputs of their thunks here.
    pub(super) fn output_policy(&self, client: ClientId) -> OutputPolicy {
        let wanted = self.requester.runs.output_policy(client);
        let has_volunteers = self.overseer.audience(client).is_some_and(|it| it.has_volunteers);
        wanted.filter(|_| !self.overseer.is_auditing() && !has_volunteers).unwrap_or_default()
    }

    /// Returns the connected worker that has kept the outputs of a thunk for an earlier build, if
    /// the driver wants them to stay there.
    pub(super) fn keeper_of(&self, client: ClientId, name: ThunkName) -> Option<PeerId> {
        if self.output_policy(client) != OutputPolicy::Keep {
            return None;
        }
        let recorded = in_place(|| self.executor.store.find_recorded(name)).ok()??;
        recorded.worker().filter(|peer| self.members.contains(peer))
    }

    /// Passes a ready thunk to the lease machine, unless another build's run of it has a lease.
    pub(super) fn lease_ready(&mut self, client: ClientId, ready: Ready, known_at: Option<PeerId>) {
        let (Ready { run, name, level, .. }, runs) = (&ready, &mut self.requester.runs);
        let is_command = mesh_sandbox::query::has_queries(&ready.thunk);
        let (is_guest, is_final) = (runs.is_of_guest(*run), runs.is_final(*run));
        // A command reads the files of its own driver, and a guest may be frozen for hours.
        if !is_command
            && !is_guest
            && runs.twins.add(*name, *run, (client, *name, Arc::clone(&ready.thunk), *level))
        {
            return runs.repeat_start(*name);
        }
        let mut audience = self.overseer.audience(client).cloned();
        if let Some(audience) = audience.as_mut().filter(|it| it.has_volunteers && is_command) {
            // Such a job reads files of this machine on demand, and no second run would have its outputs.
            Arc::make_mut(audience).has_volunteers = false;
        }
        let known_at = known_at.or_else(|| self.keeper_of(client, *name));
        let wish = Wish { outputs: self.output_policy(client), known_at };
        let session = Some(SessionId(client.0));
        self.lease(
            Ready { wish, audience, session, is_final, is_command, is_guest, ..ready }.into(),
        );
    }

    /// Returns the workers whose results a driver leases again instead of fetching them.
    pub(super) fn keepers_for(&self, client: ClientId) -> Arc<BTreeSet<PeerId>> {
        let leases =
            self.member.leases().filter(|_| self.output_policy(client) == OutputPolicy::Keep);
        leases.map_or_default(Leases::keepers)
    }
}
