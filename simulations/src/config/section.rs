//! One table of a document, read key by key.

use std::cell::RefCell;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use mesh_protocol::typed::units::{self, UnitError};

use super::document::{ConfigValue, Document, Table, Value};
use super::error::{ConfigError, Origin};
use crate::input::{Notes, printable};

/// Quantity that a number measures, which determines the texts that are accepted in its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// Number without a unit.
    Plain,
    /// Seconds, or a text that [`units::seconds`] reads.
    Seconds,
    /// Bytes, or a text that [`units::bytes`] reads.
    Bytes,
    /// Bytes per second, or a text that [`units::bytes_per_second`] reads.
    Rate,
}

impl Unit {
    fn parse(self, text: &str) -> Result<f64, UnitError> {
        match self {
            Self::Plain => Err(UnitError::Form(self.describe())),
            Self::Seconds => units::seconds(text),
            Self::Bytes => units::bytes(text),
            Self::Rate => units::bytes_per_second(text),
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Plain => "a number",
            Self::Seconds => "seconds, or text such as \"5 ms\", \"2 h\", \"1 d\"",
            Self::Bytes => "bytes, or text such as \"90 MB\", \"16 GiB\"",
            Self::Rate => "bytes per second, or text such as \"100 Mbit/s\", \"12 MB/s\"",
        }
    }
}

/// Table of the document.
#[derive(Debug)]
pub struct Section<'a> {
    document: &'a Document,
    path: String,
    table: &'a Table,
    origin: Origin,
    read_keys: RefCell<Vec<&'static str>>,
    /// Shared with the tables around and inside this one.
    warnings: Rc<RefCell<Vec<String>>>,
}

impl Document {
    /// Returns the top-level table.
    pub fn root(&self) -> Section<'_> {
        let (path, read_keys, warnings) = Default::default();
        Section {
            document: self,
            path,
            table: &self.root,
            origin: Origin::Line(1),
            read_keys,
            warnings,
        }
    }
}

impl<'a> Section<'a> {
    fn child(&self, path: String, table: &'a Table, origin: Origin) -> Self {
        let warnings = Rc::clone(&self.warnings);
        Self { path, table, origin, read_keys: RefCell::default(), warnings, ..*self }
    }

    /// Records that the simulation does not use the value of `key` as it is written.
    pub fn warn(&self, key: &str, problem: impl Display) {
        let warning = printable(&format!("{}: {problem}", self.path_of(key)));
        self.warnings.borrow_mut().push(warning);
    }

