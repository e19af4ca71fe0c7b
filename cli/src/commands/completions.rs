//! `mesh completions`

use super::print_bytes;
use crate::args::{CompletionsArgs, definition};
use crate::error::CliError;

pub(crate) fn run(args: &CompletionsArgs) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition(), "mesh", &mut script);
    print_bytes(&script)
}
