//! The first version of the file, read so that a node stays a member when it is updated.

use std::collections::BTreeMap;

use mesh_protocol::codec::{self, CodecError, Format};
use mesh_protocol::membership::{self, IssuedTicket, State};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Certificate, MeshId, Revocation, Ticket, TicketId};
use serde::{Deserialize, Serialize};

use super::{FILE_BYTES, now_s};

const FILE_FORMAT: Format = Format { magic: *b"\x89MBOOK\0\x01", bytes_max: FILE_BYTES };

#[derive(Serialize, Deserialize)]
struct MembershipFile {
    mesh: MeshId,
    own: Option<Certificate>,
    ticket: Option<Ticket>,
    name: String,
    members: BTreeMap<PeerId, Member>,
    revocations: BTreeMap<PeerId, Revocation>,
    issued: BTreeMap<TicketId, IssuedTicket>,
}

#[derive(Serialize, Deserialize)]
struct Member {
    certificate: Certificate,
    addresses: Vec<String>,
    met_s: u64,
}

/// Decodes a file of this version; `None` if it has another one.
pub(super) fn decode(bytes: &[u8]) -> Option<Result<State, CodecError>> {
    match codec::decode::<MembershipFile>(FILE_FORMAT, bytes) {
        Err(CodecError::Version(_)) => None,
        other => Some(other.map(MembershipFile::into_now)),
    }
}

impl MembershipFile {
    fn into_now(self) -> State {
        let Self { mesh, own, ticket, name, members, revocations, issued } = self;
        // This version has no such times: members count as seen now.
        let seen_s = now_s();
        let members = members.into_iter().map(|(peer, member)| {
            let Member { certificate, addresses, met_s } = member;
            (peer, membership::Member { certificate, addresses, met_s, seen_s })
        });
        State {
            mesh,
            own,
            ticket,
            name,
            is_ephemeral: false,
            members: members.collect(),
            revocations,
            farewells: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            issued,
        }
    }
}

/// Encodes a file of this version.
#[cfg(test)]
pub(super) fn encode(file: &State) -> Vec<u8> {
    let State { mesh, own, ticket, name, members, revocations, issued, .. } = file.clone();
    let members = members.into_iter().map(|(peer, member)| {
        let membership::Member { certificate, addresses, met_s, .. } = member;
        (peer, Member { certificate, addresses, met_s })
    });
    let members = members.collect();
    let file = MembershipFile { mesh, own, ticket, name, members, revocations, issued };
    codec::encode(FILE_FORMAT, &file).unwrap()
}
