//! Failed compiles: meaning of the diagnostics, and effect on an older object.
//!
//! A sandbox contains some of the host's files, at the same paths. A compiler that fails there also
//! fails here, unless the sandbox lacked something: a file (see
//! [`Frontends::plan_with_compiler`]), a program, memory or disk space. The diagnostics show the
//! difference. An error in the source names a line of it; drivers, loaders and assemblers with a
//! problem of their own name themselves.
//!
//! [`Frontends::plan_with_compiler`]: super::Frontends::plan_with_compiler

/// Format of the diagnostics of a compiler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiagnosticFormat {
    /// GCC, compiling one source to an object.
    Gcc,
    /// Clang, compiling one source to an object.
    Clang,
}

/// Effect of a failed compile on the object of an earlier call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaleObject {
    /// The object remains.
    Kept,
    /// The compiler removes the object.
    Removed,
}

/// Beginnings of the diagnostics that follow a line number and come from the source. `fatal error`
/// and `internal compiler error` are missing on purpose.
const KINDS: &[&str] = &["error: ", "warning: ", "note: ", "Error: ", "Warning: ", "Info: ", " "];

/// Texts of the assembler's errors about files that it cannot read or write.
const FILE_TROUBLE: &[&str] = &["can't ", "file not found"];

/// Parts of errors about an option, which depend only on the compiler.
const UNKNOWN_OPTION: [&str; 2] =
    [": error: unrecognized command-line option ", ": error: unrecognized argument "];

/// End of the line between GCC's diagnostics and those of its assembler.
const ASSEMBLER: &str = ": Assembler messages:";

/// Path prefix of GCC's temporary files for the assembler. Their names change with each run, and
/// their directory may differ between machines.
const TEMPORARY: &str = "/tmp/cc";

/// Columns that GCC keeps free to the right of a caret on a terminal, including the last one.
const CARET_MARGIN: usize = 12;

/// Texts that GCC turns into links to its manual: options, attributes, weaknesses (CWE).
const LINKED: &[&str] = &["[-", "‘-", "'-", "attribute", "[CWE"];

/// Beginnings of clang's lines that are not about a source.
const CLANG_TROUBLE: &[&str] = &["clang", "error: ", "fatal error: ", "LLVM ERROR", "PLEASE "];

/// Terminal that a compiler writes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalInfo {
    /// Width in columns, if known.
    pub columns: Option<usize>,
    /// True if GCC may write links to this terminal.
    pub may_have_links: bool,
}

impl DiagnosticFormat {
    /// Classifies the diagnostics, without colours, of a compiler that exited with status 1.
    /// Returns `None` if anything but an error in the source may have caused the failure.
    pub fn classify(self, words: &str) -> Option<StaleObject> {
        match self {
            Self::Gcc => classify_gcc(words),
            Self::Clang => classify_clang(words),
        }
    }

    /// Returns true if the compiler writes the same text to this terminal as to a pipe, except for
    /// colours.
    pub fn matches_pipe_output(self, terminal: TerminalInfo, words: &str) -> bool {
        let width = terminal.columns.unwrap_or(usize::MAX);
        // GCC shifts a line of source if its caret would be too far to the right.
        let fits = |line: &str| line.rfind('^').is_none_or(|at| at + CARET_MARGIN <= width);
        let has_links = terminal.may_have_links && LINKED.iter().any(|it| words.contains(it));
        // clang breaks its lines.
        self == Self::Gcc && !has_links && words.lines().all(fits)
    }
}

fn classify_gcc(words: &str) -> Option<StaleObject> {
    let mut has_error = false;
    for line in words.lines().filter(|line| !is_context(line)) {
        if UNKNOWN_OPTION.iter().any(|part| line.contains(part)) {
            has_error = true;
            continue;
        }
        let text = diagnostic(line)?;
        has_error |= text.starts_with("error: ") || text.starts_with("Error: ");
    }
    let by_assembler = words.lines().any(|line| line.ends_with(ASSEMBLER));
    // The driver removes the assembler's output, and starts no assembler after an error.
    let object = if by_assembler { StaleObject::Removed } else { StaleObject::Kept };
    has_error.then_some(object)
}

/// Relies on the number of errors that clang prints at the end, because its output contains
/// unmarked lines of source.
fn classify_clang(words: &str) -> Option<StaleObject> {
    let last = words.lines().next_back()?;
    let has_counted = last.ends_with(" error generated.") || last.ends_with(" errors generated.");
    let is_trouble = |line: &str| {
        CLANG_TROUBLE.iter().any(|begin| line.starts_with(begin))
            || [": fatal error: ", ": error while loading"].iter().any(|it| line.contains(it))
    };
    (has_counted && !words.lines().any(is_trouble)).then_some(StaleObject::Removed)
}

/// Returns the text after `path:line:` or `path:line:column:` if the line is a diagnostic of the
/// source.
fn diagnostic(line: &str) -> Option<&str> {
    let text = line.match_indices(':').find_map(|(at, _)| {
        let rest = after_number(&line[at + 1..])?;
        Some(after_number(rest).unwrap_or(rest))
    });
    let text = text?.strip_prefix(' ')?;
    let is_trouble = text.starts_with("Error: ") && FILE_TROUBLE.iter().any(|it| text.contains(it));
    let is_known = KINDS.iter().any(|kind| text.starts_with(kind));
    (is_known && !is_trouble && !line.starts_with(TEMPORARY)).then_some(text)
}

fn after_number(text: &str) -> Option<&str> {
    let (number, rest) = text.split_once(':')?;
    number.parse::<u32>().ok().map(|_| rest)
}

