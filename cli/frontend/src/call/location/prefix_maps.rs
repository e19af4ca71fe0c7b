//! Options that replace the beginning of paths in the output (manual of GCC, `-ffile-prefix-map`).

use mesh_protocol::relocation::{Relocation, common_root};

/// Options for the paths in debug information.
pub(super) const DEBUG_MAPS: &[&str] = &["-ffile-prefix-map=", "-fdebug-prefix-map="];
/// Options for `__FILE__`.
pub(super) const MACRO_MAPS: &[&str] = &["-ffile-prefix-map=", "-fmacro-prefix-map="];

/// Returns true if one of these options replaces the root of the project.
pub(super) fn is_mapped(words: &[String], options: &[&str], relocation: &Relocation) -> bool {
    let old = |word: &String| {
        let value = options.iter().find_map(|option| word.strip_prefix(option))?;
        Some(value.split_once('=')?.0 == relocation.root().as_str())
    };
    words.iter().filter_map(old).any(|is_root| is_root)
}

/// Returns true if the call itself replaces the root in `__FILE__`.
pub(crate) fn maps_macros(words: &[String], relocation: &Relocation) -> bool {
    is_mapped(words, MACRO_MAPS, relocation)
}

/// Returns the first option that would have another effect in the relocated project. `paths` returns those that the
/// call uses. Compilers compare characters, not components: a map for `/p` also changes `/p-build/a.c`.
pub(crate) fn unstable_map<'w, 'p, P: Iterator<Item = &'p str>>(
    words: &'w [String],
    paths: impl Fn() -> P,
    relocation: &Relocation,
) -> Option<&'w String> {
    let root = relocation.root().as_str();
    let extends_root = |path: &str| {
        path.strip_prefix(root).is_some_and(|it| !it.is_empty() && !it.starts_with('/'))
    };
    words.iter().find(|word| {
        let map = word.split_once("-prefix-map=").and_then(|(_, value)| value.split_once('='));
        map.is_some_and(|(old, new)| match old {
            // GCC splits at the last `=`, and clang at the first.
            _ if new.contains('=') || new.contains(root) => true,
            _ if old == root => paths().any(extends_root),
            _ => root.starts_with(old) || common_root().starts_with(old),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_that_do_not_move_with_the_project_are_unstable() {
        let relocation = Relocation::of("/home/p".parse().unwrap()).unwrap();
        for (word, path, wanted) in [
            ("-ffile-prefix-map=/home/p=.", "/home/p/a.c", false),
            ("-ffile-prefix-map=/home/p/src=.", "/home/p/a.c", false),
            ("-ffile-prefix-map=/usr=/x", "/home/p-build", false),
            ("-ffile-prefix-map=/home/p=.", "/home/p-build", true),
            ("-fmacro-prefix-map=/home=.", "/home/p/a.c", true),
            ("-fdebug-prefix-map=/m=.", "/home/p/a.c", true),
            ("-Wa,--debug-prefix-map=/=", "/home/p/a.c", true),
            ("-ffile-prefix-map=.=/home/p", "/home/p/a.c", true),
            ("-ffile-prefix-map=/home/p=a=b", "/home/p/a.c", true),
        ] {
            let words = [word.to_owned()];
            let found = unstable_map(&words, || [path].into_iter(), &relocation);
            assert_eq!(found.is_some(), wanted, "{word} with {path}");
        }
    }
}
