//! The encoding of a [`Grant`].
//!
//! A signature covers the bytes of a grant, and stores keep grants for years. One without a ticket therefore has no
//! byte for that field. The highest bit of the roles says whether a ticket follows the other fields.

use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::SerializeTuple as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Grant, Roles};

const HAS_TICKET: u8 = 0x80;

/// The fields that each grant has, and the ticket.
const PARTS_MAX: usize = 2;

impl Serialize for Grant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { mesh, peer, roles, name, issued_s, expires_s, ticket } = self;
        let roles = roles.0 | ticket.map_or(0, |_| HAS_TICKET);
        let mut parts = serializer.serialize_tuple(PARTS_MAX - usize::from(ticket.is_none()))?;
        parts.serialize_element(&(mesh, peer, roles, name, issued_s, expires_s))?;
        ticket.iter().try_for_each(|ticket| parts.serialize_element(ticket))?;
        parts.end()
    }
}

impl<'de> Deserialize<'de> for Grant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(PARTS_MAX, GrantVisitor)
    }
}

struct GrantVisitor;

impl<'de> Visitor<'de> for GrantVisitor {
    type Value = Grant;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a grant")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Grant, A::Error> {
        let missing = |at| de::Error::invalid_length(at, &self);
        let (mesh, peer, roles, name, issued_s, expires_s): (_, _, u8, _, _, _) =
            parts.next_element()?.ok_or_else(|| missing(0))?;
        let ticket = match roles & HAS_TICKET {
            0 => None,
            _ => Some(parts.next_element()?.ok_or_else(|| missing(1))?),
        };
        let roles = Roles(roles & !HAS_TICKET);
        Ok(Grant { mesh, peer, roles, name, issued_s, expires_s, ticket })
    }
}
