//! `mesh force -`: thunks as JSON lines on standard input, results as JSON lines on standard output.

use std::io::{self, BufRead, Read};

use data_encoding::BASE64;
use mesh_protocol::limits;
use mesh_protocol::name::{ObjectName, OutputRef, ThunkName};
use mesh_protocol::thunk::Thunk;
use mesh_store::Store;
use serde_json::{Map, Value, json};

use super::{ForceContext, ForceFailure};
use crate::commands::devices;
use crate::commands::input;
use crate::commands::resolve::{self, InputCheck};
use crate::error::CliError;
use crate::exit;
use crate::output::print_line;
use crate::text::counted;

/// Maximum number of input lines in progress; others stay unread.
const LINES_AT_ONCE: usize = 4096;

/// Line that asks for the number of thunks that can run at the same time.
const WIDTH: &[u8] = br#""width""#;

/// A line of standard input: its number, and its thunk or an error; neither for [`WIDTH`].
struct Line {
    number: u64,
    thunk: Option<Result<(ThunkName, Thunk), ForceFailure>>,
}

/// Failures so far.
#[derive(Default)]
struct Tally {
    failed: usize,
    /// Smallest exit code, so that a failed step takes precedence over wrong data or an unsuitable machine.
    code: Option<u8>,
}

impl Tally {
    fn count(&mut self, code: u8) {
        self.failed += 1;
        self.code = Some(self.code.map_or(code, |known| known.min(code)));
    }

    fn result(&self) -> Result<(), CliError> {
        match (self.code, self.failed) {
            (None, _) => Ok(()),
            (Some(code), count) => {
                Err(CliError::new(code, format_args!("no result for {}", counted(count, "line"))))
            }
        }
    }
}

/// Forces the thunks of all lines, and prints each result as soon as it is known.
pub(super) async fn run(context: &ForceContext) -> Result<(), CliError> {
    input::absorb("-".as_ref());
    let mut incoming = read_lines(context.store.clone());
    let mut works = tokio::task::JoinSet::new();
    let mut tally = Tally::default();
    let mut open = true;
    while open || !works.is_empty() {
        tokio::select! {
            line = incoming.recv(), if open && works.len() < LINES_AT_ONCE => match line {
                Some(Ok(line)) => {
                    let context = context.clone();
                    works.spawn(async move { force_line(&context, line).await });
                }
                Some(Err(error)) => return Err(CliError::io("standard input")(error)),
                None => open = false,
            },
            Some(done) = works.join_next() => {
                // One question to the node covers all results that are there.
                let all = Vec::from_iter([done].into_iter().chain(std::iter::from_fn(|| works.try_join_next())));
                context.check_reliance()?;
                for done in all {
                    let (result, code) = done.map_err(|error| CliError::new(exit::INTERNAL, error))?;
                    code.into_iter().for_each(|code| tally.count(code));
                    context.console.with_block_hidden(|| print_line(Value::Object(result)))?;
                }
            }
        }
    }
    tally.result()
}

/// Reads lines and stores their thunks, on a thread of its own. If each line were a task, the runtime would
/// store thousands of thunks before the driver received the first one.
fn read_lines(store: Store) -> tokio::sync::mpsc::Receiver<io::Result<Line>> {
    let (sender, incoming) = tokio::sync::mpsc::channel(LINES_AT_ONCE);
    std::thread::spawn(move || {
        let mut stdin = input::text(io::stdin());
        let mut inputs = InputCheck::new(store.clone());
        for number in 1_u64.. {
            let line = match read_line(&mut stdin) {
                Ok(None) => return,
                Ok(Some(text)) if text.trim_ascii().is_empty() => continue,
                Ok(Some(text)) if text.trim_ascii() == WIDTH => Ok(Line { number, thunk: None }),
                Ok(Some(text)) => {
                    Ok(Line { number, thunk: Some(take_thunk(&store, &mut inputs, &text)) })
                }
                Err(error) => Err(error),
            };
            let stop = line.is_err();
            if sender.blocking_send(line).is_err() || stop {
                return;
            }
        }
    });
    incoming
}

/// Reads one line, but keeps at most one byte more than a thunk may have. Returns `None` at the end of the
/// input.
fn read_line(input: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let length = input.by_ref().take(limits::THUNK_BYTES + 1).read_until(b'\n', &mut line)?;
    if length == 0 {
        return Ok(None);
    }
    if line.len() as u64 > limits::THUNK_BYTES && !line.ends_with(b"\n") {
        input.skip_until(b'\n')?;
    }
    Ok(Some(line))
}

