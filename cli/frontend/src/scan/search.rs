//! Default search paths and predefined macros of compilers.

use std::sync::Arc;

use crate::lex::{self, Directives, SourceSyntax};
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::{Prober, QueryOutput, ToolBinary};

/// Language with its own search path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum SearchLanguage {
    C,
    Cxx,
    Assembler,
}

impl SearchLanguage {
    /// Returns the value of `-x` for this language.
    pub(crate) fn option(self) -> &'static str {
        match self {
            Self::C => "c",
            Self::Cxx => "c++",
            Self::Assembler => "assembler-with-cpp",
        }
    }
}

/// Search path and macros that a compiler has without options.
pub(crate) struct Defaults {
    /// Directories of the search path, in order and as the compiler writes them.
    pub(crate) directories: Vec<String>,
    /// Predefined macros, if the compiler lists them.
    pub(crate) macros: Option<Arc<Directives>>,
}

/// Returns the defaults of a compiler. Runs `-E -v -dM` once per compiler, language and relevant flags.
pub(crate) fn defaults(
    prober: &Prober<'_>,
    compiler: &ToolBinary,
    language: SearchLanguage,
    flags: &[String],
) -> PlanResult<Defaults> {
    defaults_by(prober, compiler, &query(language, flags))
}

/// The same for a program that prints its search path with these arguments.
pub(crate) fn defaults_by(
    prober: &Prober<'_>,
    compiler: &ToolBinary,
    arguments: &[&str],
) -> PlanResult<Defaults> {
    let unclear = || {
        let words = format!("{} does not print its include path", compiler.program.display());
        LocalReason::Toolchain(words)
    };
    let output = prober.ask(compiler, arguments)?;
    let found = directories_in(&output.stderr).ok_or_else(unclear)?;
    let macros = macros_in(&output);
    if !found.passed_over.iter().any(|directory| prober.directory.join(directory).is_dir()) {
        return Ok(Defaults { directories: found.listed, macros });
    }
    // One of them exists now, and only the compiler knows its position in the list.
    let output = prober.run(&compiler.program, arguments, prober.directory)?;
    Ok(Defaults { directories: directories_in(&output.stderr).ok_or_else(unclear)?.listed, macros })
}

/// Returns the arguments with which a compiler prints its defaults.
pub(crate) fn query(language: SearchLanguage, flags: &[String]) -> Vec<&str> {
    let own = ["-E", "-v", "-dM", "-x", language.option(), "/dev/null"];
    flags.iter().map(String::as_str).chain(own).collect()
}

fn macros_in(output: &QueryOutput) -> Option<Arc<Directives>> {
    let read = || Arc::new(lex::directives(output.stdout.as_bytes(), SourceSyntax::C));
    let is_list = output.success && output.stdout.starts_with("#define ");
    is_list.then(|| Arc::clone(output.directives.get_or_init(read)))
}

struct Directories {
    listed: Vec<String>,
    /// Directories that would be in the list if they existed.
    passed_over: Vec<String>,
}

fn directories_in(text: &str) -> Option<Directories> {
    let mut found = Directories { listed: Vec::new(), passed_over: Vec::new() };
    let mut inside = false;
    let mut ended = false;
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("ignoring nonexistent directory \"") {
            found.passed_over.push(rest.trim_end_matches('"').to_owned());
        } else if line.starts_with("#include <...>") {
            inside = true;
        } else if line.starts_with("End of search list") {
            ended = true;
            inside = false;
        } else if inside {
            found.listed.push(line.trim().to_owned());
        }
    }
    ended.then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_path_of_gcc_is_parsed() {
        let text = "ignoring nonexistent directory \"/usr/local/include/x\"\n\
                    #include \"...\" search starts here:\n#include <...> search starts here:\n \
                    /usr/lib/gcc/include\n /usr/include\nEnd of search list.\n";
        let found = directories_in(text).unwrap();
        assert_eq!(found.listed, ["/usr/lib/gcc/include", "/usr/include"]);
        assert_eq!(found.passed_over, ["/usr/local/include/x"]);
        assert!(directories_in("gcc: error\n").is_none());
    }
}
