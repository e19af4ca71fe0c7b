//! Signatures of reductions. The executor signs with its key, whose public part is its peer id.

use mesh_node_net::identity::NodeKey;
use mesh_protocol::codec::Message;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::claim::SignedReduction;

/// Returns the name of a peer as an executor in reductions: its id in hexadecimal.
pub(super) fn executor(peer: PeerId) -> String {
    peer.to_string()
}

/// Signs a reduction with this node's key. The signed bytes are its canonical encoding, which
/// begins with the magic number of its format and so cannot pass for another message.
pub(super) fn signed(
    key: &NodeKey,
    reduction: Reduction,
    remembered: bool,
) -> Result<SignedReduction, String> {
    let bytes = reduction.encode().map_err(|error| error.to_string())?;
    Ok(SignedReduction { signature: key.sign(&bytes), reduction, remembered })
}

/// Returns true if the reduction names this peer as its executor and has its valid signature.
pub(super) fn is_of(key: &NodeKey, peer: PeerId, signed: &SignedReduction) -> bool {
    let bytes = signed.reduction.encode();
    signed.reduction.executor == executor(peer)
        && bytes.is_ok_and(|bytes| key.verify(&peer.0, &bytes, &signed.signature))
}
