//! `mesh image`: writes the image of a worker, and stores images as the roots of thunks (OCI Image Format 1.1).

mod archive;
mod build;
mod layers;
mod select;
mod source;

use std::collections::BTreeMap;

use mesh_frontend::ImageRoot;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::Thunk;
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_recorder::ActionImage;
use mesh_store::Store;
use serde::{Deserialize, Serialize};

use self::layers::FileSystem;
use self::source::Source;
use crate::args::{ImageCommand, ImageImportArgs};
use crate::error::CliError;
use crate::output::print_line;
use crate::store::with_store;
use crate::text::{one_line, size};
use crate::ui::JobLine;
use crate::ui::Verbosity;
use crate::{exit, stderr};

/// Note of the pins of imported images. Each is on a tree with the root and a [`DESCRIPTION`].
const PIN_NOTE: &str = "image";
const DESCRIPTION: &str = "image.json";

/// Maximum size of a manifest or configuration, as registries have it.
const JSON_BYTES_MAX: u64 = 4 << 20;

/// This architecture, as Go names it.
pub(super) const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// `PATH` of an image that sets none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// An imported image.
#[derive(Serialize, Deserialize)]
struct Image {
    name: String,
    /// Digest of the configuration, which covers the layers: the image ID of Docker and podman.
    digest: String,
    root: ValueName,
    environment: BTreeMap<String, String>,
}

pub(crate) fn run(command: &ImageCommand) -> Result<(), CliError> {
    match command {
        ImageCommand::Build(args) => build::run(args),
        ImageCommand::Import(args) => with_store(|store| import(store, args)),
        ImageCommand::List(args) => with_store(|store| list(store, args.json)),
        ImageCommand::Remove { name } => with_store(|store| Ok(store.unpin(find(store, name)?.0)?)),
    }
}

fn import(store: &Store, args: &ImageImportArgs) -> Result<(), CliError> {
    let with_path = |error: CliError| match error.code() {
        exit::DATA => CliError::new(exit::DATA, format_args!("{}: {error}", args.path.display())),
        _ => error,
    };
    let source = Source::open(&args.path).map_err(|error| {
        with_path(error).hint(
            "`podman save`, `docker save` and `skopeo copy` write images that mesh can import",
        )
    })?;
    let mut line = JobLine::new(Verbosity::Normal);
    let read = read(store, &source, args, &mut line);
    line.close();
    let image = read.map_err(with_path)?;
    let description = ValueName(store.put_bytes(serde_json::json!(image).to_string().as_bytes())?);
    let entries = [
        (DESCRIPTION.to_owned(), TreeEntry::File { name: description, executable: false }),
        ("root".to_owned(), TreeEntry::Directory(image.root)),
    ];
    let pin = store.trees().put_tree_value(&Tree::new(entries.into()).map_err(invalid)?)?.digest();
    let old = find(store, &image.name).ok().map(|(old, _)| old).filter(|old| *old != pin);
    store.pin(pin, PIN_NOTE)?;
    old.map_or(Ok(()), |old| store.unpin(old))?;
    stderr::note!("imported {} as {}", image.digest, image.name);
    print_line(image.root)
}

fn read(
    store: &Store,
    source: &Source,
    args: &ImageImportArgs,
    line: &mut JobLine,
) -> Result<Image, CliError> {
    let manifest = source.manifest(args.tag.as_deref())?;
    let mut files = FileSystem::new(store);
    for (number, (path, digest)) in (1..).zip(&manifest.layers) {
        line.draw(format_args!("layer {number} of {}", manifest.layers.len()));
        source.read_layer(path, digest, |layer| files.apply(layer))?;
    }
    let name = args.name.clone().unwrap_or_else(|| archive::name_of(&args.path));
    Ok(Image {
        name,
        digest: manifest.digest,
        root: files.put()?,
        environment: manifest.environment,
    })
}

