//! Certificates, revocations and farewells, with the signatures that they need.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Refusal;
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;

/// Format of the signed part of a grant.
const GRANT_FORMAT: Format =
    Format { magic: *b"\x89MGRANT\x01", bytes_max: limits::CERTIFICATE_BYTES };

/// Format of the signed part of a revocation.
const REVOKED_FORMAT: Format =
    Format { magic: *b"\x89MREVBY\x01", bytes_max: limits::REVOCATION_BYTES };

/// Format of the signed part of a farewell.
const FAREWELL_FORMAT: Format = Format { magic: *b"\x89MLEAVE\x01", bytes_max: 256 };

/// An ed25519 signature (RFC 8032), in two halves.
pub type Signature = [[u8; 32]; 2];

/// A mesh, by the ed25519 public key of its creator. Members and ticket holders know it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MeshId(pub [u8; 32]);

/// Formats the key in hexadecimal.
impl fmt::Display for MeshId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for MeshId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "M{:02x}{:02x}{:02x}{:02x}", self.0[0], self.0[1], self.0[2], self.0[3])
    }
}

/// Checks signatures. The node and the simulator have their own implementations.
pub trait Verifier {
    /// Returns true if the owner of `key` signed `message`.
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool;
}

/// Roles of a member: any combination of worker, submitter and admin, or volunteer alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Roles(pub(super) u8);

impl Roles {
    /// Runs thunks for others.
    pub const WORKER: Self = Self(1);
    /// Submits thunks that others run.
    pub const SUBMITTER: Self = Self(2);
    /// Worker and submitter.
    pub const MEMBER: Self = Self(3);
    /// Worker and submitter that also admits and revokes members.
    pub const ADMIN: Self = Self(7);
    /// Stranger that runs the thunks of projects that opt in. It includes no other role, so that no check for one
    /// passes.
    pub const VOLUNTEER: Self = Self(8);

    /// Returns true if the member may claim thunks.
    pub fn can_work(self) -> bool {
        self.include(Self::WORKER) || self == Self::VOLUNTEER
    }

    /// Returns true if these roles include all of `all`.
    pub fn include(self, all: Self) -> bool {
        self.0 & all.0 == all.0
    }

    fn are_known(self) -> bool {
        (1..=Self::VOLUNTEER.0).contains(&self.0)
    }
}

/// Formats the roles by the names that people use.
impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::WORKER => "worker",
            Self::SUBMITTER => "submitter",
            Self::MEMBER => "member",
            Self::VOLUNTEER => "volunteer",
            roles if roles.include(Self::ADMIN) => "admin",
            _ => "other",
        })
    }
}

impl std::str::FromStr for Roles {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        let all = [Self::WORKER, Self::SUBMITTER, Self::MEMBER, Self::ADMIN, Self::VOLUNTEER];
        all.into_iter().find(|roles| roles.to_string() == text).ok_or(UnknownRole)
    }
}

/// Error of parsing a role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("unknown role; use worker, submitter, member (both), admin or volunteer")]
pub struct UnknownRole;

/// The members that have joined with one ticket, by the first 32 bits of its id. Volunteers of one ticket count as one.
///
/// The issuer also writes it at the end of their names, as in `attic@1f0c9a3e`, so that no volunteer can take the name of a
/// trusted member. A trusted member gets such a name if it [asks for one](Cohort::is_requested).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Cohort(pub u32);

impl Cohort {
    /// Returns the members that have joined with a ticket.
    pub fn of_ticket(ticket: TicketId) -> Self {
        Self(u32::from_be_bytes(std::array::from_fn(|at| ticket.0[at])))
    }

    /// Returns the name of a volunteer that has this ticket, and requests that name.
    pub fn name(ticket: TicketId, requested: &str) -> String {
        let suffix = format!("@{:08x}", Self::of_ticket(ticket).0);
        let mut name = clean_name(requested.split('@').next().unwrap_or_default());
        while name.len() + suffix.len() > limits::MEMBER_NAME_BYTES {
            name.pop();
        }
        name + &suffix
    }

    /// Returns true if a name ends in `@`, or as if it had a ticket. The issuer then writes the real one.
    pub fn is_requested(name: &str) -> bool {
        let is_ticket = |end: &str| {
            end.len() == limits::ID_DIGITS_MIN && end.bytes().all(|it| it.is_ascii_hexdigit())
        };
        clean_name(name).rsplit_once('@').is_some_and(|(_, end)| end.is_empty() || is_ticket(end))
    }

