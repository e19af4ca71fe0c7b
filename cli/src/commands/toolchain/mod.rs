//! `mesh toolchain`: the programs and libraries of compilers, which thunks name as one tree.

mod archive;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use mesh_frontend::{Frontends, Tool};
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Function, Input, Limits, Output, Platform, Thunk, ThunkSpec};
use mesh_protocol::tree::TreeEntry;
use mesh_protocol::wire::records::RecordKey;
use mesh_sandbox::{Engine, SandboxEngine, SandboxJob, SandboxOptions};
use mesh_store::Store;
use serde::Serialize;

use self::archive::ReadError;
use super::{put, runtime};
use crate::args::{JsonArgs, ToolchainExportArgs, ToolchainImportArgs};
use crate::error::CliError;
use crate::node::find_by_node;
use crate::output::{is_stream, print_line};
use crate::text::{one_line, size};
use crate::{exit, output};

/// Note of the pins that protect imported toolchains.
const PIN_NOTE: &str = "toolchain";

/// Maximum number of bytes of a version that are read.
const VERSION_BYTES: u64 = 64 * 1024;

/// Minimum number of characters of a toolchain's name.
const NAME_MIN: usize = 8;

/// Maximum depth of a toolchain's directories.
const DEPTH_MAX: usize = 64;

/// A toolchain in the store.
#[derive(Clone, Debug, Serialize)]
struct Toolchain {
    name: ValueName,
    /// Paths of the tools that have models.
    programs: Vec<String>,
    /// First line of what the first program prints with `--version`.
    version: Option<String>,
    /// Total size of the files.
    bytes: u64,
    /// Names of the members that have it, as far as this machine's node knows.
    members: Vec<String>,
}

/// One file, link or empty directory.
type Leaf = (String, TreeEntry);

pub(crate) fn list(store: &Store, args: &JsonArgs) -> Result<(), CliError> {
    let mut all = find_all(store)?;
    let engine = SandboxEngine::start(store.clone(), SandboxOptions::default()).ok().map(Arc::new);
    let runtime = runtime::start()?;
    for toolchain in &mut all {
        // Without a sandbox, only the version is missing.
        toolchain.version = engine.as_ref().and_then(|engine| {
            runtime.block_on(version(store, engine, toolchain.name, toolchain.programs.first()?))
        });
        toolchain.members = members(toolchain.name);
    }
    if args.json {
        return print_line(serde_json::json!(all));
    }
    for Toolchain { name, programs, version, bytes, members } in &all {
        let known = version.as_deref().or(programs.first().map(String::as_str));
        let tools = tool_names(programs).join(", ");
        print_line(format_args!("{}  {}  {tools}", known.unwrap_or_default(), size(*bytes)))?;
        print_line(format_args!("  {name}"))?;
        if !members.is_empty() {
            print_line(format_args!("  also on {}", members.join(", ")))?;
        }
    }
    Ok(())
}

/// Returns the first name of each tool. A compiler has one toolchain with its assembler, and one with its linker.
fn tool_names(programs: &[String]) -> Vec<&str> {
    let mut seen = HashSet::new();
    let names = programs.iter().filter_map(|path| path.rsplit('/').next());
    names.filter(|name| seen.insert(Tool::of(name))).collect()
}

/// Returns the toolchains that thunks in the memo name, and those that were imported, the largest first.
fn find_all(store: &Store) -> Result<Vec<Toolchain>, CliError> {
    let mut names = BTreeSet::new();
    for thunk in store.reduced_thunks()? {
        let Ok(thunk) = store.read_thunk(thunk) else { continue };
        names.extend(thunk.toolchain());
    }
    let pins = store.pins()?.into_iter().filter(|(_, note)| note == PIN_NOTE);
    names.extend(pins.map(|(digest, _)| ValueName(digest)));
    let mut all = Vec::new();
    for name in names {
        // Without its listings, it cannot be used either.
        let Ok(leaves) = leaves(store, name) else { continue };
        let toolchain = describe(name, &leaves);
        if !toolchain.programs.is_empty() {
            all.push(toolchain);
        }
    }
    all.sort_by_key(|toolchain| (std::cmp::Reverse(toolchain.bytes), toolchain.name));
    Ok(all)
}

fn describe(name: ValueName, leaves: &[Leaf]) -> Toolchain {
    let tool = |path: &str| path.rsplit('/').next().is_some_and(Frontends::is_modelled);
    let mut programs: Vec<String> = leaves
        .iter()
        .filter(|(path, entry)| {
            let runs = matches!(entry, TreeEntry::File { executable: true, .. });
            (runs || matches!(entry, TreeEntry::Symlink(_))) && tool(path)
        })
        .map(|(path, _)| path.clone())
        .collect();
    // Compilers contain an assembler and a linker, too.
    let is_part = |path: &String| {
        let name = path.rsplit('/').next().unwrap_or_default();
        ["as", "ld", "ar", "ranlib", "strip", "nm"].iter().any(|part| {
            name == *part || name.ends_with(&format!("-{part}")) || name.starts_with("ld.")
        })
    };
    programs.sort_by_key(|path| (is_part(path), path.len(), path.clone()));
    let files: BTreeMap<ValueName, u64> = leaves
        .iter()
        .filter_map(|(_, entry)| match entry {
            TreeEntry::File { name, .. } => Some((*name, name.digest().length)),
            _ => None,
        })
        .collect();
    Toolchain { name, programs, version: None, bytes: files.values().sum(), members: Vec::new() }
}

