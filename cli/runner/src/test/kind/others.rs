//! Signs of tests in a project, with the commands that run them. `mesh test` names those that it does not run.

use std::fs;
use std::path::Path;

use super::{Named, pytest};

/// A file, a text that it has if there are tests, their runner, and their command.
const SIGNS: [(&str, &str, &str, &str); 11] = [
    ("Cargo.toml", "", "Cargo", "mesh test libtest"),
    ("CMakeLists.txt", "enable_testing", "CTest", "mesh test ctest BUILD_DIRECTORY"),
    ("CMakeLists.txt", "include(ctest", "CTest", "mesh test ctest BUILD_DIRECTORY"),
    ("package.json", "\"test\"", "npm", "mesh run -- npm test"),
    ("go.mod", "", "Go", "mesh run -- go test ./..."),
    ("meson.build", "test", "Meson", "mesh build -- meson test -C BUILD_DIRECTORY"),
    ("pom.xml", "", "Maven", "mesh run -- mvn test"),
    ("gradlew", "", "Gradle", "mesh run -- ./gradlew test"),
    ("manage.py", "django", "Django", "mesh run -- python3 manage.py test"),
    ("Makefile", "\ncheck:", "make", "mesh make check"),
    ("Makefile", "\ntest:", "make", "mesh make test"),
];

/// Number of the last of these whose tests are usually those of another runner, if there is one.
const FRONTS: usize = 3;

/// Returns true if a directory has a suite of its own.
pub(super) fn is_project(directory: &Path) -> bool {
    !runners_in(directory, Some(Named::Lines)).is_empty()
}

/// Returns the runners of a directory other than the `chosen` one, each with its command.
pub(super) fn runners_in(
    directory: &Path,
    chosen: Option<Named>,
) -> Vec<(&'static str, &'static str)> {
    let has = |file: &str, sign: &str| {
        let bytes = Some(directory.join(file)).filter(|it| it.is_file()).map(fs::read);
        let text = bytes.and_then(Result::ok).map(|it| String::from_utf8_lossy(&it).to_lowercase());
        // `npm init` writes a script that only fails.
        text.is_some_and(|it| format!("\n{it}").contains(sign) && !it.contains("no test specified"))
    };
    let signs = SIGNS[..SIGNS.len() - chosen.map_or(0, |_| FRONTS)].iter();
    let mut found = Vec::from_iter(signs.filter(|it| has(it.0, it.1)).map(|it| (it.2, it.3)));
    found.extend(pytest::is_in(directory).then_some(("pytest", "mesh test pytest")));
    found.dedup();
    found.retain(|(runner, _)| {
        !matches!(
            (*runner, chosen),
            ("Cargo", Some(Named::Libtest))
                | ("CTest", Some(Named::Ctest))
                | ("pytest", Some(Named::Pytest))
        )
    });
    found
}
