//! Parsed document, whose values remember their lines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, Origin};
use crate::input::{Format, read_text};
use crate::limits::SCENARIO_BYTES_MAX;

pub(super) type Table = BTreeMap<String, ConfigValue>;

#[derive(Clone, Debug)]
pub(super) struct ConfigValue {
    pub(super) origin: Origin,
    pub(super) value: Value,
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    Text(String),
    Integer(i64),
    Float(f64),
    Bool(bool),
    Array(Vec<ConfigValue>),
    Table(Table),
}

impl Value {
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "text",
            Self::Integer(_) => "an integer",
            Self::Float(_) => "a number",
            Self::Bool(_) => "true or false",
            Self::Array(_) => "an array",
            Self::Table(_) => "a table",
        }
    }
}

/// Scenario file with its overrides.
#[derive(Clone, Debug)]
pub struct Document {
    file: String,
    directory: PathBuf,
    pub(super) root: Table,
    fingerprint: u64,
    /// Shared between the many copies that a sweep makes.
    text: Arc<str>,
    settings: Vec<String>,
}

impl Document {
    /// Reads a file. Paths in the file are relative to its directory. `-` stands for the standard input, with
    /// paths relative to the current directory.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let file = path.display();
        let source = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
        let text =
            read_text(source, SCENARIO_BYTES_MAX).map_err(|e| ConfigError::file(&file, e))?;
        Self::parse(&text, &file.to_string(), path.parent().unwrap_or(Path::new("")))
    }

    /// Parses `text`. Errors call the document `file`.
    pub fn parse(text: &str, file: &str, directory: &Path) -> Result<Self, ConfigError> {
        // A long document is not counted through for each of its values.
        let line_ends = Vec::from_iter(text.match_indices('\n').map(|(at, _)| at));
        let line = |at: usize| Origin::Line(line_ends.partition_point(|end| *end < at) + 1);
        let table = DeTable::parse(text).map_err(|error| {
            let problem = match Format::of(text) {
                Format::Unknown => error.message().to_owned(),
                // A comment in the style of these formats is more likely a slip in a scenario.
                Format::Dot | Format::Swf if text.contains("[workload]") => {
                    error.message().to_owned()
                }
                other => other.misplaced(),
            };
            let mut wrong = ConfigError::file(file, problem);
            wrong.origin = error.span().map(|span| line(span.start));
            wrong
        })?;
        Ok(Self {
            file: file.to_owned(),
            directory: directory.to_owned(),
            root: Converter { file, origin_of: &line }.table(table.get_ref())?,
            fingerprint: hash(0xcbf2_9ce4_8422_2325, text),
            text: text.into(),
            settings: Vec::new(),
        })
    }

    /// Applies the override `key=value`. The key is a path of keys and, in arrays, of positions
    /// from 0. The value is TOML, or plain text if it is not valid TOML.
    pub fn set(&mut self, assignment: &str) -> Result<(), ConfigError> {
        let wrong = |key, problem: &str, allowed: &str| {
            ConfigError::file("", problem).at(Origin::Override, key, allowed)
        };
        let Some((key, value)) = assignment.split_once('=') else {
            return Err(wrong(assignment, "missing \"=\"", "key=value"));
        };
        let key = key.trim();
        if key.split('.').any(str::is_empty) {
            return Err(wrong(key, "an empty step", "keys separated by dots"));
        }
        let mut steps = key.split('.');
        let mut at = entry(&mut self.root, steps.next().unwrap_or(key));
        for step in steps {
            if !matches!(at.value, Value::Table(_) | Value::Array(_)) {
                // A plain value becomes a table: `speed` may become `speed.distribution`.
                *at = empty_table();
            }
            at = match &mut at.value {
                Value::Array(items) => {
                    let allowed = format!("0 to {}", items.len().saturating_sub(1));
                    let item = step.parse::<usize>().ok().and_then(|index| items.get_mut(index));
                    item.ok_or_else(|| wrong(key, &format!("no item {step}"), &allowed))?
                }
                Value::Table(table) => entry(table, step),
                _ => unreachable!("a plain value has become a table"),
            };
        }
        *at = parse_override(value.trim());
        self.fingerprint = hash(self.fingerprint, assignment);
        self.settings.push(assignment.to_owned());
        Ok(())
    }

    /// Returns the text as it was written, without overrides.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the overrides in the order in which they were applied.
    pub fn settings(&self) -> &[String] {
        &self.settings
    }

    /// Returns a number that changes with the text and with the overrides.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Returns the name that errors use for the file.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Resolves a path that the document contains.
    pub fn resolve(&self, path: &str) -> PathBuf {
        self.directory.join(path)
    }
}

/// FNV-1a. Detects changes, not attacks.
fn hash(start: u64, text: &str) -> u64 {
    text.bytes().fold(start, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

fn parse_override(text: &str) -> ConfigValue {
    let (origin, converter) =
        (Origin::Override, Converter { file: "", origin_of: &|_| Origin::Override });
    let parsed = DeValue::parse(text).ok().and_then(|it| converter.value(it.get_ref(), 0).ok());
    parsed.unwrap_or_else(|| ConfigValue {
        origin,
        value: Value::Text(text.trim_matches('"').into()),
    })
}

/// Returns the value of a key, which is a new table if the key is missing.
fn entry<'a>(table: &'a mut Table, key: &str) -> &'a mut ConfigValue {
    table.entry(key.to_owned()).or_insert_with(empty_table)
}

fn empty_table() -> ConfigValue {
    ConfigValue { origin: Origin::Override, value: Value::Table(Table::new()) }
}

/// Converts the values of the TOML parser, which borrow from the text.
struct Converter<'a> {
    file: &'a str,
    /// Returns the place of a byte of the text.
    origin_of: &'a dyn Fn(usize) -> Origin,
}

impl Converter<'_> {
    fn table(&self, table: &DeTable<'_>) -> Result<Table, ConfigError> {
        let entries = table.iter().map(|(key, value)| {
            // Errors point to the line of the key, where a table header stands.
            let (name, at) = (key.get_ref(), key.span().start);
            Ok((name.to_string(), self.value(value.get_ref(), at).map_err(|it| it.below(name))?))
        });
        entries.collect()
    }

    fn value(&self, value: &DeValue<'_>, at: usize) -> Result<ConfigValue, ConfigError> {
        let origin = (self.origin_of)(at);
        let wrong = |problem| ConfigError::file(self.file, problem).at(origin, "", "");
        let value = match value {
            DeValue::String(text) => Value::Text(text.to_string()),
            DeValue::Boolean(yes) => Value::Bool(*yes),
            DeValue::Integer(number) => {
                let parsed = i64::from_str_radix(number.as_str(), number.radix());
                Value::Integer(parsed.map_err(|_| wrong("does not fit into 64 bits"))?)
            }
            DeValue::Float(number) => {
                Value::Float(number.as_str().parse().map_err(|_| wrong("not a number"))?)
            }
            DeValue::Datetime(_) => return Err(wrong("a date; no key accepts dates")),
            DeValue::Table(table) => Value::Table(self.table(table)?),
            DeValue::Array(items) => {
                let items = items.iter().enumerate().map(|(n, item)| {
                    self.value(item.get_ref(), item.span().start).map_err(|it| it.below(n))
                });
                Value::Array(items.collect::<Result<_, _>>()?)
            }
        };
        Ok(ConfigValue { origin, value })
    }
}
