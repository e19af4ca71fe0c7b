//! Connections that do not become connections between members: knocks, and introductions of
//! newcomers. [`mesh_protocol::wire::reach`] describes their messages.

use std::io;
use std::sync::Arc;

use libp2p::core::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerExt;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::futures::future::{join, select_ok};
use libp2p::futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, FutureExt};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, noise};
use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{MeshId, PREAMBLE_BYTES, PeerRegistry as _, Refusal, Secret};
use mesh_protocol::wire::reach::{Introduction, Opening, ReachMessage};
use tokio::sync::oneshot;

use super::super::identity::{from_libp2p, random, to_libp2p};
use super::super::multiaddrs::{peer_of, relay_of};
use super::super::streams::Reply;
use super::sockets::{Duplex, PLAIN, Socket, Sockets};
use super::{ConnectError, ConnectionAdmission, admit_in_time, receive, send};

/// Request of a relay's connection for a stream to an inviter.
pub(crate) struct InviterRequest {
    pub(crate) inviter: PeerId,
    pub(crate) reply: Reply,
}

pub(crate) async fn write(
    stream: &mut impl Duplex,
    message: ReachMessage,
) -> Result<(), ConnectError> {
    send(stream, &message.encode().map_err(|_| Refusal::Malformed)?).await
}

pub(crate) async fn read(stream: &mut impl Duplex) -> Result<ReachMessage, ConnectError> {
    Ok(ReachMessage::decode(&receive(stream).await?).map_err(|_| Refusal::Malformed)?)
}

/// Returns true if the member answers at one of the addresses.
pub(crate) async fn knock(
    sockets: &Sockets,
    (mesh, peer): (MeshId, PeerId),
    addresses: Vec<Multiaddr>,
) -> bool {
    let patience = limits::KNOCK_PATIENCE.into();
    let at = |address| async move {
        let mut socket = sockets.connect(address, PLAIN, patience).await?;
        let nonce = random()?;
        socket.write_all(&Opening::Knock(peer).preamble(mesh, nonce)).await?;
        let mut answer = [0; PREAMBLE_BYTES];
        socket.read_exact(&mut answer).await?;
        let is_echo = answer == Opening::Echo(peer).preamble(mesh, nonce);
        is_echo.ok_or(io::Error::from(io::ErrorKind::InvalidData))
    };
    let knocks: Vec<_> = addresses.into_iter().map(|address| at(address).boxed()).collect();
    !knocks.is_empty()
        && matches!(tokio::time::timeout(patience, select_ok(knocks)).await, Ok(Ok(_)))
}

/// Serves a connection whose first bytes are no preamble of an admission.
pub(crate) async fn serve(
    admission: &ConnectionAdmission,
    mut socket: Socket,
    first: &[u8; PREAMBLE_BYTES],
) -> Result<(), ConnectError> {
    let (mesh, own) = identity(admission);
    if Opening::Knock(own).matches(mesh, first) {
        let nonce = std::array::from_fn(|at| first[at]);
        return Ok(socket.write_all(&Opening::Echo(own).preamble(mesh, nonce)).await?);
    }
    if !Opening::Introduction(own).matches(mesh, first) {
        return Err(Refusal::WrongMesh.into());
    }
    let (holder, mut outer) = noise(admission)?.upgrade_inbound(socket, "").await?;
    let ReachMessage::Introduction(request) = read(&mut outer).await? else {
        return Err(Refusal::OutOfTurn.into());
    };
    if from_libp2p(&holder) != Some(request.holder) {
        return Err(Refusal::OfAnother.into());
    }
    // A stranger cannot tell an absent inviter from a wrong proof.
    let mut inner = ask_inviter(admission, request).await.ok_or(Refusal::UnknownTicket)?;
    write(&mut outer, ReachMessage::Answer(true)).await?;
    let ((from_holder, to_holder), (from_inviter, to_inviter)) =
        (outer.split(), (&mut inner).split());
    // Each end reports its own failure.
    let _ = join(forward(from_holder, to_inviter), forward(from_inviter, to_holder)).await;
    Ok(())
}

