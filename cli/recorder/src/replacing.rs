//! Programs that look at their output only in order to replace it.
//!
//! `cp a b` looks whether `b` exists, but does the same in both cases. If its result depended on that look, it would run
//! again as soon as it had created `b`. The look is only harmless if the same program then writes the file: what it
//! looks for in vain, and another program creates later, is an input. A file that is truncated (`> b`), or is the target of
//! rename(2), is a similar case.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mesh_watch::Pid;

use super::observation::{FILE, Observation, Status};
use super::own::Own;

/// Parts of a compiler.
const COMPILER_PARTS: &[&str] =
    &["as", "cc1", "cc1plus", "collect2", "ld", "ld.bfd", "ld.gold", "ld.lld", "ld.mold"];

/// Returns true if a program with these arguments replaces its outputs, whatever they were. Options such as `cp -n`,
/// `install -b` and `tar -k` make it keep them, so that only those are accepted that are known not to.
pub(super) fn replaces_outputs(program: &str, arguments: &[&[u8]]) -> bool {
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

/// Paths whose earlier state is of no importance, as far as the command has come. Each has the first process of the
/// program that replaces it, or none if any other program has overwritten it.
#[derive(Default)]
pub(super) struct Replaced(BTreeMap<PathBuf, Option<Pid>>);

impl Replaced {
    /// Records the first use of a path: a look by a program that replaces its outputs, or overwriting it.
    pub(super) fn add(&mut self, place: &Path, replacer: Option<Pid>) {
        self.0.insert(place.to_owned(), replacer);
    }

    /// Records a look at the earlier state, or a change of the name or the attributes. Only the same program may make them.
    pub(super) fn confirm(&mut self, place: &Path, replacer: Option<Pid>) {
        if replacer.is_none() || self.0.get(place) != Some(&replacer) {
            self.0.remove(place);
        }
    }

    /// Returns what matters of the observation of a path that has changed, and notes how to repeat the change.
    pub(super) fn relax(
        &self,
        place: &Path,
        seen: &Observation,
        own: &mut Own,
    ) -> Option<Observation> {
        let replacer = self.0.get(place)?;
        let may_be_absent = match seen {
            Observation::Absent => true,
            // The assembler writes to an empty file, but removes any other one.
            Observation::Entry { found, .. } if found.length == 0 && replacer.is_some() => {
                return None;
            }
            // Otherwise the file has kept permissions that a new one might not get.
            Observation::Entry { found, content: None, .. } if found.kind == FILE => own.is_entry,
            _ => return None,
        };
        let now = Status::at(place).filter(Status::is_ordinary_file)?;
        // A linker removes its output first, because programs may be running from it.
        own.is_entry |= may_be_absent && replacer.is_some();
        Some(Observation::Replaced { mode: now.mode, may_be_absent })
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
