//! Queries to a tool about itself. Each one runs once.
//!
//! An output is valid while the program file, its configuration, the directory and the few relevant environment
//! variables are the same. These are therefore the key of the cache. Those of [packaged tools](packaged) outlast the build.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};

use mesh_protocol::name::Digest;
use parking_lot::Mutex;

use super::packaged;
use crate::disk_cache::DiskCache;
use crate::identity::FileStamp;
use crate::lex::Directives;
use crate::reason::{LocalReason, PlanResult};

/// Program file in its current version.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ToolBinary {
    /// Path of the program. Symbolic links are kept.
    pub(crate) program: PathBuf,
    stamp: FileStamp,
    configuration: Vec<FileStamp>,
}

impl ToolBinary {
    /// Returns the program at `path`.
    pub(crate) fn at(path: &Path) -> PlanResult<Self> {
        let stamp =
            FileStamp::at(path).ok_or_else(|| LocalReason::Missing(path.display().to_string()))?;
        Ok(Self { program: path.to_owned(), stamp, configuration: Vec::new() })
    }

    /// Makes later queries depend on these files, and on which of them exist.
    pub(crate) fn depend_on(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        self.configuration.extend(paths.into_iter().filter_map(|path| FileStamp::at(&path)));
    }
}

/// Result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueryOutput {
    pub(crate) success: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    /// Directives in `stdout`, once a plan has needed them.
    pub(crate) directives: OnceLock<Arc<Directives>>,
}

/// Variables that change the output of a query.
const VARIABLES: &[&str] = &["LIBRARY_PATH"];

/// Variables that are removed for queries, because they add their own entries to a search path, or
/// make the compiler write files.
const WITHHELD: &[&str] = &[
    "CPATH",
    "C_INCLUDE_PATH",
    "CPLUS_INCLUDE_PATH",
    "OBJC_INCLUDE_PATH",
    "DEPENDENCIES_OUTPUT",
    "SUNPRO_DEPENDENCIES",
];

type QueryKey = (ToolBinary, Vec<String>, Vec<Option<String>>, String, PathBuf);

/// Output of one query. It is locked while the query runs, so that parallel calls do not repeat it.
type QuerySlot = Arc<Mutex<Option<Arc<QueryOutput>>>>;

/// Outputs of all queries so far.
#[derive(Debug, Default)]
pub(crate) struct QueryCache {
    known: Mutex<HashMap<QueryKey, QuerySlot>>,
}

/// Runner of queries for one call.
pub(crate) struct Prober<'a> {
    pub(crate) cache: &'a QueryCache,
    pub(crate) disk_cache: DiskCache<'a>,
    pub(crate) environment: &'a BTreeMap<String, String>,
    /// `PATH` without the directories of the interposer.
    pub(crate) path: &'a str,
    /// Directory in which cached queries run.
    pub(crate) directory: &'a Path,
}

