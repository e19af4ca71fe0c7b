//! Keeps docs/reference/settings.md equal to the table of settings.

use std::fs;
use std::path::Path;

use super::section::Keys;
use super::table::{BuildKeys, JoinKeys, MachineKeys, SendKeys, StoreKeys, TeamKeys, WorkerKeys};
use super::{BuildFlags, BuildSettings, Config, JoinSettings, store, syntax};
use crate::args::JoinArgs;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/settings.md");

/// A key, and the other cells of its row.
type Entry = (&'static str, &'static [&'static str]);

fn of_users() -> Vec<Entry> {
    [MachineKeys::PAGE, JoinKeys::PAGE, BuildKeys::PAGE, SendKeys::PAGE, StoreKeys::PAGE].concat()
}

/// Replaces the rows of the table that has this header.
fn with_rows(page: &str, header: &str, entries: &[Entry]) -> String {
    let (before, table) = page.split_once(header).unwrap();
    let (_, after) = table.split_once("\n\n").unwrap();
    let rule = "|---".repeat(header.matches('|').count() - 1);
    let rows = entries.iter().map(|(key, cells)| format!("| `{key}` | {} |", cells.join(" | ")));
    format!("{before}{header}\n{rule}|\n{}\n\n{after}", Vec::from_iter(rows).join("\n"))
}

#[test]
fn the_reference_has_the_rows_of_the_table() {
    let page = fs::read_to_string(PATH).unwrap();
    let of_projects = [TeamKeys::PAGE, WorkerKeys::PAGE].concat();
    let expected = with_rows(&page, "| key | flag or variable | value | default |", &of_users());
    let expected = with_rows(&expected, "| key | value | default |", &of_projects);
    if std::env::var_os("MESH_TESTS_UPDATE").is_some() {
        fs::write(PATH, expected).unwrap();
    } else {
        assert!(page == expected, "edit table.rs, and run this test with MESH_TESTS_UPDATE=1");
    }
}

#[test]
fn a_file_with_the_documented_defaults_changes_nothing() {
    let values = |keys| {
        let config = Config { keys, ..Config::default() };
        let join = JoinSettings::of(&config, &JoinArgs::default());
        let build = BuildSettings::of(&config, BuildFlags::default());
        let store = store(&config, None);
        let rows =
            [join.machine.rows(), join.rows(), build.rows(), build.send.rows(), store.rows()];
        Vec::from_iter(rows.into_iter().flatten().map(|row| (row.key, row.value)))
    };
    let lines = of_users().into_iter().filter_map(|(key, cells)| {
        let default = cells.last()?;
        // The others are prose, such as "all cores".
        let value = default.split('`').nth(1).or((!default.contains(' ')).then_some(default))?;
        Some(format!("{key} = {value}\n"))
    });
    let text = String::from_iter(lines);
    assert!(text.lines().count() > 30, "{text}");
    let documented = syntax::parse(&text, Path::new("defaults")).unwrap();
    assert_eq!(values(documented), values(MachineKeys::default()));
}
