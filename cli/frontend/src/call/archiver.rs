//! Parser for the command line of the archiver (GNU ar manual). Accepts all operations but `x`.

use std::collections::BTreeSet;

use object::read::ReadRef;
use object::read::archive::{ArchiveFile, ArchiveKind};

use crate::reason::{LocalReason, PlanResult};

/// Modifiers with an argument: the member beside which others are placed.
const POSITIONS: [char; 3] = ['a', 'b', 'i'];

/// Parsed call of the archiver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Arguments {
    pub(crate) archive: String,
    pub(crate) members: Vec<String>,
    letters: String,
    /// True for `D`, false for `U`. The last one counts.
    pub(crate) deterministic: Option<bool>,
}

/// Parses the arguments behind the name of the program.
pub(crate) fn parse(words: &[String]) -> PlanResult<Arguments> {
    let mut words = words.iter().peekable();
    let mut letters = String::new();
    // Letters come first, with or without a dash. Further arguments with a dash may add more.
    while let Some(word) = words.peek() {
        let is_first = letters.is_empty();
        match word.as_str() {
            "--version" | "--help" | "-V" => {
                return Err(LocalReason::Question(word.to_string()).into());
            }
            "--plugin" => drop(words.next()),
            word if word.starts_with("--plugin=") => {}
            word if word.starts_with("--") => {
                return Err(LocalReason::Option(word.to_owned()).into());
            }
            word => match word.strip_prefix('-') {
                Some(more) => letters.push_str(more),
                None if is_first => letters.push_str(word),
                None => break,
            },
        }
        words.next();
    }
    let deterministic = letters.chars().rev().find_map(|letter| match letter {
        'D' => Some(true),
        'U' => Some(false),
        _ => None,
    });
    check_letters(&letters)?;
    if letters.contains(POSITIONS) {
        words.next();
    }
    let archive = words.next().ok_or(LocalReason::Unclear("ar without an archive"))?.clone();
    Ok(Arguments { archive, members: words.cloned().collect(), letters, deterministic })
}

impl Arguments {
    /// Returns true if the call only prints members or their names.
    pub(crate) fn prints(&self) -> bool {
        self.letters.contains(['t', 'p'])
    }

    /// Returns true if the call does the work of `ranlib`.
    pub(crate) fn only_indexes(&self) -> bool {
        !self.letters.contains(['r', 'q', 'd', 'm'])
    }

    /// Returns true if the call keeps members that are newer than their files.
    pub(crate) fn updates(&self) -> bool {
        self.letters.contains('u')
    }

    /// Returns the files that the call adds. Other operations name members of the archive.
    pub(crate) fn files(&self) -> &[String] {
        if self.letters.contains(['d', 'm', 't', 'p']) { &[] } else { &self.members }
    }

    /// Returns true if the call deletes or moves members. It leaves the archive alone if they are missing.
    pub(crate) fn rearranges(&self) -> bool {
        self.letters.contains(['d', 'm'])
    }

    /// Returns true if this archive has one of the members that the call names.
    pub(crate) fn names_member_of<'d>(&self, archive: impl ReadRef<'d>) -> bool {
        let is_named = |name: &[u8]| self.members.iter().any(|member| member.as_bytes() == name);
        let parsed = ArchiveFile::parse(archive);
        parsed.is_ok_and(|it| {
            it.members().map_while(Result::ok).any(|member| is_named(member.name()))
        })
    }

    /// Returns true if the names of members are the beginnings of their paths.
    pub(crate) fn cuts_paths(&self) -> bool {
        self.letters.contains('f') && self.letters.contains(['P', 'T'])
    }

    /// Returns true if the archive will be thin: it names its members, but does not contain them.
    pub(crate) fn is_thin(&self) -> bool {
        self.letters.contains('T')
    }

    /// Returns true if the result does not depend on this existing archive, because the call
    /// replaces each member at its position. The thunk is then the same as that of the build that
    /// created the archive.
    pub(crate) fn makes_anew<'d>(&self, archive: impl ReadRef<'d>) -> bool {
        // Without `c`, it reports that it creates the archive; `v` reports whether members are
        // replaced or added; `P` and `f` match other names.
        let is_silent = self.letters.contains('c') && !self.letters.contains('v');
        if !self.letters.contains('r')
            || !is_silent
            || self.letters.contains(['P', 'f', 'q'])
            || self.letters.contains(POSITIONS)
        {
            return false;
        }
        let given = self.members.iter().map(|member| base_name(member));
        let Ok(parsed) = ArchiveFile::parse(archive) else { return false };
        // The kind is unknown if the archive has neither symbols nor long names.
        let is_gnu =
            matches!(parsed.kind(), ArchiveKind::Gnu | ArchiveKind::Gnu64 | ArchiveKind::Unknown);
        let held: Result<Vec<_>, _> =
            parsed.members().map(|member| member.map(|member| member.name())).collect();
        let Ok(held) = held else { return false };
        let is_same = given.map(str::as_bytes).eq(held.iter().copied());
        // If two members have the same name, both replace the first one. Compare only names that
        // were given, because names may overlap in a damaged file.
        is_gnu
            && is_same
            && !parsed.is_thin()
            && held.iter().collect::<BTreeSet<_>>().len() == held.len()
    }
}

