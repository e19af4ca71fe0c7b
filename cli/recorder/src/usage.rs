//! The usage of a run in released formats, which have no field for it.
//!
//! It travels as an absent path. Release 0.2.0 finds that path absent too, and skips it as a fact of an unknown kind.

use std::ffi::OsString;

use mesh_protocol::thunk::Usage;
use mesh_protocol::time::Span;

const USAGE: &str = "/.mesh/team/usage\n\n";

/// Returns the path for a usage. All such paths have the same length.
pub(crate) fn encode_usage(usage: Usage) -> OsString {
    format!("{USAGE}{:020} {:020}", usage.wall_time.us(), usage.cpu_time.us()).into()
}

/// Returns the usage that a path stands for.
pub(crate) fn decode_usage(path: &[u8]) -> Option<Usage> {
    let (wall, cpu) = str::from_utf8(path.strip_prefix(USAGE.as_bytes())?).ok()?.split_once(' ')?;
    let span = |text: &str| text.parse().ok().map(Span::from_us);
    Some(Usage { wall_time: span(wall)?, cpu_time: span(cpu)?, ..Usage::default() })
}
