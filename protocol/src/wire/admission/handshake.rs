//! State machines for both ends of an admission.
//!
//! ```text
//!  dialer:   Challenged? --Challenge--> Answered --Welcome--> done
//!  listener: Waiting --Certificate--> done
//!            Waiting --Ticket or Renewal--> Granting --Granted--> done
//! ```

use super::RenewalRequest;
use super::{
    Certificate, FromDialer, FromListener, MeshId, Refusal, Secret, TicketId, Verifier,
    listener_proof,
};
use crate::codec::{CodecError, Message as _};
use crate::limits;
use crate::peer::PeerId;
use crate::time::{Span, Time};

/// Facts about other nodes that a node bases its decisions on.
pub trait PeerRegistry: Verifier {
    /// Returns true if the peer was revoked.
    fn is_revoked(&self, peer: PeerId) -> bool;

    /// Returns true if a revocation applies to the holder of this certificate.
    fn excludes(&self, certificate: &Certificate) -> bool {
        certificate.signer().into_iter().chain([certificate.peer()]).any(|it| self.is_revoked(it))
    }

    /// Returns true if this node dials the holder of an excluded certificate in order to renew it.
    fn awaits_renewal(&self, _certificate: &Certificate) -> bool {
        false
    }

    /// Returns the secret of a ticket that this node issued, even if it has expired.
    fn secret(&self, ticket: TicketId) -> Option<Secret>;
}

/// Parameters of one connection.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionContext {
    /// The mesh of this node.
    pub mesh: MeshId,
    /// This node.
    pub own: PeerId,
    /// The other end, whose key the connection has proved.
    pub other: PeerId,
    /// Start of the connection, in seconds since 1970.
    pub now_s: u64,
    /// Maximum duration of the admission.
    pub timeout: Span,
}

/// Credentials of a dialer.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// Certificate of a member.
    Certificate(Box<Certificate>),
    /// Ticket of a newcomer.
    Ticket {
        /// Secret of the ticket.
        secret: Secret,
        /// Requested name of the new member.
        name: String,
        /// Time after which an ephemeral member will have left for good; `None` for others.
        lifetime: Option<Span>,
    },
    /// Request for a certificate of another signer.
    Renewal(Box<RenewalRequest>),
}

/// Input of the state machine.
#[derive(Debug)]
pub enum Input<'a> {
    /// A whole message arrived.
    Message(&'a [u8]),
    /// The answer to [`Output::Redeem`] or [`Output::Renew`].
    Granted(Result<Box<Certificate>, Refusal>),
    /// The other end closed the connection.
    Closed,
}

/// Output for the driver to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send this message.
    Send(Vec<u8>),
    /// Count one use of this ticket durably, and sign a certificate for the other end. Answer with
    /// [`Input::Granted`]. A peer that already redeemed the ticket receives its certificate again,
    /// which does not count.
    Redeem {
        /// Identifies the ticket.
        ticket: TicketId,
        /// Requested name of the new member.
        name: String,
        /// Time after which an ephemeral member will have left for good; `None` for others.
        lifetime: Option<Span>,
    },
    /// Renew the certificate of the other end, which is signed and current. Answer with [`Input::Granted`].
    Renew(Box<RenewalRequest>),
    /// Admit the other end, after all messages are sent.
    Admitted {
        /// Certificate of the other end.
        certificate: Box<Certificate>,
        /// New certificate of this node, if it had a ticket.
        granted: Option<Box<Certificate>>,
    },
    /// Close the connection, after all messages are sent.
    Refused(Refusal),
}

enum AdmissionState {
    /// Dialer that waits for the challenge.
    Challenged(Credentials),
    /// Dialer that has sent its credentials; true if it expects a certificate.
    Answered(bool),
    /// Listener that waits for the credentials.
    Waiting { nonce: [u8; 32], own: Box<Certificate> },
    /// Listener that waits for the new certificate.
    Granting { own: Box<Certificate> },
    /// The other end is admitted or refused.
    Done,
}

/// State machine for one end of a connection.
pub struct Admission {
    context: AdmissionContext,
    state: AdmissionState,
    deadline: Time,
}

impl Admission {
    /// Returns the dialing end.
    pub fn dial(now: Time, context: AdmissionContext, credentials: Credentials) -> Self {
        Self {
            context,
            state: AdmissionState::Challenged(credentials),
            deadline: now + context.timeout,
        }
    }

