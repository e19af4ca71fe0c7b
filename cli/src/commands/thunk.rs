//! `mesh thunk create` and `mesh thunk show`

use std::io::{Read, Write};
use std::path::Path;

use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::typed::text;
use mesh_store::Store;

use super::{devices, input, put, resolve};
use crate::args::{ThunkCreateArgs, ThunkShowArgs};
use crate::config::{Config, SendSettings};
use crate::error::CliError;
use crate::output::print_line;
use crate::store::with_store;
use crate::{exit, output};

pub(crate) fn create(args: &ThunkCreateArgs) -> Result<(), CliError> {
    let text = read_text(&args.file)?;
    let wrong = |error: &dyn std::fmt::Display| {
        CliError::new(exit::DATA, format_args!("{}: {error}", args.file.display()))
            .hint("`mesh thunk create --help` shows the format")
    };
    let name = match &args.output {
        // A thunk in a file has no store for the content of its inputs.
        Some(path) => {
            let thunk = Thunk::from_json(&text).map_err(|error| wrong(&error))?;
            let (name, bytes) = thunk.encode().map_err(|error| wrong(&error))?;
            output::file::create(path)
                .and_then(|mut file| file.write_all(&bytes))
                .map_err(CliError::io(path))?;
            name
        }
        None => with_store(|store| {
            let parsed = Thunk::with_contents(&text, &|wanted| devices::add_drivers(store, wanted));
            let (thunk, contents) = parsed.map_err(|error| wrong(&error))?;
            let (name, bytes) = thunk.encode().map_err(|error| wrong(&error))?;
            let objects = contents.iter().chain([&bytes]).map(|content| store.put_bytes(content));
            publish(store, &objects.collect::<Result<Vec<_>, _>>()?)?;
            Ok(name)
        })?,
    };
    print_line(name)
}

/// Lets members that know the names of these objects find them.
fn publish(store: &Store, objects: &[Digest]) -> Result<(), CliError> {
    let mut inquiry = store.privacy().inquiry();
    let owners = inquiry.of_process();
    objects.iter().for_each(|object| store.privacy().mark_object(*object, &owners));
    if SendSettings::of(&Config::of_project()?).local.value
        || inquiry.restriction(&owners).is_local()
    {
        return Ok(());
    }
    store.note_puts(objects)?;
    put::notify_node(store, objects);
    Ok(())
}

fn read_text(path: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = input::open(path)?.take(limits::THUNK_BYTES + 1).read_to_end(&mut bytes);
    if read.map_err(input::failed(path))? as u64 > limits::THUNK_BYTES {
        let text = format!("{} has more than {} bytes", path.display(), limits::THUNK_BYTES);
        return Err(CliError::new(exit::DATA, text));
    }
    text::decode(&bytes)
        .map_err(|error| CliError::new(exit::DATA, format_args!("{}: {error}", path.display())))
}

pub(crate) fn show(store: &Store, args: &ThunkShowArgs) -> Result<(), CliError> {
    let thunk = resolve::thunk_anywhere(store, args.name.parse()?)?;
    let json = thunk.to_json(true).map_err(|error| CliError::new(exit::DATA, error))?;
    print_line(json)
}
