//! The part of the memo that concerns other members: attestations, the builders of results, and withdrawals.

use mesh_protocol::codec::{self, CodecError, Format, Message as _};
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::admission::{Certificate, Cohort};
use mesh_protocol::wire::copies::{Attestation, CopyId, RunMark};
use mesh_protocol::wire::summaries::{BriefId, Day, Summary, day_of};

use super::Entry;
use super::log::record::Kind;
use super::tables::{self, CopyHead, Table, key_of};
use crate::Store;
use crate::error::StoreError;
use crate::sys;

/// File that exists while the store belongs to a member.
const MEMBER: &str = "member";

const READERS: Format = Format { magic: *b"\x89MREADR\x01", bytes_max: limits::RECORD_BYTES };
const BUILDER: Format = Format { magic: *b"\x89MBUILD\x02", bytes_max: limits::RECORD_BYTES };

/// Format of a builder whose ticket is at most in its name.
const BUILDER_1: Format = Format { magic: *b"\x89MBUILD\x01", ..BUILDER };

/// The member from whose word a result has entered the memo.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Builder {
    /// Its id.
    pub peer: PeerId,
    /// Its name.
    pub name: String,
    /// The admin that has signed its certificate, if that is known.
    pub admin: Option<PeerId>,
    /// The ticket that has admitted it, if that is known.
    pub ticket: Option<Cohort>,
    /// True if only the revocation of its ticket can reach it, as for a job of CI.
    pub is_job: bool,
}

impl Builder {
    /// Returns the holder of a certificate.
    pub fn of(certificate: &Certificate) -> Self {
        let grant = &certificate.member.grant;
        Self {
            ticket: grant.known_ticket(),
            is_job: grant.is_ephemeral() || Cohort::in_name(&grant.name).is_some(),
            ..Self::named(certificate.peer(), grant.name.clone(), certificate.signer())
        }
    }

    /// Returns a builder whose certificate is not at hand.
    pub fn named(peer: PeerId, name: String, admin: Option<PeerId>) -> Self {
        let ticket = Cohort::in_name(&name);
        Self { peer, name, admin, ticket, is_job: ticket.is_some() }
    }

    /// Returns its stored form.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(BUILDER, &(self.peer, &self.name, self.admin, self.ticket, self.is_job))
    }

    /// Returns `None` unless the bytes are a stored builder.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if let Ok((peer, name, admin)) = codec::decode(BUILDER_1, bytes) {
            return Some(Self::named(peer, name, admin));
        }
        let (peer, name, admin, ticket, is_job) = codec::decode(BUILDER, bytes).ok()?;
        Some(Self { peer, name, admin, ticket, is_job })
    }
}

/// The attestations and the withdrawals of a store. Copies are no results of its memo until a build accepts them.
#[derive(Clone, Copy, Debug)]
pub struct Copies<'a>(pub(super) &'a Store);

impl Store {
    /// Returns the part of the store that concerns other members.
    pub fn copies(&self) -> Copies<'_> {
        Copies(self)
    }
}

fn key_of_copy(id: CopyId) -> Vec<u8> {
    [&id.thunk.digest().sha256[..12], &id.builder.0[..4]].concat()
}

/// Returns a key that all names of a result have in common.
pub(crate) fn key_of_run(result: &Reduction) -> [u8; 16] {
    RunMark::of(result).map_or_else(|| key_of(result.thunk.digest()), |run| run.0)
}

impl Entry {
    fn payload<T>(
        &self,
        take: impl FnOnce(Digest, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        self.read(|record| take(record.digest, tables::parts_of(record.body)?[2]))
    }

    pub(crate) fn attestation(&self) -> Result<Option<Attestation>, StoreError> {
        self.payload(|_, bytes| Attestation::decode(bytes).ok())
    }
}

impl Copies<'_> {
    fn find(self, table: Table, start: &[u8]) -> Result<Vec<Entry>, StoreError> {
        self.0.inner().memo.find(table, start)
    }

    fn put(
        self,
        table: Table,
        thunk: ThunkName,
        [key, head, payload]: [&[u8]; 3],
    ) -> Result<(), StoreError> {
        self.0.append(Kind::Entry, thunk.digest(), &tables::entry(table, key, head, payload))
    }

    /// Adds an attestation, in place of another one of its builder for its thunk.
    pub fn insert(self, copy: &Attestation) -> Result<(), StoreError> {
        let id = copy.id();
        let bytes = copy.encode().map_err(|source| StoreError::form(id.thunk, source))?;
        let (day, fingerprint) = (day_of(id.made_s), id.fingerprint());
        let head = CopyHead { day, fingerprint, is_of_step: id.is_of_step() }.encode();
        self.put(Table::Copies, id.thunk, [&key_of_copy(id), &head, &bytes])
    }

    /// Returns the attestations of a thunk, whether or not they still count.
    pub fn of(self, thunk: ThunkName) -> Result<Vec<Attestation>, StoreError> {
        let entries = self.find(Table::Copies, &thunk.digest().sha256[..12])?;
        let all = entries.iter().filter_map(|it| it.attestation().transpose());
        all.filter(|it| it.as_ref().map_or(true, |it| it.reduction.thunk == thunk)).collect()
    }

