//! Signs in the text of a script that it uses its path, its user or the machine.
//!
//! These interpreters ask for the working directory and the user in every start, so that their system calls show
//! nothing. A false sign only keeps a result from other members.

use super::ties::Tie;
use crate::scripts::Language;

type Signs = &'static [(Tie, &'static [&'static str])];

const SHELL: Signs = &[
    (Tie::Path, &["pwd", "PWD", "DIRSTACK", "dirs", "~+"]),
    (Tie::User, &["UID", "EUID", "GROUPS"]),
    (Tie::Root, &["[ -w", "[[ -w", "! -w", "test -w"]),
    (Tie::Machine, &["HOSTNAME"]),
    (Tie::Search, &["$PATH", "${PATH"]),
];

const PYTHON: Signs = &[
    (Tie::Path, &["__file__", "__path__", "__spec__", "co_filename", "getfile", "sys.path"]),
    (Tie::Path, &["getcwd", "getcwdb", "cwd(", "abspath", "realpath", "resolve(", "absolute("]),
    (Tie::Path, &["sys.executable", "sys.prefix"]),
    (Tie::Home, &["expanduser", "home("]),
    (Tie::User, &["getuid", "geteuid", "getgid", "getegid", "getgroups", "getuser", "getlogin"]),
    (Tie::User, &["st_uid", "st_gid", "st_mode"]),
    (Tie::Root, &["W_OK"]),
    (Tie::Machine, &["gethostname", "uname", "platform.node", "st_ino", "st_ctime", "getctime"]),
    (Tie::Machine, &["cpu_count", "process_cpu_count", "sched_getaffinity"]),
    (Tie::Machine, &["platform.platform", "platform.release", "platform.version"]),
    (Tie::Search, &["PATH", "get_exec_path"]),
    (Tie::Times, &["st_mtime", "st_mtime_ns", "getmtime", "copy2", "copystat", "copytree"]),
    (Tie::Times, &["make_archive", "tarfile", "zipfile"]),
];

const PERL: Signs = &[
    (Tie::Path, &["FindBin"]),
    (Tie::User, &["$<", "$>", "getuid", "geteuid", "getlogin", "$UID", "$EUID"]),
    (Tie::Machine, &["hostname", "uname"]),
    (Tie::Search, &["PATH"]),
    (Tie::Times, &["stat", "lstat"]),
];

/// Names for the path of the script, which contains that of the project if the caller has spelled it so.
const OWN_PATH: &[&str] = &["$0", "${0", "BASH_SOURCE", "argv[0]", "__FILE__"];

/// Returns true if the system calls of an interpreter do not show that a script asks for something.
pub(super) fn hides(language: Language, tie: Tie) -> bool {
    match language {
        Language::Python | Language::Shell => true,
        Language::Perl | Language::Awk => tie != Tie::Path,
        Language::JavaScript | Language::Ruby => false,
    }
}

/// Returns the signs in a text. With `knows_path`, the command line of the interpreter has the path of the project.
pub(super) fn of(language: Language, text: &str, knows_path: bool) -> Vec<(Tie, &'static str)> {
    let tables: &[Signs] = match language {
        // A shell script may have a Python program in a here-document.
        Language::Shell if text.contains("python") => &[SHELL, PYTHON],
        Language::Shell => &[SHELL],
        Language::Python => &[PYTHON],
        Language::Perl => &[PERL],
        Language::Awk | Language::JavaScript | Language::Ruby => &[],
    };
    let own = (knows_path && language != Language::Awk).then_some((Tie::Path, OWN_PATH));
    let all = tables.iter().copied().flatten().copied().chain(own);
    let found = |(tie, words): (Tie, &[&'static str])| {
        words.iter().find(|word| has_word(text, word)).map(|word| (tie, word.trim_end_matches('(')))
    };
    all.filter_map(found).collect()
}

/// Returns true if a text has a word, other than as a part of a longer name.
pub(super) fn has_word(text: &str, word: &str) -> bool {
    let is_of_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
    text.match_indices(word).any(|(at, _)| {
        !(word.starts_with(is_of_name) && text[..at].ends_with(is_of_name)
            || word.ends_with(is_of_name) && text[at + word.len()..].starts_with(is_of_name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_is_a_whole_word() {
        let ties = |language, text, knows_path| {
            Vec::from_iter(of(language, text, knows_path).into_iter().map(|(tie, _)| tie))
        };
        assert_eq!(ties(Language::Shell, "basename \"$PWD\"", false), [Tie::Path]);
        assert_eq!(ties(Language::Shell, "echo $0 $UUID mypwd", false), []);
        assert_eq!(ties(Language::Shell, "dirname $0", true), [Tie::Path]);
        assert_eq!(
            ties(Language::Python, "Path.cwd(), os.getuid()", false),
            [Tie::Path, Tie::User]
        );
        assert_eq!(ties(Language::Python, "os.cpu_count(), PYTHONPATH", false), [Tie::Machine]);
        assert_eq!(ties(Language::Python, "run(cwd=d); unresolve(x)", false), []);
    }
}
