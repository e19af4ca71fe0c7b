//! Arguments of `mesh image`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::JsonArgs;

/// Default name of the image of a worker.
pub(super) const WORKER_IMAGE: &str = "localhost/mesh:latest";

#[derive(Subcommand, Debug)]
pub(crate) enum ImageCommand {
    /// Write a container image that runs this program as a worker, and print its digest
    ///
    /// This needs no container tools. The same program always gives the same bytes.
    #[command(after_help = "Example:
  mesh image build -o mesh.tar && podman load -i mesh.tar
  MESH_TICKET=$(mesh invite --role worker) podman run --rm -e MESH_TICKET localhost/mesh")]
    Build(ImageBuildArgs),
    /// Store the files of an image for `mesh run --image`, and print the name of their tree
    #[command(after_help = "Example:
  podman save -o debian.tar debian:12 && mesh image import --name debian debian.tar
  mesh run --image debian -- cat /etc/os-release")]
    Import(ImageImportArgs),
    /// List the imported images
    List(JsonArgs),
    /// Remove an imported image, so that `mesh gc` may remove its files
    Remove {
        /// Name of the image
        name: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ImageBuildArgs {
    /// FILE.tar, oci-archive:FILE or docker-archive:FILE for an archive in both formats; otherwise a new directory
    #[arg(short, long, value_name = "PATH", default_value = "mesh.tar")]
    pub(crate) output: String,
    /// Name of the image
    #[arg(long, value_name = "NAME:TAG", default_value = WORKER_IMAGE)]
    pub(crate) tag: String,
}

#[derive(Args, Debug)]
pub(crate) struct ImageImportArgs {
    /// OCI directory, OCI archive, or archive of `docker save`, which may be compressed; - for standard input
    pub(crate) path: PathBuf,
    /// Name for `mesh run --image` (default: that of the file, without its extension)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Tag of the image, if the file has several
    #[arg(long)]
    pub(crate) tag: Option<String>,
}
