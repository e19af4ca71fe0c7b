//! Tickets: lines of text that admit new members.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::certificate::{MeshId, Roles, TicketId};
use crate::codec::{self, Format};
use crate::limits;
use crate::peer::PeerId;

/// `\x89MTICKT` and the version, inside the text form.
const TICKET_FORMAT: Format = Format { magic: *b"\x89MTICKT\x01", bytes_max: limits::TICKET_BYTES };

/// First characters of every ticket, so that people recognise it.
const PREFIX: &str = "mesh1";

/// Size of the checksum, in bytes. One mistyped ticket in four billion passes, and is refused
/// later.
const CHECKSUM_BYTES: usize = 4;

/// Secret of a ticket. Its holder proves that it knows the secret, and never sends it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub [u8; 32]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Secret {
    /// Returns the id of the ticket with this secret.
    pub fn id(&self) -> TicketId {
        let long = blake3::derive_key("mesh 1 ticket id", &self.0);
        let mut short = [0; 16];
        short.copy_from_slice(&long[..16]);
        TicketId(short)
    }

    /// Returns a proof of the secret for one listener on one connection. Another peer cannot replay
    /// it, and every connection has another challenge.
    pub fn prove(
        &self,
        mesh: MeshId,
        challenge: &[u8; 32],
        dialer: PeerId,
        listener: PeerId,
    ) -> [u8; 32] {
        let key = blake3::derive_key("mesh 1 ticket proof", &self.0);
        let message = [mesh.0, *challenge, dialer.0, listener.0].concat();
        *blake3::keyed_hash(&key, &message).as_bytes()
    }
}

/// An invitation to become a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ticket {
    /// Mesh that the holder may join.
    pub mesh: MeshId,
    /// Node that issued the ticket and redeems it.
    pub issuer: PeerId,
    /// Addresses of the issuer: multiaddresses without its peer id.
    pub addresses: Vec<String>,
    /// Secret by which the issuer recognises the ticket.
    pub secret: Secret,
    /// Roles of the new member. The issuer's record decides.
    pub roles: Roles,
    /// Number of machines that the ticket admits. The issuer counts.
    pub uses: u32,
    /// Expiry, in seconds since 1970, by the issuer's clock.
    pub expires_s: u64,
}

/// Error of parsing a ticket.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum TicketError {
    /// The text does not begin like a ticket.
    #[error("a ticket begins with \"{PREFIX}\"")]
    Prefix,
    /// The text has a character that no ticket has.
    #[error("a ticket cannot contain {0:?}; copy the whole line again")]
    Character(char),
    /// The ticket is cut off or mistyped.
    #[error(
        "the ticket is incomplete or mistyped (its checksum is wrong); copy the whole line again"
    )]
    Checksum,
    /// The text has several different tickets.
    #[error("the text has more than one ticket; copy only one of them")]
    Several,
    /// The text is longer than any ticket.
    #[error("too long for a ticket")]
    TooLong,
    /// The ticket is complete, but this program does not support it.
    #[error("this program does not support the ticket: {0}")]
    Malformed(String),
}

/// Formats the ticket as one line of lower-case letters and digits.
impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = codec::encode(TICKET_FORMAT, self).map_err(|_| fmt::Error)?;
        bytes.extend(checksum(&bytes));
        write!(f, "{PREFIX}{}", to_base32(&bytes))
    }
}

/// Ignores case, and white space around the ticket.
impl FromStr for Ticket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, TicketError> {
        let text = text.trim();
        if text.len() as u64 > PREFIX.len() as u64 + limits::TICKET_BYTES * 2 {
            return Err(TicketError::TooLong);
        }
        let text = text.to_ascii_lowercase();
        let bytes = from_base32(text.strip_prefix(PREFIX).ok_or(TicketError::Prefix)?)?;
        let at = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or(TicketError::Checksum)?;
        let (body, sum) = bytes.split_at(at);
        if sum != checksum(body) {
            return Err(TicketError::Checksum);
        }
        let malformed = |error: codec::CodecError| TicketError::Malformed(error.to_string());
        let ticket: Self = codec::decode(TICKET_FORMAT, body).map_err(malformed)?;
        codec::require(ticket.keeps_rules(), super::BROKEN).map_err(malformed)?;
        Ok(ticket)
    }
}

