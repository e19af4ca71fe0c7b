//! Secrets that a build has copied into the arguments or the inputs of a step.
//!
//! A step that reads a secret runs on this machine, but its output then contains the value. So may the
//! sources and libraries that a script writes.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::OnceLock;

use mesh_protocol::disclosure::{Withheld, assignments};
use mesh_store::files;
use mesh_store::privacy::{is_tool_state, is_tracked};

use super::words::Words;
use super::{Context, Draft};
use crate::reason::{LocalReason, PlanResult};
use crate::view::View;

/// Variable with the directory of a Rust package.
const PACKAGE: &str = "CARGO_MANIFEST_DIR";

/// File from which macros and build scripts load variables. They search it upwards from the package.
const VARIABLES_FILE: &str = ".env";

/// Maximum size of that file, in bytes.
const VARIABLES_BYTES_MAX: u64 = 1 << 20;

/// Directories of installed files, which no build has written.
const INSTALLED: &[&str] = &["/usr/include/", "/usr/lib/", "/usr/lib64/", "/usr/libexec/"];

/// Values and names of the secrets in the environment of mesh itself. Most variables of a call come from there.
pub(super) type Inherited = OnceLock<Vec<(String, String)>>;

/// Rejects a call if an argument, a variable or a file of its view contains the value of a secret.
pub(super) fn check(context: &Context<'_>, draft: &Draft) -> PlanResult<()> {
    let directories =
        context.variable(PACKAGE).into_iter().flat_map(|it| Path::new(it).ancestors());
    let places = directories.map(|directory| directory.join(VARIABLES_FILE));
    let texts = places.filter_map(|place| files::read_followed(&place, VARIABLES_BYTES_MAX).ok());
    let texts = Vec::from_iter(texts.map(String::from_utf8_lossy_owned));
    let own = context.call.environment.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let rule = context.rule;
    let inherited = |name: &str| rule.inherited.as_ref()?.get(OsStr::new(name));
    let own = own.filter(|(name, value)| inherited(name).is_none_or(|it| it != value));
    let mut secrets =
        rule.secrets_among(own.chain(texts.iter().flat_map(|text| assignments(text))));
    let known = context.caches.inherited_secrets.get_or_init(|| {
        let found = rule.secrets([]).0.into_iter();
        found.map(|(value, name)| (value.to_owned(), name.to_owned())).collect()
    });
    secrets.0.extend(known.iter().map(|(value, name)| (value.as_str(), name.as_str())));
    if secrets.0.is_empty() {
        return Ok(());
    }
    let variables = draft.environment.iter().filter(|(name, _)| !rule.is_named(name.as_ref()));
    let texts = Vec::from_iter(draft.arguments.iter().chain(variables.map(|it| it.1)));
    secrets.check_arguments(&texts).map_err(LocalReason::Withheld)?;
    let (values, names): (Vec<&str>, Vec<&str>) = secrets.0.into_iter().unzip();
    let words = Words::new(&values)?;
    for (path, known) in &context.view.regular_files {
        // A placeholder is the output of a step that has passed this check.
        if View::is_placeholder(&known.file) || INSTALLED.iter().any(|it| path.starts_with(it)) {
            continue;
        }
        if let Some(&index) = words.occurring(context, path, &known.file)?.first()
            && !is_shared(Path::new(&path.to_string()))
        {
            let (place, name) = (path.to_string(), names[index].to_owned());
            return Err(LocalReason::Withheld(Withheld::Copied { place, name }).into());
        }
    }
    Ok(())
}

/// Returns true for a file that the team has anyway. A text in it is no secret, although a variable has it too.
fn is_shared(file: &Path) -> bool {
    let root = file.ancestors().find(|it| it.join(".git").exists());
    is_tool_state(file) || root.is_some_and(|root| is_tracked(root, file))
}
