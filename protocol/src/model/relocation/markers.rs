//! Paths that mark a place in the outputs of steps.
//!
//! A step cannot be shared if its output has a marker as data. So that mesh can build mesh, its own code has each marker
//! only with gaps, and fills them when it runs. The constants are for other programs.

use std::hint::black_box;
use std::sync::LazyLock;

const WITH_GAPS: &str = "/mesh common root b7e2";

/// Root directory of every relocated project. No file contains this text by accident. See also [`common_root`].
pub const COMMON_ROOT: &str = text_of(&filled::<{ WITH_GAPS.len() }>(WITH_GAPS, b'-'));

/// Returns [`COMMON_ROOT`], without putting it into the program.
pub fn common_root() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| black_box(WITH_GAPS).replace(' ', "-"));
    &PATH
}

/// Returns the bytes of a marker with this one in place of each space.
pub const fn filled<const LENGTH: usize>(with_gaps: &str, filler: u8) -> [u8; LENGTH] {
    let (mut bytes, mut at) = ([filler; LENGTH], 0);
    while at < LENGTH {
        if with_gaps.as_bytes()[at] != b' ' {
            bytes[at] = with_gaps.as_bytes()[at];
        }
        at += 1;
    }
    bytes
}

/// Returns the text of a marker.
pub const fn text_of(marker: &[u8]) -> &str {
    match std::str::from_utf8(marker) {
        Ok(text) => text,
        Err(_) => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_root_is_that_of_all_releases() {
        assert_eq!([COMMON_ROOT, common_root()], ["/mesh-common-root-b7e2"; 2]);
    }
}
