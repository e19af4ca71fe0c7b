//! `mesh store save` and `mesh store restore`: results in one file, for a machine that reaches no member.
//!
//! The file is a tar archive, compressed by zstd. Each entry is named after the hash of its content, and a result follows
//! its objects, so that a damaged archive only lacks results. It has no keys, thunks or inputs. The builder of a result is the
//! object just before it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;

use mesh_node::cache::Imports;
use mesh_node::net::membership::Membership;
use mesh_protocol::codec::Message as _;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::relocation::is_second_key;
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::{Builder, Store};

use crate::args::{RestoreArgs, SaveArgs};
use crate::error::CliError;
use crate::output::is_stream;
use crate::text::{counted, one_line, size};
use crate::{home, output, stderr};

/// Name of the first entry, which is empty.
const FORMAT: &str = "mesh-archive-1";

const OBJECTS: &str = "objects/";
const RESULTS: &str = "results/";

/// Owner of the objects that are builders.
const BUILDER: &str = "builder";

/// Upper bound of the bytes that tar and zstd add to an entry.
const ENTRY_BYTES: u64 = 1536;

/// A result to save.
struct Saved {
    reduction: Vec<u8>,
    builder: Option<Vec<u8>>,
    run: Option<RunMark>,
    /// Its objects that no earlier one has.
    objects: Vec<Digest>,
}

pub(crate) fn save(store: &Store, args: &SaveArgs) -> Result<(), CliError> {
    let (chosen, left_out) = choose(store, args.size)?;
    output::file::write(&args.file, |file| write(store, &chosen, file))?;
    // The memo has the result of a step under a name for this checkout, and under one for all.
    let saved = BTreeSet::from_iter(chosen.iter().filter_map(|it| it.run));
    let left_out = left_out.difference(&saved).count();
    let mut line = format!("mesh: saved {}", counted(saved.len(), "result"));
    if left_out > 0 {
        line += &format!("; {left_out} more did not fit into {}", size(args.size));
    }
    stderr::write_line(line);
    Ok(())
}

/// Returns the results that fit, the last used first, and the runs of the others.
fn choose(store: &Store, bytes_max: u64) -> Result<(Vec<Saved>, BTreeSet<RunMark>), CliError> {
    let mut all = Vec::new();
    store.for_each_reduction(&mut |it| {
        let is_shared = store.steps().readers_of(&it).is_some() && it.unconfirmed_by().is_none();
        let used = it.values().map(|name| last_use(store, name.digest())).min().flatten();
        let is_of_thunk = !is_name_of_results(it.thunk) && !is_of_command(&it);
        all.extend(used.filter(|_| is_shared && is_of_thunk).map(|used| (used, it)));
    })?;
    // A second key is of no use without its result.
    all.sort_by_key(|(used, it)| (is_second_key(it.thunk), std::cmp::Reverse(*used)));
    let (mut chosen, mut known, mut left_out) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let mut room = bytes_max.saturating_sub(2 * ENTRY_BYTES);
    let mut runs = BTreeSet::new();
    let own = member()?.and_then(|it| it.certificate().map(Builder::of));
    for (_, result) in all {
        let is_key = is_second_key(result.thunk);
        if is_key && !runs.contains(&RunMark::of(&result)) {
            continue;
        }
        let mut objects =
            store.closures().reachable_objects(result.values().map(Digest::from).collect())?;
        objects.retain(|object| !known.contains(object));
        let Ok(reduction) = result.encode() else { continue };
        let builder = store.copies().builder_of(&result)?;
        let builder = builder.as_ref().or(own.as_ref()).and_then(|it| it.encode().ok());
        let texts = builder.iter().chain([&reduction]).map(|it| it.len() as u64);
        let lengths = objects.iter().map(|it| it.length).chain(texts);
        // zstd lengthens what it cannot compress by less than a hundredth.
        match room.checked_sub(lengths.map(|length| length + length / 100 + ENTRY_BYTES).sum()) {
            Some(left) if objects.iter().all(|it| store.open_checked(*it).is_ok()) => {
                room = left;
                runs.insert(RunMark::of(&result));
                known.extend(objects.iter().copied());
                chosen.push(Saved { reduction, builder, run: RunMark::of(&result), objects });
            }
            None if !is_key => left_out.extend(RunMark::of(&result)),
            _ => {}
        }
    }
    Ok((chosen, left_out))
}

fn member() -> Result<Option<Membership>, CliError> {
    Ok(Membership::open(&home::directory()?)?)
}

/// Returns true for the result of a watched command that has run on a member. It may have used any variable.
fn is_of_command(reduction: &Reduction) -> bool {
    reduction.outputs.keys().any(|tag| tag.as_str() == mesh_recorder::REPORT_TAG)
}

/// Returns `None` if the store lacks the object.
fn last_use(store: &Store, object: Digest) -> Option<(i64, i64)> {
    let found = store.root().join(mesh_store::relative_blob_path(object)).metadata().ok()?;
    Some((found.atime(), found.atime_nsec()))
}

