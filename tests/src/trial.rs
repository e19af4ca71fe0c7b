//! A small build that must have the same results with mesh as without, in every detail.
//!
//! A [`BuildScenario`](crate::BuildScenario) allows a lazy build that fails to run further than plain make. A
//! trial allows no difference in status, streams, files, modes, links, and the order of modification times.
//! It also checks [what ran and what was reused](check_reuse).

use std::collections::BTreeSet;

use crate::build_scenario::{PLACEHOLDER, comparable, context};
use crate::{
    BuildMode, Built, Differences, Exception, MeshHome, Project, Timed, With, check_reuse,
    finished, skip,
};

/// Files of a project: path and text.
pub type Sources<'a> = &'a [(&'a str, &'a str)];

/// Files in every trial, beside its Makefile or script.
const SOURCES: Sources<'_> = &[
    ("bad.c", "int a(\n"),
    ("ok.c", "int ok;\n"),
    ("main.c", "int main(void) { return 0; }\n"),
    ("hello.c", "#include <stdio.h>\nint main(void) { return puts(\"hello\") < 0; }\n"),
    ("warned.c", "int f(int x) { int unused; return x; }\n"),
    ("missing.c", "#include \"missing.h\"\n"),
];

/// Corrects the errors in [`SOURCES`].
const FIX: &str = "echo 'int a;' > bad.c; echo '#define FOUND 1' > missing.h";

/// Variable that is set to 1 to check the trials themselves.
const PLAIN_VARIABLE: &str = "MESH_TRIALS_PLAIN";

/// Build commands that run in broken sources, again after an edit, and again with nothing to do.
#[derive(Clone, Debug)]
pub struct Trial {
    files: Vec<(String, String)>,
    builds: Vec<String>,
    fix: String,
    environment: Vec<(&'static str, String)>,
    ignored: Vec<&'static str>,
    stamped: Vec<&'static str>,
    mesh_options: Vec<&'static str>,
    needs: Vec<&'static str>,
    exceptions: Vec<Exception>,
    streams: Streams,
    order_counts: bool,
}

/// Comparison of the streams of two builds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Streams {
    /// Each stream by itself, byte by byte.
    Apart,
    /// Both streams in one file, byte by byte.
    Together,
    /// Sets of lines, because commands run at once.
    AnyOrder,
    /// None, because linkers that run at once write their lines in pieces.
    Torn,
}

impl Trial {
    /// Creates a trial of `make` with one rule, which makes `out` from `bad.c` and `ok.c` with these lines of
    /// shell.
    pub fn recipe(lines: &str) -> Self {
        let recipe: String = lines.lines().map(|line| format!("\t{}\n", line.trim())).collect();
        Self::makefile(&format!("out: bad.c ok.c\n{recipe}"))
    }

    /// Creates a trial of `make` with this Makefile. Lines that begin with four spaces become recipes.
    pub fn makefile(text: &str) -> Self {
        let tabbed = |line: &str| match line.strip_prefix("    ") {
            Some(recipe) => format!("\t{recipe}\n"),
            None => format!("{line}\n"),
        };
        let makefile: String = text.lines().map(tabbed).collect();
        Self::of(SOURCES).file("Makefile", &makefile)
    }

    /// Creates a trial of `make` with these files.
    pub fn of(files: Sources<'_>) -> Self {
        let owned = |(path, text): &(&str, &str)| ((*path).to_owned(), (*text).to_owned());
        Self {
            files: files.iter().map(owned).collect(),
            builds: vec!["make".to_owned()],
            fix: FIX.to_owned(),
            environment: Vec::new(),
            ignored: Vec::new(),
            stamped: Vec::new(),
            mesh_options: Vec::new(),
            needs: Vec::new(),
            exceptions: Vec::new(),
            streams: Streams::Apart,
            order_counts: true,
        }
    }

    /// Adds a source, or replaces it.
    #[must_use]
    pub fn file(mut self, path: &str, text: &str) -> Self {
        self.files.retain(|(other, _)| other != path);
        self.files.push((path.to_owned(), text.to_owned()));
        self
    }

    /// Creates a trial whose build command is this shell script, `ask.sh`.
    pub fn script(text: &str) -> Self {
        Self::of(SOURCES).file("ask.sh", text).builds(&["sh ask.sh"])
    }

    /// Creates a trial whose build command is this Python script, `ask.py`.
    pub fn python(text: &str) -> Self {
        Self::of(SOURCES).file("ask.py", text).builds(&["python3 ask.py"]).needs("python3")
    }