    /// Returns the ticket in the name of a member.
    pub fn in_name(name: &str) -> Option<Self> {
        let (_, end) = name.rsplit_once('@').filter(|_| Self::is_requested(name))?;
        u32::from_str_radix(end, 16).ok().map(Self)
    }

    /// Returns the id whose revocation is that of the ticket. Nobody has its key.
    pub fn as_peer(self) -> PeerId {
        PeerId(blake3::derive_key("mesh 1 revoked ticket", &self.0.to_be_bytes()))
    }

    /// Returns true if a text is the id of the ticket, or enough of its beginning.
    pub fn has_id(self, id: &str) -> bool {
        id.get(..limits::ID_DIGITS_MIN) == Some(&format!("{:08x}", self.0))
    }
}

/// A statement: "this peer is a member of that mesh".
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    /// Mesh of the member.
    pub mesh: MeshId,
    /// The member.
    pub peer: PeerId,
    /// Roles of the member.
    pub roles: Roles,
    /// Display name, which need not be unique.
    pub name: String,
    /// Start of validity, in seconds since 1970.
    pub issued_s: u64,
    /// End of validity (exclusive), in seconds since 1970.
    pub expires_s: u64,
    /// Ticket that has admitted the member. The founder has none, and neither have grants that were signed without it.
    pub ticket: Option<Cohort>,
}

/// A grant with its signature.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SignedGrant {
    /// The signed grant.
    pub grant: Grant,
    /// Signature by the mesh's key, or by an admin's.
    pub signature: Signature,
}

/// Proof of membership: a member's grant, and the grant of the admin that signed it, unless the
/// mesh's key did.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Certificate {
    /// Grant of the member.
    pub member: SignedGrant,
    /// Grant of the signing admin, which the mesh's key must have signed. Chains are never longer.
    pub admin: Option<SignedGrant>,
}

/// A statement: "this peer is no longer a member". It is permanent; to return, the machine needs a
/// new identity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revocation {
    /// Mesh of the former member.
    pub mesh: MeshId,
    /// The former member.
    pub peer: PeerId,
    /// Time of the revocation, in seconds since 1970, for people.
    pub at_s: u64,
    /// Grant of the signing admin, unless the mesh's key signed.
    pub admin: Option<SignedGrant>,
    /// Signature of all other fields.
    pub signature: Signature,
}

/// A statement: "I am no longer a member", by the peer itself. A certificate that is issued later
/// makes it a member again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Farewell {
    /// Mesh that the member leaves.
    pub mesh: MeshId,
    /// The member that leaves, and signs.
    pub peer: PeerId,
    /// Time of the farewell, in seconds since 1970.
    pub at_s: u64,
    /// Signature of all other fields.
    pub signature: Signature,
}

impl Farewell {
    /// Returns the bytes that the signature covers.
    pub fn signed_bytes(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(FAREWELL_FORMAT, &(self.mesh, self.peer, self.at_s))
    }

    /// Checks the farewell at this time. A farewell from the future is refused, because it would
    /// keep its peer out.
    pub fn verify(&self, mesh: MeshId, now_s: u64, verifier: &dyn Verifier) -> Result<(), Refusal> {
        if self.mesh != mesh {
            return Err(Refusal::WrongMesh);
        }
        if self.at_s > now_s.saturating_add(limits::CLOCK_SKEW.s()) {
            return Err(Refusal::NotYet);
        }
        let bytes = self.signed_bytes().map_err(|_| Refusal::Malformed)?;
        match verifier.verify(&self.peer.0, &bytes, &self.signature) {
            true => Ok(()),
            false => Err(Refusal::Forged),
        }
    }

    /// Returns true if the farewell ends the membership that this certificate grants.
    pub fn ends(&self, certificate: &Certificate) -> bool {
        let grant = &certificate.member.grant;
        grant.peer == self.peer && grant.issued_s <= self.at_s
    }
}

impl Grant {
    /// Returns the bytes that the signature covers.
    pub fn signed_bytes(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(GRANT_FORMAT, self)
    }

