//! Arguments of `mesh gc`.

use clap::Args;

use super::values::parse_size;

#[derive(Args, Debug)]
pub(crate) struct GcArgs {
    /// Maximum size of all objects on the disk, such as 5G or 500MB [default: 20G]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) quota: Option<u64>,
    /// Empty the cache: remove all results, and all objects that are neither pinned nor in use
    #[arg(long, conflicts_with = "quota")]
    pub(crate) clear: bool,
    /// Print how much would be removed, and remove nothing
    #[arg(short = 'n', long)]
    pub(crate) dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}
