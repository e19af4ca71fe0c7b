//! Thunks that users write, in JSON or in Python, and the sandbox that runs them.

pub(crate) mod force;
pub(crate) mod python;
mod tools;
mod without_sandbox;