    /// Returns true if the member will soon leave for good.
    pub fn is_ephemeral(&self) -> bool {
        self.expires_s.saturating_sub(self.issued_s) <= limits::EPHEMERAL_LIFE.s()
    }

    /// Returns the ticket that has admitted the member, if the grant or the name in it has one.
    pub fn known_ticket(&self) -> Option<Cohort> {
        self.ticket.or_else(|| Cohort::in_name(&self.name))
    }

    /// Returns the ticket of a volunteer; `None` for a trusted member.
    pub fn cohort(&self) -> Option<Cohort> {
        (self.roles == Roles::VOLUNTEER).then(|| self.known_ticket().unwrap_or(Cohort(0)))
    }

    /// Returns true for an ephemeral worker or a volunteer. It dials the members itself, is in no roster, and stores no
    /// records, so that a hundred of them need no connections among each other.
    pub fn is_guest(&self) -> bool {
        self.is_ephemeral() && self.roles == Roles::WORKER || self.roles == Roles::VOLUNTEER
    }

    /// Checks that the grant is for this mesh and valid now.
    fn check(&self, mesh: MeshId, now_s: u64) -> Result<(), Refusal> {
        if self.mesh != mesh {
            return Err(Refusal::WrongMesh);
        }
        if self.issued_s > now_s.saturating_add(limits::CLOCK_SKEW.s()) {
            return Err(Refusal::NotYet);
        }
        if self.expires_s <= now_s {
            return Err(Refusal::Expired);
        }
        Ok(())
    }

    fn keeps_rules(&self) -> bool {
        self.roles.are_known() && is_name(&self.name)
    }
}

/// Returns true if a name fits into a line of a table, and has no characters that move the cursor
/// or hide text.
fn is_name(name: &str) -> bool {
    let plain = |c: char| {
        !c.is_control()
            && !matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    !name.is_empty() && name.len() <= limits::MEMBER_NAME_BYTES && name.chars().all(plain)
}

/// Returns the valid part of a name, or "unnamed" if there is none.
pub fn clean_name(name: &str) -> String {
    let mut clean = String::new();
    for c in name.chars().filter(|c| is_name(c.encode_utf8(&mut [0; 4]))) {
        if clean.len() + c.len_utf8() > limits::MEMBER_NAME_BYTES {
            break;
        }
        clean.push(c);
    }
    if clean.is_empty() { "unnamed".to_owned() } else { clean }
}

impl SignedGrant {
    fn is_signed_by(&self, key: &[u8; 32], verifier: &dyn Verifier) -> Result<(), Refusal> {
        let bytes = self.grant.signed_bytes().map_err(|_| Refusal::Malformed)?;
        match verifier.verify(key, &bytes, &self.signature) {
            true => Ok(()),
            false => Err(Refusal::Forged),
        }
    }
}

/// Returns the key that must have signed, if its owner may admit and revoke members.
fn signer<'a>(
    admin: Option<&'a SignedGrant>,
    mesh: &'a MeshId,
    now_s: u64,
    verifier: &dyn Verifier,
) -> Result<&'a [u8; 32], Refusal> {
    let Some(admin) = admin else { return Ok(&mesh.0) };
    admin.is_signed_by(&mesh.0, verifier)?;
    admin.grant.check(*mesh, now_s)?;
    match admin.grant.roles.include(Roles::ADMIN) {
        true => Ok(&admin.grant.peer.0),
        false => Err(Refusal::Forged),
    }
}

/// Decoding checks no signatures: see [`Certificate::verify`].
impl Message for Certificate {
    const FORMAT: Format =
        Format { magic: *b"\x89MCERTI\x01", bytes_max: limits::CERTIFICATE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let admin = self.admin.as_ref().is_none_or(|admin| admin.grant.keeps_rules());
        codec::require(admin && self.member.grant.keeps_rules(), super::BROKEN)
    }
}

impl Certificate {
    /// Returns the member.
    pub fn peer(&self) -> PeerId {
        self.member.grant.peer
    }

    /// Returns the admin that signed the certificate; `None` for the key of the mesh.
    pub fn signer(&self) -> Option<PeerId> {
        self.admin.as_ref().map(|admin| admin.grant.peer)
    }

    /// Returns the end of the validity of the whole chain, in seconds since 1970.
    pub fn expires_s(&self) -> u64 {
        let admin_s = self.admin.as_ref().map_or(u64::MAX, |admin| admin.grant.expires_s);
        self.member.grant.expires_s.min(admin_s)
    }

