//! The build command, and its own parallelism.
//!
//! A `make` with several jobs shares our slots through the jobserver. Any other `make` stays
//! serial, and so do the effects of its recipes. `-jN` is removed from the arguments, because
//! `make` would open a jobserver of its own for it. Other tools: [`super::parallel_tools`].

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::path::Path;

use super::Jobs;
use super::jobserver::Jobserver;
use super::parallel_tools::ParallelTool;

/// A build command that is ready to start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BuildCommand {
    /// Program and arguments: without `-jN` for a `make` with several jobs, and with it for an old ninja in a mesh.
    pub(crate) words: Vec<OsString>,
    /// `MAKEFLAGS` for a client, without the address of the jobserver. Makefiles and `gcc -flto` read its `-jN`.
    makeflags: String,
    /// The command's access to the jobserver.
    pub(crate) client: Client,
    /// Number of jobs that it may run through the jobserver.
    pub(crate) jobs: Jobs,
}

/// Access of a command to the jobserver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Client {
    /// None.
    No,
    /// By inherited descriptors: GNU make before 4.4.
    Descriptors,
    /// By the pipe's path: newer versions of make.
    Path,
    /// By the pipe's path, in a way that `make` ignores: ninja from 1.13 on.
    Ninja,
    /// By the pipe's path, in a variable of its own.
    Cargo,
}

/// The surroundings of a build command.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    /// Returns a variable of the environment.
    pub(crate) variable: &'a dyn Fn(&str) -> Option<OsString>,
    /// Returns the line that a program prints about its version.
    pub(crate) version: &'a dyn Fn(&OsStr) -> Option<String>,
    /// A node runs, to which workers may connect at any time.
    pub(crate) has_node: bool,
    /// Number of jobs that keep the mesh busy, if workers are connected.
    pub(crate) width: Option<u32>,
}

/// Variables from which make and ninja, and Cargo before that one, read the address of a jobserver.
const MAKEFLAGS: &str = "MAKEFLAGS";
const CARGO_MAKEFLAGS: &str = "CARGO_MAKEFLAGS";

impl BuildCommand {
    /// Reads a command.
    pub(crate) fn new(words: Vec<OsString>, around: Surroundings<'_>) -> Self {
        let name = words.first().map(Path::new).and_then(Path::file_name);
        match name.is_some_and(|name| name == "make" || name == "gmake") {
            true => Self::of_make(words, (around.variable)(MAKEFLAGS).as_deref(), around.version),
            false => Self::of_other(words, around),
        }
    }

    fn alone(words: Vec<OsString>) -> Self {
        Self { words, makeflags: String::new(), client: Client::No, jobs: Jobs::Limited(0) }
    }

    fn of_other(mut words: Vec<OsString>, around: Surroundings<'_>) -> Self {
        let text =
            |name| (around.variable)(name).unwrap_or_default().to_string_lossy().into_owned();
        let makeflags = text(MAKEFLAGS);
        // The user's `-j` for an outer make applies to this build, too.
        let has_server =
            [&makeflags, &text(CARGO_MAKEFLAGS)].iter().any(|it| it.contains("--jobserver-"));
        let (client, jobs) = match ParallelTool::of(&words, around.variable).filter(|_| !has_server)
        {
            Some(ParallelTool::Ninja { program, place }) => {
                if !(around.version)(&program).is_some_and(|line| is_at_least(&line, (1, 13))) {
                    around.width.into_iter().for_each(|jobs| place.insert(&mut words, jobs));
                    return Self::alone(words);
                }
                (Client::Ninja, Jobs::OfMeshInAdvance)
            }
            Some(ParallelTool::Cargo) if around.has_node => (Client::Cargo, Jobs::OfMesh),
            _ => return Self::alone(words),
        };
        Self { words, makeflags, client, jobs }
    }

    /// Returns the variable that leads a client to the jobserver with this pipe.
    pub(crate) fn variable(&self, path: &Path, shared: &File) -> Option<(&'static str, String)> {
        let (flags, by_path) = (&self.makeflags, Jobserver::flags_by_path(path));
        Some(match self.client {
            Client::No => return None,
            Client::Descriptors => {
                (MAKEFLAGS, format!("{} {flags}", Jobserver::flags_by_descriptor(shared)))
            }
            Client::Path => (MAKEFLAGS, format!("{by_path} {flags}")),
            // After `--`, make reads definitions of variables, so that one in a recipe stays serial.
            Client::Ninja if flags.split(' ').any(|word| word == "--") => {
                (MAKEFLAGS, format!("{flags} {by_path}"))
            }
            Client::Ninja => (MAKEFLAGS, format!("{flags} -- {by_path}")),
            Client::Cargo => (CARGO_MAKEFLAGS, by_path),
        })
    }

    /// Returns the line that the command prints only because of this value of its variable.
    pub(crate) fn notice(&self, value: &str) -> Option<String> {
        (self.client == Client::Ninja).then(|| format!("ninja: Jobserver mode detected: {value}\n"))
    }