fn list(store: &Store, is_json: bool) -> Result<(), CliError> {
    let mut images: Vec<Image> = all(store)?.into_iter().map(|(_, image)| image).collect();
    images.sort_by(|a, b| a.name.cmp(&b.name));
    if is_json {
        return print_line(serde_json::json!(images));
    }
    images.iter().try_for_each(|Image { name, digest, root, .. }| {
        print_line(format_args!(
            "{name}  {digest}  {}",
            size(store.closures().reachable_bytes(vec![root.digest()])?)
        ))
    })
}

/// Returns the images with their pins. A damaged one counts as absent, so that it can be imported again.
fn all(store: &Store) -> Result<Vec<(Digest, Image)>, CliError> {
    let read = |(pin, _)| {
        let tree = store.trees().read_tree(ValueName(pin)).ok()?;
        let TreeEntry::File { name, .. } = tree.get(DESCRIPTION)? else { return None };
        Some((
            pin,
            serde_json::from_slice(&store.read(name.digest(), 2 * JSON_BYTES_MAX).ok()?).ok()?,
        ))
    };
    Ok(store.pins()?.into_iter().filter(|(_, note)| note == PIN_NOTE).filter_map(read).collect())
}

fn find(store: &Store, name: &str) -> Result<(Digest, Image), CliError> {
    all(store)?
        .into_iter()
        .find(|(_, image)| image.name == name || image.digest == name)
        .ok_or_else(|| {
            CliError::new(exit::NOT_FOUND, format_args!("no image named {name:?}"))
                .hint("`mesh image list` lists the images, and `mesh image import` adds one")
        })
}

/// Returns an image for the actions that name it.
pub(super) fn for_actions(store: &Store, name: &str) -> Option<ActionImage> {
    let (_, Image { root, mut environment, .. }) = find(store, name).ok()?;
    environment.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
    Some(ActionImage::new(name.to_owned(), root, environment))
}

/// Returns an image as the root of a program, and adds its variables to those that the user passes.
pub(super) fn root_for(
    store: &Store,
    name: &str,
    program: &str,
    passed: &mut BTreeMap<String, String>,
) -> Result<ImageRoot, CliError> {
    let (_, Image { digest, root, mut environment, .. }) = find(store, name)?;
    environment.append(passed);
    *passed = environment;
    passed.insert("MESH_IMAGE".to_owned(), digest);
    let search = passed.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
    let mut candidates = search.split(':').map(|directory| format!("{directory}/{program}"));
    let is_program = |path: &String| {
        matches!(
            layers::entry_at(store, root, path.as_ref(), true),
            Some(TreeEntry::File { executable: true, .. })
        )
    };
    let program = match program.contains('/') {
        true => program.to_owned(),
        false => candidates.find(is_program).ok_or_else(|| {
            CliError::new(
                exit::NO_COMMAND,
                format_args!("{program}: command not found in the image {name}"),
            )
        })?,
    };
    Ok(ImageRoot { tree: root, program })
}

/// Fails if a link on the way to an input would hide a directory of the image, as `/bin` does on Debian.
pub(super) fn check_links(store: &Store, image: &ImageRoot, thunk: &Thunk) -> Result<(), CliError> {
    for path in thunk.spec().symlinks.keys() {
        if let Some(TreeEntry::Directory(_)) =
            layers::entry_at(store, image.tree, path.as_str().as_ref(), false)
        {
            return Err(CliError::new(
                exit::USAGE,
                format_args!("{path} is a link on this machine, but a directory in the image"),
            )
            .hint("name inputs by their real paths: -i \"$(realpath FILE)\""));
        }
    }
    Ok(())
}

fn digest_text(digest: Digest) -> String {
    format!("sha256:{}", digest.hex())
}

/// Returns the path of a blob in an image layout.
fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replacen(':', "/", 1))
}

fn invalid(problem: impl std::fmt::Display) -> CliError {
    // The paths in an archive may have any length.
    const KEPT: usize = 200;
    let mut text = one_line(&problem.to_string());
    if text.len() > 3 * KEPT {
        text.replace_range(
            text.floor_char_boundary(KEPT)..text.floor_char_boundary(text.len() - KEPT),
            "…",
        );
    }
    CliError::new(exit::DATA, text)
}