fn take_thunk(
    store: &Store,
    inputs: &mut InputCheck,
    line: &[u8],
) -> Result<(ThunkName, Thunk), ForceFailure> {
    let wrong = |reason: String| ForceFailure::new(exit::DATA, reason);
    if line.len() as u64 > limits::THUNK_BYTES {
        return Err(wrong("the line exceeds the maximum size of a thunk".to_owned()));
    }
    let text = std::str::from_utf8(line).map_err(|_| wrong("the line is not UTF-8".to_owned()))?;
    // The parser sees one line at a time, so it cannot count them.
    let (thunk, contents) =
        Thunk::with_contents(text.trim_end(), &|wanted| devices::add_drivers(store, wanted))
            .map_err(|error| {
                wrong(error.to_string().replace(" at line 1 column ", " at column "))
            })?;
    let (name, bytes) = thunk.encode().map_err(|error| wrong(error.to_string()))?;
    for content in contents.iter().chain([&bytes]) {
        store.put_bytes(content).map_err(CliError::from)?;
    }
    inputs.check(name, &thunk)?;
    Ok((name, thunk))
}

/// Forces the thunk of one line. Returns the result, and the exit code if it failed.
async fn force_line(context: &ForceContext, line: Line) -> (Map<String, Value>, Option<u8>) {
    let mut result = Map::from_iter([("line".to_owned(), json!(line.number))]);
    let Some(thunk) = line.thunk else {
        result.insert("width".to_owned(), json!(tokio::task::block_in_place(|| context.width())));
        return (result, None);
    };
    let done = match thunk {
        Ok((name, thunk)) => {
            result.insert("thunk".to_owned(), json!(name));
            force_thunk(context, name, &thunk, &mut result).await
        }
        Err(failure) => Err(failure),
    };
    let code = done.err().map(|failure| failure.report(&mut result));
    if let Some(size_max) = context.contents {
        // The node may have to fetch an output from the member that ran the thunk.
        let contents = tokio::task::block_in_place(|| contents(&context.store, &result, size_max));
        result.insert("contents".to_owned(), Value::Object(contents));
    }
    (result, code)
}

/// Returns the content of the files and output streams that a result names, in Base64 and by name. Leaves out
/// what is empty, larger than `size_max` bytes, or not available.
fn contents(store: &Store, result: &Map<String, Value>, size_max: u64) -> Map<String, Value> {
    let outputs = result.get("outputs").and_then(Value::as_object);
    let files =
        outputs.into_iter().flat_map(Map::values).filter_map(|it| it["file"]["name"].as_str());
    let streams = ["stdout", "stderr"].into_iter().filter_map(|key| result.get(key)?.as_str());
    let mut contents = Map::new();
    for text in files.chain(streams) {
        let Ok(ObjectName::Value(name)) = text.parse() else { continue };
        if !(1..=size_max).contains(&name.digest().length) {
            continue;
        }
        let found = resolve::find_anywhere(store, text);
        if let Ok(bytes) = found.and_then(|_| Ok(store.read(name.digest(), size_max)?)) {
            contents.insert(text.to_owned(), json!(BASE64.encode(&bytes)));
        }
    }
    contents
}

/// Forces all outputs of a thunk. An optional one may be missing, but only if the thunk succeeded.
async fn force_thunk(
    context: &ForceContext,
    name: ThunkName,
    thunk: &Thunk,
    result: &mut Map<String, Value>,
) -> Result<(), ForceFailure> {
    let mut outputs = Map::new();
    for (tag, declared) in &thunk.spec().outputs {
        match context.submit(OutputRef { thunk: name, tag: tag.clone() }).await {
            Ok(object) => {
                outputs.insert(tag.to_string(), json!(object));
            }
            Err(error) if !declared.required && error.is_absence() => {}
            Err(error) => return Err(context.failure(&error)),
        }
    }
    result.insert("outputs".to_owned(), Value::Object(outputs));
    result.extend(context.remembered(name)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_takes_no_more_memory_than_a_thunk_may() {
        let long = vec![b'x'; usize::try_from(limits::THUNK_BYTES).unwrap() * 2];
        let mut input = io::Cursor::new([&long[..], b"\nnext\n\nlast"].concat());
        let mut next = || read_line(&mut input).unwrap();
        assert_eq!(next().unwrap().len() as u64, limits::THUNK_BYTES + 1);
        assert_eq!(next().unwrap(), b"next\n");
        assert_eq!(next().unwrap(), b"\n");
        assert_eq!(next().unwrap(), b"last");
        assert!(next().is_none());
    }

    #[test]
    fn the_exit_code_does_not_depend_on_the_order() {
        for codes in [[exit::DATA, exit::FOUND_WRONG], [exit::FOUND_WRONG, exit::DATA]] {
            let mut tally = Tally::default();
            codes.into_iter().for_each(|code| tally.count(code));
            assert_eq!(tally.result().unwrap_err().code(), exit::FOUND_WRONG);
        }
        assert!(Tally::default().result().is_ok());
    }
}
