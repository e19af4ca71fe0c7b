//! `mesh image build`. Nothing here reads a clock, a user or the order of a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use mesh_protocol::name::Digest;
use mesh_recorder::own_program;
use serde_json::{Value, json};

use super::{ARCHITECTURE, blob_path, digest_text};
use crate::args::ImageBuildArgs;
use crate::commands::new_directory;
use crate::error::CliError;
use crate::output::print_line;
use crate::{exit, output};

const PROGRAM: &str = "/usr/bin/mesh";

/// Contents of files, by relative paths.
type Files = BTreeMap<PathBuf, Vec<u8>>;

pub(super) fn run(args: &ImageBuildArgs) -> Result<(), CliError> {
    let (name, tag) = args
        .tag
        .rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .unwrap_or((&args.tag, "latest"));
    let is_word = |text: &str| {
        text.starts_with(char::is_alphanumeric)
            && text.chars().all(|it| it.is_ascii_alphanumeric() || "./:_-".contains(it))
    };
    if !is_word(name) || !is_word(tag) || name.contains(char::is_uppercase) {
        return Err(CliError::new(
            exit::USAGE,
            format_args!("{:?} is not the name of an image", args.tag),
        )
        .hint("an example is registry.example.org/team/mesh:1.0"));
    }
    let (path, is_archive) = match args.output.split_once(':') {
        Some(("oci-archive" | "docker-archive", path)) => (Path::new(path), true),
        Some(("oci", path)) => (Path::new(path), false),
        _ if args.output == "docker-archive" => (Path::new("mesh.tar"), true),
        _ => (Path::new(&args.output), args.output.ends_with(".tar")),
    };
    if !is_archive && path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(CliError::new(exit::USAGE, format_args!("{} is not empty", path.display()))
            .hint("name a new directory, or a file that ends in .tar"));
    }
    let (files, digest) = layout(name, tag).map_err(CliError::io(own_program::PATH))?;
    match is_archive {
        true => output::file::write(path, |file| file.write_all(&archive(&files, 0o644, &[])?))?,
        false => new_directory::create(path, |made| {
            write_directory(made, &files).map_err(CliError::io(path))
        })?,
    }
    print_line(digest)
}

/// Returns the files of an image layout, and the digest of its manifest.
fn layout(name: &str, tag: &str) -> io::Result<(Files, String)> {
    let mut files = Files::new();
    let mut add = |kind: &str, bytes: Vec<u8>| {
        let (digest, size) = (digest_text(Digest::of(&bytes)), bytes.len());
        files.insert(blob_path(&digest).into(), bytes);
        (json!({"mediaType": media_type(kind), "digest": digest, "size": size}), digest)
    };
    let layer = archive(&program_files()?, 0o755, &["tmp"])?;
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    packed.write_all(&layer)?;
    let (config, config_digest) =
        add("config.v1+json", configuration(Digest::of(&layer)).to_string().into());
    let (layer, layer_digest) = add("layer.v1.tar+gzip", packed.finish()?);
    let kind = "manifest.v1+json";
    let manifest = json!({"schemaVersion": 2, "mediaType": media_type(kind), "config": config, "layers": [layer]});
    let (mut manifest, digest) = add(kind, manifest.to_string().into());
    let reference = format!("{name}:{tag}");
    manifest["annotations"] =
        json!({"org.opencontainers.image.ref.name": tag, "io.containerd.image.name": reference});
    let for_docker = json!([{
        "Config": blob_path(&config_digest), "RepoTags": [reference], "Layers": [blob_path(&layer_digest)],
    }]);
    let index = json!({"schemaVersion": 2, "mediaType": media_type("index.v1+json"), "manifests": [manifest]});
    let version = json!({"imageLayoutVersion": "1.0.0"});
    for (path, content) in
        [("index.json", index), ("manifest.json", for_docker), ("oci-layout", version)]
    {
        files.insert(path.into(), content.to_string().into());
    }
    Ok((files, digest))
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}

/// Returns the configuration. cli/package/Dockerfile has the same.
fn configuration(layer: Digest) -> Value {
    let created = "1970-01-01T00:00:00Z";
    json!({
        "created": created,
        "architecture": ARCHITECTURE,
        "os": "linux",
        "config": {
            "Entrypoint": [PROGRAM],
            "Cmd": ["join", "--ephemeral"],
            "Env": ["PATH=/usr/bin", "MESH_HOME=/tmp/mesh", "MESH_ENGINE=any"],
            "Labels": {"org.opencontainers.image.version": env!("CARGO_PKG_VERSION")},
        },
        "rootfs": {"type": "layers", "diff_ids": [digest_text(layer)]},
        "history": [{"created": created, "created_by": "mesh image build"}],
    })
}

/// Returns this program, with its loader and libraries unless it is static.
fn program_files() -> io::Result<Files> {
    let mut program = Vec::new();
    own_program::write_stripped(&mut program)?;
    let mut files = Files::from([(PROGRAM[1..].into(), program)]);
    for path in own_program::libraries()?.into_values().chain(own_program::loader()) {
        files.insert(path.iter().skip(1).collect(), fs::read(&path)?);
    }
    Ok(files)
}

/// Returns a tar archive of files with this mode, and of directories for temporary files.
fn archive(files: &Files, mode: u32, temporary: &[&str]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut append = |path: &Path, kind, mode, bytes: &[u8]| {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, path, bytes)
    };
    let parents: BTreeSet<&Path> = files.keys().flat_map(|path| path.ancestors().skip(1)).collect();
    // The first one is the root.
    let parents = parents.into_iter().skip(1).map(|path| (path, 0o755));
    for (path, mode) in parents.chain(temporary.iter().map(|path| (Path::new(path), 0o1777))) {
        append(path, tar::EntryType::Directory, mode, &[])?;
    }
    files
        .iter()
        .try_for_each(|(path, bytes)| append(path, tar::EntryType::Regular, mode, bytes))?;
    archive.into_inner()
}

fn write_directory(directory: &Path, files: &Files) -> io::Result<()> {
    fs::create_dir_all(directory.join(blob_path("sha256:")))?;
    files.iter().try_for_each(|(path, bytes)| fs::write(directory.join(path), bytes))
}
