//! Options because of which the output of a compiler depends on the path of its project.

pub(crate) mod prefix_maps;

use mesh_protocol::relocation::{Installations, Relocation};

use super::options::{Invocation, Mode};
use super::recording::{DERIVING, is_recording};
use super::table::{self, Meaning};
use crate::path_binding::{PathBinding, PathMapping};
use crate::view::is_below;
use prefix_maps::{DEBUG_MAPS, MACRO_MAPS, is_mapped};

/// Linker options whose value is written into the output.
const RECORDING_LINK: &[&str] = &["-soname", "-h", "-Map", "--Map"];

/// Use of the source's name in a translation unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileNameUses {
    /// It may expand `__FILE__`, or something with the same effect.
    pub(crate) is_named: bool,
    /// It does so for the message of an assertion.
    pub(crate) is_asserted: bool,
    /// It includes `assert.h`.
    pub(crate) includes_assert: bool,
    /// It does so, and it is not known whether it has assertions.
    pub(crate) has_assert: bool,
    /// It may use `__PRETTY_FUNCTION__`, in which clang names lambdas by their place.
    pub(crate) is_in_types: bool,
    /// A source or a directory of headers has an absolute path that moves.
    pub(crate) has_moving_paths: bool,
}

/// Result of looking for the path of the project in the output of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Found {
    /// The output does not contain it.
    Nothing,
    /// The output contains it for this reason.
    Dependence(PathBinding),
    /// The output may contain it, because the source uses `__FILE__`.
    FileName,
    /// The output is intermediate code that names its sources. These names reach a program only as
    /// debug information.
    IntermediateCode,
}

/// Returns the option or property because of which the output depends on the path of the project.
/// Debug information, for example, contains the working directory.
pub(crate) fn path_dependence(
    call: &Invocation,
    words: &[String],
    uses: FileNameUses,
    relocation: &Relocation,
    mapping: PathMapping,
) -> Found {
    let is_mapped = |options: &[&str]| is_mapped(words, options, relocation);
    let maps_debug = mapping.is_on() || is_mapped(DEBUG_MAPS);
    let maps_macros = mapping == PathMapping::All || is_mapped(MACRO_MAPS);
    let maps_assertions = mapping.is_on() || maps_macros;
    let mut named = call.sources.iter().map(|source| &source.path).chain(&call.forced);
    let is_absolute = uses.has_moving_paths || named.any(|path| relocation.is_in(path));
    let is_deriving = |word: &&String| DERIVING.iter().any(|name| word.starts_with(name));
    let deriving =
        words.iter().find(is_deriving).filter(|_| is_absolute || call.link_time).cloned();
    let recording = words.iter().find(|word| is_recording(word)).cloned();
    // The reasons that no map removes come first, so that the advice to map paths holds.
    let recording = match call {
        _ if call.coverage_notes => Some(PathBinding::Coverage),
        _ => recording.or_else(|| recorded_word(words, relocation)).map(PathBinding::Argument),
    };
    let recording = recording.or_else(|| match call {
        _ if debugs(call, words) && !maps_debug => {
            Some(deriving.clone().map_or(PathBinding::DebugInformation, PathBinding::Argument))
        }
        // Intermediate code is compressed, so that no search would find the path in it.
        _ if call.link_time && !(maps_debug && maps_assertions) => {
            Some(PathBinding::IntermediateCode)
        }
        _ => has_run_path(call, relocation).then_some(PathBinding::RunPath),
    });
    if let Some(reason) = recording {
        return Found::Dependence(reason);
    }
    // The paths in that file are converted.
    if call.writes_text() {
        return Found::Nothing;
    }
    // `-M` breaks lines by their length.
    let writes_paths = (call.mode == Mode::Preprocess || call.prints())
        && !call.syntax_only
        && words.iter().any(|it| relocation.is_in(it));
    if writes_paths && !maps_macros {
        return Found::Dependence(PathBinding::Preprocessing);
    }
    if let Some(option) = deriving {
        return Found::Dependence(PathBinding::Argument(option));
    }
    // Maps do not apply to the names of types.
    if is_absolute && uses.is_in_types {
        return Found::Dependence(PathBinding::FunctionMacro);
    }
    let asserts = uses.is_asserted || uses.has_assert && !disables_assertions(call);
    if is_absolute && (uses.is_named && !maps_macros || asserts && !maps_assertions) {
        return Found::FileName;
    }
    if call.link_time { Found::IntermediateCode } else { Found::Nothing }
}