/// Returns everything in a tree, with absolute paths.
fn leaves(store: &Store, name: ValueName) -> Result<Vec<Leaf>, CliError> {
    let mut leaves = Vec::new();
    let mut waiting = vec![(String::new(), name, 0)];
    while let Some((directory, name, depth)) = waiting.pop() {
        let tree = store.trees().read_tree(name)?;
        if directory.is_empty() || tree.entries().next().is_some() {
            for (entry, content) in tree.entries() {
                let path = format!("{directory}/{entry}");
                match content {
                    TreeEntry::Directory(below) if depth < DEPTH_MAX => {
                        waiting.push((path, *below, depth + 1));
                    }
                    content => leaves.push((path, content.clone())),
                }
            }
        } else {
            leaves.push((directory, TreeEntry::Directory(name)));
        }
    }
    leaves.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(leaves)
}

/// Runs a program of a toolchain in a sandbox, and returns the first line of its version.
async fn version(
    store: &Store,
    engine: &SandboxEngine,
    toolchain: ValueName,
    program: &str,
) -> Option<String> {
    let executable: AbsPath = program.parse().ok()?;
    let spec = ThunkSpec {
        function: Function {
            executable,
            arguments: vec![program.to_owned(), "--version".to_owned()],
            environment: BTreeMap::from([("PATH".to_owned(), "/usr/bin:/bin".to_owned())]),
            working_directory: AbsPath::root(),
        },
        inputs: BTreeMap::from([(AbsPath::root(), Input::tree(toolchain))]),
        symlinks: BTreeMap::new(),
        directories: BTreeSet::new(),
        outputs: BTreeMap::from([(
            "none".parse().ok()?,
            Output::optional("/mesh-no-output".parse().ok()?),
        )]),
        stdin: None,
        limits: Limits::for_platform(Platform::host()?),
    };
    let thunk = Thunk::try_from(spec).ok()?;
    let (name, _) = thunk.encode().ok()?;
    let ended = engine.run(SandboxJob::new(name, Arc::new(thunk))).await.ok()?;
    let text = store.read(ended.stdout.digest(), VERSION_BYTES).ok()?;
    let text = String::from_utf8_lossy(&text);
    text.lines().next().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned)
}

/// Returns the other members that have a toolchain. Without a node, nobody knows.
fn members(name: ValueName) -> Vec<String> {
    let found = find_by_node(RecordKey::Provider(name.digest())).ok().flatten();
    found.into_iter().flat_map(|it| it.providers).map(|(_, name)| name).collect()
}

pub(crate) fn export(store: &Store, args: &ToolchainExportArgs) -> Result<(), CliError> {
    let meant = args.toolchain.as_str();
    let is_meant = |toolchain: &Toolchain| {
        let by_name = meant.len() >= NAME_MIN && toolchain.name.to_string().starts_with(meant);
        by_name || toolchain.programs.iter().any(|path| path.rsplit('/').next() == Some(meant))
    };
    let names = Vec::from_iter(find_all(store)?.into_iter().filter(is_meant).map(|it| it.name));
    if names.is_empty() {
        return Err(CliError::new(exit::NOT_FOUND, format_args!("no toolchain has {meant}"))
            .hint("`mesh toolchain list` lists those that builds have used"));
    }
    let toolchains = names.iter().map(|name| Ok((*name, leaves(store, *name)?)));
    let toolchains = toolchains.collect::<Result<Vec<_>, CliError>>()?;
    output::file::write(&args.file, |file| archive::write(store, &toolchains, file))?;
    names.iter().filter(|_| !is_stream(&args.file)).try_for_each(print_line)
}

pub(crate) fn import(store: &Store, args: &ToolchainImportArgs) -> Result<(), CliError> {
    let path = super::input::name(&args.file);
    let file = super::input::open(&args.file)?;
    let names = archive::read(store, file).map_err(|error| match error {
        ReadError::Store(error) => error,
        ReadError::Invalid(problem) => {
            CliError::new(exit::DATA, format_args!("{}: {}", path.display(), one_line(&problem)))
                .hint("`mesh toolchain export` writes such a file")
        }
    })?;
    let digests = Vec::from_iter(names.iter().map(|name| name.digest()));
    digests.iter().try_for_each(|digest| store.pin(*digest, PIN_NOTE))?;
    store.note_puts(&digests)?;
    store.flush()?;
    put::notify_node(store, &digests);
    names.iter().try_for_each(print_line)
}

const _: () = assert!(VERSION_BYTES <= limits::STREAM_BYTES);
