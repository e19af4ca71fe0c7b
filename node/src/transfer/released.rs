//! Released names of items that have been renamed. Our own code does not use them.

use mesh_protocol::peer::PeerId;

use super::Transfers;
use crate::net::BoxStream;

#[doc(hidden)]
impl Transfers {
    pub fn serve_relayed(&self, peer: PeerId, stream: BoxStream) {
        self.serve_forwarded(peer, stream);
    }
}