/// Returns true if the call defines `NDEBUG`.
pub(crate) fn disables_assertions(call: &Invocation) -> bool {
    call.defines.iter().any(|it| it.starts_with("NDEBUG"))
}

/// Returns true for the path of a header that comes with a compiler outside of the project.
pub(crate) fn belongs_to_compiler(header: &str, root: Option<&str>) -> bool {
    // Debian has the configuration of libstdc++ in a directory for each architecture.
    let is_configuration = header.starts_with("/usr/include/") && header.contains("/c++/");
    let has_usual_place =
        ["/include/c++/", "/lib/gcc/", "/lib/clang/"].iter().any(|part| header.contains(part));
    (is_configuration || has_usual_place)
        && header.starts_with('/')
        && root.is_none_or(|root| !is_below(header, root))
}

/// Returns true for an option that compresses debug information, so that no search would find a path in it. Directives
/// of the assembler can ask for such information without `-g`.
pub(crate) fn compresses(word: &str) -> bool {
    word.starts_with("-gz") || word.starts_with("--gz") || word.contains("-compress-debug-sections")
}

/// Returns true if the object may have intermediate code for accelerators. Without a seed, it differs in each run anyway.
pub(crate) fn may_offload(call: &Invocation, words: &[String]) -> bool {
    let has = |option: &str| words.iter().any(|word| word.starts_with(option));
    !call.sources.is_empty() && has("-frandom-seed") && (has("-fopenmp") || has("-fopenacc"))
}

/// Returns true if a run path of a link is in the project. libtool passes the option and its value separately.
fn has_run_path(call: &Invocation, relocation: &Relocation) -> bool {
    let parts = Vec::from_iter(call.link_words.iter().flat_map(|word| word.splitn(2, '=')));
    parts
        .windows(2)
        .any(|it| ["-rpath", "--rpath", "-R"].contains(&it[0]) && relocation.is_in(it[1]))
}

/// Returns true if the outputs may depend on the path of the compiler's installation, although options replace it.
pub(crate) fn uses_installation(
    call: &Invocation,
    words: &[String],
    installations: &Installations,
) -> bool {
    let hides = |word: &String| compresses(word) || DERIVING.iter().any(|it| word.starts_with(it));
    call.records
        || call.precompiles
        || call.saved_files.is_some()
        || call.prints() && !call.syntax_only
        || call.has_fortran_source()
        || call.defines.iter().any(|it| installations.are_in(it))
        || !call.sources.is_empty() && words.iter().any(hides)
}

/// Returns true if the compiler may use the path of its working directory, which it takes from `PWD`. With
/// `maps_paths`, debug information does not count, because it then names neither of the paths.
pub(crate) fn uses_directory(call: &Invocation, words: &[String], maps_paths: bool) -> bool {
    const OPTIONS: &[&str] =
        &["-Xassembler", "-Xclang", "-fdiagnostics-absolute-paths", "-fworking-directory"];
    // Its directives can ask for debug information.
    let has_assembly = call.sources.iter().any(|source| source.language.is_assembler());
    let is_in_output = call.coverage_notes || call.precompiles || call.time_trace || call.records;
    is_in_output
        || call.precompiled.is_some()
        || call.uses_profile
        || words.iter().any(|word| is_recording(word) || OPTIONS.contains(&word.as_str()))
        || !maps_paths && (call.link_time || has_assembly || debugs(call, words))
}

/// Returns true if the call writes new debug information.
pub(crate) fn debugs(call: &Invocation, words: &[String]) -> bool {
    let for_assembler = words.iter().filter_map(|word| word.strip_prefix("-Wa,"));
    let mut for_assembler = for_assembler.flat_map(|words| words.split(','));
    let is_debug = |word: &str| word.starts_with("-g") || word.starts_with("--g");
    !call.sources.is_empty() && (call.debug || for_assembler.any(is_debug))
}

