//! Removal of the escape sequences that programs write for terminals.

use std::sync::LazyLock;

use regex::bytes::Regex;

/// Removes colours (ECMA-48 control sequences) and hyperlinks (OSC 8). All other bytes stay, whatever their encoding.
pub fn strip_ansi(text: &[u8]) -> Vec<u8> {
    static SEQUENCES: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?s-u)\x1b\[[^@-~]*[@-~]?|\x1b\].*?(?:\x07|\x1b\\|$)").expect("it is valid")
    });
    // Most texts have none, and most processes then need no pattern.
    if text.contains(&0x1b) { SEQUENCES.replace_all(text, b"").into_owned() } else { text.to_vec() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_and_links_are_removed_and_text_is_kept() {
        let coloured =
            b"\x1b[01m\x1b[Ka.c:1:\x1b[m\x1b[K \x1b]8;;https://x\x07warning\x1b]8;;\x1b\\ [-W]\n";
        assert_eq!(strip_ansi(coloured), b"a.c:1: warning [-W]\n");
        assert_eq!(strip_ansi(b"plain \x1b"), b"plain \x1b");
        assert_eq!(strip_ansi(b"\x1b[1m\xe4\x08\x1b]8;;open"), b"\xe4\x08");
    }
}
