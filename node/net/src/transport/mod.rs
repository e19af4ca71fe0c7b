//! Connections: TCP, a preamble, Noise, admission and Yamux, one after the other. Nothing is
//! negotiated, so strangers learn nothing.
//!
//! A connection in admission occupies one of a limited number of slots for a limited time.

pub(crate) mod meter;
pub(crate) mod names;
pub(crate) mod openings;
pub(crate) mod sockets;

use std::io;
use std::sync::Arc;

use libp2p::core::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::{noise, yamux};
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{
    Admission, AdmissionContext, Certificate, Input, Output, PREAMBLE_BYTES, Refusal, is_preamble,
    preamble,
};
use thiserror::Error;
use tokio::sync::mpsc;

use self::openings::InviterRequest;
use super::admission_slots::{AdmissionSlots, origin};
use super::identity::{from_libp2p, random};
use super::membership::{Membership, MembershipError, SharedMembership, Unsaved, now_s};
use super::refusals::{Refusals, RefusedPeer};

/// Maximum number of streams on one connection: claims, transfers and gossip, with 100 opened in
/// parallel.
const STREAMS: usize = 1024;

/// Error of establishing a connection.
#[derive(Debug, Error)]
pub(super) enum ConnectError {
    /// One end refused the other.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This node is not a member, so it cannot admit peers, and its ticket is not valid here.
    #[error("this node is not a member yet")]
    NoCredentials,
    /// The connection was a knock or an introduction, which has ended.
    #[error("the other end did not ask for admission")]
    Served,
    /// This node was admitted, but could not save its certificate.
    #[error(transparent)]
    Unsaved(Unsaved),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Noise(#[from] noise::Error),
}

/// State that all connections of a node share.
#[derive(Clone)]
pub(super) struct ConnectionAdmission {
    pub(super) membership: SharedMembership,
    pub(super) slots: AdmissionSlots,
    pub(super) refusals: Refusals,
    /// Maximum time from the first byte to admission.
    pub(super) patience: Span,
    /// Requests streams for the newcomers that this node introduces to their inviters.
    pub(super) inviters: mpsc::Sender<InviterRequest>,
}

pub(super) type Connection = (libp2p::PeerId, StreamMuxerBox);

/// Performs everything from the preamble to Yamux on a new socket or circuit.
pub(super) async fn admit_in_time<S>(
    admission: Arc<ConnectionAdmission>,
    socket: S,
    point: ConnectedPoint,
) -> Result<Connection, ConnectError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let from = match &point {
        ConnectedPoint::Listener { send_back_addr, .. } => Some(origin(send_back_addr)),
        ConnectedPoint::Dialer { .. } => None,
    };
    let mut slot = from.map(|from| admission.slots.acquire(from));
    let evicted = async {
        match &mut slot {
            Some(slot) => slot.evicted().await,
            None => std::future::pending().await,
        }
    };
    let mut who = from;
    let admitted = tokio::select! {
        admitted = tokio::time::timeout(admission.patience.into(), admission.admit(socket, point, &mut who)) => {
            admitted.unwrap_or(Err(Refusal::TimedOut.into()))
        }
        // A newer connection got the slot.
        () = evicted => Err(Refusal::TimedOut.into()),
    };
    let admitted = admitted.map_err(|error| match reason(&error) {
        Some(refusal) => refusal.into(),
        None => error,
    });
    if let (Err(error), Some(who)) = (&admitted, who)
        && let Some(refusal) = reason(error)
    {
        admission.refusals.note(who, refusal);
    }
    admitted
}

/// Returns the reason to record for the other end of a failed connection; `None` if the error has
/// nothing to do with it.
fn reason(error: &ConnectError) -> Option<Refusal> {
    match error {
        ConnectError::Refused(refusal) => Some(*refusal),
        ConnectError::Noise(noise::Error::Io(error)) | ConnectError::Io(error) => {
            match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                    Some(Refusal::Closed)
                }
                // Bytes that cannot be decrypted.
                io::ErrorKind::InvalidData => Some(Refusal::Malformed),
                _ => None,
            }
        }
        ConnectError::Noise(_) => Some(Refusal::Malformed),
        ConnectError::NoCredentials | ConnectError::Served | ConnectError::Unsaved(_) => None,
    }
}

