//! The report of a command that has run in a sandbox.

use std::collections::BTreeMap;
use std::ffi::OsString;

use mesh_protocol::thunk::Usage;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::change::Changes;
use super::observed::{Observed, Section};
use super::uncacheable::Uncacheable;

/// Observations and changes of a command in a sandbox. It may come from a dishonest member.
#[derive(PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) observed: Observed,
    pub(crate) changes: Changes,
    /// Paths that the sandbox did not allow the command to change.
    pub(crate) refused: Vec<OsString>,
    /// Number of its queries. Without any, the report depends only on the thunk.
    pub(crate) queries: u32,
    pub(crate) usage: Usage,
    /// Reason why the result may be another one on the requester's machine.
    pub(crate) uncacheable: Option<Uncacheable>,
    /// End of a test, as wait(2) encodes it. Other commands have a report only if they succeed.
    pub(crate) status: i32,
    /// Parts of the trace of a test. Other commands have one, for their nondeterminism.
    #[serde(serialize_with = "by_number", deserialize_with = "without_numbers")]
    pub(crate) sections: Vec<Section>,
}

impl Report {
    /// Maximum number of sections, each of which becomes an object here.
    pub(crate) const SECTIONS_MAX: usize = 1000;
}

/// An empty section takes far more memory than bytes, so a small number bounds how many can be decoded.
fn by_number<S: Serializer>(sections: &[Section], to: S) -> Result<S::Ok, S::Error> {
    BTreeMap::from_iter((0..=u16::MAX).zip(sections)).serialize(to)
}

fn without_numbers<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Section>, D::Error> {
    Ok(BTreeMap::<u16, Section>::deserialize(from)?.into_values().collect())
}
