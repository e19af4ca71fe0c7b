//! Arguments of `mesh toolchain`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::JsonArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum ToolchainCommand {
    /// List the toolchains that the store has: version, size, name, and the members that have it
    List(JsonArgs),
    /// Write toolchains to a file: a compressed archive of their programs and libraries
    #[command(after_help = "Example:\n  mesh toolchain export gcc gcc.tar.zst")]
    Export(ToolchainExportArgs),
    /// Store the toolchains in such a file, and protect them from garbage collection
    #[command(after_help = "Example:\n  mesh toolchain import gcc.tar.zst")]
    Import(ToolchainImportArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ToolchainExportArgs {
    /// Name of a program, such as gcc, for all toolchains that have it, or at least 8 characters of one toolchain's name (V…)
    pub(crate) toolchain: String,
    /// File to write, or - for standard output
    pub(crate) file: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct ToolchainImportArgs {
    /// File that `mesh toolchain export` has written, or - for standard input
    pub(crate) file: PathBuf,
}
