//! Serves other members: stores their records, and answers their queries.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};

use mesh_protocol::codec::{CodecError, Message};
use mesh_protocol::limits;
use mesh_protocol::name::{Hasher, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::wire::records::{Fact, Record, RecordKey, RecordRequest, RecordResponse};
use mesh_store::record_store::{Key, PutResult};

use super::{RecordsState, Request, results};
use crate::frame;
use crate::net::BoxStream;
use crate::net::membership::now_s;

/// Maximum size of an answer without its records, in bytes.
const ENVELOPE_BYTES: usize = 64;

pub(super) fn accept(shared: &Arc<RecordsState>, peer: PeerId, stream: BoxStream) {
    let Some(slot) = shared.served_streams.acquire(peer) else {
        return tracing::debug!(%peer, "refusing a stream for records: the peer has too many");
    };
    // Serving must not keep the node alive.
    let shared = Arc::downgrade(shared);
    tokio::spawn(async move {
        let _slot = slot;
        if let Err(error) = serve(Weak::clone(&shared), peer, stream).await {
            if let Some(shared) = shared.upgrade() {
                shared.transfers.record_stream_error(peer, &error);
            }
            tracing::debug!(%peer, %error, "a stream for records failed");
        }
    });
}

async fn serve(shared: Weak<RecordsState>, peer: PeerId, mut stream: BoxStream) -> io::Result<()> {
    while let Some(bytes) =
        frame::read(&mut stream, limits::RECORDS_MESSAGE_BYTES, limits::RECORDS_IDLE).await?
    {
        let Some(shared) = shared.upgrade() else { return Ok(()) };
        // Decoding, storing and signing block on the processor or the disk.
        let answering = Arc::clone(&shared);
        let answer = tokio::task::spawn_blocking(move || answering.answer(peer, &bytes)).await;
        let (answer, to_copy) = answer.map_err(io::Error::other)??;
        // Before the answer, after which the publisher may leave.
        shared.copy_results(peer, to_copy).await;
        drop(shared);
        let mut buffer = Vec::with_capacity(answer.len() + 4);
        frame::append(&mut buffer, &answer);
        frame::write(&mut stream, &buffer, limits::RECORDS_IDLE).await?;
    }
    Ok(())
}

/// Returns the key of a record in the record store: a hash of the record's kind and name.
pub(super) fn store_key(key: &RecordKey) -> Key {
    let mut hasher = Hasher::new();
    hasher.update(match key {
        RecordKey::Reduction(_) => b"reduction",
        RecordKey::Provider(_) => b"provider!",
    });
    let digest = key.digest();
    hasher.update(&digest.sha256);
    hasher.update(&digest.length.to_le_bytes());
    hasher.finish().sha256
}

impl RecordsState {
    /// Returns the answer to a request, and the objects that this node has to copy for it.
    fn answer(&self, peer: PeerId, bytes: &[u8]) -> io::Result<(Vec<u8>, Vec<ValueName>)> {
        let mut to_copy = Vec::new();
        let answer = match RecordRequest::decode(bytes).map_err(io::Error::other)? {
            RecordRequest::Publish(records) => {
                let kept = self.keep(peer, &records)?;
                let current = records.iter().take(kept as usize).filter(|it| self.is_current(it));
                to_copy.extend(current.flat_map(results::to_copy));
                RecordResponse::Kept(kept)
            }
            RecordRequest::Ask(keys) => {
                self.note_question(peer, &keys);
                RecordResponse::Found(self.find(&keys))
            }
        };
        Ok((answer.encode().map_err(io::Error::other)?, to_copy))
    }

    /// Notes a member that searches for results, and so probably builds.
    pub(super) fn note_question(&self, peer: PeerId, keys: &BTreeSet<RecordKey>) {
        if keys.iter().any(|key| matches!(key, RecordKey::Reduction(_))) {
            self.tell_lookups(Request::AskedBy(peer));
        }
    }

    /// Stores a peer's records until one is refused, and returns their number. Fails if a record is
    /// not the peer's own, which ends the stream.
    fn keep(&self, peer: PeerId, records: &[Record]) -> io::Result<u32> {
        let now_s = now_s();
        let mut kept = 0;
        for record in records {
            let statement = &record.statement;
            if statement.publisher != peer {
                let what = "a record of another publisher".to_owned();
                return Err(io::Error::other(CodecError::Malformed(what)));
            }
            // Not a violation of the protocol, because clocks may differ.
            if !statement.is_valid(now_s) {
                return Err(io::Error::other("a record is not valid now"));
            }
            let bytes = record.encode().map_err(io::Error::other)?;
            let key = store_key(&statement.key());
            let mut store = self.kept.lock();
            let put = store.put(now_s, key, peer.0, statement.expires_s, &bytes);
            // A record that enough others have published is no reason to refuse the following ones.
            if put.map_err(io::Error::other)? != PutResult::Stored && !store.is_crowded(key) {
                break;
            }
            kept += 1;
        }
        Ok(kept)
    }

    /// Returns the records for these keys that fit into an answer.
    pub(super) fn find(&self, keys: &BTreeSet<RecordKey>) -> Vec<Record> {
        let mut space = limits::RECORDS_MESSAGE_BYTES as usize - ENVELOPE_BYTES;
        let mut found = Vec::new();
        for key in keys {
            for record in self.find_one(*key) {
                let length = record.encode().map_or(usize::MAX, |bytes| bytes.len());
                let Some(left) = space.checked_sub(length) else { return found };
                space = left;
                found.push(record);
            }
        }
        found
    }

    fn find_one(&self, key: RecordKey) -> Vec<Record> {
        let own = self.own_record(key);
        // One record of a thunk's result is enough, but more providers of an object are better.
        if own.is_some() && matches!(key, RecordKey::Reduction(name) if !is_name_of_results(name)) {
            return own.into_iter().collect();
        }
        own.into_iter().chain(self.kept_records(key)).take(limits::PROVIDERS).collect()
    }

    /// Returns the current records that this node stores for other members.
    pub(super) fn kept_records(&self, key: RecordKey) -> Vec<Record> {
        let kept = self.kept.lock().get(now_s(), store_key(&key)).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read stored records");
            Vec::new()
        });
        let kept = kept.iter().filter_map(|(_, bytes)| Record::decode(bytes).ok());
        kept.filter(|record| record.statement.key() == key && self.is_current(record)).collect()
    }

    /// Returns true if the publisher may publish the record, and if a provider is connected.
    fn is_current(&self, record: &Record) -> bool {
        let publisher = record.statement.publisher;
        let is_available = match record.statement.fact {
            Fact::Reduced(_) => true,
            Fact::Provides(_) => !self.is_disconnected(publisher),
        };
        is_available && self.registry.may_publish(publisher, &record.statement.key()).is_ok()
    }
}
