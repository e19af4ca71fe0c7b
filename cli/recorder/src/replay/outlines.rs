//! Gets the [outlines](crate::model::code) of edited sources from the interpreter that runs their tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use mesh_protocol::name::Digest;
use mesh_store::files;
use parking_lot::Mutex;

use crate::model::command::RecordedCommand;

/// Maximum size of a source that has an outline.
const SOURCE_BYTES_MAX: u64 = 16 << 20;

/// A program that prints outlines. It starts with the first question, and its answers are kept.
///
/// A question is a line with the lowest bit of the wanted fingerprints and the length of a source, and then the source.
/// The answer is a line with a record separator and decimal numbers.
#[derive(Clone, Debug, Default)]
pub struct Outlines(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    command: Option<RecordedCommand>,
    child: Option<Child>,
    known: BTreeMap<(Digest, u64), BTreeSet<u64>>,
}

impl Outlines {
    /// Returns those that this command prints.
    pub fn of(command: RecordedCommand) -> Self {
        let outlines = Self::default();
        outlines.0.lock().command = Some(command);
        outlines
    }

    /// Returns true if a file with this content is known to have a fingerprint.
    pub(super) fn has(&self, file: &Path, content: Digest, fingerprint: u64) -> bool {
        let (mut state, key) = (self.0.lock(), (content, fingerprint & 1));
        if !state.known.contains_key(&key) {
            let source = files::read(file, SOURCE_BYTES_MAX).ok();
            let source = source.filter(|it| Digest::of(it) == content);
            let outline = source.and_then(|it| state.ask(key.1, &it));
            state.known.insert(key, outline.unwrap_or_default());
        }
        state.known[&key].contains(&fingerprint)
    }
}

impl State {
    fn ask(&mut self, form: u64, source: &[u8]) -> Option<BTreeSet<u64>> {
        if let Some(RecordedCommand { words, directory, environment, .. }) = self.command.take() {
            let mut command = Command::new(words.first()?);
            command.args(&words[1..]).current_dir(directory).env_clear().envs(environment);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
            self.child = command.spawn().ok();
        }
        let child = self.child.as_mut()?;
        let question = [format!("{form} {}\n", source.len()).as_bytes(), source].concat();
        child.stdin.as_mut()?.write_all(&question).ok()?;
        // The start of the interpreter may print something else.
        let mut lines = BufReader::new(child.stdout.as_mut()?).split(b'\n').map_while(Result::ok);
        let answer = lines
            .find_map(|it| Some(String::from_utf8_lossy(&it).rsplit_once('\x1e')?.1.to_owned()))?;
        answer.split_whitespace().map(|it| it.parse().ok()).collect()
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
