//! Farewells: signed statements of members that they leave.

use super::{Book, Denied, Registry, SigningKey, State};
use crate::limits;
use crate::wire::admission::{Certificate, Farewell};

impl Book {
    /// Returns all known farewells.
    pub fn farewells(&self) -> impl Iterator<Item = &Farewell> {
        self.state.farewells.values()
    }

    /// Applies a verified farewell. Returns true if it is new.
    pub fn learn_farewell(&mut self, farewell: &Farewell) -> bool {
        let (peer, at_s) = (farewell.peer, farewell.at_s);
        if peer == self.own() {
            // Only an ephemeral node leaves while it runs. Otherwise another machine has this key.
            let left_s = self.annex.left_s.max((!self.is_ephemeral()).then_some(at_s));
            self.changes.annex |= std::mem::replace(&mut self.annex.left_s, left_s) != left_s;
            return false;
        }
        if self.state.has_heard(farewell) {
            return false;
        }
        let is_known = self.state.farewells.contains_key(&peer);
        if !is_known && self.state.farewells.len() >= limits::FAREWELLS_KEPT {
            let oldest = self.state.farewells.values().min_by_key(|known| known.at_s);
            match oldest.map(|oldest| (oldest.peer, oldest.at_s)) {
                Some((oldest, since_s)) if since_s < at_s => self.state.farewells.remove(&oldest),
                _ => return false,
            };
        }
        self.state.farewells.insert(peer, farewell.clone());
        if self.contact(peer).is_some_and(|member| farewell.ends(&member.certificate)) {
            self.remove(peer);
        }
        self.changes.state = true;
        true
    }
}

impl State {
    /// Returns true if this farewell, or a later one of the same peer, is known.
    pub fn has_heard(&self, farewell: &Farewell) -> bool {
        let known = self.farewells.get(&farewell.peer);
        known.is_some_and(|known| known.at_s >= farewell.at_s)
    }

    /// Returns true if a known farewell ends this certificate.
    pub(super) fn has_left(&self, certificate: &Certificate) -> bool {
        self.farewells.get(&certificate.peer()).is_some_and(|it| it.ends(certificate))
    }
}

impl<K: SigningKey> Registry<K> {
    /// Returns a signed statement that this node leaves.
    pub fn farewell(&self, now_s: u64) -> Result<Farewell, Denied> {
        let signature = [[0; 32]; 2];
        let (mesh, peer) = (self.state.mesh, self.own());
        // A clock that was set back must not keep this node in the mesh.
        let issued_s = self.state.own.as_ref().map_or(0, |own| own.member.grant.issued_s);
        let at_s = now_s.max(issued_s);
        let mut farewell = Farewell { mesh, peer, at_s, signature };
        farewell.signature = self.node.sign(&farewell.signed_bytes()?);
        Ok(farewell)
    }
}
