//! Suspects: peers that are asked for objects last, or not at all.
//!
//! A peer that fails is asked last for a while, and twice as long after each further failure. It is
//! not excluded, because often no other peer has an object. The same applies to slow peers. A peer
//! that sent false bytes is not asked.

use std::collections::BTreeMap;
use std::io;

use mesh_protocol::codec::CodecError;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Reason to avoid a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Suspicion {
    /// Number of consecutive failures: the peer was unreachable, silent or too slow, or its stream
    /// broke.
    Failing(u32),
    /// The peer sent false data or broke a rule of a protocol; a description.
    Lied(String),
}

#[derive(Default)]
pub(super) struct Suspects(Mutex<BTreeMap<PeerId, Suspect>>);

struct Suspect {
    suspicion: Suspicion,
    until: Instant,
}

impl Suspects {
    /// Returns true if a peer has neither lied nor failed lately.
    pub(super) fn is_good(&self, peer: PeerId) -> bool {
        !self.sort([peer]).0.is_empty()
    }

    /// Returns true if a peer is not asked at all.
    pub(super) fn is_liar(&self, peer: PeerId) -> bool {
        self.order([peer]).is_empty()
    }

    /// Returns the peers that may be asked, without duplicates, unsuspected ones first.
    pub(super) fn order(&self, peers: impl IntoIterator<Item = PeerId>) -> Vec<PeerId> {
        let (mut good, doubtful) = self.sort(peers);
        good.extend(doubtful);
        good
    }

    /// Like [`Self::order`], but returns the peers to ask last separately.
    pub(super) fn sort(
        &self,
        peers: impl IntoIterator<Item = PeerId>,
    ) -> (Vec<PeerId>, Vec<PeerId>) {
        let now = Instant::now();
        let suspects = self.0.lock();
        let (mut good, mut doubtful) = (Vec::new(), Vec::new());
        for peer in peers {
            let list = match suspects.get(&peer).filter(|suspect| suspect.until > now) {
                Some(Suspect { suspicion: Suspicion::Lied(_), .. }) => continue,
                Some(_) => &mut doubtful,
                None => &mut good,
            };
            if !list.contains(&peer) {
                list.push(peer);
            }
        }
        (good, doubtful)
    }

    /// Records that a peer was unreachable or silent, or that its stream broke.
    pub(super) fn failed(&self, peer: PeerId) {
        self.note_failure(peer, |before| {
            limits::BACKOFF_MIN.saturating_mul(1 << before.min(20)).min(limits::BACKOFF_MAX)
        });
    }

    /// Records that a peer was too slow, so that others had to send the rest. The period is longer
    /// than after other failures, because the delay was, too.
    pub(super) fn was_slow(&self, peer: PeerId) {
        self.note_failure(peer, |_| limits::FETCH_TIMEOUT);
    }

    fn note_failure(&self, peer: PeerId, wait: impl FnOnce(u32) -> Span) {
        let mut suspects = self.0.lock();
        let before = match suspects.get(&peer).map(|suspect| &suspect.suspicion) {
            Some(Suspicion::Lied(_)) => return,
            Some(Suspicion::Failing(times)) => *times,
            None => 0,
        };
        note(&mut suspects, peer, Suspicion::Failing(before + 1), wait(before));
    }

    /// Records a lie of a peer. Keeps the description of its first one.
    pub(super) fn lied(&self, peer: PeerId, what: String) {
        let mut suspects = self.0.lock();
        let known = suspects.get(&peer).filter(|suspect| suspect.until > Instant::now());
        let suspicion = match known.map(|suspect| &suspect.suspicion) {
            Some(Suspicion::Lied(first)) => Suspicion::Lied(first.clone()),
            _ => {
                tracing::warn!(%peer, %what, "a peer sent false data; avoiding it");
                Suspicion::Lied(what)
            }
        };
        note(&mut suspects, peer, suspicion, limits::TRANSFER_LIAR);
    }

    /// Evaluates the error that ended a peer's stream. A message that mesh never sends counts as a
    /// lie; one of another version, a broken stream and a timeout do not.
    pub(super) fn record_stream_error(&self, peer: PeerId, error: &io::Error) {
        let rule = error.get_ref().and_then(|cause| cause.downcast_ref::<CodecError>());
        if let Some(rule) = rule.filter(|rule| !matches!(rule, CodecError::Version(_))) {
            self.lied(peer, format!("it sent an invalid message: {rule}"));
        }
    }

    /// Records that a peer sent what was requested. Clears earlier failures, but no lies.
    pub(super) fn worked(&self, peer: PeerId) {
        let mut suspects = self.0.lock();
        if let Some(Suspect { suspicion: Suspicion::Failing(_), .. }) = suspects.get(&peer) {
            suspects.remove(&peer);
        }
    }

    pub(super) fn list(&self) -> Vec<(PeerId, Suspicion)> {
        let now = Instant::now();
        let suspects = self.0.lock();
        let current = suspects.iter().filter(|(_, suspect)| suspect.until > now);
        current.map(|(peer, suspect)| (*peer, suspect.suspicion.clone())).collect()
    }
}

fn note(suspects: &mut BTreeMap<PeerId, Suspect>, peer: PeerId, suspicion: Suspicion, wait: Span) {
    let until = Instant::now() + wait.into();
    if suspects.len() >= limits::SCORES_KEPT && !suspects.contains_key(&peer) {
        let soonest = suspects.iter().min_by_key(|(_, suspect)| suspect.until);
        if let Some(soonest) = soonest.map(|(peer, _)| *peer) {
            suspects.remove(&soonest);
        }
    }
    suspects.insert(peer, Suspect { suspicion, until });
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: PeerId = PeerId([1; 32]);
    const B: PeerId = PeerId([2; 32]);

    #[tokio::test(start_paused = true)]
    async fn failing_peers_are_asked_last_for_a_while_and_liars_not_at_all() {
        let suspects = Suspects::default();
        let pass = |span: Span| tokio::time::advance(span.into());
        suspects.failed(A);
        assert_eq!(suspects.order([A, B, A]), [B, A]);
        pass(limits::BACKOFF_MIN).await;
        assert_eq!(suspects.order([A, B]), [A, B]);
        suspects.failed(A);
        pass(limits::BACKOFF_MIN).await;
        assert_eq!(suspects.order([A, B]), [B, A], "twice as long");
        suspects.worked(A);
        assert_eq!(suspects.order([A, B]), [A, B]);
        suspects.lied(B, "false bytes".to_owned());
        suspects.worked(B);
        suspects.failed(B);
        assert_eq!(suspects.order([A, B]), [A]);
        assert_eq!(suspects.list(), [(B, Suspicion::Lied("false bytes".to_owned()))]);
        pass(limits::TRANSFER_LIAR).await;
        assert_eq!(suspects.order([A, B]), [A, B]);
    }
}
