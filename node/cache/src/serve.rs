//! Serves the streams of other members.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};

use mesh_node_net::membership::now_s;
use mesh_node_net::{BoxStream, frame};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use mesh_protocol::wire::copies::Attestation;
use mesh_protocol::wire::records::RecordKey;

use crate::copies::summary_of;
use crate::members::Workload;
use crate::{Request, State, TeamCache, cache_use, keeper};

impl TeamCache {
    /// Serves a trusted member's stream. Closes those in excess of [`limits::RECORDS_SERVED_PER_PEER`].
    pub fn serve(&self, peer: PeerId, stream: BoxStream, work: Arc<dyn Workload>) {
        let Some(slot) = self.state.served_streams.acquire(peer) else {
            return tracing::debug!(%peer, "refusing a stream for the cache: the peer has too many");
        };
        // Serving must not keep the node alive.
        let state = Arc::downgrade(&self.state);
        tokio::spawn(async move {
            let _slot = slot;
            if let Err(error) = serve(&state, peer, stream, &*work).await {
                state
                    .upgrade()
                    .iter()
                    .for_each(|it| it.transfers.record_stream_error(peer, &error));
                tracing::debug!(%peer, %error, "a stream for the cache failed");
            }
        });
    }
}

async fn serve(
    state: &Weak<State>,
    peer: PeerId,
    mut stream: BoxStream,
    work: &dyn Workload,
) -> io::Result<()> {
    while let Some(request) = frame::read_message(&mut stream, limits::RECORDS_IDLE).await?
        && let Some(state) = state.upgrade()
    {
        let response = match request {
            CacheRequest::Offer(_, false) if !work.load().await.is_idle => CacheResponse::Later,
            CacheRequest::Offer(all, _) => {
                CacheResponse::Kept(keeper::keep(state, peer, all).await?)
            }
            request => tokio::task::spawn_blocking(move || state.answer(peer, request)).await??,
        };
        frame::send_message(&mut stream, &response, limits::RECORDS_IDLE).await?;
    }
    Ok(())
}

impl State {
    /// Answers a request that needs no transfer. Blocks.
    fn answer(&self, peer: PeerId, request: CacheRequest) -> io::Result<CacheResponse> {
        Ok(match request {
            CacheRequest::Greet(greeting) => {
                self.on_greeting(peer, greeting);
                CacheResponse::Greeting(self.greeting())
            }
            CacheRequest::Check(ids) => {
                CacheResponse::Kept(ids.into_iter().map(|id| self.has_copy(id)).collect())
            }
            CacheRequest::Have(ids) => {
                let answers: Result<_, _> =
                    ids.into_iter().map(|id| self.store.copies().has(id)).collect();
                CacheResponse::Kept(answers.map_err(io::Error::other)?)
            }
            CacheRequest::Offer(..) => CacheResponse::Later,
            CacheRequest::Ask(keys) => self.find(peer, &keys),
            CacheRequest::Provide(markers) => {
                CacheResponse::Provided(self.providers.lock().add(self.now(), peer, &markers) as u32)
            }
            CacheRequest::Summarize => CacheResponse::Summary(summary_of(&self.store).at(now_s())),
            CacheRequest::Use => CacheResponse::Use(cache_use::own(&self.store)),
        })
    }

    /// Returns the answers to a look-up that fit into a message.
    fn find(&self, peer: PeerId, keys: &BTreeSet<RecordKey>) -> CacheResponse {
        let (mut results, mut providers) = (Vec::<Attestation>::new(), Vec::new());
        let Some(grant) = self.members.grant_of(peer) else {
            return CacheResponse::Found { results, providers };
        };
        if matches!(keys.first(), Some(RecordKey::Reduction(_))) {
            // It probably builds.
            self.tell_routing(Request::AskedBy(peer));
        }
        let mut space = limits::COPIES_BATCH as u64 * limits::RECORD_BYTES;
        for key in keys.iter().copied() {
            let (before, mut others) =
                (results.len(), self.providers.lock().of(self.now(), key.marker()));
            others.retain(|it| {
                *it != peer && !self.is_disconnected(*it) && self.members.is_trusted(*it)
            });
            match key {
                RecordKey::Reduction(name) => {
                    let all = self.results_for(name, (peer, &grant.name));
                    results.extend(
                        all.into_iter()
                            .take(limits::RECORDS_ASKED * limits::PROVIDERS - before)
                            .take_while(|it| {
                                space = space.saturating_sub(
                                    it.encode().map_or(u64::MAX, |it| it.len() as u64),
                                );
                                space > 0
                            }),
                    );
                    // One result of a thunk is enough, but those of a command differ between members, and change.
                    others.retain(|_| is_name_of_results(name) || results.len() == before);
                }
                RecordKey::Provider(_) => {
                    drop(others.splice(..0, self.provides(key).then_some(self.own)))
                }
            }
            providers.extend(others.into_iter().take(limits::PROVIDERS).map(|it| (key, it)));
        }
        CacheResponse::Found { results, providers }
    }
}
