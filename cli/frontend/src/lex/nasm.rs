//! Scanner for the directives of NASM's language that concern other files (NASM manual, "The NASM
//! Preprocessor" and "`INCBIN`"). Yasm has the same language.

/// Parts of a source that concern more than the source itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct NasmDirectives {
    /// Files of `%include` and `%pathsearch`.
    pub(crate) includes: Vec<Box<str>>,
    /// Files of `incbin`.
    pub(crate) binaries: Vec<Box<str>>,
    /// True if a macro may compose the name of a file.
    pub(crate) has_computed_name: bool,
    /// True if the source uses a variable of the environment (`%!NAME`, `%ifenv`).
    pub(crate) reads_environment: bool,
    /// True if the source uses the date or the time.
    pub(crate) reads_clock: bool,
    /// True if the source uses its own path.
    pub(crate) names_file: bool,
    /// True if the source has the word `map`, with which a flat binary gets a map file.
    pub(crate) names_map: bool,
}

/// Beginnings of macros that stand for the date or the time. New versions write `__?DATE?__`.
const CLOCKS: &[&str] = &["__date", "__time", "__utc_", "__posix_time"];

/// Reads the directives of `source`, whatever `%if` surrounds them.
pub(crate) fn directives(source: &[u8]) -> NasmDirectives {
    let mut found = NasmDirectives::default();
    let mut tokens = Tokens { bytes: source, at: 0 };
    while let Some(token) = tokens.next() {
        let Token::Word(word) = token else { continue };
        let word = word.to_ascii_lowercase().replace('?', "");
        match word.as_str() {
            "%include" | "%pathsearch" | "incbin" => {
                // The name of a macro comes first.
                if word == "%pathsearch" {
                    tokens.next();
                }
                match tokens.next() {
                    Some(Token::Text(name)) if word == "incbin" => found.binaries.push(name.into()),
                    Some(Token::Text(name)) => found.includes.push(name.into()),
                    _ => found.has_computed_name = true,
                }
            }
            word if word.starts_with("%!") || word.starts_with('%') && word.ends_with("env") => {
                found.reads_environment = true;
            }
            word => {
                found.reads_clock |= CLOCKS.iter().any(|clock| word.starts_with(clock));
                found.names_file |= word == "__file__";
                found.names_map |= word == "map";
            }
        }
    }
    found
}

enum Token<'a> {
    /// A name, a number or a directive.
    Word(&'a str),
    /// A string without its quotes.
    Text(&'a str),
    /// Any other character, or the end of a line.
    Other,
}

struct Tokens<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Tokens<'a> {
    fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a str {
        let start = self.at;
        while self.bytes.get(self.at).is_some_and(|byte| is_wanted(*byte)) {
            self.at += 1;
        }
        // Sources may have comments and strings in any encoding, but names of files must be UTF-8.
        std::str::from_utf8(&self.bytes[start..self.at]).unwrap_or_default()
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r'));
        let first = *self.bytes.get(self.at)?;
        let is_word = |byte: u8| {
            byte.is_ascii_alphanumeric()
                || matches!(byte, b'%' | b'_' | b'.' | b'$' | b'@' | b'?' | b'!')
                || !byte.is_ascii()
        };
        Some(match first {
            b';' => {
                self.take_while(|byte| byte != b'\n');
                Token::Other
            }
            b'"' | b'\'' | b'`' => {
                self.at += 1;
                let text = self.take_while(|byte| byte != first && byte != b'\n');
                self.at += usize::from(self.bytes.get(self.at) == Some(&first));
                Token::Text(text)
            }
            byte if is_word(byte) => Token::Word(self.take_while(is_word)),
            _ => {
                self.at += 1;
                Token::Other
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    #[test]
    fn files_are_found_outside_comments_and_strings() {
        let source = br#"
; %include "no.asm"
%include "a.asm"
 %Include 'b b.asm' ; "c.asm"
%if 0
%include `d.asm`
%endif
table: incbin "data.bin", 4
       db 'incbin "no"', "%include", 0
%pathsearch Found "e.asm"
"#;
        let found = directives(source);
        let names = |list: &[Box<str>]| list.iter().map(|name| (**name).to_owned()).collect();
        let includes: Vec<String> = names(&found.includes);
        let binaries: Vec<String> = names(&found.binaries);
        assert_eq!(includes, ["a.asm", "b b.asm", "d.asm", "e.asm"]);
        assert_eq!(binaries, ["data.bin"]);
        assert!(!found.has_computed_name && !found.reads_environment && !found.reads_clock);
    }

    #[test]
    fn dependencies_on_more_than_files_are_found() {
        assert!(directives(b"%include NAME").has_computed_name);
        assert!(directives(b"%macro m 1\nincbin %1\n%endmacro").has_computed_name);
        assert!(directives(b"db %!HOME").reads_environment);
        assert!(directives(b"%ifenv HOME").reads_environment);
        for clock in ["__DATE__", "__?TIME_NUM?__", "__?POSIX_TIME?__", "__UTC_DATE__"] {
            assert!(directives(format!("dd {clock}").as_bytes()).reads_clock, "{clock}");
        }
        assert!(directives(b"db __?FILE?__").names_file);
        assert_eq!(directives(b"%define x 1\nmov eax, [x]"), NasmDirectives::default());
    }

    #[test]
    fn any_bytes_are_accepted() {
        Fuzz::new("nasm").run(|bytes| !directives(bytes).includes.is_empty());
    }
}
