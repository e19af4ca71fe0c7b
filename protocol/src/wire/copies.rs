//! Copies: results that members keep for each other, so that they outlive their builders.
//!
//! Goals: a copy proves who has built it, also after that member has left, so that nobody has to trust its keeper; it
//! carries the project's choice of members. Non-goals: choosing the keepers ([`crate::records::copies`]), and moving the
//! outputs, which the keeper [fetches](super::transfer).

use serde::{Deserialize, Serialize};

use super::admission::{Certificate, MeshId, Refusal, Roles, Signature, Verifier};
use super::keepers::Steadiness;
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::model::readers::Readers;
use crate::name::{Digest, ThunkName};
use crate::peer::PeerId;
use crate::thunk::{Reduction, Usage};
use crate::time::Span;

/// Description of a message that breaks a rule.
const BROKEN: &str = "the message breaks the rules of copies";

/// Format of the signed part of an attestation.
const ATTESTED: Format = Format { magic: *b"\x89MBUILT\x01", bytes_max: limits::RECORD_BYTES };

/// A signed statement of a member: "my build has run this thunk, or has leased it to its executor".
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attestation {
    /// Certificate of that member, the *builder*.
    pub builder: Certificate,
    /// The result.
    pub reduction: Reduction,
    /// Members that may keep a copy.
    pub readers: Readers,
    /// Size of the outputs with everything in them, in bytes.
    pub bytes: u64,
    /// Time of the statement, in seconds since 1970.
    pub made_s: u64,
    /// The builder's signature of the mesh and of all other fields.
    pub signature: Signature,
}

/// Identifies an attestation. Older ones sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct CopyId {
    /// Time of the statement. A later one of the same builder replaces it.
    pub made_s: u64,
    /// Name of the thunk.
    pub thunk: ThunkName,
    /// The builder.
    pub builder: PeerId,
}

impl Attestation {
    /// Returns the attestation of a result by the owner of a key and its certificate.
    pub fn sign(
        key: impl FnOnce(&[u8]) -> Signature,
        builder: Certificate,
        (reduction, bytes): (Reduction, u64),
        readers: Readers,
        made_s: u64,
    ) -> Result<Self, CodecError> {
        let mut new = Self { builder, reduction, readers, bytes, made_s, signature: [[0; 32]; 2] };
        new.signature = key(&new.signed_bytes()?);
        // The certificate may make it too large.
        new.encode().map(|_| new)
    }

    /// Returns its id.
    pub fn id(&self) -> CopyId {
        CopyId { made_s: self.made_s, thunk: self.reduction.thunk, builder: self.builder.peer() }
    }

    /// Returns its expiry, in seconds since 1970.
    pub fn expires_s(&self) -> u64 {
        self.made_s.saturating_add(limits::COPY_LIFE.s())
    }

    /// Returns the bytes that the signature covers.
    pub fn signed_bytes(&self) -> Result<Vec<u8>, CodecError> {
        let Self { builder, reduction, readers, bytes, made_s, .. } = self;
        codec::encode(ATTESTED, &(builder.member.grant.mesh, reduction, readers, bytes, made_s))
    }

    /// Checks the attestation at this time. It stays valid after the certificate of its builder has expired. Revocations
    /// are not checked here.
    pub fn verify(&self, mesh: MeshId, now_s: u64, verifier: &dyn Verifier) -> Result<(), Refusal> {
        if self.made_s > now_s.saturating_add(limits::RECORD_SKEW.s()) {
            return Err(Refusal::NotYet);
        }
        if self.expires_s() <= now_s {
            return Err(Refusal::Expired);
        }
        let builder = self.builder.peer();
        self.builder.verify(mesh, builder, self.made_s, verifier)?;
        let bytes = self.signed_bytes().map_err(|_| Refusal::Malformed)?;
        let may_publish = self.builder.member.grant.roles.include(Roles::WORKER);
        match may_publish && verifier.verify(&builder.0, &bytes, &self.signature) {
            true => Ok(()),
            false => Err(Refusal::Forged),
        }
    }
}

impl Message for Attestation {
    const FORMAT: Format = Format { magic: *b"\x89MATTST\x01", bytes_max: limits::RECORD_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        self.builder.check()?;
        codec::require(self.reduction.unconfirmed_by().is_none(), BROKEN)
    }
}

/// Room that a member has for the results of others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Room {
    /// It keeps none.
    None,
    /// It keeps those whose names are close to its id.
    Share,
    /// It keeps all.
    All,
}

/// Terms on which a member keeps copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Terms {
    /// Its room.
    pub room: Room,
    /// Evidence that it stays on.
    pub steadiness: Steadiness,
}

impl Terms {
    /// Returns the terms of a member about which only its room is known.
    pub fn of(room: Room) -> Self {
        Self { room, steadiness: Steadiness { sleeps: true, uptime: Span::ZERO } }
    }
}

/// Identifies one run of a thunk. The results under its other names, such as those in each copy of a project, have the
/// same mark. A withdrawal may also have the mark of a [name](Self::named).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct RunMark(pub [u8; 16]);

impl RunMark {
    /// Returns the mark of an object, or of the results of a command, test or action that members have under a name.
    pub fn named(name: Digest) -> Self {
        Self(std::array::from_fn(|at| name.sha256[at]))
    }

    /// Returns the mark of the run that has made a result; `None` if no run has.
    pub fn of(reduction: &Reduction) -> Option<Self> {
        let Usage { wall_time, cpu_time, memory_peak_bytes } = reduction.usage;
        let facts = [reduction.finished_at_s, wall_time.us(), cpu_time.us(), memory_peak_bytes];
        let hash = Digest::of(facts.map(u64::to_le_bytes).as_flattened()).sha256;
        (wall_time > Span::ZERO).then(|| Self(std::array::from_fn(|at| hash[at])))
    }
}

/// First message to a member, and its answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Greeting {
    /// Terms of the sender.
    pub terms: Terms,
    /// Runs whose results no longer count, each with the time of its withdrawal in seconds since 1970.
    pub withdrawn: Vec<(RunMark, u64)>,
}
