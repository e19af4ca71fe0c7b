//! Rosters: lists of members that two members exchange when they connect.
//!
//! Goals: a node that joined one member finds the others, and a revocation reaches members that
//! missed its gossip. Nothing here depends on trust in the sender: certificates, revocations and
//! farewells are signed. Addresses are not; a wrong one costs a connection attempt. Nor are the
//! times when members were last seen; a wrong one keeps a member in the list that left long ago.
//! The stream carries their differences ([`super::card`]).

use serde::{Deserialize, Serialize};

use super::admission::{Certificate, Farewell, Revocation, clean_name, is_address};
use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::thunk::{Devices, Isolation, are_valid_devices};

/// Some entries of a roster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Roster {
    /// Members, including the sender.
    pub members: Vec<RosterMember>,
    /// Revocations of former members.
    pub revocations: Vec<Revocation>,
    /// Farewells of members that left.
    pub farewells: Vec<Farewell>,
    /// Statement of the sender, which is not passed on.
    pub note: Option<RosterNote>,
}

/// Statement of a member to one other member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RosterNote {
    /// Description of the sender, and its last encoded offer, so that a newcomer need not wait for gossip.
    Introduction(Profile, Option<Vec<u8>>),
    /// Request to an ephemeral node to end. Only the issuer of its ticket may send it.
    Dismissal,
}

/// Description of a node, as it advertises itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Profile {
    /// Version of the program.
    pub version: String,
    /// Isolation of its jobs.
    pub isolation: Isolation,
    /// Devices for its jobs.
    pub devices: Devices,
}

impl Profile {
    pub(super) fn keeps_rules(&self) -> bool {
        clean_name(&self.version) == self.version && are_valid_devices(&self.devices)
    }
}

/// Returns true if these can be the addresses of one member.
pub(super) fn are_addresses(addresses: &[String]) -> bool {
    addresses.len() <= limits::ADDRESSES && addresses.iter().all(|address| is_address(address))
}

/// A member and its addresses.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RosterMember {
    /// Certificate of the member.
    pub certificate: Certificate,
    /// Multiaddresses, without the peer id.
    pub addresses: Vec<String>,
    /// Last time that a node met the member, as far as the sender knows, in seconds since 1970.
    pub seen_s: u64,
}

impl Roster {
    /// Returns the messages that carry the whole roster.
    pub fn parts(&self) -> impl Iterator<Item = Self> {
        let revocations = self.revocations.chunks(limits::ROSTER_ENTRIES);
        let revocations =
            revocations.map(|some| Self { revocations: some.to_vec(), ..Self::default() });
        let farewells = self.farewells.chunks(limits::ROSTER_ENTRIES);
        let farewells = farewells.map(|some| Self { farewells: some.to_vec(), ..Self::default() });
        let members = self.members.chunks(limits::ROSTER_ENTRIES);
        let members = members.map(|some| Self { members: some.to_vec(), ..Self::default() });
        let note = self.note.clone().map(|note| Self { note: Some(note), ..Self::default() });
        // Members last, because they matter least.
        note.into_iter().chain(revocations).chain(farewells).chain(members)
    }
}

impl Message for Roster {
    const FORMAT: Format = Format { magic: *b"\x89MROSTR\x03", bytes_max: limits::ROSTER_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let rules = |member: &RosterMember| are_addresses(&member.addresses);
        let entries = self.members.len() + self.revocations.len() + self.farewells.len();
        let few = entries <= limits::ROSTER_ENTRIES;
        let is_note_valid = match &self.note {
            Some(RosterNote::Introduction(profile, _)) => profile.keeps_rules(),
            Some(RosterNote::Dismissal) | None => true,
        };
        let are_kept = few && is_note_valid && self.members.iter().all(rules);
        codec::require(are_kept, "the roster breaks the rules of its format")
    }
}
