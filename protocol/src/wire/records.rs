//! Records: providers of objects and reductions of thunks, stored by the members closest to their
//! keys.
//!
//! Goals: one message has many records, and one query many keys; a record names its publisher and
//! its expiry, so that it has the same value when other members forward it. Non-goals: finding the
//! members to query ([`crate::records`]), and trust beyond membership: a provider may have lost the
//! object, and a reduction is its publisher's claim.
//!
//! ```text
//!  client                                  server
//!    | Publish: own records       -->        |      repeatedly on one stream,
//!    | <--  Kept: how many of them           |      one request at a time
//!    | Ask: thunks, objects       -->        |
//!    | <--  Found: records                   |
//! ```
//!
//! A server accepts records only from their publisher, whose identity the connection proves, so it
//! need not check signatures. A client must check them ([`Record::verify`]).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::admission::{Roles, Signature, Verifier};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::name::{Digest, ThunkName};
use crate::peer::PeerId;
use crate::thunk::Reduction;

/// Description of a message that breaks a rule.
const BROKEN: &str = "the message breaks the rules of the record protocol";

/// Key of a record. Reductions sort first, and so are sent first, because they save runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum RecordKey {
    /// The reduction of a thunk.
    Reduction(ThunkName),
    /// The providers of an object. A thunk is an object, too.
    Provider(Digest),
}

impl RecordKey {
    /// Returns the digest of the thunk or object.
    pub fn digest(&self) -> Digest {
        match self {
            Self::Reduction(thunk) => thunk.digest(),
            Self::Provider(digest) => *digest,
        }
    }
}

/// A fact that a publisher vouches for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fact {
    /// "That thunk reduced to this, and I have its outputs." The reduction names its executor.
    Reduced(Box<Reduction>),
    /// "I have this object."
    Provides(Digest),
}

/// A fact with its publisher and expiry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Statement {
    /// Member that vouches for the fact.
    pub publisher: PeerId,
    /// Creation time, in seconds since 1970, by the publisher's clock.
    pub made_s: u64,
    /// Expiry, in seconds since 1970.
    pub expires_s: u64,
    /// The fact.
    pub fact: Fact,
}

/// A statement with its publisher's signature.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The signed statement.
    pub statement: Statement,
    /// The publisher's ed25519 signature of the statement's canonical encoding, in two halves.
    pub signature: Signature,
}

/// Reason to reject a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// The record has expired, is from the future, or has too long a lifetime.
    #[error("it is not valid now")]
    Time,
    /// The publisher is not a member, or no longer.
    #[error("its publisher is not a member")]
    NotMember,
    /// The publisher may not run thunks for others.
    #[error("its publisher is not a worker")]
    Role,
    /// The signature is not the publisher's.
    #[error("its signature is wrong")]
    Signature,
}

/// Knows the members and checks signatures.
pub trait MemberRegistry: Verifier {
    /// Returns the current roles of a peer; `None` if it is not a member.
    fn roles(&self, peer: PeerId) -> Option<Roles>;

    /// Checks that a peer may publish a record with this key. Every trusted member may list its own
    /// objects. Only members that may run thunks for others may publish reductions.
    fn may_publish(&self, peer: PeerId, key: &RecordKey) -> Result<(), RecordError> {
        let roles = self.roles(peer).ok_or(RecordError::NotMember)?;
        match key {
            _ if roles == Roles::VOLUNTEER => Err(RecordError::Role),
            RecordKey::Reduction(_) if !roles.include(Roles::WORKER) => Err(RecordError::Role),
            _ => Ok(()),
        }
    }
}

/// The signature covers the canonical encoding.
impl Message for Statement {
    const FORMAT: Format = Format { magic: *b"\x89MSTATE\x01", bytes_max: limits::RECORD_BYTES };
}

