//! Build tools that are parallel by default: ninja, also through CMake and Meson, and Cargo.
//!
//! They take the number of their jobs from the cores of this machine. Unless the user has chosen
//! one, they get the width of the mesh: through the jobserver if they know it, and as an argument
//! otherwise. A `make` never gets it, because its recipes may rely on their order.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::interpose::launcher;
use crate::tree_lock::directory_of;

/// Names under which ninja is installed.
const NINJAS: &[&str] = &["ninja", "ninja-build", "samu"];

/// Files with the presets of a CMake project (cmake-presets(7)).
const PRESETS: &[&str] = &["CMakeUserPresets.json", "CMakePresets.json"];

/// Maximum number of files that presets include, and of presets that inherit from each other.
const PRESETS_MAX: usize = 64;

/// A tool for which the user has not chosen a number of jobs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ParallelTool {
    /// The command starts this ninja, and takes the number of jobs at this place of its words.
    Ninja {
        program: OsString,
        place: Place,
    },
    Cargo,
}

/// Place for the number of jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Place {
    /// An option before the word with this index.
    Option(usize),
    /// Only the number, because the word before this index is the option without one.
    Value(usize),
}

impl Place {
    /// Adds the number of jobs to the words of a command.
    pub(super) fn insert(self, words: &mut Vec<OsString>, jobs: u32) {
        match self {
            Self::Option(index) => words.insert(index, format!("-j{jobs}").into()),
            Self::Value(index) => words.insert(index, jobs.to_string().into()),
        }
    }
}

impl ParallelTool {
    /// Recognises a command. `variable` returns a variable of its environment.
    pub(super) fn of(
        words: &[OsString],
        variable: &dyn Fn(&str) -> Option<OsString>,
    ) -> Option<Self> {
        let texts = Vec::from_iter(words.iter().map(|word| word.to_str().unwrap_or_default()));
        let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
        let ninja = |program, place| Some(Self::Ninja { program, place });
        let has_jobs = texts.iter().skip(1).any(|word| sets_jobs(word));
        match (Path::new(words.first()?).file_name()?.to_str()?, texts.get(1).copied()) {
            (name, _) if NINJAS.contains(&name) && !has_jobs && !is_set("SAMUFLAGS") => {
                ninja(words[0].clone(), Place::Option(1))
            }
            ("meson", Some("compile")) if !has_jobs => {
                ninja(variable("NINJA").unwrap_or_else(|| NINJAS[0].into()), Place::Option(2))
            }
            ("cmake", Some("--build")) if !is_set("CMAKE_BUILD_PARALLEL_LEVEL") => {
                ninja(ninja_of_cmake(words, &texts)?, place_for_cmake(&texts)?)
            }
            ("cargo", _) => {
                let is_chosen = has_jobs
                    || is_set("CARGO_BUILD_JOBS")
                    || texts.iter().any(|word| word.contains("build.jobs"))
                    || std::env::current_dir().is_ok_and(|directory| {
                        launcher::configurations(&directory).iter().any(|it| configures_jobs(it))
                    });
                (!is_chosen).then_some(Self::Cargo)
            }
            _ => None,
        }
    }
}

/// Returns true for an option that may set the number of jobs, also one that is passed on to ninja.
fn sets_jobs(word: &str) -> bool {
    word.split(['=', ',', ' ', '[', '\'', '"']).any(|part| {
        let letters = part.strip_prefix('-').unwrap_or_default();
        letters.trim_start_matches(['n', 'q', 'r', 'v']).starts_with('j')
            || ["-jobs", "-parallel"].contains(&letters)
    })
}

/// Returns true if a configuration of Cargo may set the number of jobs, also in an alias.
fn configures_jobs(configuration: &str) -> bool {
    let mut lines = configuration.lines().map(|line| line.split('#').next().unwrap_or_default());
    lines.any(|line| {
        sets_jobs(line) || line.split(|it: char| !it.is_alphanumeric()).any(|it| it == "jobs")
    })
}

/// Returns the place for the number of jobs of `cmake --build`. There, `-j` alone asks for the tool's default.
fn place_for_cmake(words: &[&str]) -> Option<Place> {
    let end = words.iter().position(|word| *word == "--").unwrap_or(words.len());
    let mut options = words.iter().enumerate().filter(|(_, word)| sets_jobs(word));
    let Some((index, option)) = options.next() else { return Some(Place::Option(end)) };
    let is_alone = ["-j", "--parallel"].contains(option)
        && words.get(index + 1).is_none_or(|next| next.starts_with('-'));
    (is_alone && index < end && options.next().is_none()).then_some(Place::Value(index + 1))
}

/// Returns the ninja that `cmake --build` starts; `None` for another generator.
fn ninja_of_cmake(words: &[OsString], texts: &[&str]) -> Option<OsString> {
    if let Some(index) = texts.iter().position(|word| word.starts_with("--preset")) {
        let name = texts[index].strip_prefix("--preset=").or(texts.get(index + 1).copied())?;
        return uses_ninja(&read_presets(), name).then(|| NINJAS[0].into());
    }
    let cache = std::fs::read(directory_of(words).join("CMakeCache.txt")).ok()?;
    let cache = String::from_utf8_lossy(&cache);
    let entry = |key: &str| {
        cache
            .lines()
            .find_map(|line| Some(line.strip_prefix(key)?.strip_prefix(':')?.split_once('=')?.1))
    };
    let program = entry("CMAKE_MAKE_PROGRAM").map(OsStr::new)?;
    entry("CMAKE_GENERATOR")?.contains("Ninja").then(|| program.to_owned())
}

