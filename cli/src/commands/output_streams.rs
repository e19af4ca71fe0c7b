//! Standard output and standard error of a job, read from the store.

use std::io::{self, IsTerminal};

use mesh_node::ansi::strip_ansi;
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::{KeptStream, is_cut};
use mesh_store::Store;

use crate::error::CliError;
use crate::exit;

const HINT: &str = "let the command write to a file, and name that as an output";

/// Both streams, without what was cut off.
pub(crate) struct OutputStreams {
    pub(crate) stdout: KeptStream,
    pub(crate) stderr: KeptStream,
}

impl OutputStreams {
    pub(crate) fn read(
        store: &Store,
        stdout: ValueName,
        stderr: ValueName,
    ) -> Result<Self, CliError> {
        Ok(Self { stdout: read(store, stdout)?, stderr: read(store, stderr)? })
    }

    /// Fails if anything was cut off, because a reader of the streams would take them for complete.
    pub(crate) fn check(&self) -> Result<(), CliError> {
        self.loss().map_or(Ok(()), |loss| Err(CliError::new(exit::TOO_LARGE, loss).hint(HINT)))
    }

    /// Returns a notice if anything was cut off.
    pub(crate) fn notice(&self) -> Option<String> {
        self.loss().map(|loss| format!("mesh: {loss}\nhint: {HINT}\n"))
    }

    fn loss(&self) -> Option<String> {
        let streams = [("standard output", &self.stdout), ("standard error", &self.stderr)];
        let cut: Vec<String> = streams
            .into_iter()
            .filter(|(_, stream)| stream.cut_bytes > 0)
            .map(|(which, stream)| format!("{} bytes of {which}", stream.cut_bytes))
            .collect();
        (!cut.is_empty()).then(|| {
            format!(
                "cut off the last {}: mesh keeps 16 MiB of each stream",
                cut.join(" and the last ")
            )
        })
    }
}

/// Reads one stream.
pub(crate) fn read(store: &Store, name: ValueName) -> Result<KeptStream, CliError> {
    if name.digest().length > limits::STREAM_OBJECT_BYTES {
        let text = format!("{name} is too long for the output of a job");
        return Err(CliError::new(exit::DATA, text).hint(
            "a member returned an invalid result; run the job again with --no-cache or --local",
        ));
    }
    let object = store.read(name.digest(), limits::STREAM_OBJECT_BYTES)?;
    Ok(KeptStream::from_object(object))
}

/// Returns the standard error of a thunk as this process prints it.
pub(crate) fn messages(store: &Store, name: ValueName) -> Result<Vec<u8>, CliError> {
    let streams = OutputStreams { stdout: KeptStream::default(), stderr: read(store, name)? };
    let notice = streams.notice().unwrap_or_default();
    let text = [streams.stderr.bytes, notice.into_bytes()].concat();
    // Compilers colour their messages in thunks, in case they go to a terminal.
    Ok(if io::stderr().is_terminal() { text } else { strip_ansi(&text) })
}

/// Returns the number of bytes that were cut off a stream. Reads the object only if there are any.
pub(crate) fn cut_bytes(store: &Store, name: ValueName) -> Result<u64, CliError> {
    if is_cut(name) { Ok(read(store, name)?.cut_bytes) } else { Ok(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_notice_covers_both_streams() {
        let stream = |cut_bytes| KeptStream { bytes: Vec::new(), cut_bytes };
        let notice = |stdout, stderr| {
            OutputStreams { stdout: stream(stdout), stderr: stream(stderr) }.notice()
        };
        assert_eq!(notice(0, 0), None);
        let both = notice(7, 8).unwrap();
        assert!(
            both.starts_with(
                "mesh: cut off the last 7 bytes of standard output and the last 8 bytes of standard error: "
            ),
            "{both}"
        );
        assert!(!notice(0, 8).unwrap().contains("standard output"));
    }
}
