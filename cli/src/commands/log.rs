//! `mesh log`

use mesh_protocol::name::ThunkName;
use mesh_protocol::thunk::Reduction;
use mesh_store::Store;

use super::output_streams::OutputStreams;
use crate::args::LogArgs;
use crate::error::CliError;
use crate::exit;
use crate::output::{print_bytes, print_line, print_to_stderr};

pub(crate) fn run(store: &Store, args: &LogArgs) -> Result<(), CliError> {
    let thunk: ThunkName = args.name.parse()?;
    let Some(reduction) = store.find_reduction(thunk)? else {
        return Err(CliError::new(
            exit::NOT_FOUND,
            format_args!("{thunk} has no result in this store"),
        ));
    };
    let streams = OutputStreams::read(store, reduction.stdout, reduction.stderr)?;
    let (stdout, stderr) = (&streams.stdout.bytes, &streams.stderr.bytes);
    if args.json {
        let is_private = reduction.executor == Reduction::PRIVATE;
        return print_line(serde_json::json!({
            "thunk": thunk,
            "stdout": String::from_utf8_lossy(stdout),
            "stderr": String::from_utf8_lossy(stderr),
            "stdout_name": reduction.stdout,
            "stderr_name": reduction.stderr,
            "stdout_cut_bytes": streams.stdout.cut_bytes,
            "stderr_cut_bytes": streams.stderr.cut_bytes,
            "outputs": reduction.outputs,
            "usage": reduction.usage,
            "executor": if is_private { Reduction::LOCAL } else { &reduction.executor },
            "private": is_private,
            "finished_at_s": reduction.finished_at_s,
        }));
    }
    print_bytes(stdout)?;
    print_to_stderr(stderr)?;
    streams.check()
}