    /// Sets the build commands (words between spaces), which replace `make`.
    #[must_use]
    pub fn builds(mut self, lines: &[&str]) -> Self {
        self.builds = lines.iter().map(|&line| line.to_owned()).collect();
        self
    }

    /// Sets the edit (a line of shell) between the builds.
    #[must_use]
    pub fn fix(mut self, line: &str) -> Self {
        line.clone_into(&mut self.fix);
        self
    }

    /// Sets a variable in the environment of the build commands.
    #[must_use]
    pub fn set(mut self, key: &'static str, value: &str) -> Self {
        self.environment.push((key, value.to_owned()));
        self
    }

    /// Leaves paths out of the comparison.
    #[must_use]
    pub fn ignore(mut self, paths: &[&'static str]) -> Self {
        self.ignored.extend(paths);
        self
    }

    /// Ignores the content of these files, which differs from build to build.
    #[must_use]
    pub fn stamped(mut self, paths: &[&'static str]) -> Self {
        self.stamped.extend(paths);
        self
    }

    /// Adds an option of `mesh build`.
    #[must_use]
    pub fn mesh_option(mut self, option: &'static str) -> Self {
        self.mesh_options.push(option);
        self
    }

    /// Skips the trial where this program is not installed.
    #[must_use]
    pub fn needs(mut self, program: &'static str) -> Self {
        self.needs.push(program);
        self
    }

    /// Names the ways in which its builds differ from the rule that all calls run once as thunks.
    #[must_use]
    pub fn except(mut self, exceptions: &[Exception]) -> Self {
        self.exceptions.extend(exceptions);
        self
    }

    /// Writes standard output and standard error to one file.
    #[must_use]
    pub fn together(mut self) -> Self {
        self.streams = Streams::Together;
        self
    }

    /// Allows any order of lines and of files' times, because commands run at once.
    #[must_use]
    pub fn in_any_order(mut self) -> Self {
        self.streams = Streams::AnyOrder;
        self.times_vary()
    }

    /// Ignores the streams and the order of files' times, because commands that run at once mix their lines.
    #[must_use]
    pub fn in_pieces(mut self) -> Self {
        self.streams = Streams::Torn;
        self.times_vary()
    }

    /// Allows any order of files' times: the files are made at once, or some contain a compiler's messages,
    /// which appear together with its object.
    #[must_use]
    pub fn times_vary(mut self) -> Self {
        self.order_counts = false;
        self
    }

    /// Compares plain builds with builds under mesh, first with an empty memo and then with a full
    /// one. With `MESH_TRIALS_PLAIN=1`, it compares plain builds with each other, which checks the trial.
    ///
    /// # Panics
    /// At the first difference. The message includes any difference between plain builds.
    #[track_caller]
    pub fn check(&self, mode: BuildMode) {
        if !self.needs.iter().all(|program| skip::has_program(program)) {
            return;
        }
        if std::env::var_os(PLAIN_VARIABLE).is_some_and(|value| value == "1") {
            return self.compare_with_itself().unwrap_or_else(|plain| panic!("{plain}"));
        }
        let Err(difference) = self.compare_in(mode) else { return };
        match self.compare_with_itself() {
            Ok(()) => panic!("{difference}"),
            Err(plain) => panic!("{difference}\n--- and plain builds differ as well: {plain}"),
        }
    }

    /// Compares plain builds with builds under mesh.
    ///
    /// # Errors
    /// The first difference, or an error of [`check_reuse`].
    pub fn compare_in(&self, mode: BuildMode) -> Result<(), String> {
        let project = self.project();
        let plain = self.run(&project, With::Plain)?;
        let mesh = MeshHome::new();
        let run = |memo: &str| {
            let results = self.run(&project, mode.with(&mesh))?;
            self.compare(&plain, &results, &format!("{mode:?} with {memo} memo")).map(|()| results)
        };
        let (first, repeated) = (run("an empty")?, run("a full")?);
        assert_no_journals(&mesh);
        check_reuse(&under_mesh(&first), &under_mesh(&repeated), &self.exceptions)
    }

    /// Compares plain builds with each other, which checks the trial.
    ///
    /// # Errors
    /// The first difference.
    pub fn compare_with_itself(&self) -> Result<(), String> {
        let project = self.project();
        let plain = self.run(&project, With::Plain)?;
        self.compare(&plain, &self.run(&project, With::Plain)?, "plain once more")
    }

    fn project(&self) -> Project {
        let mut project = Project::made(self.files.iter().map(|(path, text)| (path, text)));
        for (key, value) in &self.environment {
            project.set(key, value);
        }
        for path in &self.ignored {
            project.ignore(path);
        }
        for option in &self.mesh_options {
            project.mesh_option(option);
        }
        project
    }

    /// Runs the builds in broken sources, in fixed ones, with nothing to do, and without mesh with nothing to
    /// do.
    fn run(&self, project: &Project, with: With<'_>) -> Result<Vec<RoundResult>, String> {
        project.reset();
        let mut results = self.round(project, with, "in the sources as they come")?;
        project.edit(&self.fix);
        results.extend(self.round(project, with, "after the edit")?);
        results.extend(self.round(project, with, "with nothing to do")?);
        results.extend(self.round(project, With::Plain, "plainly with nothing to do")?);
        Ok(results)
    }

    fn round(
        &self,
        project: &Project,
        with: With<'_>,
        when: &str,
    ) -> Result<Vec<RoundResult>, String> {
        let build = |line: &String| {
            let what = format!("`{line}` {when}");
            let before = project.snapshot();
            let command = project.ready(with, line);
            let together = self.streams == Streams::Together;
            let output = Timed::start(command, project.outside(), together).wait();
            let output = finished(output.map_err(|hang| format!("{what}: {hang}"))?);
            let built = project.built(with, output);
            let touched = before.touched(&built.snapshot);
            Ok(RoundResult { what, built, touched })
        };
        self.builds.iter().map(build).collect()
    }

    fn compare(
        &self,
        plain: &[RoundResult],
        other: &[RoundResult],
        who: &str,
    ) -> Result<(), String> {
        assert_eq!(plain.len(), other.len());
        for (plain, other) in plain.iter().zip(other) {
            self.compare_builds(plain, other).map_err(|difference| {
                format!("{who}: {}: {difference}{}", plain.what, context(&other.built))
            })?;
        }
        Ok(())
    }

    fn compare_builds(&self, plain: &RoundResult, other: &RoundResult) -> Result<(), String> {
        let (one, two) = (&plain.built, &other.built);
        let left = two.snapshot.files_that(|bytes| bytes.starts_with(PLACEHOLDER));
        if !left.is_empty() {
            return Err(format!("placeholders remain: {left:?}"));
        }
        let ended = |built: &Built| (built.finished.code, built.finished.signal);
        if ended(one) != ended(two) {
            return Err(format!("status and signal {:?} became {:?}", ended(one), ended(two)));
        }
        self.compare_streams("output", &one.finished.stdout, &two.finished.stdout)?;
        self.compare_streams("errors", &one.finished.stderr, &two.finished.stderr)?;
        none("files", &one.snapshot.differences(&two.snapshot, &self.stamped))?;
        if self.order_counts {
            none("times", &one.snapshot.order_differences(&two.snapshot))?;
        }
        let (one, two) = (plain.touched.to_string(), other.touched.to_string());
        if self.stamped.is_empty() && one != two {
            return Err(format!("changed files\n--- was:\n{one}--- is:\n{two}---"));
        }
        Ok(())
    }

    fn compare_streams(&self, name: &str, one: &str, two: &str) -> Result<(), String> {
        let (one, two) = (comparable(one), comparable(two));
        let same = match self.streams {
            Streams::AnyOrder => set_of_lines(&one) == set_of_lines(&two),
            Streams::Apart | Streams::Together => one == two,
            Streams::Torn => true,
        };
        if same {
            Ok(())
        } else {
            Err(format!("different {name}\n--- was:\n{one}--- is:\n{two}---"))
        }
    }
}

fn none(what: &str, differences: &Differences) -> Result<(), String> {
    if differences.is_empty() { Ok(()) } else { Err(format!("{what}:\n{differences}")) }
}

fn assert_no_journals(mesh: &MeshHome) {
    let left = mesh.home().join("builds").read_dir().map_or(0, Iterator::count);
    assert_eq!(left, 0, "journals remain of builds that have ended");
}

/// A build of a trial, the description of its round, and the changes that it made.
struct RoundResult {
    what: String,
    built: Built,
    touched: Differences,
}

fn under_mesh(results: &[RoundResult]) -> Vec<&Built> {
    results.iter().map(|result| &result.built).filter(|built| built.report.is_some()).collect()
}

fn set_of_lines(text: &str) -> BTreeSet<&str> {
    text.lines().collect()
}
