//! Secrets that an earlier step has copied into an input of a crate.
//!
//! A crate that reads a secret is compiled on this machine, but its library then contains the value.
//! So may the sources and libraries that a build script writes.

use std::collections::BTreeMap;
use std::path::Path;

use mesh_protocol::disclosure::{assignments, is_secret};
use mesh_store::files;

use crate::context::Context;
use crate::link::crates::Words;
use crate::reason::{LocalReason, PlanResult};

/// File from which macros and build scripts load variables. They search it upwards from the package.
const VARIABLES_FILE: &str = ".env";

/// Maximum size of that file, in bytes.
const VARIABLES_BYTES_MAX: u64 = 1 << 20;

/// Minimum length of a value that does not occur in crates by chance, in bytes.
const VALUE_BYTES_MIN: usize = 8;

/// The same for a value of small letters alone, such as `postgres`.
const WORD_BYTES_MIN: usize = 16;

/// Rejects a call if a file of its view contains the value of a likely secret.
pub(super) fn check(context: &Context<'_>, package: &str) -> PlanResult<()> {
    let places = Path::new(package).ancestors().map(|directory| directory.join(VARIABLES_FILE));
    let texts = places.filter_map(|place| files::read_followed(&place, VARIABLES_BYTES_MAX).ok());
    let texts = Vec::from_iter(texts.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()));
    let own = context.call.environment.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let secrets =
        own.chain(texts.iter().flat_map(|text| assignments(text))).filter(|(name, it)| {
            is_distinctive(it) && is_secret(name, it) && !context.rule.is_named(name.as_ref())
        });
    let by_value = BTreeMap::from_iter(secrets.map(|(name, value)| (value, name)));
    let (values, names): (Vec<&str>, Vec<&str>) = by_value.into_iter().unzip();
    let words = Words::new(&values)?;
    for (path, known) in &context.view.regular_files {
        if let Some(&index) = words.occurring(context, path, &known.file)?.first() {
            let (file, name) = (path.to_string(), names[index].to_owned());
            return Err(LocalReason::CopiedSecret { file, name }.into());
        }
    }
    Ok(())
}

fn is_distinctive(value: &str) -> bool {
    let is_word = value.bytes().all(|byte| byte.is_ascii_lowercase());
    value.len() >= if is_word { WORD_BYTES_MIN } else { VALUE_BYTES_MIN }
}