    /// Returns true if the dates of the whole chain include this time.
    pub fn is_current(&self, now_s: u64) -> bool {
        let mut chain = self.admin.iter().chain([&self.member]);
        chain.all(|signed| signed.grant.check(signed.grant.mesh, now_s).is_ok())
    }

    /// Returns true if the certificate should have been renewed long ago.
    pub fn is_expiring(&self, now_s: u64) -> bool {
        !self.member.grant.is_ephemeral()
            && self.expires_s().saturating_sub(now_s) < limits::EXPIRY_WARNING.s()
    }

    /// Returns true if this certificate is to be kept instead of another one of the same peer: it is of a later
    /// admission, or a renewal. One that is not valid now loses, because a wrong clock may have dated it.
    pub fn replaces(&self, other: &Self, now_s: u64) -> bool {
        let rank = |it: &Self| (it.is_current(now_s), it.member.grant.issued_s, it.expires_s());
        rank(self) > rank(other)
    }

    /// Checks that the certificate makes `peer` a member of `mesh` at this time. Signatures are
    /// checked before dates, so that a peer refused as expired was certainly a member. Revocations
    /// are not checked here.
    pub fn verify(
        &self,
        mesh: MeshId,
        peer: PeerId,
        now_s: u64,
        verifier: &dyn Verifier,
    ) -> Result<(), Refusal> {
        let Grant { mesh: theirs, peer: holder, roles, .. } = &self.member.grant;
        if *theirs != mesh {
            return Err(Refusal::WrongMesh);
        }
        if *holder != peer {
            return Err(Refusal::OfAnother);
        }
        let key = signer(self.admin.as_ref(), &mesh, now_s, verifier)?;
        self.member.is_signed_by(key, verifier)?;
        // Only the mesh's key can make admins.
        if self.admin.is_some() && roles.include(Roles::ADMIN) {
            return Err(Refusal::Forged);
        }
        self.member.grant.check(mesh, now_s)
    }

    /// Returns true if the certificate depends on this peer: as its holder, or as the admin that
    /// signed it.
    pub fn rests_on(&self, peer: PeerId) -> bool {
        self.peer() == peer || self.signer() == Some(peer)
    }
}

/// Decoding checks no signature: see [`Revocation::verify`].
impl Message for Revocation {
    const FORMAT: Format =
        Format { magic: *b"\x89MREVOK\x01", bytes_max: limits::REVOCATION_BYTES };
}

impl Revocation {
    /// Returns the admin that signed the revocation; `None` for the key of the mesh.
    pub fn signer(&self) -> Option<PeerId> {
        self.admin.as_ref().map(|admin| admin.grant.peer)
    }

    /// Returns the bytes that the signature covers.
    pub fn signed_bytes(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(REVOKED_FORMAT, &(self.mesh, self.peer, self.at_s, &self.admin))
    }

    /// Checks the revocation at this time.
    pub fn verify(&self, mesh: MeshId, now_s: u64, verifier: &dyn Verifier) -> Result<(), Refusal> {
        if self.mesh != mesh {
            return Err(Refusal::WrongMesh);
        }
        // A revocation by an admin stays valid after the admin's own grant has expired.
        let at_s = self.at_s.min(now_s);
        let key = signer(self.admin.as_ref(), &mesh, at_s, verifier)?;
        let bytes = self.signed_bytes().map_err(|_| Refusal::Malformed)?;
        match verifier.verify(key, &bytes, &self.signature) {
            true => Ok(()),
            false => Err(Refusal::Forged),
        }
    }
}

/// Request of a member for a certificate with a later expiry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RenewalRequest {
    /// Its current certificate.
    pub certificate: Certificate,
    /// Certificate that it received for its ticket, which names the admin that admitted it.
    pub origin: Certificate,
    /// Time of its clock, in seconds since 1970.
    pub now_s: u64,
}

impl RenewalRequest {
    pub(in crate::wire) fn check(&self) -> Result<(), CodecError> {
        self.certificate.check().and_then(|()| self.origin.check())
    }
}

/// Identifies a ticket without revealing it: a one-way function of its secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct TicketId(pub [u8; 16]);

/// Formats the id in hexadecimal.
impl fmt::Display for TicketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
