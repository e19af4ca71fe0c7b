//! A sequence of builds and edits, which must give the same results with `mesh` as without.

use std::fmt::Write as _;

use crate::{Built, MeshHome, Project, With};

/// Build commands (`make …`), and edits of the sources (any other line of shell) between them.
#[derive(Clone, Debug)]
pub struct BuildScenario {
    lines: Vec<String>,
    stamped: Vec<&'static str>,
    /// Whether the output streams must be equal.
    same_output: bool,
}

/// Mode of a build under mesh, for tests that run in both.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BuildMode {
    /// `mesh build`
    Lazy,
    /// `mesh build --eager`
    Eager,
}

impl BuildMode {
    /// Returns this mode with that home.
    pub fn with(self, mesh: &MeshHome) -> With<'_> {
        match self {
            Self::Lazy => With::Lazy(mesh),
            Self::Eager => With::Eager(mesh),
        }
    }
}

impl BuildScenario {
    /// Creates a scenario of these lines. Lines that begin with `make` are builds.
    pub fn new<L: Into<String>>(lines: impl IntoIterator<Item = L>) -> Self {
        let lines = lines.into_iter().map(Into::into).collect();
        Self { lines, stamped: Vec::new(), same_output: true }
    }

    /// Ignores the content of these files, which contain times or random numbers.
    #[must_use]
    pub fn stamped(mut self, paths: &[&'static str]) -> Self {
        self.stamped.extend(paths);
        self
    }

    /// Ignores the streams, whose order varies because commands run at once.
    #[must_use]
    pub fn in_any_order(mut self) -> Self {
        self.same_output = false;
        self
    }

    /// Runs the scenario in fresh sources, and returns the results of the builds in order.
    #[track_caller]
    pub fn run(&self, project: &Project, with: With<'_>) -> Vec<Built> {
        project.reset();
        let mut builds = Vec::new();
        for line in &self.lines {
            match line.split_whitespace().next() {
                Some("make") => builds.push(project.build(with, line)),
                _ => project.edit(line),
            }
        }
        builds
    }

    /// Fails the test unless each pair of builds has the same status, streams and files.
    #[track_caller]
    pub fn compare(&self, plain: &[Built], other: &[Built]) {
        let lines = self.lines.iter().filter(|line| line.starts_with("make"));
        for ((line, one), two) in lines.zip(plain).zip(other) {
            let context = context(two);
            let placeholders = two.snapshot.files_that(|bytes| bytes.starts_with(PLACEHOLDER));
            assert!(placeholders.is_empty(), "placeholders remain: {placeholders:?}{context}");
            let (ended, ended_with_mesh) = (one.finished.code, two.finished.code);
            assert_eq!(ended, ended_with_mesh, "exit status of `{line}`{context}");
            let differences = one.snapshot.differences(&two.snapshot, &self.stamped);
            differences.assert_none(format_args!("files after `{line}`{context}"));
            if self.same_output {
                let said = |text: &str| comparable(text);
                let (one, two) = (&one.finished, &two.finished);
                assert_eq!(said(&one.stderr), said(&two.stderr), "errors of `{line}`{context}");
                assert_eq!(said(&one.stdout), said(&two.stdout), "output of `{line}`{context}");
            }
        }
        assert_eq!(plain.len(), other.len());
    }
}

/// First bytes of every placeholder.
pub(crate) const PLACEHOLDER: &[u8] = b"mesh placeholder ";

/// Returns true if a file has the time of a placeholder. To read it during its build would wait for the real file.
pub fn is_placeholder(path: &std::path::Path) -> bool {
    let age = path.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
    age.is_some_and(|age| age.as_secs() > 50 * 365 * 86_400)
}

/// Returns the details that explain a failed comparison: standard error, counts, and local calls.
pub(crate) fn context(built: &Built) -> String {
    let mut text = String::new();
    let _ = write!(text, "\n--- stderr with mesh:\n{}", built.finished.stderr);
    if let Some(report) = &built.report {
        let _ = write!(text, "--- {}; local:\n{}\n---", report.counts(), report.reasons());
    }
    text
}

/// Removes mesh's own messages, and gives all temporary files of compilers the same name.
pub(crate) fn comparable(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.starts_with("mesh: "));
    lines.map(|line| without_temporary_names(line) + "\n").collect()
}

fn without_temporary_names(line: &str) -> String {
    const PREFIX: &str = "/tmp/cc";
    let mut parts = line.split(PREFIX);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_alphanumeric());
        result += PREFIX;
        result += if part.len() == rest.len() { "" } else { "*" };
        result += rest;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_mesh_and_names_of_temporary_files_are_removed() {
        let said = "mesh: 3 thunks\nld: /tmp/ccAb12xY.o: in `main' /tmp/ccZZZZZZ.s\nend";
        assert_eq!(comparable(said), "ld: /tmp/cc*.o: in `main' /tmp/cc*.s\nend\n");
    }
}