/// Returns the files of presets in the working directory, with those that they include.
fn read_presets() -> Vec<Value> {
    let (mut paths, mut files) = (Vec::from_iter(PRESETS.iter().map(PathBuf::from)), Vec::new());
    while let Some(path) = paths.pop().filter(|_| files.len() < PRESETS_MAX) {
        let text = std::fs::read(&path).unwrap_or_default();
        let Ok(file) = serde_json::from_slice::<Value>(&text) else { continue };
        paths.extend(names_in(&file["include"]).map(|name| path.with_file_name("").join(name)));
        files.push(file);
    }
    files
}

/// Returns true if a build preset uses ninja, and leaves the number of jobs open.
fn uses_ninja(files: &[Value], name: &str) -> bool {
    let of_build = |key| setting(files, "buildPresets", name, key);
    let configuration = of_build("configurePreset").and_then(Value::as_str);
    let generator =
        configuration.and_then(|it| setting(files, "configurePresets", it, "generator"));
    generator.and_then(Value::as_str).is_some_and(|it| it.contains("Ninja"))
        && of_build("jobs").is_none()
        && !of_build("nativeToolOptions").is_some_and(|it| names_in(it).any(sets_jobs))
}

/// Returns the value of a key in a preset, or in the first one that it inherits it from.
fn setting<'f>(files: &'f [Value], kind: &str, name: &'f str, key: &str) -> Option<&'f Value> {
    let mut names = vec![name];
    for _ in 0..PRESETS_MAX {
        let name = names.pop()?;
        let mut presets = files.iter().filter_map(|file| file[kind].as_array()).flatten();
        let preset = presets.find(|preset| preset["name"] == name)?;
        if let Some(value) = preset.get(key) {
            return Some(value);
        }
        names.extend(names_in(&preset["inherits"]).rev());
    }
    None
}

/// Returns the texts of a list, or a single text.
fn names_in(value: &Value) -> impl DoubleEndedIterator<Item = &str> {
    value.as_array().into_iter().flatten().chain([value]).filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the line with 9 jobs, if the command takes them as an argument.
    fn widened(line: &str) -> Option<String> {
        let mut words = Vec::from_iter(line.split(' ').map(OsString::from));
        let ParallelTool::Ninja { place, .. } = ParallelTool::of(&words, &|_| None)? else {
            return None;
        };
        place.insert(&mut words, 9);
        Some(words.join(OsStr::new(" ")).into_string().unwrap())
    }

    #[test]
    fn a_number_of_the_user_wins() {
        for (line, wanted) in [
            ("ninja -C json all", Some("ninja -j9 -C json all")),
            ("/opt/samu", Some("/opt/samu -j9")),
            ("ninja -j2", None),
            ("ninja -vj 0", None),
            ("meson compile -C b", Some("meson compile -j9 -C b")),
            ("meson compile --jobs=2", None),
            ("meson compile --ninja-args=-v,-j2", None),
            ("meson setup b", None),
            ("make", None),
        ] {
            assert_eq!(widened(line).as_deref(), wanted, "{line}");
        }
    }

    #[test]
    fn cmake_gets_jobs_only_for_ninja() {
        let place = tempfile::tempdir().unwrap();
        let build = format!("cmake --build {}", place.path().display());
        let generate = |generator: &str| {
            let text =
                format!("CMAKE_MAKE_PROGRAM:FILEPATH=/a\nCMAKE_GENERATOR:INTERNAL={generator}\n");
            std::fs::write(place.path().join("CMakeCache.txt"), text).unwrap();
        };
        generate("Ninja Multi-Config");
        for (options, wanted) in [
            ("", Some(" -j9")),
            (" -t a -- -v", Some(" -t a -j9 -- -v")),
            (" --parallel -v", Some(" --parallel 9 -v")),
            (" -j", Some(" -j 9")),
            (" -j 2", None),
            (" -j2", None),
            (" -- -j2", None),
            (" -j -- -j2", None),
        ] {
            let wanted = wanted.map(|options| format!("{build}{options}"));
            assert_eq!(widened(&format!("{build}{options}")), wanted);
        }
        generate("Unix Makefiles");
        assert_eq!(widened(&build), None);
    }

    #[test]
    fn presets_inherit_their_generator_and_their_jobs() {
        let files = [serde_json::json!({
            "configurePresets": [
                {"name": "base", "generator": "Ninja"},
                {"name": "make", "generator": "Unix Makefiles"},
                {"name": "debug", "inherits": ["base", "make"]},
                {"name": "loop", "inherits": "loop"},
            ],
            "buildPresets": [
                {"name": "debug", "configurePreset": "debug"},
                {"name": "two", "configurePreset": "debug", "jobs": 2},
                {"name": "heir", "inherits": "two"},
                {"name": "make", "configurePreset": "make"},
                {"name": "loop", "configurePreset": "loop"},
            ],
        })];
        let found =
            ["debug", "two", "heir", "make", "loop", "none"].map(|it| uses_ninja(&files, it));
        assert_eq!(found, [true, false, false, false, false, false]);
    }

    #[test]
    fn the_configuration_of_cargo_may_set_its_jobs() {
        for (text, sets) in [
            ("[build]\njobs = 2\n", true),
            ("build.jobs=2", true),
            ("[alias]\nb = \"build -j2\"", true),
            ("# jobs = 2\nnet.offline = true", false),
        ] {
            assert_eq!(configures_jobs(text), sets, "{text}");
        }
    }
}
