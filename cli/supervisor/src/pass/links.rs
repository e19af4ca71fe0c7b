//! Gets the messages that a compiler would write to a terminal: those of GCC with the links to its manual
//! ([`mesh_frontend::manual_links`]), and those of rustc at the width of the terminal.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_events::Event;
use mesh_frontend::manual_links::{self, ALWAYS};
use mesh_frontend::width_argument;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, OutputRef, ThunkName};
use mesh_protocol::thunk::Thunk;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_store::files;

use super::results::Results;

/// Directory in this user's state with a file for each compiler, which lists the links of options.
const DIRECTORY: &str = "manual-links";

/// Maximum size of such a file. GCC has some 500 warnings.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl Results<'_> {
    /// Returns the messages of a thunk with their links, or `None` if the compiler does not provide them. May run a thunk.
    pub(super) fn with_links(&self, name: ThunkName, messages: &[u8]) -> Option<Vec<u8>> {
        let thunk = self.pass.context.store.read_thunk(name).ok()?;
        let file = self.file_of_links(&thunk)?;
        let known = files::read(&file, FILE_BYTES_MAX).unwrap_or_default();
        manual_links::add(messages, &known).or_else(|| {
            let linked =
                self.messages_with(&thunk, ALWAYS, "links for the warnings of a compiler")?;
            let mut new = Vec::from_iter(manual_links::options_in(&linked));
            new.sort_unstable();
            new.dedup();
            new.retain(|option| memchr::memmem::find(&known, option).is_none());
            // Without the file, the next warning of this kind costs a thunk too.
            let _ = append(file, &new.concat());
            (manual_links::remove(&linked) == messages).then_some(linked)
        })
    }

    /// Returns the messages of a thunk at the width that it has omitted. May run a thunk.
    pub(super) fn at_width(
        &self,
        name: ThunkName,
        messages: Vec<u8>,
        width: Option<u16>,
    ) -> Result<Vec<u8>, BuildError> {
        let Some(argument) = width.and_then(|it| width_argument(it, &messages)) else {
            return Ok(messages);
        };
        let thunk = self.pass.context.store.read_thunk(name)?;
        let fitted =
            self.messages_with(&thunk, &argument, "the warnings of rustc for this terminal");
        fitted
            .ok_or_else(|| BuildError::new(ErrorKind::Data, "its messages depend on the terminal"))
    }

    fn file_of_links(&self, thunk: &Thunk) -> Option<PathBuf> {
        let compiler = thunk.spec().function.executable.as_str();
        let found = fs::metadata(compiler).ok()?;
        let version = format!("{compiler} {} {}", found.len(), found.mtime());
        Some(self.pass.context.home.join(DIRECTORY).join(Digest::of(version.as_bytes()).hex()))
    }

    /// Runs a thunk with a further option, unless the memo has that result.
    fn messages_with(&self, thunk: &Thunk, option: &str, description: &str) -> Option<Vec<u8>> {
        let (store, mut spec) = (&self.pass.context.store, thunk.spec().clone());
        spec.function.arguments.push(option.to_owned());
        let owners = store.steps().owners_of_step(thunk.encode().ok()?.0, Some(thunk));
        let thunk = Thunk::try_from(spec).ok()?;
        let (name, bytes) = thunk.encode().ok()?;
        if store.find_reduction(name).ok()?.is_none() {
            let tag = thunk.primary_output().or_else(|| thunk.spec().outputs.keys().next())?;
            let output = OutputRef { thunk: name, tag: tag.clone() };
            store.put_bytes(&bytes).ok()?;
            store.steps().own_step(&mut store.privacy().inquiry(), (name, &thunk), owners);
            self.pass.context.events.emit(&Event::Planned(name, description.to_owned()));
            self.pass.runtime.block_on(async {
                self.pass.session.driver().add(name, Arc::new(thunk)).await;
                // The memo tells whether it has succeeded. It may have no output.
                let _ = self.pass.session.submit(output).await;
            });
        }
        let messages = store.find_reduction(name).ok()??.stderr;
        store.read(messages.digest(), limits::STREAM_BYTES).ok()
    }
}

fn append(file: PathBuf, lines: &[u8]) -> io::Result<()> {
    file.parent().map(fs::create_dir_all).transpose()?;
    File::options().append(true).create(true).open(file)?.write_all(lines)
}
