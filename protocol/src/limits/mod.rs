//! Every limit, one file per protocol, each with its reason.
//!
//! Input from outside (a file, a peer, a program's output) is measured against these before memory is
//! allocated for it. All limits are re-exported here, so that other code names `limits::TAG_BYTES`.

mod activity;
mod admission;
mod claim;
mod copies;
mod forwarding;
mod lease;
mod link;
mod membership;
mod offer;
mod overlay;
mod query;
mod reach;
mod records;
mod sandbox;
mod store;
mod submission;
mod thunk;
mod transfer;
mod volunteer;

pub use self::activity::*;
pub use self::admission::*;
pub use self::claim::*;
pub use self::copies::*;
pub use self::forwarding::*;
pub use self::lease::*;
pub use self::link::*;
pub use self::membership::*;
pub use self::offer::*;
pub use self::overlay::*;
pub use self::query::*;
pub use self::reach::*;
pub use self::records::*;
pub use self::sandbox::*;
pub use self::store::*;
pub use self::submission::*;
pub use self::thunk::*;
pub use self::transfer::*;
pub use self::volunteer::*;
