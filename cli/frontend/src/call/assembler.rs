//! Assembler options that a compiler driver passes on (`-Wa,`).

/// Returns true for an option that requests a listing, such as `-adhlns=a.lst`. The letter `g` would add the time.
pub(crate) fn is_listing(word: &str) -> bool {
    let letters = word.strip_prefix("-a").and_then(|rest| rest.split('=').next());
    letters.is_some_and(|letters| letters.chars().all(|it| "cdhlmns".contains(it)))
}

/// Returns true for an option that makes the assembler read and write no other files.
pub(crate) fn is_harmless(word: &str) -> bool {
    const EXACT: &[&str] = &[
        "--mlink-relax",
        "--32",
        "--64",
        "--x32",
        "--crel",
        "--allow-experimental-crel",
        "--noexecstack",
        "--execstack",
        "--fatal-warnings",
        "--warn",
        "--no-warn",
        "-W",
        // Prints the version.
        "-v",
        "-g",
        "--gen-debug",
        "--nocompress-debug-sections",
        "-D",
        "-f",
        "-J",
        "-K",
        "-L",
        "--keep-locals",
        "-R",
        "-Z",
        "--strip-local-absolute",
        "--no-pad-sections",
        "--divide",
        "--traditional-format",
        "--sectname-subst",
        "--reduce-memory-overheads",
        "-Qy",
        "-Qn",
        "-EL",
        "-EB",
        "-O0",
        "-O1",
        "-O2",
        "-Os",
        "-O",
    ];
    const PREFIXES: &[&str] = &[
        "-m",
        "--gdwarf",
        "--gstabs",
        "-gstabs",
        "-gdwarf",
        "--compress-debug-sections",
        "--hash-size",
        "--listing-",
        "--debug-prefix-map=",
        "--elf-stt-common=",
        "--generate-missing-build-notes=",
        "--size-check=",
        "--alternate",
        "--defsym=",
        "--nocompress",
        "--gz",
    ];
    EXACT.contains(&word) || PREFIXES.iter().any(|prefix| word.starts_with(prefix))
}
