//! Tickets that an admin shares with the other admins, its *deputies*, which then admit jobs while it is away.

use serde::{Deserialize, Serialize};

use super::{Roles, Secret, Ticket, TicketId};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::peer::PeerId;

/// Beginning of an address of a deputy in a ticket, before its id. It is no multiaddress, so that all others skip it.
const DEPUTY: &str = "/admin/";

/// Maximum number of the addresses of one deputy in a ticket.
const ADDRESSES_EACH: usize = 3;

/// A ticket as its issuer knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SharedTicket {
    pub(crate) secret: Secret,
    pub(crate) roles: Roles,
    pub(crate) uses_left: u32,
    pub(crate) expires_s: u64,
}

/// Message from the issuer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SharedTickets(pub(crate) Vec<SharedTicket>);

/// Answer of a deputy: the uses that these tickets have left there.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UsesLeft(pub(crate) Vec<(TicketId, u32)>);

impl Message for SharedTickets {
    const FORMAT: Format = Format { magic: *b"\x89MDEPUT\x01", bytes_max: 64 * 1024 };

    fn check(&self) -> Result<(), CodecError> {
        codec::require(self.0.len() <= limits::TICKETS_KEPT, super::BROKEN)
    }
}

impl Message for UsesLeft {
    const FORMAT: Format = Format { magic: *b"\x89MUSESL\x01", bytes_max: 64 * 1024 };
}

impl TicketId {
    /// Returns the id whose revocation closes the ticket at every admin. Nobody has its key.
    pub fn as_closing(self) -> PeerId {
        PeerId(blake3::derive_key("mesh 1 closed ticket", &self.0))
    }
}

impl Ticket {
    /// Number of uses of a ticket that admits any number of jobs, and nothing else.
    pub const UNLIMITED: u32 = u32::MAX;

    /// Returns true if deputies get a ticket with these roles and this number of uses.
    pub fn is_for_jobs(roles: Roles, uses: u32) -> bool {
        uses > 1 && roles.include(Roles::SUBMITTER) && !roles.include(Roles::ADMIN)
    }

    /// Adds addresses of a deputy, as far as there is room.
    pub fn add_deputy(&mut self, deputy: PeerId, addresses: &[String]) {
        for address in addresses.iter().take(ADDRESSES_EACH) {
            self.addresses.push(format!("{DEPUTY}{deputy}{address}"));
            if !self.fits() {
                self.addresses.pop();
            }
        }
    }

    /// Replaces the addresses of the issuer by one.
    pub fn set_address(&mut self, address: String) {
        self.addresses.retain(|it| it.starts_with(DEPUTY));
        self.addresses.insert(0, address);
        while self.addresses.len() > 1 && !self.fits() {
            self.addresses.pop();
        }
    }

    /// Returns the ticket as the issuer redeems it, and then as each deputy does.
    pub fn at_each_admin(&self) -> Vec<Self> {
        let mut all = vec![Self { addresses: Vec::new(), ..self.clone() }];
        for address in &self.addresses {
            let of_deputy = address.strip_prefix(DEPUTY).and_then(|rest| {
                let (id, address) = rest.split_at(rest.find('/')?);
                let bytes =
                    (0..32).map(|at| u8::from_str_radix(id.get(2 * at..2 * at + 2)?, 16).ok());
                Some((PeerId(bytes.collect::<Option<Vec<_>>>()?.try_into().ok()?), address))
            });
            let (issuer, address) = of_deputy.unwrap_or((self.issuer, address));
            match all.iter_mut().find(|it| it.issuer == issuer) {
                Some(known) => known.addresses.push(address.to_owned()),
                None => {
                    all.push(Self { issuer, addresses: vec![address.to_owned()], ..self.clone() })
                }
            }
        }
        all
    }
}