impl Prober<'_> {
    /// Returns the output of `tool arguments…` from the cache, or runs it with an empty standard
    /// input and in the C locale.
    pub(crate) fn ask(
        &self,
        tool: &ToolBinary,
        arguments: &[&str],
    ) -> PlanResult<Arc<QueryOutput>> {
        let variables = VARIABLES.iter().map(|name| self.environment.get(*name).cloned());
        let words = arguments.iter().map(|word| (*word).to_owned()).collect();
        let (path, directory) = (self.path.to_owned(), self.directory.to_owned());
        let key = (tool.clone(), words, variables.collect(), path, directory);
        let slot = Arc::clone(self.cache.known.lock().entry(key).or_default());
        let mut known = slot.lock();
        if let Some(output) = &*known {
            return Ok(Arc::clone(output));
        }
        Ok(Arc::clone(known.insert(Arc::new(self.recall_or_run(tool, arguments)?))))
    }

    /// Returns the output that an earlier build has kept, or runs the query.
    fn recall_or_run(&self, tool: &ToolBinary, arguments: &[&str]) -> PlanResult<QueryOutput> {
        let state = packaged::state(&tool.program, arguments, self.environment, self.path);
        let key = state.filter(|_| self.directory == Path::new("/")).map(|state| {
            Digest::of(format!("{:?}", (tool, arguments, self.path, state)).as_bytes())
        });
        if let Some((stdout, stderr)) = key.and_then(|key| self.disk_cache.get(key)) {
            return Ok(QueryOutput { success: true, stdout, stderr, directives: OnceLock::new() });
        }
        let output = self.run(&tool.program, arguments, self.directory)?;
        if let Some(key) = key.filter(|_| output.success) {
            self.disk_cache.put(key, &(&output.stdout, &output.stderr));
        }
        Ok(output)
    }

    /// Runs a query in `directory`, without the cache.
    pub(crate) fn run(
        &self,
        program: &Path,
        arguments: &[&str],
        directory: &Path,
    ) -> PlanResult<QueryOutput> {
        let environment = self.environment.iter();
        let environment = environment.filter(|(name, _)| !WITHHELD.contains(&name.as_str()));
        self.run_with(program, arguments, directory, environment)
    }

    /// Runs a query with the complete environment of the call, without the cache.
    pub(crate) fn run_as_called(
        &self,
        program: &Path,
        arguments: &[&str],
        directory: &Path,
    ) -> PlanResult<QueryOutput> {
        self.run_with(program, arguments, directory, self.environment.iter())
    }

    fn run_with<'e>(
        &self,
        program: &Path,
        arguments: &[&str],
        directory: &Path,
        environment: impl Iterator<Item = (&'e String, &'e String)>,
    ) -> PlanResult<QueryOutput> {
        let output = Command::new(program)
            .args(arguments)
            .current_dir(directory)
            .stdin(Stdio::null())
            .env_clear()
            .envs(environment)
            .env("PATH", self.path)
            .env("LC_ALL", "C")
            .output()
            .map_err(|error| LocalReason::Toolchain(format!("{}: {error}", program.display())))?;
        // Its output would pass for the answer of a tool that lacks an option, and for the rest of the build.
        if output.status.code().is_none() {
            let text = format!("a signal has ended a query to {}", program.display());
            return Err(LocalReason::Toolchain(text).into());
        }
        let text = |bytes: Vec<u8>| String::from_utf8_lossy_owned(bytes);
        Ok(QueryOutput {
            success: output.status.success(),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
            directives: OnceLock::new(),
        })
    }

    /// Returns the line that a query prints, or `None` if it fails or prints nothing.
    pub(crate) fn line(&self, tool: &ToolBinary, arguments: &[&str]) -> PlanResult<Option<String>> {
        let output = self.ask(tool, arguments)?;
        Ok(output.success.then(|| output.stdout.trim_end().to_owned()).filter(|l| !l.is_empty()))
    }
}

/// Runs the compiler of a call on generated sources, in the directory of that call and without the cache.
pub(crate) struct Trials<'a> {
    pub(crate) prober: Prober<'a>,
    pub(crate) program: &'a Path,
    pub(crate) directory: &'a Path,
}

impl Trials<'_> {
    pub(crate) fn run(&self, arguments: &[&str]) -> Option<QueryOutput> {
        self.prober.run(self.program, arguments, self.directory).ok()
    }
}

/// Returns the rest of each line with this beginning.
pub(crate) fn named_after<'t>(beginning: &'t str, text: &'t str) -> impl Iterator<Item = &'t str> {
    text.lines().filter_map(move |line| line.strip_prefix(beginning))
}

/// Splits a line that `-###` printed into its arguments: at blanks, unless they are in double
/// quotes or follow a backslash.
pub(crate) fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quoted = false;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            '\\' => word.get_or_insert_default().extend(characters.next()),
            ' ' if !quoted => words.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_that_a_signal_has_ended_has_no_answer_and_runs_again() {
        let (place, cache, environment) =
            (tempfile::tempdir().unwrap(), QueryCache::default(), BTreeMap::new());
        let (disk_cache, directory) = (DiskCache(None), place.path());
        let prober =
            Prober { cache: &cache, disk_cache, environment: &environment, path: "", directory };
        let shell = ToolBinary::at("/bin/sh".as_ref()).unwrap();
        let ask =
            || prober.line(&shell, &["-c", "[ -e ran ] || { : > ran; kill -9 $$; }; echo yes"]);
        assert!(ask().is_err());
        assert_eq!(ask().unwrap().as_deref(), Some("yes"));
    }

    #[test]
    fn a_printed_command_is_split_into_its_arguments() {
        let line = " /usr/cc1 -quiet \"-mtune=generic\" \"a b\" --param \"x=1\" c\\\"d \"\"";
        let wanted = ["/usr/cc1", "-quiet", "-mtune=generic", "a b", "--param", "x=1", "c\"d", ""];
        assert_eq!(words(line), wanted);
    }
}
