//! Reads an image layout, in a directory or an archive, or an archive of `docker save`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use mesh_protocol::name::{Digest, Hasher};
use mesh_store::files;
use serde_json::Value;

use super::archive::{self, Members, inside};
use super::select::{Candidate, is_for_here, own_platform, platform_text, select};
use super::{JSON_BYTES_MAX, blob_path, digest_text, invalid};
use crate::error::CliError;
use crate::json::{items, text};

/// Maximum depth of indexes.
const INDEXES_MAX: usize = 4;

/// Annotations with the tag of a manifest.
const TAG_KEYS: [&str; 2] = ["org.opencontainers.image.ref.name", "io.containerd.image.name"];

pub(super) struct Source {
    path: PathBuf,
    /// The uncompressed archive; none for a directory.
    archive: Option<(File, Members)>,
}

/// One image for this machine.
pub(super) struct Manifest {
    pub(super) digest: String,
    pub(super) environment: BTreeMap<String, String>,
    /// Paths of the layers, the lowest first, with the digests of their uncompressed bytes.
    pub(super) layers: Vec<(String, String)>,
}

impl Source {
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let archive = if path.is_dir() { None } else { Some(archive::open(path)?) };
        Ok(Self { path: path.to_owned(), archive })
    }

    /// Opens a file of the image. Those of an archive share a position, so that only the last one can be read.
    fn file(&self, name: &str) -> Result<io::Take<File>, CliError> {
        let missing = || invalid(format_args!("it has no file {name}"));
        let inside = inside(name.as_ref());
        let Some((archive, members)) = &self.archive else {
            let path = self.path.join(inside);
            return match files::open_followed(&path, File::options().read(true)) {
                Ok(file) => Ok(file.take(u64::MAX)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Err(missing()),
                Err(error) => Err(CliError::io(path)(error)),
            };
        };
        let (offset, length) = *members.get(&inside).ok_or_else(missing)?;
        let mut file = archive.try_clone().map_err(CliError::io(&self.path))?;
        file.seek(SeekFrom::Start(offset)).map_err(CliError::io(&self.path))?;
        Ok(file.take(length))
    }

    /// Returns a JSON file with its digest, which is checked if the file is named by one.
    fn json(&self, name: &str) -> Result<(Value, String), CliError> {
        let mut bytes = Vec::new();
        self.file(name)?
            .take(JSON_BYTES_MAX)
            .read_to_end(&mut bytes)
            .map_err(CliError::io(&self.path))?;
        let digest = Digest::of(&bytes);
        if Path::new(name)
            .file_stem()
            .is_some_and(|stem| stem.len() == 64 && *stem != *digest.hex())
        {
            return Err(invalid(format_args!("{name} does not match its digest")));
        }
        let value = serde_json::from_slice(&bytes)
            .map_err(|error| invalid(format_args!("{name}: {error}")))?;
        Ok((value, digest_text(digest)))
    }

    pub(super) fn manifest(&self, tag: Option<&str>) -> Result<Manifest, CliError> {
        let (config, layers) =
            if self.file("index.json").is_err() && self.file("manifest.json").is_ok() {
                let (all, _) = self.json("manifest.json")?;
                let images = items(&all).iter().map(|entry| Candidate {
                    entry,
                    path: text(&entry["Config"]).to_owned(),
                    tags: texts(&entry["RepoTags"]),
                });
                let image = select(images.collect(), tag)?;
                (image.path, texts(&image.entry["Layers"]))
            } else {
                self.oci_manifest(tag)?
            };
        let (config, digest) = self.json(&config)?;
        if !is_for_here(&config) {
            let (platform, own) = (platform_text(&config), own_platform());
            return Err(invalid(format_args!("it is for {platform}, and this machine is {own}")));
        }
        let digests = texts(&config["rootfs"]["diff_ids"]);
        if digests.len() != layers.len() {
            return Err(invalid(
                "its manifest and its configuration have different numbers of layers",
            ));
        }
        let variables = items(&config["config"]["Env"])
            .iter()
            .filter_map(|it| it.as_str()?.split_once('='))
            .filter(|(name, _)| !name.is_empty());
        let environment =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Ok(Manifest { digest, environment, layers: layers.into_iter().zip(digests).collect() })
    }

    /// Returns the paths of the configuration and of the layers.
    fn oci_manifest(&self, mut tag: Option<&str>) -> Result<(String, Vec<String>), CliError> {
        let path_of = |descriptor: &Value| blob_path(text(&descriptor["digest"]));
        let tags = |descriptor: &Value| {
            TAG_KEYS.map(|key| text(&descriptor["annotations"][key]).to_owned()).to_vec()
        };
        let (mut next, _) = self.json("index.json")?;
        for _ in 0..INDEXES_MAX {
            let usable = items(&next["manifests"])
                .iter()
                .filter(|it| it.get("platform").is_none_or(is_for_here));
            let images =
                usable.map(|entry| Candidate { entry, path: path_of(entry), tags: tags(entry) });
            // `docker save` keeps the whole index, but only the variant that was pulled.
            let (present, absent): (Vec<_>, Vec<_>) =
                images.partition(|it| self.file(&it.path).is_ok());
            let path = select(if present.is_empty() { absent } else { present }, tag.take())?.path;
            (next, _) = self.json(&path)?;
            if let Some(config) = next.get("config") {
                return Ok((path_of(config), items(&next["layers"]).iter().map(path_of).collect()));
            }
        }
        Err(invalid("its indexes are nested too deeply"))
    }

    /// Passes the uncompressed bytes of a layer to `read`, and checks them afterwards.
    pub(super) fn read_layer(
        &self,
        name: &str,
        digest: &str,
        read: impl FnOnce(&mut dyn Read) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let bytes = archive::decompressed(BufReader::new(self.file(name)?)).map_err(invalid)?;
        let mut hashed = Hashed(bytes, Hasher::new());
        // Some writers omit the padding of the last file.
        read(&mut hashed.by_ref().chain(&[0; 1024][..]))?;
        io::copy(&mut hashed, &mut io::sink()).map_err(invalid)?;
        match digest_text(hashed.1.finish()) == digest {
            true => Ok(()),
            false => Err(invalid(format_args!("the layer {name} does not match its digest"))),
        }
    }
}

struct Hashed<R>(R, Hasher);

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}

fn texts(array: &Value) -> Vec<String> {
    items(array).iter().map(|it| text(it).to_owned()).collect()
}
