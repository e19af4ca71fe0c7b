//! Reads an image layout, in a directory or an archive, or an archive of `docker save`. Nothing is unpacked to the disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};

use mesh_protocol::name::{Digest, Hasher};
use mesh_store::files;
use serde_json::Value;

use super::{ARCHITECTURE, JSON_BYTES_MAX, blob_path, digest_text, invalid};
use crate::error::CliError;

/// Maximum depth of indexes.
const INDEXES_MAX: usize = 4;

/// Annotations with the tag of a manifest.
const TAG_KEYS: [&str; 2] = ["org.opencontainers.image.ref.name", "io.containerd.image.name"];

pub(super) struct Source {
    path: PathBuf,
    /// Offsets and lengths of the files of an archive; none for a directory.
    members: Option<BTreeMap<PathBuf, (u64, u64)>>,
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
        if path.is_dir() {
            return Ok(Self { path: path.to_owned(), members: None });
        }
        let file =
            files::open_followed(path, File::options().read(true)).map_err(CliError::io(path))?;
        let members =
            members(file).map_err(|_| invalid("it is not an uncompressed tar archive"))?;
        Ok(Self { path: path.to_owned(), members: Some(members) })
    }

    fn file(&self, name: &str) -> Result<io::Take<File>, CliError> {
        let missing = || invalid(format_args!("it has no file {name}"));
        let inside = inside(name.as_ref());
        let (path, (offset, length)) = match &self.members {
            Some(members) => (self.path.clone(), *members.get(&inside).ok_or_else(missing)?),
            None => (self.path.join(inside), (0, u64::MAX)),
        };
        let mut file =
            files::open_followed(&path, File::options().read(true)).map_err(|error| match error
                .kind()
            {
                io::ErrorKind::NotFound => missing(),
                _ => CliError::io(&path)(error),
            })?;
        file.seek(SeekFrom::Start(offset)).map_err(CliError::io(path))?;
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
                let image = select(items(&all), tag, |image| texts(&image["RepoTags"]))?;
                (text(&image["Config"]), texts(&image["Layers"]))
            } else {
                self.oci_manifest(tag)?
            };
        let (config, digest) = self.json(&config)?;
        if !is_for_here(&config) {
            let platform = format!("{}/{}", text(&config["os"]), text(&config["architecture"]));
            return Err(invalid(format_args!(
                "it is for {platform}, and this machine is linux/{ARCHITECTURE}"
            )));
        }
        let digests = texts(&config["rootfs"]["diff_ids"]);
        if digests.len() != layers.len() {
            return Err(invalid(
                "its manifest and its configuration have different numbers of layers",
            ));
        }
        let variables = items(&config["config"]["Env"])
            .filter_map(|it| it.as_str()?.split_once('='))
            .filter(|(name, _)| !name.is_empty());
        let environment =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Ok(Manifest { digest, environment, layers: layers.into_iter().zip(digests).collect() })
    }

    /// Returns the paths of the configuration and of the layers.
    fn oci_manifest(&self, mut tag: Option<&str>) -> Result<(String, Vec<String>), CliError> {
        let path_of = |descriptor: &Value| blob_path(&text(&descriptor["digest"]));
        let tags =
            |descriptor: &Value| TAG_KEYS.map(|key| text(&descriptor["annotations"][key])).to_vec();
        let (mut next, _) = self.json("index.json")?;
        for _ in 0..INDEXES_MAX {
            let usable =
                items(&next["manifests"]).filter(|it| it.get("platform").is_none_or(is_for_here));
            (next, _) = self.json(&path_of(select(usable, tag.take(), tags)?))?;
            if let Some(config) = next.get("config") {
                return Ok((path_of(config), items(&next["layers"]).map(path_of).collect()));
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
        let mut file = BufReader::new(self.file(name)?);
        let bytes: Box<dyn Read> = match file.fill_buf().map_err(invalid)? {
            [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => {
                Box::new(zstd::Decoder::with_buffer(file).map_err(invalid)?)
            }
            _ => Box::new(file),
        };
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

fn members(file: File) -> io::Result<BTreeMap<PathBuf, (u64, u64)>> {
    let (mut members, mut links) = (BTreeMap::new(), Vec::new());
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        let path = inside(&entry.path()?);
        match entry.link_name()? {
            // Docker writes equal layers once.
            Some(target) => links.push((inside(&path.with_file_name(&*target)), path)),
            None => drop(members.insert(path, (entry.raw_file_position(), entry.size()))),
        }
    }
    for (target, path) in links {
        members.extend(members.get(&target).map(|place| (path, *place)));
    }
    Ok(members)
}

/// Returns a path without `.` and `..`, relative to a root that it cannot leave.
pub(super) fn inside(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            _ => {}
        }
    }
    clean
}

/// Returns the image with a tag, or the only one.
fn select<'a>(
    images: impl Iterator<Item = &'a Value> + Clone,
    tag: Option<&str>,
    tags: impl Fn(&Value) -> Vec<String>,
) -> Result<&'a Value, CliError> {
    let mut meant =
        images.clone().filter(|it| tag.is_none_or(|tag| tags(it).iter().any(|known| known == tag)));
    let all: Vec<String> = images.flat_map(&tags).filter(|tag| !tag.is_empty()).collect();
    match (meant.next(), meant.next()) {
        (Some(image), second) if second.is_none() || all.is_empty() => Ok(image),
        _ if all.is_empty() => {
            Err(invalid(format_args!("it has no such image for linux/{ARCHITECTURE}")))
        }
        _ => Err(invalid(format_args!("select one of its images with --tag: {}", all.join(", ")))),
    }
}

fn is_for_here(platform: &Value) -> bool {
    platform["os"] == "linux" && platform["architecture"] == ARCHITECTURE
}

fn items(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(array: &Value) -> Vec<String> {
    items(array).map(text).collect()
}
