//! Arguments of `mesh thunk`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub(crate) enum ThunkCommand {
    /// Store a thunk that is described in JSON, and print its name
    ///
    /// A thunk that copies a file: {"function": {"executable": "/bin/cp", "arguments": ["cp", "/in",
    /// "/out"]}, "inputs": {"/in": "V…", …}, "outputs": {"out": "/out"}}. docs/reference/thunk.md describes all keys.
    #[command(after_help = "Example:\n  mesh force $(mesh thunk create copy.json)")]
    Create(ThunkCreateArgs),
    /// Print a thunk as JSON
    Show(ThunkShowArgs),
    /// Print the graph of thunks and of everything that they depend on, in the DOT language of Graphviz
    #[command(after_help = "Example:\n  mesh thunk graph T… | dot -Tsvg > graph.svg")]
    Graph(ThunkGraphArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ThunkCreateArgs {
    /// File with the JSON form; - is standard input
    #[arg(default_value = "-")]
    pub(crate) file: PathBuf,
    /// Write the thunk to this file instead of the store; for programs that return thunks as their result
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct ThunkShowArgs {
    /// Name of a thunk (T…)
    pub(crate) name: String,
}

#[derive(Args, Debug)]
pub(crate) struct ThunkGraphArgs {
    /// Names of thunks (T…)
    #[arg(required = true)]
    pub(crate) names: Vec<String>,
}