impl Statement {
    /// Returns the key of the record.
    pub fn key(&self) -> RecordKey {
        match &self.fact {
            Fact::Reduced(reduction) => RecordKey::Reduction(reduction.thunk),
            Fact::Provides(digest) => RecordKey::Provider(*digest),
        }
    }

    /// Returns true if the statement is valid at this time, within the allowed clock skew.
    pub fn is_valid(&self, now_s: u64) -> bool {
        let life = self.expires_s.checked_sub(self.made_s);
        let has_begun = self.made_s <= now_s.saturating_add(limits::RECORD_SKEW.s());
        life.is_some_and(|life| life <= limits::RECORD_LIFE.s())
            && has_begun
            && now_s < self.expires_s
    }

    /// Returns the record of the statement, signed by `sign`.
    pub fn signed(self, sign: impl FnOnce(&[u8]) -> Signature) -> Result<Record, CodecError> {
        let signature = sign(&self.encode()?);
        Ok(Record { statement: self, signature })
    }
}

impl Message for Record {
    const FORMAT: Format = Format { magic: *b"\x89MRECRD\x01", bytes_max: limits::RECORD_BYTES };
}

impl Record {
    /// Checks that the record is a member's and valid now.
    pub fn verify(&self, now_s: u64, registry: &dyn MemberRegistry) -> Result<(), RecordError> {
        let Statement { publisher, .. } = self.statement;
        if !self.statement.is_valid(now_s) {
            return Err(RecordError::Time);
        }
        registry.may_publish(publisher, &self.statement.key())?;
        let bytes = self.statement.encode().map_err(|_| RecordError::Signature)?;
        match registry.verify(&publisher.0, &bytes, &self.signature) {
            true => Ok(()),
            false => Err(RecordError::Signature),
        }
    }
}

/// Message from a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RecordRequest {
    /// Store these records, which the client publishes.
    Publish(Vec<Record>),
    /// Return all records with these keys.
    Ask(BTreeSet<RecordKey>),
}

/// Message from a server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RecordResponse {
    /// Number of records stored, from the first one on. The others exceeded a limit.
    Kept(u32),
    /// All matching records that fit into a message, sorted by key.
    Found(Vec<Record>),
}

impl Message for RecordRequest {
    const FORMAT: Format =
        Format { magic: *b"\x89MRDASK\x01", bytes_max: limits::RECORDS_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_kept = match self {
            Self::Publish(records) => (1..=limits::RECORDS_BATCH).contains(&records.len()),
            Self::Ask(keys) => (1..=limits::RECORDS_ASKED).contains(&keys.len()),
        };
        codec::require(are_kept, BROKEN)
    }
}

