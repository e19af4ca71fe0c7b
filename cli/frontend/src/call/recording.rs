//! Options with which a compiler writes the path of its project into the output, or derives data from it.

/// Options that write the path of the project into the output, or data that depends on it.
const RECORDING: &[&str] = &[
    "-fprofile-generate",
    "-fprofile-arcs",
    "-fprofile-instr-generate",
    "-fprofile-update",
    // The name of a profile contains the path of its object.
    "-fprofile-use",
    "-MJ",
    "-fcoverage-mapping",
    "-funique-internal-linkage-names",
    // These compare a part of the path.
    "-finstrument-functions-exclude-file-list=",
    "-fprofile-filter-files=",
    "-fprofile-exclude-files=",
];

/// Options with which a compiler may write a part or a hash of a source's path, or pack it into bits. No search of the
/// output would find that.
pub(super) const DERIVING: &[&str] =
    &["-fsanitize", "-emit-llvm", "-fembed-bitcode", "-fpseudo-probe"];

/// Returns true for an option with which the output may depend on the path of the project.
pub(super) fn may_write_path(word: &str) -> bool {
    word.starts_with("-g") || is_recording(word) || DERIVING.iter().any(|it| word.starts_with(it))
}

pub(super) fn is_recording(word: &str) -> bool {
    RECORDING.iter().any(|name| word.starts_with(name))
}
