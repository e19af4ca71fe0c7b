//! The graph of the imports between the files of a crate.
//!
//! Each path that begins with `crate` or `super` is an import, in a `use` or elsewhere. A module also imports the
//! modules that it declares, so that no re-export hides a ring. Comments, literals and unit tests do not count.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{expand, modules, tokens};

/// The modules that each module imports, by paths such as `crate::a::b`.
pub(super) struct Imports(BTreeMap<String, BTreeSet<String>>);

impl Imports {
    /// Reads the texts of files, by their paths below `src` without the extension.
    pub(super) fn of(sources: &BTreeMap<String, String>) -> Self {
        let modules = modules(sources);
        // The longest beginning of a path that is a file.
        let file_of = |path: Vec<&str>| {
            (1..=path.len())
                .rev()
                .map(|end| path[..end].join("::"))
                .find(|it| modules.contains_key(it))
        };
        let imports = modules.iter().map(|(module, code)| {
            let files = paths(module, &tokens(code)).into_iter().filter_map(file_of);
            (module.clone(), files.filter(|it| it != module).collect())
        });
        Self(imports.collect())
    }

    /// Describes the imports from another layer that is not in an earlier row, and the modules without a layer.
    pub(super) fn against(&self, rows: &[Vec<&str>]) -> Vec<String> {
        let row_of = |module: &str| {
            let layer = layer_of(module)?;
            rows.iter().position(|row| row.contains(&layer))
        };
        let mut found = Vec::new();
        for (module, imports) in self.0.iter().filter(|(module, _)| *module != "crate") {
            let Some(row) = row_of(module) else {
                found.push(format!("{module} is in no layer"));
                continue;
            };
            let others = imports.iter().filter(|it| layer_of(it) != layer_of(module));
            let wrong = others.filter(|it| row_of(it).is_none_or(|other| other >= row));
            found.extend(wrong.map(|it| format!("{module} imports {it}")));
        }
        found
    }

    /// Returns modules of which each imports the next, and the last one the first.
    pub(super) fn ring(&self) -> Option<Vec<&str>> {
        let mut left = BTreeSet::from_iter(self.0.keys().map(String::as_str));
        let next = |module: &str, left: &BTreeSet<&str>| {
            self.0[module].iter().map(String::as_str).find(|it| left.contains(it))
        };
        while let Some(leaf) = left.iter().copied().find(|it| next(it, &left).is_none()) {
            left.remove(leaf);
        }
        // Each module that is left imports another such module, so any walk ends in a ring.
        let mut walk = vec![*left.first()?];
        loop {
            let module = next(walk.last()?, &left)?;
            if let Some(start) = walk.iter().position(|it| *it == module) {
                return Some(walk.split_off(start));
            }
            walk.push(module);
        }
    }
}

fn layer_of(module: &str) -> Option<&str> {
    module.split("::").nth(1)
}

/// Returns the paths from the root of the crate that the tokens of a module name.
fn paths<'a>(module: &'a str, tokens: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    let mut rest = tokens;
    loop {
        match rest {
            ["mod", name, ";", ..] => found.push(module.split("::").chain([*name]).collect()),
            ["crate" | "super", "::", ..] => {
                rest = expand(module.split("::").collect(), rest, &mut |path, _| found.push(path));
                continue;
            }
            [] => return found,
            _ => {}
        }
        rest = &rest[1..];
    }
}

/// Returns the imports of a small crate, in which `low/a.rs` has this text.
fn sample(text: &str) -> Imports {
    let files = [
        ("lib", "mod high; mod low; mod side; pub use high::High;"),
        ("high", "use crate::low::b::B;"),
        ("side", ""),
        ("low/mod", "pub(crate) mod a; pub(crate) mod b; mod tests;"),
        ("low/a", text),
        ("low/b", "use super::a::A;"),
        ("low/tests", "use crate::High;"),
    ];
    Imports::of(&files.map(|(file, text)| (file.to_owned(), text.to_owned())).into())
}

#[test]
fn a_ring_is_found_in_each_spelling() {
    for text in [
        "use super::b::B;",
        "use super::b::*;",
        "use crate::{side as other, low::{b::{self},},};",
        "fn f<'a>() { g('\"', '\\'', \"//\", super::super::low::b::f::<u8>()) }",
    ] {
        assert_eq!(sample(text).ring().unwrap(), ["crate::low::b", "crate::low::a"], "{text}");
    }
    assert_eq!(sample("use crate::high::High;").ring().unwrap().len(), 3);
    assert!(sample("use crate::High;").ring().is_some());
    assert!(sample("use super::Reexported;").ring().is_some());
}

#[test]
fn comments_literals_and_tests_import_nothing() {
    for text in [
        "/// [`crate::High`]\npub(super) fn f() {} /* super::b */",
        r##"const A: [&str; 2] = ["\" crate::High", r#"" crate::High"#];"##,
        "#[cfg(test)]\nmod tests { use crate::High; }",
    ] {
        assert_eq!(sample(text).ring(), None, "{text}");
    }
}

#[test]
fn a_layer_imports_only_from_earlier_rows() {
    let rows = [vec!["low", "side"], vec!["high"]];
    assert_eq!(sample("").against(&rows), [""; 0]);
    for module in ["crate::high", "crate::side", "crate"] {
        let found = sample(&format!("use {module}::Item;")).against(&rows);
        assert_eq!(found, [format!("crate::low::a imports {module}")]);
    }
    assert_eq!(sample("").against(&rows[..1]), ["crate::high is in no layer"]);
}
