//! The machines that have joined with a ticket.
//!
//! The revocation of a ticket excludes each certificate that names it. A lasting member is also revoked by its key, because
//! more rests on that: the steps that it has run, and the machines that it has admitted. So is a machine whose certificate
//! names no ticket, if this admin remembers its admission.

use std::collections::BTreeMap;

use super::{Registry, SigningKey, renewal};
use crate::peer::PeerId;
use crate::wire::admission::{Certificate, Cohort, Roles, Ticket};

/// Members that the revocation of a ticket alone does not cover, with their names.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holders {
    /// Those that have joined with the ticket, and whose keys have to be revoked too.
    pub known: BTreeMap<PeerId, String>,
    /// Those that may have joined with it.
    pub unknown: BTreeMap<PeerId, String>,
}

impl Holders {
    /// Returns those of a ticket, as far as an admin knows. A member that has since redeemed another ticket is none.
    pub fn of<K: SigningKey>(registry: &Registry<K>, ticket: Cohort, now_s: u64) -> Self {
        let mut latest = BTreeMap::new();
        for (id, issued) in &registry.state.issued {
            for certificate in issued.redeemed.values() {
                if Some(certificate.peer()) != issued.issuer() {
                    keep_latest(&mut latest, certificate, Some(Cohort::of_ticket(*id)));
                }
            }
        }
        for (_, member) in registry.members().chain(registry.absent()) {
            if !renewal::is_founder(member, now_s) {
                let ticket = member.certificate.member.grant.known_ticket();
                keep_latest(&mut latest, &member.certificate, ticket);
            }
        }
        // Only its issuer admits lasting members with a ticket, and remembers them all.
        let knows_lasting = registry.state.issued.iter().any(|(id, issued)| {
            Cohort::of_ticket(*id) == ticket
                && (issued.issuer().is_none_or(|it| it == registry.own)
                    || issued.uses_left == Ticket::UNLIMITED)
        });
        let mut holders = Self::default();
        for (peer, (certificate, admitted_by)) in latest {
            let grant = &certificate.member.grant;
            let is_lasting = !grant.is_ephemeral() && grant.roles != Roles::VOLUNTEER;
            let list = match admitted_by {
                Some(it) if it == ticket && (is_lasting || grant.known_ticket().is_none()) => {
                    &mut holders.known
                }
                None if !(is_lasting && knows_lasting) => &mut holders.unknown,
                _ => continue,
            };
            list.insert(peer, grant.name.clone());
        }
        holders
    }
}

/// Keeps the latest admission of each machine. Of two certificates of one admission, the first stays.
fn keep_latest<'a>(
    latest: &mut BTreeMap<PeerId, (&'a Certificate, Option<Cohort>)>,
    certificate: &'a Certificate,
    ticket: Option<Cohort>,
) {
    let known = latest.entry(certificate.peer()).or_insert((certificate, ticket));
    if known.0.member.grant.issued_s < certificate.member.grant.issued_s {
        *known = (certificate, ticket);
    }
}