    /// Returns the warnings so far about all tables that share a root with this one.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().clone()
    }

    /// Reads the file that a key names. Errors and warnings of `read` get the key and the path.
    pub(crate) fn load<T>(
        &self,
        key: &'static str,
        allowed: &str,
        read: impl FnOnce(&Path, &mut Notes) -> Result<T, String>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(path) = self.file(key)? else { return Ok(None) };
        let (mut notes, file) = (Notes::default(), path.display());
        let value = read(&path, &mut notes).map_err(|problem| {
            // The message of a parser may quote a piece of any size.
            self.wrong(key, printable(&format!("{file}: {problem:.2000}")), allowed)
        })?;
        for warning in notes.into_warnings() {
            self.warn(key, format_args!("{file}: {warning}"));
        }
        Ok(Some(value))
    }

    /// Returns whether the key exists.
    pub fn has(&self, key: &'static str) -> bool {
        self.get(key).is_some()
    }

    /// Reads an integer in `range`.
    pub fn integer(
        &self,
        key: &'static str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, ConfigError> {
        let Some(entry) = self.get(key) else { return Ok(None) };
        let allowed = || format!("a whole number from {} to {}", range.start(), range.end());
        match entry.value {
            Value::Integer(number) => match u64::try_from(number) {
                Ok(number) if range.contains(&number) => Ok(Some(number)),
                _ => Err(self.wrong(key, format!("{number} is out of range"), allowed())),
            },
            ref other => Err(self.wrong(key, other.kind(), allowed())),
        }
    }

    /// Reads a number in `range`, in the base unit.
    pub fn number(
        &self,
        key: &'static str,
        unit: Unit,
        range: RangeInclusive<f64>,
    ) -> Result<Option<f64>, ConfigError> {
        let Some(entry) = self.get(key) else { return Ok(None) };
        let number = match &entry.value {
            Value::Integer(number) => *number as f64,
            Value::Float(number) => *number,
            Value::Text(text) => unit.parse(text).map_err(|error| match error {
                UnitError::Form(_) => self.wrong(key, format_args!("{text:?}"), unit.describe()),
                UnitError::Meaning(cause) => self.wrong(key, format_args!("{text:?}: {cause}"), ""),
            })?,
            other => return Err(self.wrong(key, other.kind(), unit.describe())),
        };
        if range.contains(&number) {
            return Ok(Some(number));
        }
        let (low, high) = (range.start(), range.end());
        let bounds = match (*low <= f64::MIN_POSITIVE, *high < f64::MAX) {
            (_, true) => format!("from {low} to {high}"),
            (true, false) if *low > 0.0 => "above 0".to_owned(),
            _ => format!("{low} or more"),
        };
        Err(self.wrong(
            key,
            format!("{number} is out of range"),
            format!("{}, {bounds}", unit.describe()),
        ))
    }

    /// Reads a text.
    pub fn text(&self, key: &'static str) -> Result<Option<&'a str>, ConfigError> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(other) => Err(self.wrong(key, other.kind(), "text")),
        }
    }

    /// Reads a boolean.
    pub fn bool(&self, key: &'static str) -> Result<Option<bool>, ConfigError> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Bool(yes)) => Ok(Some(*yes)),
            Some(other) => Err(self.wrong(key, other.kind(), "true or false")),
        }
    }

    /// Reads one of several words and returns the value that belongs to it.
    pub fn choice<T: Copy>(
        &self,
        key: &'static str,
        words: &[(&str, T)],
    ) -> Result<Option<T>, ConfigError> {
        match self.get(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Text(text)) => match words.iter().find(|(word, _)| word == text) {
                Some((_, meaning)) => Ok(Some(*meaning)),
                None => Err(self.wrong(key, format!("{text:?} is unknown"), listed(words))),
            },
            Some(other) => Err(self.wrong(key, other.kind(), listed(words))),
        }
    }

    /// Like [`Self::choice`], for a key that must exist.
    pub(crate) fn need_choice<T: Copy>(
        &self,
        key: &'static str,
        words: &[(&str, T)],
    ) -> Result<T, ConfigError> {
        self.need(key, self.choice(key, words)?, &listed(words))
    }

    /// Reads an array of texts, whose length is in `counts`.
    pub fn texts(
        &self,
        key: &'static str,
        counts: RangeInclusive<usize>,
        allowed: &str,
    ) -> Result<Option<Vec<&'a str>>, ConfigError> {
        let items = match self.get(key).map(|entry| &entry.value) {
            None => return Ok(None),
            Some(Value::Array(items)) => items,
            Some(other) => return Err(self.wrong(key, other.kind(), allowed)),
        };
        if !counts.contains(&items.len()) {
            return Err(self.wrong(key, format!("{} items", items.len()), allowed));
        }
        let texts = items.iter().map(|entry| match &entry.value {
            Value::Text(text) => Ok(text.as_str()),
            other => Err(self.wrong(key, format!("{} in the array", other.kind()), allowed)),
        });
        texts.collect::<Result<_, _>>().map(Some)
    }

    /// Returns the directory of the scenario; empty for the current directory.
    pub fn directory(&self) -> PathBuf {
        self.document.resolve("")
    }

    /// Reads the path of a file, relative to the scenario's directory.
    pub fn file(&self, key: &'static str) -> Result<Option<PathBuf>, ConfigError> {
        Ok(self.text(key)?.map(|path| self.document.resolve(path)))
    }

    /// Reads a table.
    pub fn section(&self, key: &'static str) -> Result<Option<Section<'a>>, ConfigError> {
        match self.get(key) {
            None => Ok(None),
            Some(ConfigValue { origin, value: Value::Table(table) }) => {
                Ok(Some(self.child(self.path_of(key), table, *origin)))
            }
            Some(other) => Err(self.wrong(key, other.value.kind(), "a table")),
        }
    }

    /// Reads a table with `read`, and rejects the keys that this leaves unread.
    pub(crate) fn table<T>(
        &self,
        key: &'static str,
        read: impl FnOnce(&Self) -> Result<T, ConfigError>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(section) = self.section(key)? else { return Ok(None) };
        let value = read(&section)?;
        section.finish().map(|()| Some(value))
    }

    /// Reads an array of tables; returns an empty one if the key is missing.
    pub fn sections(&self, key: &'static str) -> Result<Vec<Section<'a>>, ConfigError> {
        let allowed = "an array of tables";
        let items = match self.get(key).map(|entry| &entry.value) {
            None => return Ok(Vec::new()),
            Some(Value::Array(items)) => items,
            Some(other) => return Err(self.wrong(key, other.kind(), allowed)),
        };
        let tables = items.iter().enumerate().map(|(n, entry)| match &entry.value {
            Value::Table(table) => {
                let path = format!("{}.{n}", self.path_of(key));
                Ok(self.child(path, table, entry.origin))
            }
            other => Err(self.wrong(key, other.kind(), allowed)),
        });
        tables.collect()
    }

    /// Returns the value, or an error if the key is missing.
    pub fn need<T>(
        &self,
        key: &'static str,
        value: Option<T>,
        allowed: &str,
    ) -> Result<T, ConfigError> {
        value.ok_or_else(|| self.wrong(key, "missing", allowed))
    }

    /// Returns whether the key holds a table.
    pub(super) fn is_table(&self, key: &'static str) -> bool {
        matches!(self.get(key), Some(ConfigValue { value: Value::Table(_), .. }))
    }

    /// Returns whether the key holds an array.
    pub(crate) fn is_array(&self, key: &'static str) -> bool {
        matches!(self.get(key), Some(ConfigValue { value: Value::Array(_), .. }))
    }

    /// Returns an error if the table has a key that was not read.
    pub fn finish(&self) -> Result<(), ConfigError> {
        let read_keys = self.read_keys.borrow();
        let unknown = self.table.keys().find(|key| !read_keys.contains(&key.as_str()));
        unknown.map_or(Ok(()), |key| Err(self.wrong(key, "unknown key", read_keys.join(", "))))
    }

    /// Creates an error about the value of `key`.
    pub fn wrong(&self, key: &str, problem: impl Display, allowed: impl Display) -> ConfigError {
        let origin = self.table.get(key).map_or(self.origin, |entry| entry.origin);
        ConfigError::file(self.document.file(), problem).at(origin, &self.path_of(key), allowed)
    }

    fn get(&self, key: &'static str) -> Option<&'a ConfigValue> {
        let mut read_keys = self.read_keys.borrow_mut();
        if !read_keys.contains(&key) {
            read_keys.push(key);
        }
        self.table.get(key)
    }

    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }
}

fn listed<T>(words: &[(&str, T)]) -> String {
    Vec::from_iter(words.iter().map(|(word, _)| *word)).join(", ")
}
