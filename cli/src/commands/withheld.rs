//! Applies the rule for what leaves this machine to sandboxes, and as `mesh withheld` for the Python package.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use mesh_frontend::PlannedCommand;
use mesh_protocol::disclosure::{self, Rule, Withheld};
use mesh_protocol::name::ThunkName;
use mesh_recorder::{private_files, root_of};
use mesh_store::privacy::{Naming, Privacy};
use mesh_store::{Store, files};
use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::args::{VariableArgs, WithheldArgs};
use crate::config::{BuildFlags, BuildSettings, SendSettings};
use crate::error::CliError;
use crate::home;
use crate::output::print_line;
use crate::ui::BuildConsole;

/// Minimum length of a value that is looked for in other data. Shorter ones occur by chance.
const TEXT_CHARS_MIN: usize = 6;

/// Maximum size of a file of variables.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Names the projects whose steps had to run on this machine.
pub(super) fn note_refusals(store: &Store, console: &BuildConsole) {
    for refusal in store.privacy().take_refusals() {
        console.note(format_args!("some steps ran on this machine: {refusal}"));
    }
}

/// Returns the reason why a command in a sandbox cannot leave this machine.
pub(super) fn of_sandbox(
    store: &Store,
    (name, planned): (ThunkName, &PlannedCommand),
    settings: &SendSettings,
) -> Result<Option<String>, CliError> {
    match store.steps().check_step(name, Some(&planned.thunk)) {
        Ok(_) => Ok(secret_of(planned, settings)?.map(|it| it.to_string())),
        Err(refusal) => Ok(Some(refusal.to_string())),
    }
}

/// Finds a secret in an argument. Its variables are an exact list already.
fn secret_of(
    planned: &PlannedCommand,
    settings: &SendSettings,
) -> Result<Option<Withheld>, CliError> {
    let (spec, mut rule) = (planned.thunk.spec(), settings.rule(&VariableArgs::default())?);
    rule.allowed.0.extend(spec.function.environment.keys().cloned());
    Ok(rule.secrets([]).check_arguments(&spec.function.arguments).err())
}

pub(crate) fn run(args: &WithheldArgs) -> Result<(), CliError> {
    let settings = BuildSettings::here(BuildFlags::default())?;
    let rule = settings.send.rule(&VariableArgs::default())?;
    settings.send.obey();
    let mut inquiry = Privacy::of_store(&home::directory()?.join("store")).inquiry();
    let mut private = Vec::new();
    let mut directories = vec![std::env::current_dir().map_err(CliError::io("."))?];
    for path in &args.paths {
        let path = std::path::absolute(path).map_err(CliError::io(path))?;
        if path.is_dir() {
            let found = private_files::below(&path, &rule, &mut inquiry);
            private.extend(found.map_err(CliError::io(&path))?);
            directories.push(path);
        } else {
            directories.extend(path.parent().map(Path::to_owned));
        }
    }
    directories.dedup();
    let mut texts = BTreeMap::new();
    let near = directories.iter().flat_map(|directory| files_of_variables(directory));
    for file in near.chain(private.iter().filter(|it| has_variables(it)).cloned()) {
        let source = format!("the file {}", file.display());
        texts.extend(values_in(&file, &rule).into_iter().map(|text| (text, source.clone())));
    }
    let variables = std::env::vars_os().collect();
    let secrets = rule.secret_names(&variables);
    let all = variables.iter().filter_map(|(name, value)| name.to_str().zip(value.to_str()));
    // Even a short one, because the user has said what it is.
    let declared = all.filter(|(name, it)| {
        disclosure::declares_credential(name, it) && rule.is_secret(name.as_ref(), it.as_ref())
    });
    for (text, name) in rule.secrets([]).0.into_iter().chain(declared.map(|(name, it)| (it, name)))
    {
        texts.insert(text.to_owned(), format!("the variable {name}"));
    }
    for (text, source) in texts.clone() {
        for part in parts_of(&text) {
            texts.entry(part).or_insert_with(|| source.clone());
        }
    }
    texts.retain(|text, _| text.len() >= TEXT_CHARS_MIN);
    let texts = texts.into_iter().map(|(text, source)| json!({ "text": text, "source": source }));
    let of_sources = Vec::from_iter(args.paths.iter().map(|path| {
        let owners = inquiry.of_path(path);
        inquiry.check(&owners, false).err().map(|it| it.to_string())
    }));
    args.paths.iter().for_each(|path| inquiry.name(path, Naming::Exact));
    let (restricted, foreign): (Vec<_>, Vec<_>) = args
        .paths
        .iter()
        .map(|path| {
            let mut owners = inquiry.of_all_at(path);
            owners.add(&inquiry.of_process());
            [false, true]
                .map(|is_public| inquiry.check(&owners, is_public).err().map(|it| it.to_string()))
                .into()
        })
        .unzip();
    let names = |selects: &dyn Fn(&OsStr, &OsStr) -> bool| {
        let selected = std::env::vars_os().filter(|(name, value)| selects(name, value));
        Vec::from_iter(selected.map(|(name, _)| name.to_string_lossy().into_owned()))
    };
    print_line(json!({
        "local": settings.local.value,
        "volunteers": rule.audience.has_volunteers,
        "foreign": foreign,
        "restricted": restricted,
        "unnamed": of_sources,
        "texts": Vec::from_iter(texts),
        "withheld": names(&|name, value| rule.check(name, value).is_err() || secrets.iter().any(|it| name == &**it)),
        "session": names(&|name, _| disclosure::is_of_session(&name.to_string_lossy()) && !rule.is_named(name)),
        "files": Vec::from_iter(private.iter().map(|path| path.to_string_lossy())),
    }))
}

/// Returns what libraries for settings take out of a secret: the password of an address, and the lines of a key.
fn parts_of(text: &str) -> Vec<String> {
    let mut parts = Vec::from_iter(text.split("\\n").map(str::to_owned));
    let login = text.split_once("://").and_then(|(_, address)| address.rsplit_once('@'));
    if let Some((_, password)) = login.and_then(|(login, _)| login.split_once(':')) {
        parts.extend([password.into(), percent_decode_str(password).decode_utf8_lossy().into()]);
    }
    parts
}

fn has_variables(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    disclosure::is_secret_name(name) && name.to_string_lossy().contains(".env") && path.is_file()
}

/// Returns the files such as `.env` that dotenv can find from a directory: there, and above it in its project.
fn files_of_variables(directory: &Path) -> Vec<PathBuf> {
    let root = root_of(directory);
    let above = directory.ancestors().skip(1);
    let (inside, outside): (Vec<&Path>, Vec<&Path>) = above.partition(|it| it.starts_with(&root));
    let listed = inside.into_iter().chain([directory]).filter_map(|it| it.read_dir().ok());
    let listed = listed.flatten().flatten().map(|entry| entry.path());
    let all = listed.chain(outside.into_iter().map(|it| it.join(".env")));
    all.filter(|path| has_variables(path)).collect()
}

/// Returns the values in a private file, except those of variables that the user has allowed.
fn values_in(file: &Path, rule: &Rule) -> Vec<String> {
    let bytes = file.canonicalize().and_then(|real| files::read(&real, FILE_BYTES_MAX));
    let text = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default());
    let all = disclosure::assignments(text.trim_start_matches('\u{feff}')).into_iter();
    all.filter(|(name, _)| !rule.is_named(name.as_ref())).map(|(_, it)| it.to_owned()).collect()
}