/// Returns true for a line that gives the position of a diagnostic, quotes its source, or
/// summarises its consequences.
fn is_context(line: &str) -> bool {
    let of_compiler = line.strip_prefix("cc1: ").or_else(|| line.strip_prefix("cc1plus: "));
    if let Some(text) = of_compiler {
        let is_harmless = text.starts_with("note: ") || text.starts_with("warning: ");
        return is_harmless || text.ends_with(" warnings being treated as errors");
    }
    let begins = ["In ", "At ", " ", "compilation terminated due to "];
    line.is_empty()
        || begins.iter().any(|begin| line.starts_with(begin))
        || line.ends_with(':') && [": In ", ": At "].iter().any(|place| line.contains(place))
        || line.ends_with(ASSEMBLER) && !line.starts_with(TEMPORARY)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of GCC 12.
    #[test]
    fn errors_in_the_source_are_recognised() {
        for words in [
            "a.c:4:1: error: expected ‘)’ at end of input\n    4 | int a(\n      | ^~~\n",
            "In file included from /p/a.h:3,\n                 from b.c:1:\na.h:2:2: error: #error no\n",
            "a.c: In function ‘f’:\na.c:2:32: error: ‘u’ may be used uninitialized [-Werror=x]\n\
             cc1: some warnings being treated as errors\n",
            "In function ‘strcpy’,\n    inlined from ‘main’ at a.c:5:3:\n\
             /usr/include/s.h:9:1: error: writing 7 bytes\nAt top level:\n\
             cc1: note: unrecognized command-line option ‘-Wno-x’ may have been intended\n\
             cc1: all warnings being treated as errors\n",
            "a.cc: In instantiation of ‘T f() [with T = int]’:\na.cc:7:3:   required from here\n\
             a.cc:2:1: error: no match\ncompilation terminated due to -Wfatal-errors.\n",
            "cc: error: unrecognized command-line option ‘-fno-such’\n",
        ] {
            assert_eq!(DiagnosticFormat::Gcc.classify(words), Some(StaleObject::Kept), "{words}");
        }
        let words = "a.c: Assembler messages:\na.c:1: Error: no such instruction: `blah %eax'\n";
        assert_eq!(DiagnosticFormat::Gcc.classify(words), Some(StaleObject::Removed));
    }

    #[test]
    fn a_problem_of_a_tool_is_no_error_in_the_source() {
        let error = "a.c:4:1: error: expected ‘)’\n";
        assert_eq!(DiagnosticFormat::Gcc.classify(error), Some(StaleObject::Kept));
        for trouble in [
            "a.c:1:10: fatal error: a.h: No such file or directory\ncompilation terminated.\n",
            "a.c:1:10: internal compiler error: Segmentation fault\n",
            "gcc: fatal error: Killed signal terminated program cc1\ncompilation terminated.\n",
            "gcc: fatal error: cannot execute ‘as’: execvp: No such file or directory\n",
            "cc1: out of memory allocating 65536 bytes after a total of 1 bytes\n",
            "cc1: error: cannot load plugin x.so\n",
            "/usr/bin/as: error while loading shared libraries: libopcodes.so\n",
            "a.c: Assembler messages:\na.c:1: Error: file not found: data.bin\n",
            "a.c: Assembler messages:\na.c:1: Error: can't open x.s for reading: No such file\n",
            "a.c: Assembler messages:\na.c: Fatal error: can't write 8 bytes to section .text\n",
            "/tmp/ccAGCuAE.s: Assembler messages:\n/tmp/ccAGCuAE.s:4: Error: expected symbol name\n",
        ] {
            assert_eq!(
                DiagnosticFormat::Gcc.classify(&format!("{error}{trouble}")),
                None,
                "{trouble}"
            );
        }
        assert_eq!(DiagnosticFormat::Gcc.classify("a.c:1:1: warning: unused\n"), None, "no error");
        assert_eq!(DiagnosticFormat::Gcc.classify(""), None);
    }

    /// Output of clang 14.
    #[test]
    fn clang_output_is_understood_only_with_a_count_of_errors() {
        let error = "b.c:1:7: error: expected ')'\nint b(\n      ^\n";
        let classify = |rest: &str| DiagnosticFormat::Clang.classify(&format!("{error}{rest}"));
        assert_eq!(classify("1 error generated.\n"), Some(StaleObject::Removed));
        assert_eq!(classify("1 warning and 2 errors generated.\n"), Some(StaleObject::Removed));
        for trouble in [
            "",
            "b.c:2:10: fatal error: 'b.h' file not found\n2 errors generated.\n",
            "error: unable to open output file 'b.o': 'No space left on device'\n1 error generated.\n",
            "1 error generated.\nclang: error: unable to execute command: Killed\n",
        ] {
            assert_eq!(classify(trouble), None, "{trouble}");
        }
    }

    #[test]
    fn narrow_terminals_and_links_change_the_output() {
        let words = "a.c:1:9: error: no\n    1 | int f(x)\n      |       ^\n";
        let on = |columns, may_have_links, words: &str| {
            DiagnosticFormat::Gcc
                .matches_pipe_output(TerminalInfo { columns, may_have_links }, words)
        };
        assert!(on(None, true, words) && on(Some(26), true, words) && !on(Some(25), true, words));
        let optional = "a.c:1:9: error: unused [-Werror=unused]\n";
        assert!(on(Some(80), false, optional) && !on(Some(80), true, optional));
        let terminal = TerminalInfo { columns: None, may_have_links: false };
        assert!(!DiagnosticFormat::Clang.matches_pipe_output(terminal, words));
    }
}