impl Message for RecordResponse {
    const FORMAT: Format =
        Format { magic: *b"\x89MRDTEL\x01", bytes_max: limits::RECORDS_MESSAGE_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let are_kept = match self {
            Self::Kept(kept) => *kept as usize <= limits::RECORDS_BATCH,
            Self::Found(records) => records.len() <= limits::RECORDS_ASKED * limits::PROVIDERS,
        };
        codec::require(are_kept, BROKEN)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::name::ValueName;
    use crate::thunk::{OutputObject, Usage};

    fn reduction(at: u8) -> Reduction {
        let name = ValueName::of(&[at]);
        let output = OutputObject::File { name, executable: at % 2 == 1 };
        Reduction {
            thunk: ThunkName::of(&[at]),
            outputs: BTreeMap::from([("out".parse().unwrap(), output)]),
            stdout: ValueName::of(b""),
            stderr: ValueName::of(b""),
            usage: Usage::default(),
            executor: "a worker".to_owned(),
            finished_at_s: 7,
        }
    }

    fn record(at: u8, is_reduction: bool) -> Record {
        let fact = match is_reduction {
            true => Fact::Reduced(Box::new(reduction(at))),
            false => Fact::Provides(Digest::of(&[at])),
        };
        let statement =
            Statement { publisher: PeerId([at; 32]), made_s: 1000, expires_s: 2000, fact };
        Record { statement, signature: [[at; 32], [9; 32]] }
    }

    pub(in crate::wire) fn records(max: usize) -> impl Strategy<Value = Vec<Record>> {
        vec((any::<u8>(), any::<bool>()).prop_map(|(at, kind)| record(at, kind)), 1..max)
    }

    pub(in crate::wire) fn requests() -> impl Strategy<Value = RecordRequest> {
        let key = (any::<u8>(), any::<bool>()).prop_map(|(at, kind)| match kind {
            true => RecordKey::Reduction(ThunkName::of(&[at])),
            false => RecordKey::Provider(Digest::of(&[at])),
        });
        prop_oneof![
            records(20).prop_map(RecordRequest::Publish),
            btree_set(key, 1..40).prop_map(RecordRequest::Ask),
        ]
    }

    pub(in crate::wire) fn responses() -> impl Strategy<Value = RecordResponse> {
        let kept = 0..=limits::RECORDS_BATCH as u32;
        prop_oneof![
            records(20).prop_map(RecordResponse::Found),
            kept.prop_map(RecordResponse::Kept)
        ]
    }

    proptest! {
        #[test]
        fn messages_round_trip(request in requests(), response in responses()) {
            prop_assert_eq!(&RecordRequest::decode(&request.encode().unwrap()).unwrap(), &request);
            prop_assert_eq!(&RecordResponse::decode(&response.encode().unwrap()).unwrap(), &response);
        }
    }

    #[test]
    fn encoding_of_records_is_stable() {
        let digest = |bytes: Vec<u8>| Digest::of(&bytes).to_string();
        let ask = BTreeSet::from([
            RecordKey::Provider(Digest::of(b"x")),
            RecordKey::Reduction(ThunkName::of(b"t")),
        ]);
        let seen = [
            digest(record(1, false).encode().unwrap()),
            digest(record(2, true).encode().unwrap()),
            digest(
                RecordRequest::Publish(vec![record(1, false), record(2, true)]).encode().unwrap(),
            ),
            digest(RecordRequest::Ask(ask).encode().unwrap()),
            digest(RecordResponse::Found(vec![record(2, true)]).encode().unwrap()),
            digest(RecordResponse::Kept(3).encode().unwrap()),
        ];
        assert_eq!(seen, GOLDEN);
        let kept = RecordResponse::Kept(3).encode().unwrap();
        assert_eq!(kept, [0x89, b'M', b'R', b'D', b'T', b'E', b'L', 1, 0, 3]);
    }

    /// SHA-256 and length.
    const GOLDEN: [&str; 6] = [
        "148c1f1609915feabc3cf8f6a36f58d2f4ecc1a4430eedb70c76856fec28d0da-144",
        "2ecd370de77ec6b64a58cc967b886fe9616774b9069fc3aa1210e6a7a9938cd2-263",
        "157a5f6c6cd7f698c18a7120c74d9b46319be3473c1fa9f321fa28ebb69741b8-401",
        "de91e74e14b044f936df24ec8dad7ee72ff00f9df11f27d68559c278ef02b6e6-78",
        "f1c6ae49a834222978dac2d0b7667b0a37c71abcd3246a61c3688dddcb39c719-265",
        "593301c93586742bbe8afd3988de38863f55fe2d052f7be28d2f1c1d9da36d18-10",
    ];

    #[test]
    fn messages_that_break_the_rules_are_neither_encoded_nor_decoded() {
        let refused = |message: RecordRequest| {
            let bytes = codec::encode(RecordRequest::FORMAT, &message);
            assert!(message.encode().is_err());
            assert!(bytes.is_err() || RecordRequest::decode(&bytes.unwrap()).is_err());
        };
        refused(RecordRequest::Publish(vec![]));
        refused(RecordRequest::Publish(vec![record(1, false); limits::RECORDS_BATCH + 1]));
        refused(RecordRequest::Ask(BTreeSet::new()));
        let many = (0..=limits::RECORDS_ASKED as u32)
            .map(|at| RecordKey::Provider(Digest::of(&at.to_le_bytes())));
        refused(RecordRequest::Ask(many.collect()));
        assert!(RecordResponse::Kept(limits::RECORDS_BATCH as u32 + 1).encode().is_err());
        let mut long = reduction(1);
        long.executor = "x".repeat(limits::RECORD_BYTES as usize);
        let mut record = record(1, true);
        record.statement.fact = Fact::Reduced(Box::new(long));
        assert!(record.encode().is_err() && record.statement.encode().is_err());
    }

    /// A false length allocates no memory.
    #[test]
    fn a_false_length_is_refused() {
        for variant in [0_u8, 1] {
            let mut bytes = RecordRequest::FORMAT.magic.to_vec();
            bytes.extend([variant, 253, 255, 255, 255, 255, 255, 255, 255, 127]);
            assert!(RecordRequest::decode(&bytes).is_err());
        }
    }

    struct Members;

    impl Verifier for Members {
        fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
            *signature == [*key, Digest::of(message).sha256]
        }
    }

