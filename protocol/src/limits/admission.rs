//! Limits of membership: certificates, tickets, admission and rosters.

use crate::time::Span;

/// Maximum size of a certificate, in bytes: two grants of about 250 bytes, and a reserve.
pub const CERTIFICATE_BYTES: u64 = 1024;

/// Maximum size of a revocation, in bytes: little more than one grant.
pub const REVOCATION_BYTES: u64 = 1024;

/// Maximum length of a member's display name, in bytes.
pub const MEMBER_NAME_BYTES: usize = 64;

/// Maximum difference between members' clocks. Certificates from further in the future are refused.
pub const CLOCK_SKEW: Span = Span::from_s(300);

/// Maximum size of an admission message, in bytes: two certificates.
pub const ADMISSION_BYTES: u64 = 4096;

/// Maximum duration of an admission: three round trips around the world, on a machine that swaps.
pub const ADMISSION_TIMEOUT: Span = Span::from_s(5);

/// Maximum number of connections in admission at the same time; further ones are closed. Each takes
/// about 20 KiB.
pub const ADMISSIONS: usize = 128;

/// Maximum number of those from one address, so that one stranger cannot keep all others out.
pub const ADMISSIONS_PER_ADDRESS: usize = 32;

/// Maximum number of peers and addresses whose refusal is remembered as logged. When the limit is
/// exceeded, all are forgotten and logged again.
pub const REFUSALS_KEPT: usize = 1024;

/// Maximum size of a ticket before it is written as text, in bytes. The text should fit a few lines
/// of a terminal.
pub const TICKET_BYTES: u64 = 1024;

/// Maximum size of a text in which a ticket is searched, in bytes: enough for a short mail.
pub const TICKET_PASTED_BYTES: u64 = 16 * 1024;

/// Maximum number of tickets that one node has issued and still redeems.
pub const TICKETS_KEPT: usize = 1024;

/// Maximum number of machines that one ticket admits.
pub const TICKET_USES: u32 = 4096;

/// Maximum number of addresses of one member: a few interfaces, old and new.
pub const ADDRESSES: usize = 8;

/// Maximum length of a multiaddress, in bytes. A DNS name has up to 253.
pub const ADDRESS_BYTES: usize = 300;

/// Maximum size of a roster, in bytes: [`ROSTER_ENTRIES`] certificates with their addresses.
pub const ROSTER_BYTES: u64 =
    ROSTER_ENTRIES as u64 * (CERTIFICATE_BYTES + (ADDRESSES * (ADDRESS_BYTES + 1)) as u64);

/// Maximum number of members, revocations and farewells in one roster.
pub const ROSTER_ENTRIES: usize = 16;

/// Maximum number of members that a node remembers. Those that it has never met are evicted first.
pub const MEMBERS_KEPT: usize = 16_384;

/// Maximum number of revocations that one admin may sign. Nodes keep all of them, and any number that the key of the
/// mesh signs.
pub const REVOCATIONS_KEPT: usize = 4096;

/// Maximum number of farewells that a node keeps. The oldest are evicted first.
pub const FAREWELLS_KEPT: usize = 1024;

/// Maximum validity of the certificate of an ephemeral node: a week. Other certificates are valid for longer.
pub const EPHEMERAL_LIFE: Span = Span::from_s(7 * 24 * 60 * 60);
