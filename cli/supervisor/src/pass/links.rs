//! Gets the links to its manual that GCC would write to a terminal. [`mesh_frontend::manual_links`] explains how.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_frontend::manual_links::{self, ALWAYS};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, OutputRef, ThunkName};
use mesh_protocol::thunk::Thunk;
use mesh_store::files;

use super::Pass;

/// Directory in this user's state with a file for each compiler, which lists the links of options.
const DIRECTORY: &str = "manual-links";

/// Maximum size of such a file. GCC has some 500 warnings.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl Pass {
    /// Returns the messages of a thunk with their links, or `None` if the compiler does not provide them. May run a thunk.
    pub(super) fn with_links(&self, name: ThunkName, messages: &[u8]) -> Option<Vec<u8>> {
        let thunk = self.context.store.read_thunk(name).ok()?;
        let file = self.file_of_links(&thunk)?;
        let known = files::read(&file, FILE_BYTES_MAX).unwrap_or_default();
        manual_links::add(messages, &known).or_else(|| {
            let linked = self.messages_with_links(&thunk)?;
            let mut new = Vec::from_iter(manual_links::options_in(&linked));
            new.sort_unstable();
            new.dedup();
            new.retain(|option| memchr::memmem::find(&known, option).is_none());
            // Without the file, the next warning of this kind costs a thunk too.
            let _ = append(file, &new.concat());
            (manual_links::remove(&linked) == messages).then_some(linked)
        })
    }

    fn file_of_links(&self, thunk: &Thunk) -> Option<PathBuf> {
        let compiler = thunk.spec().function.executable.as_str();
        let found = fs::metadata(compiler).ok()?;
        let version = format!("{compiler} {} {}", found.len(), found.mtime());
        Some(self.context.home.join(DIRECTORY).join(Digest::of(version.as_bytes()).hex()))
    }

    /// Runs a thunk with the option for links, unless the memo has that result.
    fn messages_with_links(&self, thunk: &Thunk) -> Option<Vec<u8>> {
        let (store, mut spec) = (&self.context.store, thunk.spec().clone());
        spec.function.arguments.push(ALWAYS.to_owned());
        let thunk = Thunk::try_from(spec).ok()?;
        let (name, bytes) = thunk.encode().ok()?;
        if store.find_reduction(name).ok()?.is_none() {
            let output = OutputRef { thunk: name, tag: thunk.primary_output()?.clone() };
            store.put_bytes(&bytes).ok()?;
            self.context.console.planned(name, "links for the warnings of a compiler");
            self.runtime.block_on(async {
                self.driver.add(name, Arc::new(thunk)).await;
                // The memo tells whether it has succeeded. It may have no output.
                let _ = self.driver.demand(output).await;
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