impl ConnectionAdmission {
    async fn admit<S>(
        &self,
        mut socket: S,
        point: ConnectedPoint,
        who: &mut Option<RefusedPeer>,
    ) -> Result<Connection, ConnectError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mesh = self.membership.lock().mesh();
        let noise = noise::Config::new(&self.membership.lock().key().keypair())?;
        let yamux = {
            let mut config = yamux::Config::default();
            config.set_max_num_streams(STREAMS);
            config
        };
        // In a punch, both ends dial, and one of them acts as the listener.
        let dials = matches!(point, ConnectedPoint::Dialer { role_override, .. } if role_override.is_dialer());
        if dials {
            socket.write_all(&preamble(mesh, random()?)).await?;
            let (peer, mut io) = noise.upgrade_outbound(socket, "").await?;
            self.run_handshake(&mut io, peer, dials, who).await?;
            let muxer = yamux.upgrade_outbound(io, "").await?;
            return Ok((peer, StreamMuxerBox::new(muxer)));
        }
        let mut bytes = [0; PREAMBLE_BYTES];
        socket.read_exact(&mut bytes).await?;
        if !is_preamble(mesh, &bytes) {
            openings::serve(self, Box::new(socket), &bytes).await?;
            return Err(ConnectError::Served);
        }
        let (peer, mut io) = noise.upgrade_inbound(socket, "").await?;
        self.run_handshake(&mut io, peer, dials, who).await?;
        let muxer = yamux.upgrade_inbound(io, "").await?;
        Ok((peer, StreamMuxerBox::new(muxer)))
    }

    /// Performs the admission over an encrypted connection.
    async fn run_handshake<S>(
        &self,
        io: &mut S,
        peer: libp2p::PeerId,
        dials: bool,
        who: &mut Option<RefusedPeer>,
    ) -> Result<(), ConnectError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin,
    {
        let other = from_libp2p(&peer).ok_or(Refusal::Forged)?;
        *who = Some(RefusedPeer::Peer(other));
        // Without a reason: the other end would take an unproven claim for this node's own.
        if !dials && self.membership.lock().avoids(other) {
            return Err(Refusal::Revoked.into());
        }
        let context = self.context(other);
        let mut out = Vec::new();
        let mut machine = match dials {
            true => {
                let credentials = self.membership.lock().credentials(other, context.now_s);
                Admission::dial(
                    Time::ZERO,
                    context,
                    credentials.ok_or(ConnectError::NoCredentials)?,
                )
            }
            false => {
                let own = {
                    let membership = self.membership.lock();
                    // Only a dialer can show a ticket, and this connection would keep it from dialling.
                    let must_dial =
                        membership.issuer() == Some(other) && !membership.has_mesh_key();
                    membership.certificate().filter(|_| !must_dial).cloned()
                };
                let own = Box::new(own.ok_or(ConnectError::NoCredentials)?);
                Admission::listen(Time::ZERO, context, own, random()?, &mut out)
            }
        };
        loop {
            for output in std::mem::take(&mut out) {
                match output {
                    Output::Send(message) => send(io, &message).await?,
                    Output::Redeem { ticket, name, lifetime } => {
                        // The use of the ticket is on the disk before the certificate is sent.
                        let redeem = move |membership: &mut Membership| {
                            membership.redeem(ticket, other, (&name, lifetime), context.now_s)
                        };
                        let granted = self.membership.commit(redeem).await.map(Box::new);
                        self.step(&mut machine, Input::Granted(granted), &mut out);
                    }
                    Output::Renew(request) => {
                        let answer = self.membership.lock().readmit(other, &request, context.now_s);
                        let granted = self.membership.after_saving(&request, answer).await;
                        let granted = granted.map(Box::new).map_err(Refusal::from);
                        self.step(&mut machine, Input::Granted(granted), &mut out);
                    }
                    Output::Refused(refusal) => {
                        // Delivers the reason, if one was sent, before the connection is reset.
                        let _ = io.close().await;
                        return Err(refusal.into());
                    }
                    Output::Admitted { certificate, granted } => {
                        let granted = granted.map(|granted| *granted);
                        return self.admitted(*certificate, granted, context.now_s).await;
                    }
                }
            }
            if out.is_empty() {
                match receive(io).await {
                    Ok(bytes) => self.step(&mut machine, Input::Message(&bytes), &mut out),
                    Err(ConnectError::Io(error))
                        if error.kind() == io::ErrorKind::UnexpectedEof =>
                    {
                        self.step(&mut machine, Input::Closed, &mut out);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
    }

    fn context(&self, other: PeerId) -> AdmissionContext {
        let membership = self.membership.lock();
        let (mesh, own) = (membership.mesh(), membership.own());
        // Has no effect, because the whole connection has a deadline.
        AdmissionContext { mesh, own, other, now_s: now_s(), timeout: limits::ADMISSION_TIMEOUT }
    }

    fn step(&self, machine: &mut Admission, input: Input<'_>, out: &mut Vec<Output>) {
        machine.handle(Time::ZERO, input, &*self.membership.lock(), out);
    }

    /// Records a new member, or that this node became one.
    async fn admitted(
        &self,
        certificate: Certificate,
        granted: Option<Certificate>,
        now_s: u64,
    ) -> Result<(), ConnectError> {
        let Some(granted) = granted else {
            // Saved when its roster has arrived.
            self.membership.lock().add_connected(certificate, now_s);
            return Ok(());
        };
        let join = move |membership: &mut Membership| {
            // After a crash, this node reconnects to the member that admitted it.
            membership.add_connected(certificate.clone(), now_s);
            membership.accept_grant(certificate.peer(), granted.clone(), now_s);
            Ok::<_, MembershipError>(())
        };
        let joined = self.membership.commit(join).await;
        joined.map_err(|error| ConnectError::Unsaved(Unsaved::new(&error)))
    }
}

pub(super) async fn send(
    io: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> Result<(), ConnectError> {
    let length = u16::try_from(message.len()).map_err(|_| Refusal::Oversized)?;
    io.write_all(&[&length.to_le_bytes(), message].concat()).await?;
    Ok(io.flush().await?)
}

pub(super) async fn receive(io: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, ConnectError> {
    let mut length = [0; 2];
    io.read_exact(&mut length).await?;
    let length = u16::from_le_bytes(length);
    if u64::from(length) > limits::ADMISSION_BYTES {
        return Err(Refusal::Oversized.into());
    }
    let mut bytes = vec![0; length.into()];
    io.read_exact(&mut bytes).await?;
    Ok(bytes)
}