/// Returns true if a member of an archive has a modification time.
pub(crate) fn has_times<'d>(archive: impl ReadRef<'d>) -> bool {
    ArchiveFile::parse(archive)
        .is_ok_and(|it| it.members().map_while(Result::ok).any(|member| member.date() != Some(0)))
}

fn base_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

fn check_letters(letters: &str) -> PlanResult<()> {
    let has = |letter: char| letters.contains(letter);
    let reason = |why: &'static str| Err(LocalReason::Unclear(why).into());
    if has('x') {
        return reason("ar x writes the members as files");
    }
    if (has('t') || has('p')) && (has('v') || has('s')) {
        return reason("ar prints times in the local zone, or writes while it prints");
    }
    if !letters.contains(['r', 'q', 's', 'd', 'm', 't', 'p']) {
        return reason("ar operation is not modelled");
    }
    // `o` preserves times, and `N`, `M` and `l` take more arguments. `u` compares
    // times, but is ignored with a message if the archive has none; calls that write times are
    // local anyway.
    if !letters.chars().all(|letter| "rqsdmtpabicSTDUvPfu".contains(letter)) {
        return reason("ar modifier is not modelled");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    fn parsed(line: &str) -> PlanResult<Arguments> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn letters_may_have_a_dash() {
        for line in [
            "rcs l.a a.o b.o",
            "rcu l.a a.o b.o",
            "-rcs l.a a.o b.o",
            "-r -c -s l.a a.o b.o",
            "rc -s l.a a.o b.o",
        ] {
            let found = parsed(line).unwrap();
            assert_eq!((found.archive.as_str(), found.members.len()), ("l.a", 2), "{line}");
        }
        assert_eq!(parsed("rcsD l.a").unwrap().deterministic, Some(true));
        assert_eq!(parsed("crU l.a").unwrap().deterministic, Some(false));
        assert!(parsed("cDPrST l.a a.o").unwrap().is_thin());
    }

    /// Creates an archive of empty objects with these names.
    fn archive(members: &[&str]) -> Vec<u8> {
        let directory = tempfile::tempdir().unwrap();
        for member in members {
            std::fs::write(directory.path().join(member), "").unwrap();
        }
        let mut ar = std::process::Command::new("ar");
        let made = ar.current_dir(directory.path()).arg("rcD").arg("l.a").args(members);
        assert!(made.status().unwrap().success());
        std::fs::read(directory.path().join("l.a")).unwrap()
    }

    #[test]
    fn an_archive_with_all_members_replaced_is_no_input() {
        let made_anew =
            |line: &str, held: &[&str]| parsed(line).unwrap().makes_anew(&archive(held)[..]);
        let long = "a_name_that_stands_in_the_table_of_names.o";
        assert!(made_anew("rcs l.a a.o sub/b.o", &["a.o", "b.o"]));
        assert!(made_anew("rcu l.a a.o", &["a.o"]));
        assert!(made_anew(&format!("rc l.a {long} b.o"), &[long, "b.o"]));
        for (line, held) in [
            ("rcs l.a a.o b.o", &["b.o", "a.o"][..]),
            ("rcs l.a a.o b.o", &["a.o"]),
            ("rcs l.a a.o", &["a.o", "b.o"]),
            ("rcs l.a a.o sub/a.o", &["a.o"]),
            ("rs l.a a.o", &["a.o"]),
            ("rcv l.a a.o", &["a.o"]),
            ("rcP l.a a.o", &["a.o"]),
            ("qc l.a a.o", &["a.o"]),
            ("s l.a", &["a.o"]),
        ] {
            assert!(!made_anew(line, held), "{line} on {held:?}");
        }
        assert!(!parsed("rcs l.a a.o").unwrap().makes_anew(&b"no archive"[..]));
    }

    #[test]
    fn unmodelled_calls_are_local() {
        for line in [
            "",
            "x l.a",
            "tv l.a",
            "ps l.a",
            "dN 2 l.a a.o",
            "rcs",
            "--target x rcs l.a",
            "-M",
            "ro l.a a.o",
            "--thin rcs l.a a.o",
        ] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }

    #[test]
    fn damaged_archives() {
        let arguments = parsed("rcs l.a a.o a_name_that_is_too_long.o").unwrap();
        Fuzz::new("ar").run(|bytes| arguments.makes_anew(bytes));
    }
}
