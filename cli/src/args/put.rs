//! Arguments of `mesh put`.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct PutArgs {
    /// Files or directories; - is standard input
    #[arg(required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Pin the objects, so that `mesh gc` never removes them
    #[arg(long)]
    pub(crate) pin: bool,
    /// Also store the private files in directories: those that git ignores or others may not read, .env and the like
    #[arg(long)]
    pub(crate) private: bool,
    /// Keep the objects on this machine: announce them to no other member
    #[arg(long, conflicts_with = "pin")]
    pub(crate) local: bool,
}
