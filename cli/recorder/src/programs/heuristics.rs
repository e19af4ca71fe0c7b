//! Heuristics that search the text of a script for uses of its path, its user or the machine.
//!
//! These interpreters ask for the working directory and the user in every start, so that their system calls show
//! nothing. A false match only keeps a result from other members.

use super::scripts::Language;
use crate::model::fact::HostDependency;
use crate::model::text::has_word;

type Heuristics = &'static [(HostDependency, &'static [&'static str])];

const SHELL: Heuristics = &[
    (HostDependency::Path, &["pwd", "PWD", "DIRSTACK", "dirs", "~+"]),
    (HostDependency::User, &["UID", "EUID", "GROUPS"]),
    (HostDependency::Root, &["[ -w", "[[ -w", "! -w", "test -w"]),
    (HostDependency::Machine, &["HOSTNAME"]),
    (HostDependency::Search, &["$PATH", "${PATH"]),
];

const PYTHON: Heuristics = &[
    (
        HostDependency::Path,
        &["__file__", "__path__", "__spec__", "co_filename", "getfile", "sys.path"],
    ),
    (
        HostDependency::Path,
        &["getcwd", "getcwdb", "cwd(", "abspath", "realpath", "resolve(", "absolute("],
    ),
    (HostDependency::Path, &["sys.executable", "sys.prefix"]),
    (HostDependency::Home, &["expanduser", "home("]),
    (
        HostDependency::User,
        &["getuid", "geteuid", "getgid", "getegid", "getgroups", "getuser", "getlogin"],
    ),
    (HostDependency::User, &["st_uid", "st_gid", "st_mode"]),
    (HostDependency::Root, &["W_OK"]),
    (
        HostDependency::Machine,
        &["gethostname", "uname", "platform.node", "st_ino", "st_ctime", "getctime"],
    ),
    (HostDependency::Machine, &["cpu_count", "process_cpu_count", "sched_getaffinity"]),
    (HostDependency::Machine, &["platform.platform", "platform.release", "platform.version"]),
    (HostDependency::Search, &["PATH", "get_exec_path"]),
    (
        HostDependency::Times,
        &["st_mtime", "st_mtime_ns", "getmtime", "copy2", "copystat", "copytree"],
    ),
    (HostDependency::Times, &["make_archive", "tarfile", "zipfile"]),
];

const PERL: Heuristics = &[
    (HostDependency::Path, &["FindBin"]),
    (HostDependency::User, &["$<", "$>", "getuid", "geteuid", "getlogin", "$UID", "$EUID"]),
    (HostDependency::Machine, &["hostname", "uname"]),
    (HostDependency::Search, &["PATH"]),
    (HostDependency::Times, &["stat", "lstat"]),
];

/// Names for the path of the script, which contains that of the project if the caller has spelled it so.
const OWN_PATH: &[&str] = &["$0", "${0", "BASH_SOURCE", "argv[0]", "__FILE__"];

/// Returns true if the system calls of an interpreter do not show that a script asks for something.
pub(crate) fn hides(language: Language, dependency: HostDependency) -> bool {
    match language {
        Language::Python | Language::Shell => true,
        Language::Perl | Language::Awk => dependency != HostDependency::Path,
        Language::JavaScript | Language::Ruby => false,
    }
}

/// Returns the host dependencies of a text, each with the word that matched. With `knows_path`, the command line of
/// the interpreter has the path of the project.
pub(crate) fn dependencies_in(
    language: Language,
    text: &str,
    knows_path: bool,
) -> Vec<(HostDependency, &'static str)> {
    let tables: &[Heuristics] = match language {
        // A shell script may have a Python program in a here-document.
        Language::Shell if text.contains("python") => &[SHELL, PYTHON],
        Language::Shell => &[SHELL],
        Language::Python => &[PYTHON],
        Language::Perl => &[PERL],
        Language::Awk | Language::JavaScript | Language::Ruby => &[],
    };
    let own = (knows_path && language != Language::Awk).then_some((HostDependency::Path, OWN_PATH));
    let all = tables.iter().copied().flatten().copied().chain(own);
    let found = |(dependency, words): (HostDependency, &[&'static str])| {
        words
            .iter()
            .find(|word| has_word(text, word))
            .map(|word| (dependency, word.trim_end_matches('(')))
    };
    all.filter_map(found).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heuristic_matches_whole_words() {
        let dependencies = |language, text, knows_path| {
            Vec::from_iter(
                dependencies_in(language, text, knows_path)
                    .into_iter()
                    .map(|(dependency, _)| dependency),
            )
        };
        assert_eq!(
            dependencies(Language::Shell, "basename \"$PWD\"", false),
            [HostDependency::Path]
        );
        assert_eq!(dependencies(Language::Shell, "echo $0 $UUID mypwd", false), []);
        assert_eq!(dependencies(Language::Shell, "dirname $0", true), [HostDependency::Path]);
        assert_eq!(
            dependencies(Language::Python, "Path.cwd(), os.getuid()", false),
            [HostDependency::Path, HostDependency::User]
        );
        assert_eq!(
            dependencies(Language::Python, "os.cpu_count(), PYTHONPATH", false),
            [HostDependency::Machine]
        );
        assert_eq!(dependencies(Language::Python, "run(cwd=d); unresolve(x)", false), []);
    }
}
