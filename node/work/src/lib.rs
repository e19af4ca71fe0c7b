//! The work of a node: the thunks of its own builds, and those that it runs for other members.
//!
//! | module | purpose |
//! |---|---|
//! | [`driver`] | runs the thunks of a build, on a local engine or on other members |
//! | [`leasing`] | leases thunks to other members, and runs theirs |
//! | [`credit`] | counts the work that was given and used |
//! | [`endorsements`] | shares the reputation of volunteers |

pub mod ansi;
pub mod credit;
pub mod driver;
pub mod endorsements;
pub mod histogram;
pub mod leasing;
mod outcome;
mod stored;
