//! Search for the path of the project in the output of the preprocessor.
//!
//! That output is not always what the compiler sees. `-E` leaves the macros in most pragmas unexpanded, and ignores that
//! `#pragma GCC target` defines macros. With options such as `-fdirectives-only`, it expands nothing. In all these cases
//! a directive remains in the text, so every directive counts as a use of the path unless it is known to be harmless.

use mesh_protocol::relocation::Relocation;

use super::belongs_to_compiler;

/// Functions that the compiler replaces by the path of the source.
const BUILT_IN: &[&str] = &["__builtin_FILE", "__builtin_source_location"];

/// Pragmas that neither evaluate an expression nor define a macro.
const HARMLESS_PRAGMAS: &[&str] =
    &["GCC diagnostic ", "GCC visibility ", "clang diagnostic ", "pack(", "pack ", "weak "];

/// State of a search, which reads the output line by line.
pub(crate) struct PathSearch<'r> {
    relocation: &'r Relocation,
    /// The lines are from one of the compiler's headers, which restore the options that they change.
    is_in_compiler: bool,
}

impl<'r> PathSearch<'r> {
    pub(crate) fn new(relocation: &'r Relocation) -> Self {
        Self { relocation, is_in_compiler: false }
    }

    /// Reads the next line. Returns true if it contains the path of the project, or if the compiler may use that path
    /// because of it.
    pub(crate) fn matches(&mut self, line: &str) -> bool {
        if let Some(file) = marked_file(line) {
            self.is_in_compiler = belongs_to_compiler(file, self.relocation);
            return false;
        }
        line.contains(self.relocation.root().as_str())
            || BUILT_IN.iter().any(|name| line.contains(name))
            || line.trim_ascii_start().strip_prefix('#').is_some_and(|it| self.may_hide_path(it))
    }

    fn may_hide_path(&self, directive: &str) -> bool {
        directive.strip_prefix("pragma ").is_none_or(|pragma| {
            !self.is_in_compiler && !HARMLESS_PRAGMAS.iter().any(|it| pragma.starts_with(it))
        })
    }
}

/// Returns the file of a line marker, such as `# 1 "a.h" 1 3` (manual of GNU cpp, "Preprocessor Output").
pub(crate) fn marked_file(line: &str) -> Option<&str> {
    let (number, rest) = line.strip_prefix("# ")?.split_once(" \"")?;
    let (file, flags) = rest.split_once('"')?;
    let is_numeric = |text: &str| text.bytes().all(|byte| byte == b' ' || byte.is_ascii_digit());
    (is_numeric(number) && is_numeric(flags)).then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_may_depend_on_the_path_is_found() {
        let relocation = Relocation::of("/home/p".parse().unwrap()).unwrap();
        let intrinsics =
            "# 1 \"/usr/lib/gcc/12/include/avxintrin.h\" 1 3\n#pragma GCC target(\"avx\")";
        let after_intrinsics = format!("{intrinsics}\n# 2 \"a.c\" 2\n#pragma GCC target(\"avx\")");
        for (text, wanted) in [
            ("# 1 \"/home/p/a.c\"\nint a;", false),
            ("char *a = \"/home/p/a.c\";", true),
            ("char *a = R\"(\n# 1 \")\" \"/home/p/a.c\";", true),
            ("char *a = __builtin_FILE();", true),
            ("#pragma GCC diagnostic push\n#pragma pack(1)", false),
            ("#pragma unroll N", true),
            ("#define __STDC__ 1", true),
            (intrinsics, false),
            (&after_intrinsics, true),
        ] {
            let mut search = PathSearch::new(&relocation);
            assert_eq!(text.lines().any(|line| search.matches(line)), wanted, "{text}");
        }
    }
}
