//! Reasons of failed dials.

use libp2p::TransportError;
use libp2p::swarm::DialError;
use mesh_protocol::typed::text::error_chain;
use mesh_protocol::wire::admission::Refusal;

use super::super::multiaddrs::{is_circuit, strip};
use super::super::transport::ConnectError;
use super::JoinState;

/// Returns the reason why one of the ends refused the connection.
pub(super) fn refusal(error: &DialError) -> Option<Refusal> {
    find_cause(error, |error| match error {
        ConnectError::Refused(refusal) => Some(*refusal),
        _ => None,
    })
}

/// Returns the progress of joining after a failed dial of the issuer.
pub(super) fn join_state(error: &DialError) -> JoinState {
    let known = find_cause(error, |error| match error {
        ConnectError::Refused(refusal) => Some(JoinState::Refused(*refusal)),
        ConnectError::Unsaved(unsaved) => Some(JoinState::Unsaved(unsaved.clone())),
        _ => None,
    });
    known.unwrap_or_else(|| JoinState::Unreachable(explain(error)))
}

/// Returns the reason why a member is away after a failed dial, for people.
pub(super) fn away_reason(error: &DialError) -> String {
    let text = match (refusal(error), error) {
        // Either end may have found that, about the certificate of the other one.
        (Some(Refusal::Expired), _) => "its certificate has expired, or one of the clocks is ahead",
        (Some(Refusal::NotYet), _) => {
            "a certificate is not valid yet, so one of the clocks is behind"
        }
        (Some(Refusal::Revoked), _) => "it refuses this machine as revoked",
        (Some(Refusal::NotGranted), _) => "it cannot renew the certificate of this machine",
        (Some(refusal), _) => return refusal.to_string(),
        (None, DialError::NoAddresses) => "no address of it is known",
        (None, DialError::WrongPeerId { .. } | DialError::LocalPeerId { .. }) => {
            "another node now has its address"
        }
        (None, _) => return format!("cannot reach {}", explain(error)),
    };
    text.to_owned()
}

/// Searches for our own errors among the causes of an error of libp2p.
fn find_cause<T>(error: &DialError, look: impl Fn(&ConnectError) -> Option<T>) -> Option<T> {
    let DialError::Transport(errors) = error else { return None };
    errors.iter().find_map(|(_, error)| {
        let TransportError::Other(error) = error else { return None };
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
        while let Some(error) = cause {
            if let Some(found) = error.downcast_ref().and_then(&look) {
                return Some(found);
            }
            let inner = error.downcast_ref::<std::io::Error>().and_then(|error| error.get_ref());
            cause = inner.map(|inner| inner as _).or_else(|| error.source());
        }
        None
    })
}

/// Returns the first reason of a failed dial, for people. The direct addresses of a member with a
/// circuit are expected to fail.
fn explain(error: &DialError) -> String {
    match error {
        DialError::Transport(errors) => match errors.iter().min_by_key(|(it, _)| !is_circuit(it)) {
            Some((address, error)) => {
                format!("{}: {}", strip(address.clone()), transport_reason(error))
            }
            None => error.to_string(),
        },
        other => error_chain(other),
    }
}

/// Returns the reason why an address could not be dialled or listened on. libp2p formats such an
/// error as an empty text.
pub(super) fn transport_reason(error: &TransportError<std::io::Error>) -> String {
    match error {
        TransportError::Other(error) => error_chain(error),
        TransportError::MultiaddrNotSupported(_) => {
            "mesh supports only TCP addresses, such as /ip4/0.0.0.0/tcp/6374".to_owned()
        }
    }
}
