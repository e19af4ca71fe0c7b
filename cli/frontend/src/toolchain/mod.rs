//! Tools of this machine: their programs, their libraries, and what they print about themselves.

pub(crate) mod closure;
pub(crate) mod debug_format;
pub(crate) mod dialect;
pub(crate) mod elf;
mod general_libraries;
pub(crate) mod native;
mod packaged;
pub(crate) mod prefix;
pub(crate) mod probe;
