//! Copies: results that members keep for each other, so that they outlive their builders.
//!
//! Goals: a copy proves who has built it, also after that member has left, so that nobody has to trust its keeper; it
//! carries the project's choice of members. Non-goals: choosing the keepers ([`crate::records::copies`]), and moving the
//! outputs, which the keeper [fetches](super::transfer).
//!
//! ```text
//!  client                                   server
//!    | Greet: terms, withdrawals    -->       |      repeatedly on one stream,
//!    | <--  Greeting: the same                |      one request at a time
//!    | Check: ids                   -->       |
//!    | <--  Kept: which of them               |
//!    | Offer: attestations          -->       |      the server fetches the outputs
//!    | <--  Kept, or Later                    |
//!    | Ask: thunks, objects         -->       |
//!    | <--  Found: records, attestations      |
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::admission::{Certificate, MeshId, Refusal, Roles, Signature, Verifier};
use super::records::{Record, RecordKey};
use crate::codec::{self, CodecError, Format, Message};
use crate::disclosure::Readers;
use crate::limits;
use crate::name::{Digest, ThunkName};
use crate::peer::PeerId;
use crate::sched::failover::Steadiness;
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

/// Message from a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyRequest {
    /// Exchange terms and withdrawals.
    Greet(Greeting),
    /// Say which of these results you have.
    Check(Vec<CopyId>),
    /// Keep these results. With true, do so even if you are busy.
    Offer(Vec<Attestation>, bool),
    /// Return all records and attestations with these keys.
    Ask(BTreeSet<RecordKey>),
}

/// Message from a server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyResponse {
    /// Its terms and withdrawals.
    Greeting(Greeting),
    /// For each result of the request, true if the server has it now.
    Kept(Vec<bool>),
    /// The server is busy.
    Later,
    /// The matching records and attestations that fit into a message. The server has the outputs of the latter.
    Found(Vec<Record>, Vec<Attestation>),
}

impl Message for CopyRequest {
    const FORMAT: Format =
        Format { magic: *b"\x89MCPASK\x01", bytes_max: limits::COPIES_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_kept = match self {
            Self::Greet(greeting) => greeting.withdrawn.len() <= limits::WITHDRAWN_KEPT,
            Self::Check(ids) => (1..=limits::COPIES_BATCH).contains(&ids.len()),
            Self::Offer(all, _) => {
                all.iter().try_for_each(Attestation::check)?;
                (1..=limits::COPIES_BATCH).contains(&all.len())
            }
            Self::Ask(keys) => (1..=limits::RECORDS_ASKED).contains(&keys.len()),
        };
        codec::require(are_kept, BROKEN)
    }
}

impl Message for CopyResponse {
    const FORMAT: Format =
        Format { magic: *b"\x89MCPTEL\x01", bytes_max: limits::COPIES_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_kept = match self {
            Self::Greeting(greeting) => greeting.withdrawn.len() <= limits::WITHDRAWN_KEPT,
            Self::Kept(all) => all.len() <= limits::COPIES_BATCH,
            Self::Later => true,
            Self::Found(records, copies) => {
                copies.iter().try_for_each(Attestation::check)?;
                records.len().max(copies.len()) <= limits::RECORDS_ASKED * limits::PROVIDERS
            }
        };
        codec::require(are_kept, BROKEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::SigningKey as _;
    use crate::membership::fixtures::{Node, TestKey, admit, day, founder, own};
    use crate::name::ValueName;

    fn attestation(builder: &Node, made_s: u64) -> Attestation {
        let reduction = Reduction {
            thunk: ThunkName::of(b"thunk"),
            outputs: [].into(),
            stdout: ValueName::of(b""),
            stderr: ValueName::of(b""),
            usage: Usage { wall_time: Span::from_us(7), ..Usage::default() },
            executor: "a worker".to_owned(),
            finished_at_s: made_s,
        };
        let (readers, signature) = (Readers::default(), [[0; 32]; 2]);
        let mut new =
            Attestation { builder: own(builder), reduction, readers, bytes: 0, made_s, signature };
        new.signature = builder.key().sign(&new.signed_bytes().unwrap());
        new
    }

    #[test]
    fn an_attestation_outlives_its_certificate_and_cannot_be_changed() {
        let mut founder = founder();
        let [member, submitter] = [(1, Roles::MEMBER), (2, Roles::SUBMITTER)]
            .map(|(key, roles)| admit(&mut founder, key, roles));
        let verify = |it: &Attestation, now_s| it.verify(founder.mesh(), now_s, &TestKey(0));
        let end_s = own(&member).expires_s();
        let good = attestation(&member, end_s - 1);
        assert_eq!(verify(&good, end_s + 1000), Ok(()));
        assert_eq!(verify(&good, good.expires_s()), Err(Refusal::Expired));
        assert_eq!(verify(&good, day(1)), Err(Refusal::NotYet));
        assert_eq!(verify(&attestation(&member, end_s), end_s), Err(Refusal::Expired));
        assert_eq!(verify(&attestation(&submitter, day(1)), day(1)), Err(Refusal::Forged));
        let changes: [fn(&mut Attestation); 3] = [
            |it| it.reduction.stdout = ValueName::of(b"other"),
            |it| it.readers.denied.push("lab".to_owned()),
            |it| it.made_s -= 1,
        ];
        for change in changes {
            let mut changed = good.clone();
            change(&mut changed);
            assert_eq!(verify(&changed, end_s), Err(Refusal::Forged));
        }
        let stolen = Attestation { builder: own(&founder), ..good };
        assert_eq!(verify(&stolen, end_s), Err(Refusal::Forged));
    }

    #[test]
    fn no_message_has_an_unconfirmed_result() {
        let mut one = attestation(&founder(), day(1));
        let offer = CopyRequest::Offer(vec![one.clone()], true);
        assert_eq!(CopyRequest::decode(&offer.encode().unwrap()).unwrap(), offer);
        one.reduction.mark_unconfirmed(&[]);
        assert!(CopyRequest::Offer(vec![one.clone()], true).encode().is_err());
        assert!(CopyResponse::Found(vec![], vec![one]).encode().is_err());
    }

    #[test]
    fn a_run_has_one_mark_under_all_its_names() {
        let run = attestation(&founder(), day(1)).reduction;
        let alias = Reduction { thunk: ThunkName::of(b"other"), ..run.clone() };
        let later = Reduction { finished_at_s: day(2), ..run.clone() };
        assert!(
            RunMark::of(&run) == RunMark::of(&alias) && RunMark::of(&run) != RunMark::of(&later)
        );
        assert_eq!(RunMark::of(&Reduction { usage: Usage::default(), ..run }), None);
    }
}
