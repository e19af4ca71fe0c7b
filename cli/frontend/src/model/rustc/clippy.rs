//! Inputs of `clippy-driver` beyond those of rustc, which it contains (Clippy Documentation, "Configuring Clippy").

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::context::Context;
use crate::path_binding::{PathBinding, PathDependence};
use crate::reason::{LocalReason, PlanResult};

const PROGRAM: &str = "clippy-driver";

/// Variable with the options after `cargo clippy --`, and the text that follows each.
const OPTIONS: &str = "CLIPPY_ARGS";
const SEPARATOR: &str = "__CLIPPY_HACKERY__";

/// Variables with the directory in which the search for the configuration begins. The first that is set counts.
const STARTS: [&str; 2] = ["CLIPPY_CONF_DIR", "CARGO_MANIFEST_DIR"];

const CONFIGURATIONS: [&str; 2] = [".clippy.toml", "clippy.toml"];

/// Variables that it reads, and does not list in its dependency file.
const VARIABLES: &[&str] = &[
    "CARGO_MANIFEST_DIR",
    "CARGO_PKG_RUST_VERSION",
    "CARGO_PRIMARY_PACKAGE",
    "CLIPPY_DISABLE_DOCS_LINKS",
];

/// Beginnings of the names of the lints that run `cargo metadata`, and of their group.
const OF_CARGO: &[&str] = &[
    "clippy::cargo",
    "clippy::multiple_crate_versions",
    "clippy::negative_feature_names",
    "clippy::redundant_feature_names",
    "clippy::wildcard_dependencies",
];

/// A call of the linter.
pub(super) struct Clippy {
    /// Options that it appends to the arguments of the call.
    pub(super) options: Vec<String>,
}

impl Clippy {
    /// Returns `None` for a call of rustc. Otherwise, removes the path of rustc from the arguments, as the driver does.
    pub(super) fn of(context: &Context<'_>, words: &mut Vec<String>) -> PlanResult<Option<Self>> {
        if !context.program.ends_with(PROGRAM) {
            return Ok(None);
        }
        if context.call.environment.contains_key("SYSROOT") {
            return Err(LocalReason::Environment("SYSROOT".to_owned()).into());
        }
        if words.first().is_some_and(|it| Path::new(it).file_stem() == Some("rustc".as_ref())) {
            words.remove(0);
        }
        let options = context.variable(OPTIONS).unwrap_or_default().split(SEPARATOR);
        let options = options.filter(|it| !["", "--no-deps"].contains(it));
        Ok(Some(Self { options: options.map(str::to_owned).collect() }))
    }

    /// Rejects a crate that may turn on a lint about the whole workspace. Only the options and the attributes at the
    /// root of the crate can do so.
    pub(super) fn check_lints(
        &self,
        context: &Context<'_>,
        words: &[String],
        source: &str,
    ) -> PlanResult<()> {
        let source = context.view.read(&context.resolve(source)?.real)?;
        let source = String::from_utf8_lossy(&source).replace(char::is_whitespace, "");
        let options = words.iter().chain(&self.options).filter(|it| !it.starts_with("--allow="));
        let mut texts = options.map(|it| it.replace('-', "_")).chain([source]);
        match texts.any(|text| OF_CARGO.iter().any(|name| text.contains(name))) {
            true => Err(LocalReason::Unclear("the lints of clippy::cargo run Cargo").into()),
            false => Ok(()),
        }
    }

    /// Adds the manifest and the configuration. Returns the paths of the latter.
    pub(super) fn add_files(context: &mut Context<'_>) -> PlanResult<BTreeSet<String>> {
        if context.resolve("Cargo.toml").is_ok() {
            context.input("Cargo.toml")?;
        }
        let start = STARTS.iter().find_map(|it| Some((it, context.call.environment.get(*it)?)));
        let (variable, start) = start.ok_or(LocalReason::Unclear("not a call by Cargo"))?;
        let id = context.directory(start).ok_or_else(|| LocalReason::Missing(start.clone()))?;
        let start = context.view.path_of(id);
        for directory in Path::new(&*start).ancestors() {
            let files = CONFIGURATIONS.map(|name| directory.join(name));
            let mut found = BTreeSet::new();
            for file in files.iter().filter(|it| it.is_file()) {
                found.insert(context.input(&file.to_string_lossy())?.0.real.to_string());
            }
            if found.is_empty() {
                continue;
            }
            if !context.view.root().is_some_and(|root| directory.starts_with(root)) {
                // The search would not find it from another place of the project.
                context.depend_on_path(PathDependence::Bound(PathBinding::Variable(
                    (*variable).to_owned(),
                )));
            }
            return Ok(found);
        }
        Ok(BTreeSet::new())
    }

    /// Returns the variables that only the linter reads. None of them reaches an output.
    pub(super) fn variables(context: &Context<'_>) -> BTreeMap<String, String> {
        let mut variables = context.call.environment.clone();
        variables.retain(|name, _| VARIABLES.contains(&name.as_str()));
        variables
    }
}