    impl MemberRegistry for Members {
        fn roles(&self, peer: PeerId) -> Option<Roles> {
            match peer.0[0] {
                0..50 => Some(Roles::WORKER),
                50..100 => Some(Roles::SUBMITTER),
                _ => None,
            }
        }
    }

    #[test]
    fn a_submitter_publishes_its_objects_but_no_reductions() {
        let (reduction, object) =
            (RecordKey::Reduction(ThunkName::of(b"x")), RecordKey::Provider(Digest::of(b"x")));
        let may = |peer: u8, key| Members.may_publish(PeerId([peer; 32]), &key);
        assert_eq!([may(1, reduction), may(1, object)], [Ok(()), Ok(())]);
        assert_eq!([may(60, reduction), may(60, object)], [Err(RecordError::Role), Ok(())]);
        assert_eq!([may(200, reduction), may(200, object)], [Err(RecordError::NotMember); 2]);
    }

    #[test]
    fn a_record_needs_a_member_a_valid_time_and_a_signature() {
        let signed = |publisher: u8, made_s, expires_s| {
            let fact = Fact::Provides(Digest::of(b"x"));
            let statement =
                Statement { publisher: PeerId([publisher; 32]), made_s, expires_s, fact };
            let sign = |bytes: &[u8]| [[publisher; 32], Digest::of(bytes).sha256];
            statement.signed(sign).unwrap()
        };
        let good = signed(1, 10_000, 20_000);
        assert_eq!(good.verify(10_000, &Members), Ok(()));
        assert_eq!(
            good.verify(10_000 - limits::RECORD_SKEW.s(), &Members),
            Ok(()),
            "clocks differ"
        );
        assert_eq!(good.verify(9_999 - limits::RECORD_SKEW.s(), &Members), Err(RecordError::Time));
        assert_eq!(good.verify(20_000, &Members), Err(RecordError::Time));
        assert_eq!(
            signed(1, 2, 1).verify(1, &Members),
            Err(RecordError::Time),
            "ends before it begins"
        );
        let eternal = signed(1, 0, limits::RECORD_LIFE.s() + 1);
        assert_eq!(eternal.verify(1, &Members), Err(RecordError::Time));
        assert_eq!(signed(200, 0, 10).verify(1, &Members), Err(RecordError::NotMember));
        let mut changed = good.clone();
        changed.statement.fact = Fact::Provides(Digest::of(b"y"));
        assert_eq!(changed.verify(10_000, &Members), Err(RecordError::Signature));
        let mut stolen = good;
        stolen.statement.publisher = PeerId([2; 32]);
        assert_eq!(stolen.verify(10_000, &Members), Err(RecordError::Signature));
    }
}