    /// Returns the listening end. `nonce` must be random and used only once.
    pub fn listen(
        now: Time,
        context: AdmissionContext,
        own: Box<Certificate>,
        nonce: [u8; 32],
        out: &mut Vec<Output>,
    ) -> Self {
        let proof = listener_proof(context.mesh, &nonce, context.other, context.own).into();
        let deadline = now + context.timeout;
        let mut machine = Self { context, state: AdmissionState::Waiting { nonce, own }, deadline };
        machine.send(FromListener::Challenge { nonce, proof }.encode(), out);
        machine
    }

    /// Returns the time when [`Admission::handle_timeout`] must be called; `None` after the
    /// decision.
    pub fn next_deadline(&self) -> Option<Time> {
        (!self.is_done()).then_some(self.deadline)
    }

    /// Refuses a peer that did not answer in time.
    pub fn handle_timeout(&mut self, now: Time, out: &mut Vec<Output>) {
        if !self.is_done() && now >= self.deadline {
            self.refuse(Refusal::TimedOut, out);
        }
    }

    /// Returns true if the other end was admitted or refused.
    pub fn is_done(&self) -> bool {
        matches!(self.state, AdmissionState::Done)
    }

    /// Applies one input and appends the outputs.
    pub fn handle(
        &mut self,
        now: Time,
        input: Input<'_>,
        registry: &dyn PeerRegistry,
        out: &mut Vec<Output>,
    ) {
        self.handle_timeout(now, out);
        let state = std::mem::replace(&mut self.state, AdmissionState::Done);
        let next = match (state, input) {
            // Inputs after the decision have no effect.
            (AdmissionState::Done, _) => return,
            (_, Input::Closed) => Err(Refusal::Closed),
            (_, Input::Message(bytes)) if bytes.len() as u64 > limits::ADMISSION_BYTES => {
                Err(Refusal::Oversized)
            }
            (AdmissionState::Challenged(credentials), Input::Message(bytes)) => {
                self.on_challenge(bytes, credentials, out)
            }
            (AdmissionState::Answered(expects_grant), Input::Message(bytes)) => {
                self.on_reply(bytes, expects_grant, registry, out)
            }
            (AdmissionState::Waiting { nonce, own }, Input::Message(bytes)) => {
                self.on_credentials(bytes, &nonce, own, registry, out)
            }
            (AdmissionState::Granting { own }, Input::Granted(granted)) => {
                let granted = granted.inspect_err(|refusal| send_refusal(*refusal, out));
                granted.and_then(|granted| self.welcome(granted.clone(), own, Some(granted), out))
            }
            (_, Input::Message(_) | Input::Granted(_)) => Err(Refusal::OutOfTurn),
        };
        match next {
            Ok(state) => self.state = state,
            Err(refusal) => self.refuse(refusal, out),
        }
    }

    /// Sends the credentials, if the listener has proved that it knows the mesh.
    fn on_challenge(
        &mut self,
        bytes: &[u8],
        credentials: Credentials,
        out: &mut Vec<Output>,
    ) -> Result<AdmissionState, Refusal> {
        let AdmissionContext { mesh, own, other, .. } = self.context;
        let (nonce, proof) = match listener_message(bytes)? {
            FromListener::Challenge { nonce, proof } => (nonce, proof),
            _ => return Err(Refusal::OutOfTurn),
        };
        // `blake3::Hash` compares in constant time.
        if listener_proof(mesh, &nonce, own, other) != proof {
            return Err(Refusal::WrongMesh);
        }
        let expects_grant = !matches!(credentials, Credentials::Certificate(_));
        let message = match credentials {
            Credentials::Certificate(certificate) => FromDialer::Certificate(certificate),
            Credentials::Renewal(request) => FromDialer::Renewal(request),
            Credentials::Ticket { secret, name, lifetime } => {
                let proof = secret.prove(mesh, &nonce, own, other);
                FromDialer::Ticket { id: secret.id(), proof, name, lifetime }
            }
        };
        let message = message.encode().map_err(|_| Refusal::Malformed)?;
        out.push(Output::Send(message));
        Ok(AdmissionState::Answered(expects_grant))
    }

