//! Convictions: signed statements that a volunteer has returned a false result.

use serde::{Deserialize, Serialize};

use super::{Certificate, MeshId, Refusal, Roles, Signature, Verifier};
use crate::codec::{self, CodecError, Format};
use crate::limits;
use crate::peer::PeerId;

/// Format of the signed part of a conviction.
const CONVICTION_FORMAT: Format = Format { magic: *b"\x89MVERDI\x01", bytes_max: 256 };

/// A statement of a trusted member: "this volunteer has lied to me". It is permanent, and has no effect on a peer
/// with another role.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conviction {
    /// The volunteer.
    pub peer: PeerId,
    /// Certificate of the member that signs.
    pub judge: Certificate,
    /// Time of the conviction, in seconds since 1970.
    pub at_s: u64,
    /// Signature of the mesh, the volunteer and the time.
    pub signature: Signature,
}

impl Conviction {
    /// Returns the bytes that the signature covers.
    pub fn signed_bytes(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(CONVICTION_FORMAT, &(self.judge.member.grant.mesh, self.peer, self.at_s))
    }

    /// Checks the conviction at this time. It stays valid after the certificate of its judge has expired.
    pub fn verify(&self, mesh: MeshId, now_s: u64, verifier: &dyn Verifier) -> Result<(), Refusal> {
        let judge = self.judge.peer();
        let at_s = self.at_s.min(now_s.saturating_add(limits::CLOCK_SKEW.s()));
        self.judge.verify(mesh, judge, at_s, verifier)?;
        let bytes = self.signed_bytes().map_err(|_| Refusal::Malformed)?;
        let may_judge = self.judge.member.grant.roles.include(Roles::SUBMITTER);
        match may_judge && verifier.verify(&judge.0, &bytes, &self.signature) {
            true => Ok(()),
            false => Err(Refusal::Forged),
        }
    }
}
