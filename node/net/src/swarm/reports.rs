//! Reports of a running network about its members and itself.

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;

use super::MemberInfo;
use super::details::{
    MemberDetails, MembershipDetails, Presence, certificate_warning, expiry_of_others, offset_text,
};
use super::event_loop::SwarmLoop;
use crate::membership::{Member, Membership, Validity, now_s};

impl SwarmLoop {
    pub(super) fn peers(&self) -> Vec<MemberInfo> {
        let membership = self.net.membership();
        let members = membership.members().map(|(peer, member)| MemberInfo {
            is_connected: self.net.is_connected(peer),
            round_trip: self.net.round_trip(peer),
            profile: self.net.profile_of(peer, &self.directory),
            incompatibility: self.net.dialler.incompatibility(peer),
            ..MemberInfo::disconnected(peer, member)
        });
        members.collect()
    }

    pub(super) fn details(&self) -> MembershipDetails {
        let (now_s, warnings) = (now_s(), self.warnings(true));
        let membership = self.net.membership();
        let is_large = !self.net.fits_view() && !self.net.view().is_alone();
        let validity = membership.validity(now_s);
        let members = membership.members().map(|(peer, member)| {
            // In a large mesh, a failure is not tried again, so that later news of the member outweigh it.
            let failure = self.absences.reason(peer, if is_large { member.seen_s } else { 0 });
            let (presence, reason) = match (failure, validity) {
                _ if self.net.is_connected(peer) => (Presence::Connected, None),
                (_, Validity::Expired(_)) => {
                    (Presence::Away, Some("the certificate of this machine has expired"))
                }
                (_, Validity::NotYetValid(_)) => {
                    (Presence::Away, Some("the clock of this machine is behind its certificate"))
                }
                _ if membership.avoids(peer) => {
                    (Presence::Away, Some("it may be revoked together with this machine"))
                }
                (Some(why), _) => (Presence::Away, Some(why)),
                (None, _) if membership.is_volunteer(peer) => {
                    (Presence::Away, Some("a volunteer connects by itself"))
                }
                (None, _) if is_large || self.net.view().is_present(peer) => (Presence::Idle, None),
                (None, _) => (Presence::Away, Some("this node is still dialling it")),
            };
            MemberDetails {
                clock_offset_s: self.clock_offset_s(peer),
                is_cloned: self.upkeep.clones().any(|it| it == peer),
                ..MemberDetails::new(member, presence, reason.map(str::to_owned), now_s)
            }
        });
        let reach = Some(self.reach.report().borrow().clone());
        MembershipDetails {
            reach,
            ..MembershipDetails::new(&membership, members.collect(), warnings, now_s)
        }
    }

    /// Offers the current warnings to the node's log.
    pub(super) fn publish_warnings(&mut self) {
        let mut warnings = self.warnings(false);
        warnings.extend(self.joining.warning());
        self.outlets
            .warnings
            .send_if_modified(|known| std::mem::replace(known, warnings.clone()) != warnings);
    }

    /// Returns the warnings. Unless `is_asked`, an expiry is left out until a renewal has failed.
    fn warnings(&self, is_asked: bool) -> Vec<String> {
        let (membership, now_s) = (self.net.membership(), now_s());
        let validity = membership.validity(now_s);
        let failure = self.renewals.failure().map(ToString::to_string);
        let is_shown =
            is_asked || (failure.is_some() || !validity.is_good()) && membership.issuer().is_none();
        let mut warnings = Vec::from_iter(
            certificate_warning(validity, failure.as_deref(), now_s).filter(|_| is_shown),
        );
        warnings.extend(self.clock_warning(&membership));
        let remedy = "on the copy, run `mesh leave` and join with a new ticket";
        if membership.annex().is_cloned(now_s) {
            warnings.push(format!(
                "another machine has the same key as this one, so one is a clone; {remedy}"
            ));
        }
        for member in self.upkeep.clones().filter_map(|peer| membership.member(peer)) {
            let name = member.name();
            warnings.push(format!(
                "two machines run as {name} with the same key, so one is a clone; {remedy}"
            ));
        }
        warnings.extend(expiry_of_others(&membership, now_s));
        for (ticket, liars) in membership.abused_tickets(now_s) {
            let more = match liars.len() - 1 {
                0 => String::new(),
                others => format!(" and {others} more"),
            };
            warnings.push(format!(
                "excluded for false results: the volunteer {}{more}; the ticket stays open for others, \
                 unless you run `mesh withdraw {ticket}`",
                liars[0]
            ));
        }
        warnings
    }

    fn clock_offset_s(&self, peer: PeerId) -> Option<i64> {
        let offset_s = self.upkeep.clock_offsets_s().get(&peer).copied();
        offset_s
            .filter(|it| it.unsigned_abs() > limits::CLOCK_SKEW.s() && self.net.is_connected(peer))
    }

    /// Returns a warning if the clock of a connected member differs. If most do, it blames this machine.
    fn clock_warning(&self, membership: &Membership) -> Option<String> {
        let known = self.upkeep.clock_offsets_s();
        let wrong = known
            .keys()
            .filter_map(|peer| membership.member(*peer).zip(self.clock_offset_s(*peer)));
        let wrong: Vec<(&Member, i64)> = wrong.collect();
        let (member, offset_s) = *wrong.first()?;
        Some(match wrong.len() {
            count if count > 1 && 2 * count > known.len() => format!(
                "the clock of this machine is {}, according to {count} members; set it",
                offset_text(offset_s.saturating_neg())
            ),
            _ => format!(
                "the clock of {} is {}, compared with this machine; set the one that is wrong",
                member.name(),
                offset_text(offset_s)
            ),
        })
    }
}