/// Returns the first argument that contains the path of the project, unless it only tells the
/// compiler where a file is.
fn recorded_word(words: &[String], relocation: &Relocation) -> Option<String> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let Some(((name, form, meaning), joined)) = table::row(word) else { continue };
        let is_separate = form.is_separate(joined);
        let value = if is_separate { words.next() } else { Some(word) };
        let Some(value) = value.filter(|value| relocation.is_in(value)) else { continue };
        let is_harmless = match meaning {
            Meaning::Plain => {
                matches!(name, "-MT" | "-MQ" | "-fdeps-target=")
                    || [DEBUG_MAPS, MACRO_MAPS]
                        .into_iter()
                        .flatten()
                        .any(|option| word.starts_with(option))
            }
            Meaning::LinkerWords => {
                !value.split([',', '=']).any(|part| RECORDING_LINK.contains(&part))
            }
            // The path itself is the next argument.
            Meaning::Define | Meaning::Local | Meaning::LinkPlain => false,
            _ => true,
        };
        if !is_harmless {
            return Some(word.clone());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::options::parse;

    #[test]
    fn outputs_that_contain_the_path_are_recognised() {
        let relocation = Relocation::of("/home/p".parse().unwrap()).unwrap();
        let none = FileNameUses::default();
        let named = FileNameUses { is_named: true, ..none };
        let asserts = FileNameUses { has_assert: true, ..none };
        let yes = Found::Dependence;
        let argument = |word: &str| yes(PathBinding::Argument(word.to_owned()));
        for (line, uses, wanted) in [
            ("-c a.c", named, Found::Nothing),
            (
                "-O2 -I/home/p/include -c /home/p/a.c -o a.o -MD -MT /home/p/a.o",
                none,
                Found::Nothing,
            ),
            ("-c /home/p/a.c", named, Found::FileName),
            ("-c a.c", FileNameUses { has_moving_paths: true, ..named }, Found::FileName),
            ("-c /home/p/a.c", asserts, Found::FileName),
            ("-DNDEBUG -c /home/p/a.c", asserts, Found::Nothing),
            ("-M -MT /home/p/a.o a.c", none, yes(PathBinding::Preprocessing)),
            ("-fmacro-prefix-map=/home/p=. -c /home/p/a.c", named, Found::Nothing),
            ("-g -c a.c", none, yes(PathBinding::DebugInformation)),
            ("-g -g0 -c a.c", none, Found::Nothing),
            ("-g a.o -o a", none, Found::Nothing),
            ("-Wa,--noexecstack,--gdwarf-5 -c a.c", none, yes(PathBinding::DebugInformation)),
            ("-g -ffile-prefix-map=/home/p=. -c a.c", none, Found::Nothing),
            ("-g -ffile-prefix-map=/home/p/src=. -c a.c", none, yes(PathBinding::DebugInformation)),
            ("-flto -c a.c", none, yes(PathBinding::IntermediateCode)),
            ("-flto -ffile-prefix-map=/home/p=. -c a.c", none, Found::IntermediateCode),
            ("-flto -fdebug-prefix-map=/home/p=. -c a.c", none, yes(PathBinding::IntermediateCode)),
            (
                "-flto -fsanitize=undefined -ffile-prefix-map=/home/p=. -c a.c",
                none,
                argument("-fsanitize=undefined"),
            ),
            ("-fsanitize=address -c a.c", none, Found::Nothing),
            ("-fsanitize=address -c /home/p/a.c", none, argument("-fsanitize=address")),
            ("-g -fsanitize=address -c /home/p/a.c", none, argument("-fsanitize=address")),
            ("-g --coverage -c a.c", none, yes(PathBinding::Coverage)),
            ("--coverage -c a.c", none, yes(PathBinding::Coverage)),
            ("-fprofile-generate -c a.c", none, argument("-fprofile-generate")),
            ("-DDATA=\"/home/p/data\" -c a.c", none, argument("-DDATA=\"/home/p/data\"")),
            ("-D DATA=/home/p -c a.c", none, argument("-D")),
            ("-E /home/p/a.c", none, yes(PathBinding::Preprocessing)),
            ("-E /home/p/a.c -o a.i", named, Found::Nothing),
            ("-fsyntax-only /home/p/a.c", none, Found::Nothing),
            (
                "-c /home/p/a.c",
                FileNameUses { is_in_types: true, ..none },
                yes(PathBinding::FunctionMacro),
            ),
            ("/home/p/a.o -L/home/p/lib -lx -o /home/p/x", none, Found::Nothing),
            ("a.o -Wl,-rpath,/home/p/lib -o x", none, yes(PathBinding::RunPath)),
            ("a.o -Wl,-rpath=/usr/lib:/home/p/lib -o x", none, yes(PathBinding::RunPath)),
            ("a.o -Wl,-rpath -Wl,/home/p/lib -o x", none, yes(PathBinding::RunPath)),
            ("a.o -Wl,-rpath,/usr/lib /home/p/b.o -o x", none, Found::Nothing),
            ("a.o -Wl,-T,/home/p/x.ld -o x", none, Found::Nothing),
        ] {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let call = parse(&words, false).unwrap();
            let found = path_dependence(&call, &words, uses, &relocation, PathMapping::Off);
            assert_eq!(found, wanted, "{line}");
        }
    }
}
