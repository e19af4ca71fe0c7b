//! The rules of renewal: when a certificate is due, which admins may renew it, and what they answer.
//! [`super::renewals`] makes the attempts.
//!
//! A renewed certificate differs from the first one only in its expiry and its signer. It therefore ends with the same
//! farewell, no wrong clock can move its beginning, and its sponsor stays known.

use super::sponsors::{admission, is_origin};
use super::{Member, Registry, SigningKey, Validity, life};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;
use crate::wire::admission::{Certificate, Cohort, Grant, PeerRegistry as _, Roles};
use crate::wire::upkeep::{Declined, RenewalRequest};

/// Returns the time by which a renewal at this moment would extend a certificate, in seconds.
fn gain_s(certificate: &Certificate, now_s: u64) -> u64 {
    let full_s = now_s.saturating_add(life(certificate.member.grant.roles).s());
    full_s.saturating_sub(certificate.expires_s())
}

/// Returns true if the member has the key of the mesh, which gives only its own holder so long a certificate.
pub(super) fn is_founder(member: &Member, now_s: u64) -> bool {
    member.certificate.expires_s().saturating_sub(now_s) > 2 * limits::ADMIN_LIFE.s()
}

/// Returns true if two certificates differ only in their expiry and their signer.
fn is_same_admission(one: &Certificate, other: &Certificate) -> bool {
    let (one, other) = (&one.member.grant, &other.member.grant);
    *one == Grant { expires_s: one.expires_s, ..other.clone() }
}

impl<K: SigningKey> Registry<K> {
    /// Returns the certificate that this node received for its ticket, or the current one if that is lost.
    pub(super) fn origin(&self) -> Option<&Certificate> {
        let own = self.certificate()?;
        let origin = self.book.annex.origin.as_ref().filter(|_| !is_origin(own));
        Some(origin.filter(|origin| is_same_admission(origin, own)).unwrap_or(own))
    }

    /// Returns true if the signer of this node's certificate is not the one that admitted it.
    pub(super) fn has_foreign_signer(&self) -> bool {
        self.certificate().map(Certificate::signer) != self.origin().map(Certificate::signer)
    }

    /// Returns true if members may refuse this node only because of the admin that last renewed its certificate.
    pub(super) fn needs_other_signer(&self, now_s: u64) -> bool {
        let is_foreign =
            self.has_foreign_signer() && self.certificate().is_some_and(|own| own.admin.is_some());
        let validity = self.validity(now_s);
        is_foreign
            && (validity == Validity::Void || validity.is_good() && self.revoked_by().is_some())
    }

    /// Returns the request to send to an admin; `None` if no renewal is due, or if none is possible.
    pub fn renewal_request(&self, now_s: u64) -> Option<RenewalRequest> {
        let (own, origin) = self.certificate().zip(self.origin())?;
        let is_due = self.validity(now_s).is_good()
            && !own.member.grant.is_ephemeral()
            && gain_s(own, now_s) >= limits::RENEW_AFTER.s();
        (is_due || self.needs_other_signer(now_s)).then(|| RenewalRequest {
            certificate: own.clone(),
            origin: origin.clone(),
            now_s,
        })
    }

    /// Returns true if this listed or absent member would renew this node's certificate, provided that it is due.
    pub fn is_renewer(&self, peer: PeerId, now_s: u64) -> bool {
        let Some((own, member)) = self.certificate().zip(self.contact(peer)) else { return false };
        let is_admin = |it: &Certificate| it.member.grant.roles.include(Roles::ADMIN);
        let name = (!is_founder(member, now_s)).then_some(peer);
        let is_usual = own.signer() == name || self.origin().is_some_and(|it| it.signer() == name);
        is_admin(&member.certificate)
            && match self.needs_other_signer(now_s) {
                true => own.signer() != Some(peer),
                false if is_admin(own) => name.is_none(),
                false => is_usual || gain_s(own, now_s) >= limits::RENEW_ELSEWHERE_AFTER.s(),
            }
    }

    /// Returns all members for which [`Registry::is_renewer`] is true.
    pub fn renewers(&self, now_s: u64) -> Vec<PeerId> {
        let all = self.members().chain(self.absent());
        let admins = all.filter(|(_, it)| it.certificate.member.grant.roles.include(Roles::ADMIN));
        admins.map(|(peer, _)| peer).filter(|peer| self.is_renewer(*peer, now_s)).collect()
    }

    /// Renews the certificate of a peer. A change of the [`Annex`](super::Annex) must be saved before the peer
    /// receives the result, because nobody else may know its sponsor.
    pub fn renew(
        &mut self,
        peer: PeerId,
        request: &RenewalRequest,
        now_s: u64,
    ) -> Result<Certificate, Declined> {
        let RenewalRequest { certificate, origin, .. } = request;
        let old = &certificate.member.grant;
        if request.now_s.abs_diff(now_s) > limits::RENEWAL_SKEW.s() {
            return Err(Declined::Clock);
        }
        if !self.may_sign(old.roles, now_s) {
            return Err(Declined::NotAdmin);
        }
        let own_name = (!self.has_mesh_key()).then_some(self.own);
        let has_origin = self.check_request(peer, request, own_name, now_s)?;
        let is_void = certificate.signer().is_some_and(|signer| self.is_revoked(signer));
        let is_usual = certificate.signer() == own_name || origin.signer() == own_name;
        let wait = if is_usual { limits::RENEW_AFTER } else { limits::RENEW_ELSEWHERE_AFTER };
        if !is_void && gain_s(certificate, now_s) + limits::RENEWAL_SKEW.s() < wait.s() {
            return Err(Declined::NotDue);
        }
        // Longer than any first certificate, also on the day of the admission.
        let from_s = now_s.max(old.issued_s.saturating_add(1));
        let grant = Grant { expires_s: from_s.saturating_add(life(old.roles).s()), ..old.clone() };
        let renewed = self.certify(grant, now_s).map_err(|_| Declined::NotAdmin)?;
        if !is_void && renewed.expires_s() <= certificate.expires_s() {
            return Err(Declined::NoLonger);
        }
        if has_origin && !self.trace(origin) {
            return Err(Declined::NotSaved);
        }
        self.trace(&renewed);
        Ok(renewed)
    }

