//! `mesh completions`

use crate::args::{CompletionsArgs, definition};
use crate::error::CliError;
use crate::output::print_bytes;

pub(crate) fn run(args: &CompletionsArgs) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition(), "mesh", &mut script);
    print_bytes(&script)
}
