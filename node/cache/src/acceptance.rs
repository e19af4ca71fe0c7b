//! The rule by which work accepts the result of another member.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::copies::Attestation;
use mesh_store::Builder;

use crate::State;

/// The members whose results a build uses. The default accepts all.
#[derive(Clone, Default)]
pub struct Acceptance {
    /// Choice of the project.
    pub audience: Option<Arc<Audience>>,
    /// The only members that count, if this node verifies results.
    pub proven: Option<BTreeSet<PeerId>>,
}

impl Acceptance {
    /// Returns the choice of the project, if it excludes any trusted member.
    pub(crate) fn lists(&self) -> Option<&Audience> {
        self.audience.as_deref().filter(|it| it.chooses_builders())
    }
}

impl State {
    /// Returns true if a build may use a result. Verifies its signatures.
    pub(crate) fn accepts(&self, result: &Attestation, rule: &Acceptance) -> bool {
        let builder = Builder::of(&result.builder);
        let worker = result.reduction.worker().filter(|peer| *peer != builder.peer);
        let is_proven = rule.proven.as_ref().is_none_or(|proven| {
            worker.iter().chain([&builder.peer]).all(|peer| proven.contains(peer))
        });
        let is_listed = rule.lists().is_none_or(|lists| {
            // Without its name, a denied member could not be recognised.
            let admits = |peer| {
                self.members.grant_of(peer).is_some_and(|it| lists.admits(peer, &it.name, false))
            };
            lists.accepts_results_of(builder.peer, &builder.name, builder.ticket)
                && (!lists.has_lists() || worker.is_none_or(admits))
        });
        is_proven && is_listed && self.is_valid(result)
    }
}
