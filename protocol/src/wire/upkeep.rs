//! Upkeep of a membership: renewals of certificates, and greetings that reveal wrong clocks and cloned machines.
//!
//! A stream carries one [`UpkeepRequest`] and one [`UpkeepReply`].

use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use super::admission::RenewalRequest;
use super::admission::{Certificate, Refusal};
use crate::codec::{CodecError, Format, Message};
use crate::limits;

/// Description of a running node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Greeting {
    /// Random number that the node drew at its start. Two machines with one key differ in it.
    pub instance: u64,
    /// Time of its clock, in seconds since 1970.
    pub now_s: u64,
}

/// Reason why an admin does not renew a certificate, as the member reads it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
pub enum Declined {
    /// The clocks differ by more than [`limits::RENEWAL_SKEW`].
    #[error("its clock and that of this machine differ by more than a day")]
    Clock,
    /// The node may not sign this certificate.
    #[error("it may not sign this certificate")]
    NotAdmin,
    /// A certificate is forged, expired or replaced, or its holder has left.
    #[error("the certificate cannot be renewed; join with a new ticket")]
    Invalid,
    /// The member is revoked, or the admin that admitted it.
    #[error("this machine was revoked")]
    Revoked,
    /// The certificate is too young.
    #[error("the certificate is not due yet")]
    NotDue,
    /// The admin's own certificate ends no later than the member's.
    #[error("its own certificate expires no later; the founder has to renew that first")]
    NoLonger,
    /// The renewal cannot be recorded.
    #[error("the renewal cannot be saved")]
    NotSaved,
}

impl From<Declined> for Refusal {
    fn from(declined: Declined) -> Self {
        if declined == Declined::Revoked { Self::Revoked } else { Self::NotGranted }
    }
}

/// First message of a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UpkeepRequest {
    /// Exchange greetings.
    Greet(Greeting),
    /// Another machine is connected to the sender with the receiver's key. The reply is a greeting.
    Cloned,
    /// Renew the sender's certificate.
    Renew(Box<RenewalRequest>),
}

/// Answer to an [`UpkeepRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UpkeepReply {
    /// Greeting of the receiver.
    Greeting(Greeting),
    /// The renewed certificate.
    Renewed(Box<Certificate>),
    /// The certificate is not renewed.
    Declined(Declined),
}

impl Message for UpkeepRequest {
    const FORMAT: Format = Format { magic: *b"\x89MUPREQ\x01", bytes_max: limits::ADMISSION_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        match self {
            Self::Renew(request) => request.check(),
            Self::Greet(_) | Self::Cloned => Ok(()),
        }
    }
}

impl Message for UpkeepReply {
    const FORMAT: Format = Format { magic: *b"\x89MUPREP\x01", bytes_max: limits::ADMISSION_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        match self {
            Self::Renewed(certificate) => certificate.check(),
            Self::Greeting(_) | Self::Declined(_) => Ok(()),
        }
    }
}