impl Ticket {
    /// Finds the ticket in a text from a mail or a chat. The ticket may be wrapped, quoted, and
    /// stand between other words: its checksum shows where it ends.
    pub fn from_pasted(text: &str) -> Result<Self, TicketError> {
        if text.len() as u64 > limits::TICKET_PASTED_BYTES {
            return Err(TicketError::TooLong);
        }
        let (mut letters, mut ends) = (String::new(), Vec::new());
        for word in text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()) {
            letters.push_str(&word.to_ascii_lowercase());
            ends.push(letters.len());
        }
        let (mut found, mut problem) = (None, None);
        for (start, _) in letters.match_indices(PREFIX) {
            let after = &ends[ends.partition_point(|end| *end <= start + PREFIX.len())..];
            for end in after {
                match letters[start..*end].parse::<Self>() {
                    Ok(ticket) if found.as_ref().is_some_and(|first| *first != ticket) => {
                        return Err(TicketError::Several);
                    }
                    Ok(ticket) => found = Some(ticket),
                    Err(error @ TicketError::Malformed(_)) => problem = Some(error),
                    Err(TicketError::Checksum) => {
                        problem.get_or_insert(TicketError::Checksum);
                        continue;
                    }
                    Err(error) => drop(problem.get_or_insert(error)),
                }
                break;
            }
        }
        let is_begun = letters.contains(PREFIX);
        let otherwise = if is_begun { TicketError::Checksum } else { TicketError::Prefix };
        found.ok_or(problem.unwrap_or(otherwise))
    }

    /// Returns true if the ticket keeps the rules, and is not too long.
    pub(super) fn fits(&self) -> bool {
        self.keeps_rules() && codec::encode(TICKET_FORMAT, self).is_ok()
    }

    /// Returns true if the ticket can be written and parsed again.
    pub fn keeps_rules(&self) -> bool {
        self.addresses.len() <= limits::ADDRESSES && self.addresses.iter().all(|a| is_address(a))
    }
}

/// Returns true if the text looks like a multiaddress: `/` and printable ASCII.
pub(crate) fn is_address(address: &str) -> bool {
    address.starts_with('/')
        && address.len() <= limits::ADDRESS_BYTES
        && address.bytes().all(|byte| byte.is_ascii_graphic())
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = blake3::derive_key("mesh 1 ticket checksum", bytes);
    [hash[0], hash[1], hash[2], hash[3]]
}

/// RFC 4648 in lower case and without padding, so that a double click selects the whole ticket.
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

fn to_base32(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 8 / 5 + 1);
    let (mut held, mut bits) = (0_u32, 0);
    for byte in bytes {
        held = held << 8 | u32::from(*byte);
        bits += 8;
        while bits >= 5 {
            bits -= 5;
            text.push(char::from(ALPHABET[(held >> bits) as usize & 31]));
        }
    }
    if bits > 0 {
        text.push(char::from(ALPHABET[(held << (5 - bits)) as usize & 31]));
    }
    text
}

fn from_base32(text: &str) -> Result<Vec<u8>, TicketError> {
    let mut bytes = Vec::with_capacity(text.len() * 5 / 8);
    let (mut held, mut bits) = (0_u32, 0);
    for c in text.chars() {
        let value = ALPHABET.iter().position(|letter| char::from(*letter) == c);
        held = held << 5 | value.ok_or(TicketError::Character(c))? as u32;
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            bytes.push((held >> bits) as u8);
        }
    }
    // `to_base32` leaves less than one letter of zero bits.
    match bits < 5 && held & ((1 << bits) - 1) == 0 {
        true => Ok(bytes),
        false => Err(TicketError::Checksum),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(uses: u32) -> Ticket {
        let (mesh, issuer, secret) = (MeshId([1; 32]), PeerId([2; 32]), Secret([3; 32]));
        let addresses = vec!["/ip4/192.0.2.7/tcp/6374".to_owned()];
        Ticket { mesh, issuer, addresses, secret, roles: Roles::MEMBER, uses, expires_s: 4 }
    }

    #[test]
    fn pasted_tickets_are_found() {
        let text = ticket(1).to_string();
        let wrapped = |width: usize, between: &str| {
            let lines = text.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap());
            lines.collect::<Vec<_>>().join(between)
        };
        for pasted in [
            text.to_uppercase(),
            format!("{text}."),
            format!("`{text}`"),
            format!("<{text}>"),
            format!("\u{feff}\u{201c}{text}\u{201d}\r\n"),
            format!("```\n{text}\n```"),
            format!("Hi, for mesh1 run: mesh join {text} and say hello"),
            format!("{text}\n\n> {text}"),
            format!("> > {} \r\n> Thanks", wrapped(72, "\r\n> > ")),
            wrapped(3, " "),
            wrapped(76, "=\r\n"),
            wrapped(20, "\u{200b}"),
            wrapped(20, "\u{ad}"),
        ] {
            assert_eq!(Ticket::from_pasted(&pasted), Ok(ticket(1)), "{pasted}");
        }
    }

    #[test]
    fn texts_without_exactly_one_ticket_are_refused_with_the_cause() {
        let text = ticket(1).to_string();
        for (pasted, error) in [
            (format!("{text} or {}", ticket(2)), TicketError::Several),
            (format!("{}\u{2026} 12 more", &text[..80]), TicketError::Checksum),
            (format!("{text}a"), TicketError::Checksum),
            (format!("{text}0"), TicketError::Character('0')),
            ("mesh1".to_owned(), TicketError::Checksum),
            (text[1..].to_owned(), TicketError::Prefix),
            (text.repeat(1000), TicketError::TooLong),
        ] {
            assert_eq!(Ticket::from_pasted(&pasted), Err(error));
        }
    }
}