    /// Checks that a peer is still a member. Returns true if it has shown the certificate of its admission.
    fn check_request(
        &self,
        peer: PeerId,
        RenewalRequest { certificate, origin, .. }: &RenewalRequest,
        own_name: Option<PeerId>,
        now_s: u64,
    ) -> Result<bool, Declined> {
        let (mesh, (_, issued_s)) = (self.mesh(), admission(certificate));
        let is_valid = certificate.verify(mesh, peer, now_s, self).is_ok()
            && is_same_admission(origin, certificate)
            && origin.verify(mesh, peer, issued_s, self).is_ok()
            && !origin.member.grant.is_ephemeral()
            && !certificate.member.grant.is_ephemeral();
        // Without the first certificate, only the last signer knows the sponsor.
        if !is_valid || !is_origin(origin) && certificate.signer() != own_name {
            return Err(Declined::Invalid);
        }
        let sponsors = [self.sponsor(origin), self.sponsor(certificate)];
        let ticket = origin.member.grant.known_ticket().map(Cohort::as_peer);
        if sponsors.into_iter().chain([Some(peer), ticket]).flatten().any(|it| self.is_revoked(it))
        {
            return Err(Declined::Revoked);
        }
        let known = self.contact(peer).map(|member| &member.certificate);
        let is_replaced =
            known.is_some_and(|it| admission(it).1 > issued_s && it.is_current(now_s));
        match is_replaced || self.book.state.has_left(certificate) {
            true => Err(Declined::Invalid),
            false => Ok(is_origin(origin)),
        }
    }

    /// Answers a request that came instead of a certificate. A certificate that needs no renewal is returned as it is.
    pub fn readmit(
        &mut self,
        peer: PeerId,
        request: &RenewalRequest,
        now_s: u64,
    ) -> Result<Certificate, Declined> {
        self.renew(peer, request, now_s).or_else(|declined| {
            let certificate = &request.certificate;
            let is_valid = certificate.verify(self.mesh(), peer, now_s, self).is_ok();
            match declined == Declined::Revoked || self.excludes(certificate) {
                false if is_valid => Ok(certificate.clone()),
                false => Err(declined),
                true => Err(Declined::Revoked),
            }
        })
    }

    /// Replaces this node's certificate with the answer of an admin, if that is valid and better.
    pub fn accept_renewal(&mut self, renewed: Certificate, now_s: u64) -> Result<(), Declined> {
        let (own, origin) = self.certificate().zip(self.origin()).ok_or(Declined::Invalid)?;
        let is_valid = is_same_admission(own, &renewed)
            && !is_origin(&renewed)
            && renewed.verify(self.mesh(), self.own, now_s, self).is_ok()
            && !self.excludes(&renewed);
        if !is_valid {
            return Err(Declined::Invalid);
        }
        let latest_s = life(own.member.grant.roles).s() + 2 * limits::RENEWAL_SKEW.s();
        if renewed.member.grant.expires_s > now_s.saturating_add(latest_s) {
            return Err(Declined::Clock);
        }
        let is_rescue = self.needs_other_signer(now_s) && renewed.signer() != own.signer();
        if !is_rescue && renewed.expires_s() <= own.expires_s() {
            return Err(Declined::NoLonger);
        }
        self.book.annex.origin = Some(origin.clone());
        self.book.state.own = Some(renewed);
        if is_rescue {
            self.refusers.clear();
        }
        (self.book.changes.state, self.book.changes.annex) = (true, true);
        Ok(())
    }

    /// Renews this node's certificate with the key of the mesh, if that is here and half of the founder's validity is
    /// over. Returns true if it did.
    pub fn renew_own(&mut self, now_s: u64) -> bool {
        let Some(own) = self.certificate().filter(|_| self.has_mesh_key()) else { return false };
        let is_due = own.expires_s().saturating_sub(now_s) < limits::FOUNDER_LIFE.s() / 2;
        is_due && self.sign_own(own.member.grant.issued_s, now_s)
    }

    /// Replaces this node's certificate with one of the mesh's key that begins at `issued_s`.
    pub(super) fn sign_own(&mut self, issued_s: u64, now_s: u64) -> bool {
        let Some(own) = self.certificate() else { return false };
        let expires_s = now_s.saturating_add(limits::FOUNDER_LIFE.s());
        let grant = Grant { issued_s, expires_s, ..own.member.grant.clone() };
        let Ok(renewed) = self.certify(grant, now_s) else { return false };
        self.book.state.own = Some(renewed);
        self.book.changes.state = true;
        true
    }
}

/// Backoff between the attempts to renew a certificate. It follows the wall clock, so that a jump ends the wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct RenewalTimer {
    attempts: u32,
    last_s: u64,
}

impl RenewalTimer {
    /// Returns the number of an attempt to make now, counted from 0; `None` during the backoff.
    pub fn poll(&mut self, now_s: u64) -> Option<u32> {
        let doubled = Span::from_s(1).saturating_mul(1 << self.attempts.min(20));
        if now_s.abs_diff(self.last_s) < doubled.min(limits::RENEWAL_BACKOFF_MAX).s() {
            return None;
        }
        self.last_s = now_s;
        self.attempts = self.attempts.saturating_add(1);
        Some(self.attempts - 1)
    }
}
