//! Checks the documents: the tests that they name, their links, and the figures of the README.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each row of `docs/reference/threats.md` names its tests: a file, and functions in it.
#[test]
fn the_tests_named_in_the_table_of_threats_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let text = fs::read_to_string(root.join("docs/reference/threats.md")).unwrap();
    let (mut rows, mut found) = (0, 0);
    for row in text.lines().filter(|line| line.starts_with("| ")) {
        let tried = row.trim_end_matches(" |").rsplit(" | ").next().unwrap();
        let names: Vec<&str> = tried.split('`').skip(1).step_by(2).collect();
        rows += usize::from(!names.is_empty());
        let mut source = String::new();
        for name in names {
            if name.ends_with(".rs") {
                source = fs::read_to_string(root.join(name)).unwrap_or_else(|_| panic!("{name}"));
            } else {
                assert!(source.contains(&format!("fn {name}(")), "{name}, in the row: {row}");
                found += 1;
            }
        }
    }
    assert!(rows > 20 && found > rows, "{found} tests in {rows} rows");
}

/// Pages link to each other by paths and headings, both of which can change.
#[test]
fn links_between_documents_lead_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let others = [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "cli/python/README.md",
        "simulations/data/README.md",
        "tests/README.md",
    ];
    let mut found = 0;
    for page in pages(&root.join("docs")).into_iter().chain(others.map(|path| root.join(path))) {
        let text = prose(&fs::read_to_string(&page).unwrap());
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            let (path, heading) = target.split_once('#').unwrap_or((target, ""));
            let to = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
            assert!(to.exists(), "{}: {target}", page.display());
            let is_there = heading.is_empty() || anchors(&to).iter().any(|it| it == heading);
            assert!(is_there, "{}: {target} is no heading", page.display());
            found += 1;
        }
    }
    assert!(found > 50, "{found} links");
}

#[test]
fn the_readme_and_its_chart_have_the_figures_of_the_page_on_performance() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("measure/headline");
    let output = Command::new(script).arg("--check").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the Markdown files in a directory and below it.
fn pages(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|it| it == "md") {
            found.push(path);
        }
    }
    found
}

/// Returns a Markdown text without its blocks of code.
fn prose(text: &str) -> String {
    text.split("\n```").step_by(2).collect()
}

/// Returns the anchors that GitHub generates for the headings of a page.
fn anchors(page: &Path) -> Vec<String> {
    let text = prose(&fs::read_to_string(page).unwrap());
    text.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}
