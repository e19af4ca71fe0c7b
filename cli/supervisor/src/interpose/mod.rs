//! Stand-ins for a build's tools, the ways to put them in place, and their protocol with the
//! supervisor.

pub(crate) mod binding;
pub(crate) mod by_path;
pub(crate) mod interposer;
pub(crate) mod launcher;
pub(crate) mod preload;
pub(crate) mod protocol;
pub(crate) mod tools;
pub(crate) mod unknown;
pub(crate) mod unmask;