/// Returns a stream to the inviter if it has accepted the proof.
async fn ask_inviter(admission: &ConnectionAdmission, request: Introduction) -> Option<Socket> {
    let (reply, answer) = oneshot::channel();
    admission.inviters.try_send(InviterRequest { inviter: request.inviter, reply }).ok()?;
    let mut stream = answer.await.ok()?.ok()?.into_routed();
    write(&mut stream, ReachMessage::Introduction(request)).await.ok()?;
    (read(&mut stream).await.ok()? == ReachMessage::Answer(true)).then(|| Box::new(stream) as _)
}

async fn forward(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let (mut from, mut buffer) = (from.take(limits::INTRODUCTION_BYTES), [0; 1024]);
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
    }
    to.close().await
}

/// Admits the holder of one of this node's tickets on a stream from a relay.
pub(crate) async fn receive_newcomer(
    admission: Arc<ConnectionAdmission>,
    relay: PeerId,
    mut stream: Socket,
) -> Result<(), ConnectError> {
    let ReachMessage::Introduction(request) = read(&mut stream).await? else {
        return Err(Refusal::OutOfTurn.into());
    };
    let (mesh, own) = identity(&admission);
    let secret = admission.membership.lock().secret(request.ticket);
    if request.inviter != own || !secret.is_some_and(|it| request.proves(mesh, it, relay)) {
        return Err(Refusal::UnknownTicket.into());
    }
    write(&mut stream, ReachMessage::Answer(true)).await?;
    let holder = to_libp2p(request.holder).ok_or(Refusal::Forged)?;
    let point = ConnectedPoint::Listener {
        local_addr: Protocol::P2pCircuit.into(),
        send_back_addr: Protocol::P2p(holder).into(),
    };
    let (_, muxer) = admit_in_time(admission, stream, point).await?;
    // The new member continues with an ordinary circuit.
    Ok(muxer.close().await?)
}

/// Redeems this node's ticket through the relay of a circuit to its inviter.
pub(crate) async fn redeem(
    sockets: &Sockets,
    admission: &Arc<ConnectionAdmission>,
    circuit: &Multiaddr,
    (inviter, secret): (PeerId, Secret),
) -> Result<(), ConnectError> {
    let (address, patience) = (relay_of(circuit), admission.patience.into());
    let name = peer_of(&address);
    let relay = name.as_ref().and_then(from_libp2p).ok_or(Refusal::Malformed)?;
    let (mesh, own) = identity(admission);
    let mut socket = sockets.connect(address, PLAIN, patience).await?;
    let introduce = async {
        socket.write_all(&Opening::Introduction(relay).preamble(mesh, random()?)).await?;
        let (proved, mut outer) = noise(admission)?.upgrade_outbound(socket, "").await?;
        if Some(proved) != name {
            return Err(Refusal::OfAnother.into());
        }
        let request = Introduction::new(mesh, secret, [own, relay, inviter]);
        write(&mut outer, ReachMessage::Introduction(request)).await?;
        match read(&mut outer).await? {
            ReachMessage::Answer(true) => Ok(Box::new(outer) as Socket),
            _ => Err(ConnectError::from(Refusal::OutOfTurn)),
        }
    };
    let Ok(Ok(outer)) = tokio::time::timeout(patience, introduce).await else {
        let reason = "it is not connected to its relay, or does not know the ticket";
        return Err(io::Error::other(reason).into());
    };
    let point = ConnectedPoint::Dialer {
        address: circuit.clone(),
        role_override: PLAIN.role,
        port_use: PLAIN.port_use,
    };
    admit_in_time(Arc::clone(admission), outer, point).await.map(drop)
}

fn identity(admission: &ConnectionAdmission) -> (MeshId, PeerId) {
    let membership = admission.membership.lock();
    (membership.mesh(), membership.own())
}

fn noise(admission: &ConnectionAdmission) -> Result<noise::Config, noise::Error> {
    noise::Config::new(&admission.membership.lock().key().keypair())
}
