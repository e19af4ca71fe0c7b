//! Applies rosters, and exchanges whole ones on version 1 of their stream, as release 0.1.0 does.

use std::io;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Farewell, Revocation};
use mesh_protocol::wire::roster::{Roster, RosterMember, RosterNote};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::identity::Ed25519;
use super::membership::{SharedMembership, now_s};
use crate::frame;

/// Message from a roster stream to the event loop.
pub(super) enum RosterEvent {
    Changed(RosterChanges),
    /// Sum of the fingerprints of a member's roster.
    Total(PeerId, u64),
    /// A member asks to release its connection. The reply is true to agree.
    Release(PeerId, oneshot::Sender<bool>),
}

/// Changes of the membership by one roster.
#[derive(Debug, Default)]
pub(super) struct RosterChanges {
    /// Members that are new or have new addresses.
    pub(super) members: Vec<PeerId>,
    /// New revocations.
    pub(super) revocations: Vec<Revocation>,
    /// New farewells.
    pub(super) farewells: Vec<Farewell>,
    /// Number of new convictions.
    pub(super) convictions: usize,
    /// Note of the sender.
    pub(super) note: Option<(PeerId, RosterNote)>,
}

/// Sends a roster of any length, in as many messages as needed, and waits until the other end has read it. A node that
/// ended earlier would lose its farewell.
pub(super) async fn send_roster(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    roster: Roster,
) -> io::Result<()> {
    for roster in roster.split() {
        let bytes = roster.encode().map_err(io::Error::other)?;
        frame::send(&mut stream, &bytes, Span::MAX).await?;
    }
    stream.shutdown().await?;
    // The receiver of a farewell may close the whole connection instead of the stream.
    let _ = stream.read(&mut [0]).await;
    Ok(())
}

/// Receives the rosters of `from`, and sends what they change to `changes`, message by message.
pub(super) async fn receive_roster(
    mut stream: impl AsyncRead + Unpin,
    from: PeerId,
    membership: &SharedMembership,
    changes: &mpsc::Sender<RosterEvent>,
) -> io::Result<()> {
    for _ in 0..limits::ROSTER_MESSAGES {
        let Some(bytes) = frame::read(&mut stream, limits::ROSTER_BYTES, Span::MAX).await? else {
            break;
        };
        let roster = Roster::decode(&bytes).map_err(io::Error::other)?;
        let applied = apply_roster(from, roster, membership);
        // Fails only when the network is shutting down.
        let _ = changes.send(RosterEvent::Changed(applied)).await;
    }
    Ok(())
}

/// Applies the signed statements of a roster to the membership, and returns the new ones.
pub(super) fn apply_roster(
    from: PeerId,
    mut roster: Roster,
    membership: &SharedMembership,
) -> RosterChanges {
    if membership.lock().is_volunteer(from) {
        // Addresses are not signed, and any new key can sign a farewell.
        roster.members.clear();
        roster.farewells.retain(|farewell| farewell.peer == from);
    }
    let mesh = membership.lock().mesh();
    let now_s = now_s();
    let mut changes =
        RosterChanges { note: roster.note.map(|note| (from, note)), ..RosterChanges::default() };
    for revocation in roster.revocations {
        // Most are known, and a look-up costs less than checking a signature.
        let is_known = membership.lock().has_revocation(revocation.peer);
        if !is_known
            && revocation.verify(mesh, now_s, &Ed25519).is_ok()
            && membership.lock().learn_revocation(&revocation)
        {
            changes.revocations.push(revocation);
        }
    }
    for farewell in roster.farewells {
        let is_known = membership.lock().has_heard(&farewell);
        if !is_known
            && farewell.verify(mesh, now_s, &Ed25519).is_ok()
            && membership.lock().learn_farewell(&farewell)
        {
            changes.farewells.push(farewell);
        }
    }
    for RosterMember { certificate, addresses, seen_s } in roster.members {
        let peer = certificate.peer();
        let is_known = {
            let membership = membership.lock();
            membership.member(peer).is_some_and(|known| known.certificate == certificate)
        };
        if is_known || certificate.verify(mesh, peer, now_s, &Ed25519).is_ok() {
            let mut membership = membership.lock();
            let seen_s = if peer == from { now_s } else { seen_s };
            if membership.learn_member(certificate, &addresses, (seen_s, now_s)) {
                changes.members.push(peer);
            }
            if peer == from {
                membership.set_addresses(peer, &addresses);
                membership.record_acceptance(peer);
            }
        }
    }
    changes
}
