//! Results that other members know, and the rule by which a build accepts one.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::Attestation;
use mesh_protocol::wire::records::{Fact, Record};
use mesh_store::Builder;

use super::RecordsState;
use crate::leasing::peer_of;

/// An answer to a look-up.
#[derive(Clone, Debug)]
pub(super) enum Known {
    /// A verified record.
    Record(Record),
    /// A copy at this member. It is verified only if it is needed, because all keepers send the same one.
    Copy(PeerId, Arc<Attestation>),
}

impl Known {
    pub(super) fn into_record(self) -> Option<Record> {
        if let Self::Record(record) = self { Some(record) } else { None }
    }

    pub(super) fn reduction(&self) -> Option<&Reduction> {
        match self {
            Self::Record(record) => match &record.statement.fact {
                Fact::Reduced(reduction) => Some(reduction),
                Fact::Provides(_) => None,
            },
            Self::Copy(_, copy) => Some(&copy.reduction),
        }
    }

    pub(super) fn attestation(&self) -> Option<&Attestation> {
        if let Self::Copy(_, copy) = self { Some(copy) } else { None }
    }

    /// Returns the member that has the outputs.
    pub(super) fn holder(&self) -> PeerId {
        match self {
            Self::Record(record) => record.statement.publisher,
            Self::Copy(keeper, _) => *keeper,
        }
    }

    /// Returns the member that has signed it.
    pub(super) fn signer(&self) -> PeerId {
        match self {
            Self::Record(record) => record.statement.publisher,
            Self::Copy(_, copy) => copy.builder.peer(),
        }
    }

    pub(super) fn made_s(&self) -> u64 {
        match self {
            Self::Record(record) => record.statement.made_s,
            Self::Copy(_, copy) => copy.made_s,
        }
    }
}

/// The members whose results a build uses. The default accepts all.
#[derive(Clone, Default)]
pub(crate) struct Acceptance {
    /// Choice of the project.
    pub(crate) audience: Option<Arc<Audience>>,
    /// The only members that count, if this node verifies results.
    pub(crate) proven: Option<BTreeSet<PeerId>>,
}

impl Acceptance {
    /// Returns the choice of the project, if it excludes any trusted member.
    pub(super) fn lists(&self) -> Option<&Audience> {
        self.audience.as_deref().filter(|it| it.chooses_builders())
    }
}

impl RecordsState {
    /// Returns the copies that this node has itself. Blocks.
    pub(super) fn own_copies(&self, thunk: ThunkName) -> Vec<Known> {
        let all = self.copies.get().into_iter().flat_map(|it| it.find(&self.store, thunk));
        all.map(|copy| Known::Copy(self.own, Arc::new(copy))).collect()
    }

    /// Returns the member that has signed an answer.
    pub(super) fn builder_of(&self, known: &Known) -> Option<Builder> {
        match known {
            Known::Record(record) => {
                let swarm = self.copies.get()?.swarm();
                swarm.certificate_of(record.statement.publisher).as_ref().map(Builder::of)
            }
            Known::Copy(_, copy) => Some(Builder::of(&copy.builder)),
        }
    }

    pub(super) fn name_of(&self, peer: PeerId) -> Option<String> {
        let swarm = self.copies.get()?.swarm();
        if peer == self.own { Some(swarm.name()) } else { swarm.name_of(peer) }
    }

    /// Returns true if an answer is a result that a build may use. May verify signatures.
    pub(super) fn accepts(&self, known: &Known, rule: &Acceptance) -> bool {
        let Some(reduction) = known.reduction() else { return false };
        let signer = known.signer();
        let worker = peer_of(&reduction.executor).filter(|peer| *peer != signer);
        let is_proven = rule
            .proven
            .as_ref()
            .is_none_or(|proven| worker.iter().chain([&signer]).all(|peer| proven.contains(peer)));
        // Without its name, a denied member could not be recognised.
        let is_listed = rule.lists().is_none_or(|lists| {
            // The publisher of a record may only have used the result.
            let has_built = worker.is_none() || matches!(known, Known::Copy(..));
            let admits = |peer| self.name_of(peer).is_some_and(|it| lists.admits(peer, &it, false));
            self.builder_of(known)
                .is_some_and(|it| lists.accepts_results_of(signer, &it.name, it.ticket))
                && (has_built || lists.builders.is_none())
                && (!lists.has_lists() || worker.is_none_or(admits))
        });
        is_proven
            && is_listed
            && match (known, self.copies.get()) {
                (Known::Record(_), copies) => copies.is_none_or(|it| it.is_standing(reduction)),
                (Known::Copy(_, copy), copies) => copies.is_some_and(|it| it.is_valid(copy)),
            }
    }
}
