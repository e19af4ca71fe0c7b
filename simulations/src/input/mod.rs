//! Text files that people give to the simulator.

mod format;
mod meter;
pub(crate) mod moment;
mod table;
pub(crate) mod xml;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use mesh_protocol::typed::text;
use serde::de::DeserializeOwned;

use crate::limits::PIECE_BYTES_MAX;

pub(crate) use format::Format;
pub(crate) use meter::{Meter, ensure_room};
pub(crate) use table::{Table, read_columns};

/// Maximum time in a file, in seconds. Times beyond 30 years are mistakes.
pub(crate) const SECONDS_MAX: f64 = 1e9;

/// Bytes of memory per byte of a file, until it is decoded.
const EXPANSION: u64 = 8;
/// Number of bytes that are read between two checks of the size.
const CHUNK_BYTES: u64 = 8 << 20;

/// Reads a text file of at most `bytes_max` bytes, which is a multiple of a mebibyte.
pub(crate) fn read_text(path: &Path, bytes_max: u64) -> Result<String, String> {
    text::decode(&read_bytes(path, bytes_max)?).map(with_line_feeds).map_err(|e| e.to_string())
}

/// Reads a file like [`read_text`], but replaces bytes that are not UTF-8.
pub(crate) fn read_lossy(path: &Path, bytes_max: u64) -> Result<String, String> {
    let bytes = read_bytes(path, bytes_max)?;
    let bytes = text::unmarked(&bytes).map_err(|e| e.to_string())?;
    Ok(with_line_feeds(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Converts a text whose lines end in carriage returns alone.
fn with_line_feeds(text: String) -> String {
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Reads a file, and unpacks it if gzip packed it.
fn read_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    let too_large = || match bytes_max >> 30 {
        0 => format!("larger than {} MiB", bytes_max >> 20),
        gibibytes => format!("larger than {gibibytes} GiB"),
    };
    let check = |length: u64| match length {
        _ if length > bytes_max => Err(too_large()),
        _ => ensure_room(length * EXPANSION),
    };
    let read = |source: &mut dyn Read| {
        let mut bytes = Vec::new();
        // Pipes and packed files show their length only while they are read.
        while source.take(CHUNK_BYTES).read_to_end(&mut bytes).map_err(|e| e.to_string())? > 0 {
            check(bytes.len() as u64)?;
        }
        Ok::<_, String>(bytes)
    };
    let mut file = File::open(path).map_err(|e| e.to_string())?;
    check(file.metadata().map_err(|e| e.to_string())?.len())?;
    let bytes = read(&mut file)?;
    crate::provenance::record(path, &bytes);
    let packed: [(&[u8], &str); 4] = [
        (b"PK\x03\x04", "a ZIP archive or a spreadsheet; unpack it, or save it as CSV"),
        (b"\xfd7zXZ", "packed by xz; unpack it"),
        (b"BZh91AY", "packed by bzip2; unpack it"),
        (b"\x28\xb5\x2f\xfd", "packed by zstd; unpack it"),
    ];
    match packed.iter().find(|(magic, _)| bytes.starts_with(magic)) {
        Some((_, problem)) => Err(format!("the file is {problem}")),
        None if bytes.starts_with(b"\x1f\x8b") => read(&mut MultiGzDecoder::new(bytes.as_slice())),
        None => Ok(bytes),
    }
}

/// Returns an error if a piece of a file, such as a line, has too many bytes.
pub(crate) fn ensure_short(piece: &str, bytes: usize) -> Result<(), String> {
    if bytes <= PIECE_BYTES_MAX {
        return Ok(());
    }
    Err(format!("{piece} is longer than {} MiB", PIECE_BYTES_MAX >> 20))
}

/// Parses a JSON document, within the available memory.
pub(crate) fn parse_json<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    let (mut opened_at, mut is_escaped) = (None, false);
    for (at, &byte) in text.iter().enumerate() {
        if byte == b'"' && !is_escaped {
            match opened_at.take() {
                Some(start) => ensure_short("a string", at - start)?,
                None => opened_at = Some(at),
            }
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    serde_json::from_reader(BufReader::new(meter::Metered::new(text))).map_err(|e| e.to_string())
}

/// Returns a text of a file in a form that cannot control a terminal, or begin a line of its own.
pub(crate) fn printable(text: &str) -> String {
    let mut written = String::with_capacity(text.len());
    for letter in text.chars() {
        let reverses = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if letter.is_control() || reverses {
            written += &format!("\\u{:04x}", u32::from(letter));
        } else {
            written.push(letter);
        }
    }
    written
}

/// Parses a finite number from 0 to `max`. The error calls it `name`.
pub(crate) fn number(name: &str, text: &str, max: f64) -> Result<f64, String> {
    match text.trim().parse() {
        Ok(number) if (0.0..=max).contains(&number) => Ok(number),
        _ => Err(format!("{name} is {text:?}, not a number from 0 to {max:e}")),
    }
}

/// Warnings about a file: what it contains and the simulation does not use as written.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Each kind of event, with its first place and the number of places.
    counted: Vec<(&'static str, String, usize)>,
    ignored: BTreeSet<String>,
    texts: Vec<String>,
}

/// Maximum number of ignored fields that a warning lists.
const IGNORED_MAX: usize = 40;

impl Notes {
    /// Adds a warning.
    pub(crate) fn add(&mut self, text: impl Into<String>) {
        self.texts.push(text.into());
    }

    /// Counts one more place at which `what` applies. All places share one warning.
    pub(crate) fn count(&mut self, what: &'static str, place: impl std::fmt::Display) {
        match self.counted.iter_mut().find(|(known, ..)| *known == what) {
            Some((.., count)) => *count += 1,
            None => self.counted.push((what, place.to_string(), 1)),
        }
    }

    /// Records a field that is not modelled.
    pub(crate) fn ignore(&mut self, field: &str) {
        if self.ignored.len() <= IGNORED_MAX && !self.ignored.contains(field) {
            self.ignored.insert(field.to_owned());
        }
    }

    /// Returns the warnings, one sentence each.
    pub(crate) fn into_warnings(mut self) -> Vec<String> {
        self.texts.extend(self.counted.into_iter().map(|(what, first, count)| match count - 1 {
            0 => format!("{what} ({first})"),
            more => format!("{what} ({first}, and {more} more)"),
        }));
        if !self.ignored.is_empty() {
            let more = if self.ignored.len() > IGNORED_MAX { ", and others" } else { "" };
            self.texts
                .push(format!("not modelled: {}{more}", Vec::from_iter(self.ignored).join(", ")));
        }
        self.texts
    }
}