    fn of_make(
        words: Vec<OsString>,
        makeflags: Option<&OsStr>,
        version: &dyn Fn(&OsStr) -> Option<String>,
    ) -> Self {
        let inherited = makeflags.and_then(OsStr::to_str).unwrap_or_default();
        let mut found = Arguments::default();
        let makeflags = found.flags(inherited);
        // An outer make has a jobserver, which this build uses.
        let has_server = inherited.contains("--jobserver-auth");
        let kept = [vec![words[0].clone()], found.take_jobs(words[1..].to_vec())].concat();
        let number = found.number.as_deref().unwrap_or("1");
        let jobs = number.parse().map_or(Jobs::Unlimited, Jobs::Limited);
        if has_server || matches!(jobs, Jobs::Limited(0 | 1)) {
            return Self::alone(words);
        }
        // Its recipes may start a ninja, which takes no descriptors.
        let uses_path = !kept.iter().any(|word| word == "--jobserver-style=pipe")
            && version(&kept[0]).is_some_and(|line| is_at_least(&line, (4, 4)));
        let client = if uses_path { Client::Path } else { Client::Descriptors };
        // The inherited text may end with variables, after which make reads no options. A blank at the end would be
        // an empty value of `-j`.
        let makeflags = format!("-j{number} {makeflags}").trim_end().to_owned();
        Self { words: kept, makeflags, client, jobs }
    }
}

/// Returns the number of jobs to which the user has limited a build command; one for a `make` without `-j`.
pub fn jobs_limit(words: &[OsString], makeflags: Option<&OsStr>) -> Option<u32> {
    let (program, arguments) = words.split_first()?;
    let mut found = Arguments::default();
    if Path::new(program).file_name().is_some_and(|name| name == "make" || name == "gmake") {
        found.asked("1");
        found.flags(makeflags.and_then(OsStr::to_str).unwrap_or_default());
    }
    // CMake has its own name for the option, and passes the words after `--` on.
    let arguments = arguments.iter().filter(|word| *word != "--");
    let usual = |word: &OsString| if word == "--parallel" { "-j".into() } else { word.clone() };
    found.take_jobs(arguments.map(usual).collect());
    found.number?.parse().ok().filter(|jobs| *jobs > 0)
}

