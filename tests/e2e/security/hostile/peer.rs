//! A peer that implements the protocol up to any step: TCP, preamble, Noise, admission, Yamux.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use libp2p::core::muxing::{StreamMuxerBox, StreamMuxerExt, SubstreamBox};
use libp2p::core::transport::{DialOpts, PortUse, Transport};
use libp2p::core::upgrade::OutboundConnectionUpgrade;
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::identity::Keypair;
use libp2p::{noise, tcp, yamux};
use mesh_node::net::identity::Key;
use mesh_protocol::codec::Message;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{
    Certificate, FromDialer, FromListener, Grant, MeshId, Roles, SignedGrant, preamble,
};
use mesh_tests::TestMesh;
use tokio::sync::mpsc;

type Socket = tcp::tokio::TcpStream;
pub(crate) type Secured = noise::Output<Socket>;

const HOUR_S: u64 = 3600;

/// Maximum number of streams on our side, which is more than a node allows.
const STREAMS: usize = 4096;

/// Facts that a hostile peer knows about its victim, including the key of the mesh.
pub(crate) struct Knowledge {
    address: Multiaddr,
    pub(crate) mesh: MeshId,
    mesh_key: Key,
    /// Roles in the certificates that it makes.
    roles: Roles,
}

impl Knowledge {
    /// Returns the facts about the first of these members.
    pub(crate) fn of(members: &TestMesh) -> Self {
        Self::of_member(members, 0)
    }

    /// Returns the facts about one of these members.
    pub(crate) fn of_member(members: &TestMesh, number: usize) -> Self {
        let path = members.home(0).home().join("identity/mesh.key");
        let mesh_key = Key::load(&path).unwrap().unwrap();
        let address = members.address(number).parse().unwrap();
        Self { address, mesh: MeshId(mesh_key.public()), mesh_key, roles: Roles::MEMBER }
    }

    /// Sets the roles with which it enters.
    pub(crate) fn with_roles(self, roles: Roles) -> Self {
        Self { roles, ..self }
    }

    /// Opens a connection and sends nothing.
    pub(crate) async fn dial(&self) -> Socket {
        let mut transport = tcp::tokio::Transport::new(tcp::Config::default());
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        transport.dial(self.address.clone(), options).unwrap().await.unwrap()
    }

    /// Opens a connection and completes the preamble and the Noise handshake.
    pub(crate) async fn secure(&self, keypair: &Keypair) -> io::Result<Secured> {
        let mut socket = self.dial().await;
        socket.write_all(&preamble(self.mesh, [3; 8])).await?;
        let noise = noise::Config::new(keypair).unwrap();
        let (_, io) = noise.upgrade_outbound(socket, "").await.map_err(io::Error::other)?;
        Ok(io)
    }

    /// Returns a certificate with the changes of `change`, signed by the mesh's key.
    pub(crate) fn certificate(
        &self,
        keypair: &Keypair,
        change: impl FnOnce(&mut Grant),
    ) -> Certificate {
        let now_s = mesh_node::net::membership::now_s();
        let public = keypair.public().try_into_ed25519().unwrap().to_bytes();
        let mut grant = Grant {
            mesh: self.mesh,
            peer: PeerId(public),
            roles: self.roles,
            name: "hostile".to_owned(),
            issued_s: now_s - HOUR_S,
            expires_s: now_s + HOUR_S,
            ticket: None,
        };
        change(&mut grant);
        let signature = self.mesh_key.sign(&grant.signed_bytes().unwrap());
        Certificate { member: SignedGrant { grant, signature }, admin: None }
    }

    /// Opens a connection and completes the admission.
    pub(crate) async fn enter(&self) -> io::Result<Secured> {
        Ok(self.show(&Keypair::generate_ed25519()).await?.0)
    }

    /// Returns true if the victim admits the holder of a key that has a valid certificate.
    pub(crate) async fn is_admitted(&self, keypair: &Keypair) -> bool {
        matches!(self.show(keypair).await.unwrap().1, FromListener::Welcome { .. })
    }

    /// Shows a certificate for a key, and returns the connection with the answer.
    async fn show(&self, keypair: &Keypair) -> io::Result<(Secured, FromListener)> {
        let mut io = self.secure(keypair).await?;
        hear(&mut io).await?;
        let certificate = Box::new(self.certificate(keypair, |_| ()));
        say(&mut io, &FromDialer::Certificate(certificate).encode().unwrap()).await?;
        let welcome = FromListener::decode(&hear(&mut io).await?).map_err(io::Error::other)?;
        assert!(!matches!(welcome, FromListener::Challenge { .. }), "no welcome: {welcome:?}");
        Ok((io, welcome))
    }

    /// Opens an admitted connection. The channel returns new streams until the other side refuses them.
    pub(crate) async fn streams(&self) -> io::Result<mpsc::Receiver<SubstreamBox>> {
        let io = self.enter().await?;
        let mut config = yamux::Config::default();
        config.set_max_num_streams(STREAMS);
        let muxer = config.upgrade_outbound(io, "").await?;
        let (give, taken) = mpsc::channel(1);
        tokio::spawn(drive(StreamMuxerBox::new(muxer), give));
        Ok(taken)
    }
}

/// Opens a stream whenever the channel has room, and polls the connection.
async fn drive(mut muxer: StreamMuxerBox, give: mpsc::Sender<SubstreamBox>) {
    loop {
        let permit = tokio::select! {
            permit = give.reserve() => permit,
            event = poll_fn(|context| muxer.poll_unpin(context)) => match event {
                Ok(_) => continue,
                // A closed connection is always ready. Polling it again would block the thread.
                Err(_) => return,
            },
        };
        let Ok(permit) = permit else { break };
        let opened = poll_fn(|context| {
            if let Poll::Ready(Err(error)) = muxer.poll_unpin(context) {
                return Poll::Ready(Err(error));
            }
            muxer.poll_outbound_unpin(context)
        });
        match opened.await {
            Ok(stream) => permit.send(stream),
            Err(_) => return,
        }
    }
    // No further streams are needed, but the open ones may still be in use.
    while poll_fn(|context| muxer.poll_unpin(context)).await.is_ok() {}
}

/// Sends a message of admission.
pub(crate) async fn say(io: &mut Secured, message: &[u8]) -> io::Result<()> {
    say_frame(io, message.len() as u16, message).await
}

/// Sends bytes after any length, right or wrong.
pub(crate) async fn say_frame(io: &mut Secured, length: u16, bytes: &[u8]) -> io::Result<()> {
    io.write_all(&[&length.to_le_bytes(), bytes].concat()).await?;
    io.flush().await
}

/// Receives the next message of admission.
pub(crate) async fn hear(io: &mut Secured) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    io.read_exact(&mut length).await?;
    let mut bytes = vec![0; u16::from_le_bytes(length).into()];
    io.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Selects a protocol on a new stream (multistream-select 1.0), without waiting for the answer.
pub(crate) async fn ask_for(stream: &mut SubstreamBox, protocol: &str) -> io::Result<()> {
    for line in ["/multistream/1.0.0", protocol] {
        // A length below 128 takes one byte.
        let length = u8::try_from(line.len() + 1).unwrap();
        assert!(length < 128);
        stream.write_all(&[&[length], line.as_bytes(), b"\n"].concat()).await?;
    }
    stream.flush().await
}

/// Reads until the other side closes or resets the stream.
pub(crate) async fn rest(mut io: impl libp2p::futures::AsyncRead + Unpin) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = io.read_to_end(&mut bytes).await;
    bytes
}
