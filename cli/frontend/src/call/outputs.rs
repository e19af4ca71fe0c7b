//! Names of the files that a compiler driver writes.
//!
//! GCC manual, "Overall Options" (`-dumpdir`, `-dumpbase`) and "Preprocessor Options" (`-MD`). For
//! `-c` and `-S`, the names are based on the output, or on the source if no output is given. In a
//! link, each source has its own files, whose names begin with that of the program.

use mesh_protocol::relocation::{DEPENDENCIES, MODULE_DEPENDENCIES};

use super::options::{Invocation, Language, Mode, SavedFiles, SourceFile};

/// File that the driver is expected to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) tag: &'static str,
    pub(crate) path: String,
    pub(crate) required: bool,
    /// Language of its source.
    pub(crate) language: Language,
}

/// Returns all files that the driver writes, except for the program of a link and those of
/// [`saved`].
pub(crate) fn expected(call: &Invocation) -> Vec<Expected> {
    let mut all = Vec::new();
    for source in &call.sources {
        let base = auxiliary_base(call, source);
        if call.mode != Mode::Link && !call.prints() {
            let path = call.output.clone().unwrap_or_else(|| main_name(call, source));
            let language = source.language;
            all.push(Expected { tag: "out", path, required: true, language });
        }
        all.extend(beside(call, source, &base));
    }
    let assembles = call.mode <= Mode::Object && !call.precompiles && !call.sources.is_empty();
    if let Some(path) = call.listing.clone().filter(|_| assembles) {
        all.push(Expected { tag: "listing", path, required: true, language: Language::Assembler });
    }
    if let Some(path) = &call.database {
        let language = call.sources.first().map_or(Language::C, |source| source.language);
        all.push(Expected { tag: "cdb", path: path.clone(), required: true, language });
    }
    all
}

/// Returns the files that `-save-temps` keeps, in the order in which the compiler writes them.
pub(crate) fn saved(call: &Invocation, is_clang: bool) -> Vec<Expected> {
    let Some(place) = call.saved_files else { return Vec::new() };
    let mut all = Vec::new();
    for source in &call.sources {
        let base = auxiliary_base(call, source);
        let own = stem(&source.path);
        let beside_output = call.output.as_ref().map_or("", |output| directory_of(output));
        let base = match (is_clang, place) {
            (true, SavedFiles::WithOutput) => format!("{beside_output}{own}"),
            (true, _) => own.to_owned(),
            (false, SavedFiles::Here) => base[directory_of(&base).len()..].to_owned(),
            (false, _) => base,
        };
        let preprocessed = match source.language {
            Language::C => Some("i"),
            Language::Cxx => Some("ii"),
            _ => None,
        };
        let is_compiled = !source.language.is_assembler();
        let has_text = source.language != Language::Assembler && call.mode == Mode::Object;
        let files = [
            ("temp", preprocessed),
            ("temp.bitcode", (is_clang && is_compiled).then_some("bc")),
            ("temp.text", has_text.then_some("s")),
        ];
        for (tag, suffix) in files {
            let Some(suffix) = suffix else { continue };
            let path = format!("{base}.{suffix}");
            all.push(Expected { tag, path, required: true, language: source.language });
        }
    }
    all
}

/// Returns the names, without suffix, that the profile of a source may have. Before GCC 11, profiles
/// of a link were named after the sources.
pub(crate) fn profile_names(call: &Invocation, source: &SourceFile) -> [String; 2] {
    [auxiliary_base(call, source), stem(&source.path).to_owned()]
}

fn directory_of(path: &str) -> &str {
    &path[..path.rfind('/').map_or(0, |at| at + 1)]
}

fn beside(call: &Invocation, source: &SourceFile, base: &str) -> Vec<Expected> {
    let mut all = Vec::new();
    let language = source.language;
    let mut add = |tag, suffix: &str, required| {
        all.push(Expected { tag, path: format!("{base}.{suffix}"), required, language });
    };
    let compiled = !source.language.is_assembler() && call.mode != Mode::Preprocess;
    if compiled && call.coverage_notes {
        // A source without functions has none.
        add("gcno", "gcno", false);
    }
    if compiled && call.stack_usage && !call.link_time {
        add("su", "su", false);
    }
    if call.split_debug && !matches!(call.mode, Mode::Preprocess | Mode::Assembly) {
        add("dwo", "dwo", true);
    }
    if call.time_trace {
        add("trace", "json", true);
    }
    let preprocessed = !matches!(
        source.language,
        Language::Assembler | Language::CPreprocessed | Language::CxxPreprocessed
    );
    if call.dependencies && preprocessed {
        let path = dependency_file(call, source);
        all.push(Expected { tag: DEPENDENCIES, path, required: true, language });
    }
    if call.modules.are_listed {
        let base = call.output.as_deref().map_or(base, without_suffix);
        let path = call.modules.list.clone().unwrap_or_else(|| format!("{base}.ddi"));
        all.push(Expected { tag: MODULE_DEPENDENCIES, path, required: true, language });
    }
    all
}

fn main_name(call: &Invocation, source: &SourceFile) -> String {
    if call.precompiles {
        return format!("{}.gch", source.path);
    }
    let suffix = if call.mode == Mode::Assembly { "s" } else { "o" };
    format!("{}.{suffix}", stem(&source.path))
}

/// Returns the beginning of the names of auxiliary files.
fn auxiliary_base(call: &Invocation, source: &SourceFile) -> String {
    let own = stem(&source.path);
    match (call.mode, &call.output) {
        (Mode::Link, None) => format!("a-{own}"),
        (Mode::Link, Some(output)) => {
            let program = without_exe(output);
            let is_only_input = call.sources.len() == 1
                && !call.link_words.iter().any(|word| !word.starts_with('-'));
            match program.rsplit('/').next() {
                Some(name) if is_only_input && name == own => program.to_owned(),
                _ => format!("{program}-{own}"),
            }
        }
        (_, None) => own.to_owned(),
        (_, Some(output)) => without_suffix(output).to_owned(),
    }
}

