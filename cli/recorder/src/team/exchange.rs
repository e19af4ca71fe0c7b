//! The way to the other members of a team.

use std::fmt::Debug;

use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::privacy::Cleared;
use mesh_store::{Store, StoreError};

/// A result of another member, which is in the store.
#[derive(Clone, Debug)]
pub struct Published {
    /// Members that may have the outputs that it names.
    pub holders: Vec<PeerId>,
    /// Name of its builder.
    pub member: String,
    /// The result.
    pub object: Digest,
}

/// The way to other members. All calls block for a limited time.
pub trait Exchange: Debug + Send + Sync {
    /// Returns the results that trusted members have published under a name, the latest first.
    fn find(&self, name: Cleared<ThunkName>) -> Vec<Published>;

    /// Fetches objects that a result names. Returns false if some did not arrive.
    fn fetch(&self, result: &Published, objects: &[Digest]) -> bool;

    /// Shares the reduction with this name.
    fn announce(&self, store: &Store, name: Cleared<ThunkName>);

    /// Withdraws what has these marks, here and from the other members.
    fn withdraw(&self, store: &Store, marks: &[RunMark]) -> Result<(), StoreError> {
        store.copies().withdraw(marks)
    }
}