    /// Checks the listener's certificate, after the listener admitted this node.
    fn on_reply(
        &mut self,
        bytes: &[u8],
        expects_grant: bool,
        registry: &dyn PeerRegistry,
        out: &mut Vec<Output>,
    ) -> Result<AdmissionState, Refusal> {
        let AdmissionContext { mesh, own, now_s, .. } = self.context;
        let (certificate, granted) = match listener_message(bytes)? {
            FromListener::Welcome { certificate, granted } => (certificate, granted),
            FromListener::Refused(refusal) => return Err(refusal),
            FromListener::Challenge { .. } => return Err(Refusal::OutOfTurn),
        };
        if granted.is_some() != expects_grant {
            return Err(Refusal::OutOfTurn);
        }
        match self.verify_certificate(&certificate, registry) {
            // It gets no role, and can only ask for the renewal.
            Err(Refusal::Revoked) if registry.awaits_renewal(&certificate) => (),
            Err(Refusal::Revoked) if !registry.is_revoked(self.context.other) => {
                return Err(Refusal::RevokedAdmin);
            }
            verified => verified?,
        }
        if let Some(granted) = &granted {
            granted.verify(mesh, own, now_s, registry)?;
        }
        out.push(Output::Admitted { certificate, granted });
        Ok(AdmissionState::Done)
    }

    /// Checks the credentials of the dialer.
    fn on_credentials(
        &mut self,
        bytes: &[u8],
        nonce: &[u8; 32],
        own: Box<Certificate>,
        registry: &dyn PeerRegistry,
        out: &mut Vec<Output>,
    ) -> Result<AdmissionState, Refusal> {
        let message = FromDialer::decode(bytes).map_err(|_| Refusal::Malformed)?;
        match message {
            FromDialer::Certificate(certificate) => {
                let verified = self.verify_certificate(&certificate, registry);
                verified.inspect_err(|refusal| send_refusal(*refusal, out))?;
                self.welcome(certificate, own, None, out)
            }
            FromDialer::Renewal(request) => {
                let AdmissionContext { mesh, other, now_s, .. } = self.context;
                let verified = request.certificate.verify(mesh, other, now_s, registry);
                verified.inspect_err(|refusal| send_refusal(*refusal, out))?;
                out.push(Output::Renew(request));
                Ok(AdmissionState::Granting { own })
            }
            FromDialer::Ticket { id, proof, name, lifetime } => {
                let AdmissionContext { mesh, own: listener, other: dialer, .. } = self.context;
                let secret = registry.secret(id).ok_or(Refusal::UnknownTicket)?;
                let expected = secret.prove(mesh, nonce, dialer, listener);
                if blake3::Hash::from(expected) != proof {
                    return Err(Refusal::UnknownTicket);
                }
                if registry.is_revoked(dialer) {
                    send_refusal(Refusal::Revoked, out);
                    return Err(Refusal::Revoked);
                }
                out.push(Output::Redeem { ticket: id, name, lifetime });
                Ok(AdmissionState::Granting { own })
            }
        }
    }

    fn verify_certificate(
        &self,
        certificate: &Certificate,
        registry: &dyn PeerRegistry,
    ) -> Result<(), Refusal> {
        let AdmissionContext { mesh, other, now_s, .. } = self.context;
        certificate.verify(mesh, other, now_s, registry)?;
        match registry.excludes(certificate) {
            true => Err(Refusal::Revoked),
            false => Ok(()),
        }
    }

    fn welcome(
        &mut self,
        certificate: Box<Certificate>,
        own: Box<Certificate>,
        granted: Option<Box<Certificate>>,
        out: &mut Vec<Output>,
    ) -> Result<AdmissionState, Refusal> {
        let message = FromListener::Welcome { certificate: own, granted };
        out.push(Output::Send(message.encode().map_err(|_| Refusal::Malformed)?));
        out.push(Output::Admitted { certificate, granted: None });
        Ok(AdmissionState::Done)
    }

    fn refuse(&mut self, refusal: Refusal, out: &mut Vec<Output>) {
        self.state = AdmissionState::Done;
        out.push(Output::Refused(refusal));
    }

    fn send(&mut self, message: Result<Vec<u8>, CodecError>, out: &mut Vec<Output>) {
        match message {
            Ok(message) => out.push(Output::Send(message)),
            Err(_) => self.refuse(Refusal::Malformed, out),
        }
    }
}

fn listener_message(bytes: &[u8]) -> Result<FromListener, Refusal> {
    FromListener::decode(bytes).map_err(|error| match error {
        CodecError::Version(theirs) if theirs < FromListener::FORMAT.magic[7] => Refusal::Older,
        CodecError::Version(_) => Refusal::Newer,
        _ => Refusal::Malformed,
    })
}

fn send_refusal(refusal: Refusal, out: &mut Vec<Output>) {
    if refusal.is_told()
        && let Ok(message) = FromListener::Refused(refusal).encode()
    {
        out.push(Output::Send(message));
    }
}
