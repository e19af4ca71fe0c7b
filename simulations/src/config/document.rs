//! Parsed document, whose values remember their lines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, Origin};
use crate::input::{Format, read_text};
use crate::limits::SCENARIO_BYTES_MAX;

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
    Table(BTreeMap<String, ConfigValue>),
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
    pub(super) root: BTreeMap<String, ConfigValue>,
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
        let lines = Lines::new(text);
        let table = DeTable::parse(text).map_err(|error| ConfigError {
            file: file.to_owned(),
            origin: error.span().map(|span| Origin::Line(lines.of(span.start))),
            key: String::new(),
            problem: match Format::of(text) {
                Format::Unknown => error.message().to_owned(),
                // A comment in the style of these formats is more likely a slip in a scenario.
                Format::Dot | Format::Swf if text.contains("[workload]") => {
                    error.message().to_owned()
                }
                other => other.misplaced(),
            },
            allowed: String::new(),
        })?;
        let line = |at: usize| Origin::Line(lines.of(at));
        let root = convert_table(table.get_ref(), &line)
            .map_err(|mistake| mistake.located(file, String::new()))?;
        let fingerprint = hash(0xcbf2_9ce4_8422_2325, text);
        Ok(Self {
            file: file.to_owned(),
            directory: directory.to_owned(),
            root,
            fingerprint,
            text: text.into(),
            settings: Vec::new(),
        })
    }

    /// Applies the override `key=value`. The key is a path of keys and, in arrays, of positions
    /// from 0. The value is TOML, or plain text if it is not valid TOML.
    pub fn set(&mut self, assignment: &str) -> Result<(), ConfigError> {
        let Some((key, value)) = assignment.split_once('=') else {
            return Err(self.bad_override(assignment, "missing \"=\"", "key=value"));
        };
        let (key, value) = (key.trim(), value.trim());
        let entry = parse_override(value);
        self.fingerprint = hash(self.fingerprint, assignment);
        match set_at(&mut self.root, key, entry) {
            Ok(()) => {
                self.settings.push(assignment.to_owned());
                Ok(())
            }
            Err((problem, allowed)) => Err(self.bad_override(key, &problem, &allowed)),
        }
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

    fn bad_override(&self, key: &str, problem: &str, allowed: &str) -> ConfigError {
        ConfigError {
            file: self.file.clone(),
            origin: Some(Origin::Override),
            key: key.to_owned(),
            problem: problem.to_owned(),
            allowed: allowed.to_owned(),
        }
    }
}

/// FNV-1a. Detects changes, not attacks.
fn hash(start: u64, text: &str) -> u64 {
    text.bytes().fold(start, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

fn parse_override(value: &str) -> ConfigValue {
    let origin = |_| Origin::Override;
    DeValue::parse(value)
        .ok()
        .and_then(|parsed| convert(parsed.get_ref(), Origin::Override, &origin).ok())
        .unwrap_or_else(|| ConfigValue {
            origin: Origin::Override,
            value: Value::Text(value.trim_matches('"').to_owned()),
        })
}

/// Writes `entry` at `path` and creates missing tables.
fn set_at(
    root: &mut BTreeMap<String, ConfigValue>,
    path: &str,
    entry: ConfigValue,
) -> Result<(), (String, String)> {
    let steps: Vec<&str> = path.split('.').collect();
    match steps.as_slice() {
        steps if steps.iter().any(|step| step.is_empty()) => {
            Err(("an empty step".to_owned(), "keys separated by dots".to_owned()))
        }
        [first, rest @ ..] => {
            set_below(root.entry((*first).to_owned()).or_insert_with(empty), rest, entry)
        }
        [] => Ok(()),
    }
}

fn set_below(
    at: &mut ConfigValue,
    steps: &[&str],
    entry: ConfigValue,
) -> Result<(), (String, String)> {
    let [step, rest @ ..] = steps else {
        *at = entry;
        return Ok(());
    };
    if !matches!(at.value, Value::Table(_) | Value::Array(_)) {
        // A plain value becomes a table: `speed` may become `speed.distribution`.
        *at = empty();
    }
    match &mut at.value {
        Value::Array(items) => {
            let allowed = format!("0 to {}", items.len().saturating_sub(1));
            let element = step.parse::<usize>().ok().and_then(|index| items.get_mut(index));
            set_below(element.ok_or_else(|| (format!("no item {step}"), allowed))?, rest, entry)
        }
        Value::Table(table) => {
            set_below(table.entry((*step).to_owned()).or_insert_with(empty), rest, entry)
        }
        _ => Ok(()),
    }
}

fn empty() -> ConfigValue {
    ConfigValue { origin: Origin::Override, value: Value::Table(BTreeMap::new()) }
}

/// TOML value that this format does not use.
struct InvalidValue {
    origin: Origin,
    path: Vec<String>,
    problem: &'static str,
}

impl InvalidValue {
    fn below(mut self, step: impl ToString) -> Self {
        self.path.insert(0, step.to_string());
        self
    }

    fn located(self, file: &str, allowed: String) -> ConfigError {
        ConfigError {
            file: file.to_owned(),
            origin: Some(self.origin),
            key: self.path.join("."),
            problem: self.problem.to_owned(),
            allowed,
        }
    }
}

fn convert_table(
    table: &DeTable<'_>,
    line: &dyn Fn(usize) -> Origin,
) -> Result<BTreeMap<String, ConfigValue>, InvalidValue> {
    table
        .iter()
        .map(|(key, value)| {
            // Errors point to the line of the key, where a table header stands.
            let origin = line(key.span().start);
            let entry =
                convert(value.get_ref(), origin, line).map_err(|m| m.below(key.get_ref()))?;
            Ok((key.get_ref().to_string(), entry))
        })
        .collect()
}

fn convert(
    value: &DeValue<'_>,
    origin: Origin,
    line: &dyn Fn(usize) -> Origin,
) -> Result<ConfigValue, InvalidValue> {
    let wrong = |problem| InvalidValue { origin, path: Vec::new(), problem };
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
        DeValue::Table(table) => Value::Table(convert_table(table, line)?),
        DeValue::Array(items) => {
            let items = items.iter().enumerate().map(|(n, entry)| {
                convert(entry.get_ref(), line(entry.span().start), line).map_err(|m| m.below(n))
            });
            Value::Array(items.collect::<Result<_, _>>()?)
        }
    };
    Ok(ConfigValue { origin, value })
}

/// Positions of the line ends, so that a long document is not counted through for each of its
/// values.
struct Lines(Vec<usize>);

impl Lines {
    fn new(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    fn of(&self, byte: usize) -> usize {
        self.0.partition_point(|end| *end < byte) + 1
    }
}