fn dependency_file(call: &Invocation, source: &SourceFile) -> String {
    match (&call.dependency_file, &call.output) {
        (Some(file), _) => file.clone(),
        (None, Some(output)) => format!("{}.d", without_suffix(output)),
        (None, None) => format!("{}.d", auxiliary_base(call, source)),
    }
}

fn without_exe(output: &str) -> &str {
    match output.rsplit('/').next() {
        Some("a.out") => output.strip_suffix(".out"),
        _ => output.strip_suffix(".exe"),
    }
    .unwrap_or(output)
}

/// Returns the name of a file without its directory and last suffix.
fn stem(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    without_suffix(name)
}

/// Removes the last suffix of a path. A name that consists of a suffix (`.o`) remains.
fn without_suffix(path: &str) -> &str {
    let start = path.rfind('/').map_or(0, |at| at + 1);
    match path[start..].rfind('.') {
        Some(0) | None => path,
        Some(at) => &path[..start + at],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::options::parse;

    fn paths(line: &str) -> Vec<String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut paths: Vec<String> =
            expected(&parse(&words, false).unwrap()).into_iter().map(|e| e.path).collect();
        paths.sort();
        paths
    }

    #[test]
    fn saved_files_have_the_names_that_the_compilers_give_them() {
        for (line, gcc, clang) in [
            ("-save-temps -c s.c -o d/x.o", "d/x.i d/x.s", "s.i s.bc s.s"),
            ("-save-temps=cwd -c s.c -o d/x.o", "x.i x.s", "s.i s.bc s.s"),
            ("-save-temps=obj -c s.cc -o d/x.o", "d/x.ii d/x.s", "d/s.ii d/s.bc d/s.s"),
            ("-save-temps -c s.S", "s.s", "s.s"),
            ("-save-temps -S s.c", "s.i", "s.i s.bc"),
        ] {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let call = parse(&words, false).unwrap();
            for (is_clang, wanted) in [(false, gcc), (true, clang)] {
                let paths: Vec<_> = saved(&call, is_clang).into_iter().map(|it| it.path).collect();
                assert_eq!(paths.join(" "), wanted, "{line}");
            }
        }
    }

    /// Files that GCC 12 writes, and GCC 16 for modules.
    #[test]
    fn outputs_have_the_names_that_gcc_gives_them() {
        let all = "-g -gsplit-dwarf -fstack-usage --coverage -MD";
        for (line, wanted) in [
            ("-c s.c", "s.o"),
            ("-c -g -gsplit-dwarf d/s.c", "s.dwo s.o"),
            ("-c ALL s.c -o d/x.o", "d/x.d d/x.dwo d/x.gcno d/x.o d/x.su"),
            ("-c ALL s.c -o d/x", "d/x d/x.d d/x.dwo d/x.gcno d/x.su"),
            ("-c ALL s.c -o d/x.y.o", "d/x.y.d d/x.y.dwo d/x.y.gcno d/x.y.o d/x.y.su"),
            ("-c -MD s.c u.c", "s.d s.o u.d u.o"),
            ("ALL s.c -o d/prog", "d/prog-s.dwo d/prog-s.gcno d/prog-s.su d/prog.d"),
            ("ALL s.c", "a-s.d a-s.dwo a-s.gcno a-s.su"),
            ("ALL -MF d/z.d s.c", "a-s.dwo a-s.gcno a-s.su d/z.d"),
            ("-S ALL s.c", "s.d s.gcno s.s s.su"),
            ("-S ALL s.c -o d/q.s", "d/q.d d/q.gcno d/q.s d/q.su"),
            ("-E -MD s.c -o d/q.i", "d/q.d d/q.i"),
            ("-c -Wp,-MD,d/x.d s.c", "d/x.d s.o"),
            ("-c -Wp,-MMD,d/x.d s.c -o d/s.o", "d/s.o d/x.d"),
            ("--coverage s.c -o d/s", "d/s.gcno"),
            ("--coverage s.c -o s.out", "s.out-s.gcno"),
            ("--coverage s.c -o d/a.out", "d/a-s.gcno"),
            ("--coverage s.c u.c -o s", "s-s.gcno s-u.gcno"),
            ("--coverage s.c u.o -o s", "s-s.gcno"),
            ("-shared -g -gsplit-dwarf s.c -o d/libx.so", "d/libx.so-s.dwo"),
            ("-c --coverage s.c -o d/.o", "d/.o d/.o.gcno"),
            ("-c -MD -fstack-usage s.s", "s.o"),
            ("d/s.h", "d/s.h.gch"),
            ("-c -MD -g -gsplit-dwarf d/s.h", "d/s.h.gch s.d"),
            ("-x c++-header -MD -c s.cc -o d/s.h.gch", "d/s.h.d d/s.h.gch"),
            ("-c -fdeps-format=p1689r5 s.cc -o d/s.cc.o", "d/s.cc.ddi d/s.cc.o"),
            ("-c -fdeps-format=p1689r5 d/s.cc", "s.ddi s.o"),
            ("-E -fdeps-format=p1689r5 -fdeps-file=x.json s.cc -o s.i", "s.i x.json"),
            ("-c -MJ d/s.json -ftime-trace s.c -o d/x.o", "d/s.json d/x.json d/x.o"),
        ] {
            let wanted: Vec<&str> = wanted.split_whitespace().collect();
            assert_eq!(paths(&line.replace("ALL", all)), wanted, "{line}");
        }
    }
}