    /// Returns true if the store has an attestation.
    pub fn has(self, id: BriefId) -> Result<bool, StoreError> {
        let (thunk, rest) = id.split_at(CopyId::THUNK_BYTES);
        let entries = self.find(Table::Copies, thunk)?;
        let mut heads = entries.iter().filter_map(|it| CopyHead::decode(&it.head));
        Ok(heads.any(|it| it.fingerprint.to_le_bytes().ends_with(rest)))
    }

    /// Removes an attestation, unless a later one has replaced it.
    pub fn remove(self, id: CopyId) -> Result<(), StoreError> {
        let mut entries = self.find(Table::Copies, &key_of_copy(id))?;
        entries.retain(|it| {
            CopyHead::decode(&it.head).is_some_and(|it| it.fingerprint == id.fingerprint())
        });
        self.0.inner().memo.erase(&entries)
    }

    /// Calls `take` with the attestations of the wanted days in the page that begins at a position. Returns the position
    /// of the next page. The first is 0.
    pub fn read_page(
        self,
        first: u16,
        is_wanted: impl Fn(Day) -> bool,
        mut take: impl FnMut(Attestation),
    ) -> Result<Option<u16>, StoreError> {
        let (entries, next) = self.0.inner().memo.page(Table::Copies, first)?;
        for entry in entries {
            if CopyHead::decode(&entry.head).is_some_and(|it| is_wanted(it.day)) {
                entry.attestation()?.into_iter().for_each(&mut take);
            }
        }
        Ok(next)
    }

    /// Removes the attestations that `keep` refuses. Reads all of them.
    pub fn retain(self, mut keep: impl FnMut(&Attestation) -> bool) -> Result<(), StoreError> {
        self.0
            .inner()
            .memo
            .retain(Table::Copies, &mut |it| Ok(it.attestation()?.is_some_and(|it| keep(&it))))
    }

    /// Returns the summary of all attestations, without reading them.
    pub fn summary(self) -> Result<Summary, StoreError> {
        self.0.inner().memo.summary()
    }

    /// Declares that the store belongs to a member, whose node attests results.
    pub fn begin_membership(self) -> Result<(), StoreError> {
        sys::open_lock_file(&self.0.inner().layout.path(MEMBER)).map(drop)
    }

    /// Ends that, so that no later mesh gets what was built before.
    pub fn end_membership(self) -> Result<(), StoreError> {
        sys::remove(&self.0.inner().layout.path(MEMBER))?;
        self.0.inner().memo.retain(Table::Unattested, &mut |_| Ok(false))
    }

    /// Notes that a member has run a thunk without its node, and who may get the result.
    pub fn note_unattested(self, thunk: ThunkName, readers: &Readers) -> Result<(), StoreError> {
        if !self.0.inner().layout.path(MEMBER).exists() {
            return Ok(());
        }
        let bytes = codec::encode(READERS, readers).map_err(|it| StoreError::form(thunk, it))?;
        self.put(Table::Unattested, thunk, [&key_of(thunk.digest()), &[], &bytes])
    }

    /// Passes those thunks to `take`, and removes them.
    pub fn take_unattested(
        self,
        mut take: impl FnMut(ThunkName, Readers),
    ) -> Result<(), StoreError> {
        self.0.inner().memo.retain(Table::Unattested, &mut |entry| {
            let found = entry.payload(|name, it| Some((name, codec::decode(READERS, it).ok()?)))?;
            found.into_iter().for_each(|(name, readers)| take(ThunkName(name), readers));
            Ok(false)
        })
    }

    /// Notes the builder of a result of another member, before that is recorded. It holds under all names of the result.
    pub fn set_builder(self, result: &Reduction, builder: &Builder) -> Result<(), StoreError> {
        let bytes = builder.encode().map_err(|source| StoreError::form(result.thunk, source))?;
        self.put(Table::Builders, result.thunk, [&key_of_run(result), &[], &bytes])
    }

    /// Returns the builder of a result; `None` if a lasting member has built it here, or if it was stored without one.
    pub fn builder_of(self, result: &Reduction) -> Result<Option<Builder>, StoreError> {
        let Some(entry) = self.find(Table::Builders, &key_of_run(result))?.pop() else {
            return Ok(None);
        };
        entry.payload(|_, bytes| Builder::decode(bytes))
    }

    /// Records that a run was withdrawn at a time in seconds since 1970.
    pub fn add_withdrawal(self, run: RunMark, at_s: u64) -> Result<(), StoreError> {
        self.put(Table::Withdrawals, ThunkName::of(&[]), [&run.0, &at_s.to_le_bytes(), &[]])
    }

    /// Removes a withdrawal.
    pub fn remove_withdrawal(self, run: RunMark) -> Result<(), StoreError> {
        self.0.inner().memo.erase(&self.find(Table::Withdrawals, &run.0)?)
    }

    /// Returns all withdrawals with their times.
    pub(super) fn listed_withdrawals(self) -> Result<Vec<(RunMark, u64)>, StoreError> {
        let mut all = Vec::new();
        self.0.inner().memo.for_each(Table::Withdrawals, &mut |entry| {
            let found = entry.key.first_chunk().zip(entry.head.first_chunk());
            all.extend(found.map(|(run, at_s)| (RunMark(*run), u64::from_le_bytes(*at_s))));
            Ok(())
        })?;
        Ok(all)
    }
}