/// Compares the major and minor number in what make or ninja prints about its version.
fn is_at_least(version: &str, wanted: (u32, u32)) -> bool {
    let numbers = version.trim_start_matches("GNU Make ").split(['.', '\n']);
    let mut numbers = numbers.map(|part| part.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= wanted
}

#[derive(Default)]
struct Arguments {
    /// Value of the last `-j`, which may be empty.
    number: Option<String>,
}

impl Arguments {
    /// Reads `MAKEFLAGS`, which begins with single letters without a dash, and removes `-j`.
    fn flags(&mut self, text: &str) -> String {
        let mut words = Vec::new();
        for (at, word) in text.split_whitespace().enumerate() {
            let is_letters = at == 0 && !word.starts_with('-') && !word.contains('=');
            words.push(if is_letters { format!("-{word}").into() } else { word.to_owned().into() });
        }
        let left = self.take_jobs(words);
        left.iter().filter_map(|word| word.to_str()).collect::<Vec<_>>().join(" ")
    }

    /// Returns the arguments without `-j` in any of its forms.
    fn take_jobs(&mut self, words: Vec<OsString>) -> Vec<OsString> {
        let mut kept = Vec::new();
        let mut words = words.into_iter().peekable();
        while let Some(word) = words.next() {
            let Some(text) = word.to_str() else {
                kept.push(word);
                continue;
            };
            if text == "--" {
                kept.push(word);
                kept.extend(words);
                break;
            }
            let is_number =
                |next: &mut OsString| next.to_str().is_some_and(|text| text.parse::<u32>().is_ok());
            if text == "--jobs" || text.starts_with("--jobs=") {
                let separate =
                    words.next_if(|next| text == "--jobs" && is_number(&mut next.clone()));
                let number = separate.as_deref().and_then(OsStr::to_str);
                self.asked(number.or(text.strip_prefix("--jobs=")).unwrap_or_default());
            } else if let Some(letters) = text.strip_prefix('-').filter(|l| !l.starts_with('-')) {
                let (left, ends_in_jobs) = self.letters(letters);
                if ends_in_jobs && let Some(number) = words.next_if(|n| is_number(&mut n.clone())) {
                    self.asked(&number.to_string_lossy());
                }
                if !left.is_empty() {
                    kept.push(format!("-{left}").into());
                }
                if takes_next(&left) {
                    kept.extend(words.next());
                }
            } else {
                kept.push(word);
            }
        }
        kept
    }

    /// Returns a cluster of letters without its `j`, and true if `j` was the last of them.
    fn letters(&mut self, letters: &str) -> (String, bool) {
        let mut left = String::new();
        let mut rest = letters;
        while let Some(letter) = rest.chars().next() {
            rest = &rest[letter.len_utf8()..];
            match letter {
                'j' => {
                    let digits =
                        rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
                    self.asked(&rest[..digits]);
                    if rest.is_empty() {
                        return (left, true);
                    }
                    rest = &rest[digits..];
                }
                // The rest of the argument is their value.
                'C' | 'f' | 'I' | 'o' | 'W' | 'l' | 'O' | 'E' => {
                    left.push(letter);
                    left.push_str(rest);
                    return (left, false);
                }
                other => left.push(other),
            }
        }
        (left, false)
    }

    fn asked(&mut self, number: &str) {
        self.number = Some(number.to_owned());
    }
}

/// Returns true if the next argument is the value of this cluster's last letter.
fn takes_next(letters: &str) -> bool {
    letters.len() == 1 && matches!(letters, "C" | "f" | "I" | "o" | "W" | "E")
        || letters.len() > 1
            && letters.ends_with(['C', 'f', 'I', 'o', 'W', 'E'])
            && !letters[..letters.len() - 1].contains(['C', 'f', 'I', 'o', 'W', 'l', 'O', 'E'])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str, makeflags: Option<&str>, version: &str) -> BuildCommand {
        let around = Surroundings {
            variable: &|name| makeflags.filter(|_| name == MAKEFLAGS).map(OsString::from),
            version: &|_| Some(version.to_owned()),
            has_node: true,
            width: Some(82),
        };
        BuildCommand::new(line.split_whitespace().map(OsString::from).collect(), around)
    }

    fn read(line: &str, makeflags: Option<&str>) -> (String, Client) {
        let command = command(line, makeflags, "1.11.1");
        let words: Vec<&str> = command.words.iter().filter_map(|word| word.to_str()).collect();
        (words.join(" "), command.client)
    }

    #[test]
    fn the_number_of_jobs_is_removed_in_all_its_forms() {
        for (line, left, client) in [
            ("make", "make", Client::No),
            ("make all V=1", "make all V=1", Client::No),
            ("make -j1 all", "make -j1 all", Client::No),
            ("make -j8 all", "make all", Client::Descriptors),
            ("make -j 8 all", "make all", Client::Descriptors),
            ("make -j all", "make all", Client::Descriptors),
            ("/usr/bin/make --jobs=4", "/usr/bin/make", Client::Descriptors),
            ("make --jobs 4 x", "make x", Client::Descriptors),
            ("make -sj2 x", "make -s x", Client::Descriptors),
            ("make -j2s x", "make -s x", Client::Descriptors),
            ("make -C j2 x", "make -C j2 x", Client::No),
            ("make -Cj2 x", "make -Cj2 x", Client::No),
            ("make -f j8.mk -j2", "make -f j8.mk", Client::Descriptors),
            ("make -- -j2", "make -- -j2", Client::No),
            ("ninja -j8", "ninja -j8", Client::No),
            ("ninja all", "ninja -j82 all", Client::No),
        ] {
            let found = read(line, None);
            assert_eq!((found.0.as_str(), found.1), (left, client), "{line}");
        }
    }

    #[test]
    fn the_limit_of_jobs_is_that_of_the_user() {
        for (line, makeflags, limit) in [
            ("make all", "", Some(1)),
            ("make", "-j6", Some(6)),
            ("make -sj", "-j6", None),
            ("ninja", "-j6", None),
            ("ninja -j 0", "", None),
            ("cargo build --jobs 3", "", Some(3)),
            ("cmake --build . --parallel 5", "", Some(5)),
            ("cmake --build . -- -j7", "", Some(7)),
        ] {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            assert_eq!(jobs_limit(&words, Some(OsStr::new(makeflags))), limit, "{line}");
        }
    }

    #[test]
    fn programs_that_know_its_path_get_it() {
        let read = |line: &str, version: &str| command(line, None, version).client;
        assert_eq!(read("/usr/bin/ninja", "1.13.0.git\n"), Client::Ninja);
        assert_eq!(read("ninja", "2.0"), Client::Ninja);
        assert_eq!(read("ninja -j2", "2.0"), Client::No);
        assert_eq!(read("ninja", "1.11.1\n"), Client::No);
        assert_eq!(read("ninja", ""), Client::No);
        assert_eq!(read("sh", "9.9"), Client::No);
        assert_eq!(read("make -j2", "GNU Make 4.4\nBuilt for"), Client::Path);
        assert_eq!(read("make -j2", "GNU Make 4.3\nBuilt for"), Client::Descriptors);
        assert_eq!(read("cargo build -j2", ""), Client::No);
    }

    #[test]
    fn the_number_of_jobs_may_be_in_makeflags() {
        assert_eq!(read("make", Some("-j8")).1, Client::Descriptors);
        assert_eq!(read("make", Some("kj8")).1, Client::Descriptors);
        assert_eq!(read("make -j1", Some("-j8")), ("make -j1".to_owned(), Client::No));
        assert_eq!(command("make -j4", Some("kj8 -- A=b"), "").makeflags, "-j4 -k -- A=b");
        let inside = read("make -j4", Some(" -j4 --jobserver-auth=3,4"));
        assert_eq!(inside, ("make -j4".to_owned(), Client::No));
    }
}
