//! Programs that replace their outputs, whatever these were.

/// Parts of a compiler.
const COMPILER_PARTS: &[&str] =
    &["as", "cc1", "cc1plus", "collect2", "ld", "ld.bfd", "ld.gold", "ld.lld", "ld.mold"];

/// Returns true if a program with these arguments replaces its outputs, whatever they were. Options such as `cp -n`,
/// `install -b` and `tar -k` make it keep them, so that only those are accepted that are known not to.
pub(crate) fn replaces_outputs(program: &str, arguments: &[&[u8]]) -> bool {
    let has_only = |known: &[u8], word: &[u8]| word.iter().all(|letter| known.contains(letter));
    let options = || arguments.iter().filter_map(|word| word.strip_prefix(b"-"));
    let operands = arguments.len() - options().count();
    match program {
        // One of several sources may be missing, and be the copy of another one.
        "cp" => operands == 2 && options().all(|letters| has_only(b"Rafpr", letters)),
        "install" => {
            let modes = options().filter(|letters| letters.ends_with(b"m")).count();
            operands == 2 + modes && options().all(|letters| has_only(b"01234567Dcmp", letters))
        }
        "bsdtar" | "tar" => {
            let key = arguments.first().filter(|word| !word.starts_with(b"-")).copied();
            key.into_iter().chain(options()).all(|letters| has_only(b"CJacfjpvxz", letters))
        }
        _ => COMPILER_PARTS.contains(&program),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_forms_of_a_call_replace_outputs() {
        let replaces = |line: &str| {
            let mut words = line.split(' ');
            let program = words.next().unwrap();
            replaces_outputs(program, &words.map(str::as_bytes).collect::<Vec<_>>())
        };
        for line in
            ["cp a b", "cp -rp a b", "install -Dm 644 a b", "install -m755 a b", "tar xf a -C b"]
        {
            assert!(replaces(line), "{line}");
        }
        for line in [
            "cp -n a b",
            "cp --backup a b",
            "cp -t a b",
            "cp a b c",
            "install -C a b",
            "tar xkf a",
            "tar -rf a b",
            "tar xf a --skip-old-files",
            "mv a b",
        ] {
            assert!(!replaces(line), "{line}");
        }
    }
}