fn write(store: &Store, chosen: &[Saved], file: &mut dyn Write) -> io::Result<()> {
    let mut compressed = zstd::Encoder::new(file, 0)?;
    compressed.include_checksum(true)?;
    let mut archive = tar::Builder::new(compressed);
    let mut append = |path: &str, owner: &str, length: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_ustar();
        header.set_username(owner)?;
        header.set_size(length);
        header.set_mode(0o600);
        archive.append_data(&mut header, path, content)
    };
    append(FORMAT, "", 0, &mut io::empty())?;
    for Saved { reduction, builder, objects, .. } in chosen {
        for object in objects {
            let mut content = store.open_checked(*object).map_err(io::Error::other)?;
            append(&format!("{OBJECTS}{}", ValueName(*object)), "", object.length, &mut content)?;
        }
        if let Some(builder) = builder {
            let path = format!("{OBJECTS}{}", ValueName::of(builder));
            append(&path, BUILDER, builder.len() as u64, &mut builder.as_slice())?;
        }
        let path = format!("{RESULTS}{}", ValueName::of(reduction));
        append(&path, "", reduction.len() as u64, &mut reduction.as_slice())?;
    }
    archive.into_inner()?.finish().map(drop)
}

/// The runs in an archive.
#[derive(Default)]
struct Runs {
    restored: BTreeSet<RunMark>,
    refused: BTreeSet<RunMark>,
}

/// An archive that is missing or damaged is no error, because a build then only runs its steps.
pub(crate) fn restore(store: &Store, args: &RestoreArgs) -> Result<(), CliError> {
    let (mut runs, imports) = (Runs::default(), Imports::begin(store, member()?.as_ref())?);
    let read = match is_stream(&args.file) {
        true => read(store, io::stdin().lock(), &imports, &mut runs),
        false => File::open(&args.file).and_then(|file| read(store, file, &imports, &mut runs)),
    };
    if !runs.refused.is_empty() {
        let refused = counted(runs.refused.len(), "result");
        stderr::note!("left out {refused} that the mesh has withdrawn");
    }
    let (file, results) = (args.file.display(), counted(runs.restored.len(), "result"));
    match read {
        Ok(()) => stderr::note!("restored {results}"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            stderr::note!("{file} does not exist; restored nothing");
        }
        Err(error) => stderr::note!(
            "warning: cannot read all of {file} ({}); restored {results}, and other steps run again",
            one_line(&error.to_string())
        ),
    }
    Ok(())
}

fn read(store: &Store, file: impl Read, imports: &Imports, runs: &mut Runs) -> io::Result<()> {
    let damaged = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what);
    let mut archive = tar::Archive::new(zstd::Decoder::new(file)?);
    // Raw entries, because tar would read a long name of any length into memory.
    let mut entries = archive.entries()?.raw(true);
    if entries.next().transpose()?.is_none_or(|first| *first.path_bytes() != *FORMAT.as_bytes()) {
        return Err(damaged("it is no archive of this version of mesh"));
    }
    let (mut room, mut builder) = (store.space().quota_bytes(), None);
    for entry in entries {
        let mut entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let name = path.strip_prefix(OBJECTS).or_else(|| path.strip_prefix(RESULTS));
        let name = name.and_then(|it| it.parse::<ValueName>().ok());
        let name = name.filter(|it| it.digest().length == entry.size());
        let digest = name.ok_or_else(|| damaged("an entry has a wrong name"))?.digest();
        room = room.checked_sub(digest.length).ok_or_else(|| damaged("it exceeds store.quota"))?;
        let is_builder = entry.header().username_bytes() == Some(BUILDER.as_bytes());
        if path.starts_with(OBJECTS) && !is_builder {
            let stored = put(store, digest, &mut entry)?;
            (stored == digest).ok_or_else(|| damaged("an object is damaged"))?;
            continue;
        }
        let mut bytes = Vec::new();
        entry.take(limits::REDUCTION_BYTES).read_to_end(&mut bytes)?;
        if is_builder {
            let found = Builder::decode(&bytes).filter(|_| Digest::of(&bytes) == digest);
            builder = Some(found.ok_or_else(|| damaged("the name of a builder is damaged"))?);
            continue;
        }
        let reduction = Reduction::decode(&bytes).ok().filter(|_| Digest::of(&bytes) == digest);
        let reduction = reduction
            .filter(|it| store.closures().is_complete(it) && !is_name_of_results(it.thunk));
        let reduction = reduction.ok_or_else(|| damaged("a result is damaged"))?;
        let builder = builder.take();
        if !imports.admits(&reduction, builder.as_ref()) {
            runs.refused.extend(RunMark::of(&reduction));
            continue;
        }
        let is_known = store.find_reduction(reduction.thunk).map_err(io::Error::other)?.is_some();
        if !is_known && !store.is_forgotten(reduction.thunk).map_err(io::Error::other)? {
            if let Some(builder) = &builder {
                store.copies().set_builder(&reduction, builder).map_err(io::Error::other)?;
            }
            store.record(&reduction).map_err(io::Error::other)?;
        }
        runs.restored.extend(RunMark::of(&reduction));
    }
    // Only the end of the stream shows that nothing was cut off.
    io::copy(&mut archive.into_inner().take(limits::REDUCTION_BYTES), &mut io::sink()).map(drop)
}

/// Stores the content of an entry, and returns its digest.
fn put(store: &Store, wanted: Digest, content: &mut impl Read) -> io::Result<Digest> {
    let stored = if wanted.length <= limits::TRANSFER_HELD_BYTES {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        store.put_bytes(&bytes)
    } else {
        let mut file = tempfile::tempfile_in(store.root())?;
        io::copy(content, &mut file)?;
        store.put_file(&file)
    };
    stored.map_err(io::Error::other)
}
