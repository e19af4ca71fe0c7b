//! Records that the macro guard writes to standard error: [`START`], a kind, a text and a zero.

/// Beginning of each record. The messages of rustc contain no zero.
pub(crate) const START: &[u8] = b"\0mesh-guard ";

/// The guard was loaded.
pub(crate) const READY: u8 = b'r';

/// A macro has asked for the variable with this name.
pub(crate) const VARIABLE: u8 = b'v';

/// rustc has opened the Rust source at this path.
pub(crate) const SOURCE: u8 = b's';

/// A macro was about to use this function or facility, and the guard has ended rustc.
pub(crate) const STOPPED: u8 = b'x';
