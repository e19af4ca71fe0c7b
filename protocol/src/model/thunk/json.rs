//! The JSON form of a thunk, for people, scripts and other languages.
//!
//! It is the [`super::ThunkSpec`] without the defaults:
//!
//! ```json
//! { "function": { "executable": "/bin/cp", "arguments": ["cp", "/in", "/out"] },
//!   "inputs":   { "/in": { "source": { "value": "V…" }, "mode": "file" },
//!                 "/lib": "V…", "/bin": { "source": { "output": "T…#bin" }, "mode": "tree" } },
//!   "outputs":  { "out": "/out", "log": { "path": "/log", "required": false } } }
//! ```
//!
//! An input may be just a name (a file), and an output just a path (required, not dynamic). The
//! default working directory is `/`. The default limits are one core for one day on this platform.
//!
//! Short content can be part of the text: `{ "source": { "text": "…" } }` or `{ "source": { "base64": "…" } }`.
//! So can another thunk: `{ "source": { "thunk": { … } }, "tag": "out" }`. [`Thunk::with_contents`] returns both, so
//! that the caller can store them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Formatter};
use std::marker::PhantomData;

use data_encoding::BASE64;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use thiserror::Error;

use super::demands::{Devices, Isolation};
use super::spec::{Function, Input, InputMode, Limits, Output, Platform, Source, ThunkSpec};
use super::{Thunk, ThunkError};
use crate::codec::CodecError;
use crate::limits;
use crate::name::{ObjectName, OutputRef, Tag, ValueName};
use crate::path::AbsPath;

/// Error of reading a thunk from JSON.
#[derive(Debug, Error)]
pub enum JsonError {
    /// The value of this key is not JSON, or has another structure.
    #[error("{0}")]
    Key(#[from] serde_path_to_error::Error<serde_json::Error>),
    /// The text is not one value of JSON.
    #[error("{0}")]
    Form(#[from] serde_json::Error),
    /// The structure is right, but the thunk breaks a rule.
    #[error(transparent)]
    Rule(#[from] ThunkError),
    /// No platform is given, and this machine cannot run thunks.
    #[error("`limits.platform` is missing, and this machine has no platform that runs thunks")]
    Platform,
    /// No driver is known for a kind of device.
    #[error("{0}")]
    Driver(String),
    /// A `T…` name has no tag, so it does not name an output.
    #[error("{0} names a whole thunk; name one of its outputs as T…#tag")]
    Untagged(String),
    /// The text contains content of inputs, which this caller does not store.
    #[error("`text`, `base64` and `thunk` are not possible here; name a stored object")]
    Content,
    /// An input does not select an output of its nested thunk.
    #[error("`tag` must name an output of the nested thunk: {0}")]
    Tag(String),
    /// A nested thunk is too large.
    #[error("a nested thunk: {0}")]
    Nested(#[from] CodecError),
    /// The content of an input is not valid Base64.
    #[error("`base64`: {0}")]
    Base64(#[from] data_encoding::DecodeError),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that describes a thunk")]
struct JsonThunk {
    function: JsonFunction,
    #[serde(default, deserialize_with = "distinct", skip_serializing_if = "BTreeMap::is_empty")]
    inputs: BTreeMap<AbsPath, JsonInput>,
    #[serde(default, deserialize_with = "distinct", skip_serializing_if = "BTreeMap::is_empty")]
    symlinks: BTreeMap<AbsPath, String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    directories: BTreeSet<AbsPath>,
    #[serde(deserialize_with = "distinct")]
    outputs: BTreeMap<Tag, JsonOutput>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stdin: Option<JsonInput>,
    #[serde(default)]
    limits: JsonLimits,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that describes a function")]
struct JsonFunction {
    executable: AbsPath,
    arguments: Vec<String>,
    #[serde(default, deserialize_with = "distinct", skip_serializing_if = "BTreeMap::is_empty")]
    environment: BTreeMap<String, String>,
    #[serde(default = "AbsPath::root")]
    working_directory: AbsPath,
}

/// A string, or an object that says more.
#[derive(Serialize)]
#[serde(untagged)]
enum Form<S, F> {
    Short(S),
    Full(F),
}

type JsonInput = Form<String, FullInput>;
type JsonOutput = Form<AbsPath, FullOutput>;

/// Selects the form first. An untagged enum would try both, and lose the error with its key and its position.
impl<'de, S: Deserialize<'de>, F: Deserialize<'de>> Deserialize<'de> for Form<S, F> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either<S, F>(PhantomData<(S, F)>);

        impl<'de, S: Deserialize<'de>, F: Deserialize<'de>> Visitor<'de> for Either<S, F> {
            type Value = Form<S, F>;

            fn expecting(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string or an object")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Self::Value, E> {
                S::deserialize(StrDeserializer::new(text)).map(Form::Short)
            }

            fn visit_map<A: MapAccess<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
                F::deserialize(MapAccessDeserializer::new(access)).map(Form::Full)
            }
        }

        deserializer.deserialize_any(Either(PhantomData))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that describes an input")]
struct FullInput {
    source: JsonSource,
    #[serde(default = "file")]
    mode: InputMode,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tag: Option<Tag>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JsonSource {
    Value(ValueName),
    Output(OutputRef),
    Text(String),
    Base64(String),
    /// serde_json limits the depth.
    Thunk(Box<JsonThunk>),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that describes an output")]
struct FullOutput {
    path: AbsPath,
    #[serde(default = "yes")]
    required: bool,
    #[serde(default)]
    dynamic: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that describes limits")]
struct JsonLimits {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    memory_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cpus: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    platform: Option<Platform>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    isolation: Option<Isolation>,
    #[serde(default, deserialize_with = "distinct", skip_serializing_if = "BTreeMap::is_empty")]
    devices: Devices,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    only_outputs: bool,
}

/// Adds a driver to each kind of device that has none, or returns the reason why there is none.
type AddDrivers<'a> = &'a dyn Fn(Devices) -> Result<Devices, String>;

/// State of reading a thunk and its nested ones.
struct Reader<'a> {
    /// Content of the inputs that the text contains.
    contents: Vec<Vec<u8>>,
    add_drivers: AddDrivers<'a>,
}

fn yes() -> bool {
    true
}

fn file() -> InputMode {
    InputMode::File
}

/// Reads a map and refuses duplicate keys, of which one would be lost silently.
fn distinct<'de, D, K, V>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Deserialize<'de> + Ord + Display,
    V: Deserialize<'de>,
{
    struct Distinct<K, V>(PhantomData<(K, V)>);

    impl<'de, K, V> Visitor<'de> for Distinct<K, V>
    where
        K: Deserialize<'de> + Ord + Display,
        V: Deserialize<'de>,
    {
        type Value = BTreeMap<K, V>;

        fn expecting(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
            let mut map = BTreeMap::new();
            while let Some((key, value)) = access.next_entry::<K, V>()? {
                if map.contains_key(&key) {
                    return Err(A::Error::custom(format_args!("{key} is given twice")));
                }
                map.insert(key, value);
            }
            Ok(map)
        }
    }

    deserializer.deserialize_map(Distinct(PhantomData))
}

fn source_of(text: &str) -> Result<Source, JsonError> {
    match text.parse::<ObjectName>().map_err(serde::de::Error::custom) {
        Ok(ObjectName::Value(name)) => Ok(Source::Value(name)),
        Ok(ObjectName::Thunk(thunk, Some(tag))) => Ok(Source::Output(OutputRef { thunk, tag })),
        Ok(ObjectName::Thunk(..)) => Err(JsonError::Untagged(text.to_owned())),
        Err(error) => Err(JsonError::Form(error)),
    }
}

fn text_of(source: &Source) -> String {
    match source {
        Source::Value(name) => name.to_string(),
        Source::Output(output) => output.to_string(),
    }
}

impl JsonInput {
    /// Returns the input, and adds content that the text contains to the reader.
    fn read(self, reader: &mut Reader<'_>) -> Result<Input, JsonError> {
        let FullInput { source, mode, tag } = match self {
            Self::Short(text) => return Ok(Input { source: source_of(&text)?, mode: file() }),
            Self::Full(full) => full,
        };
        let mut value = |content: Vec<u8>| {
            let name = ValueName::of(&content);
            reader.contents.push(content);
            Source::Value(name)
        };
        let source = match source {
            JsonSource::Thunk(json) => Source::Output(nested(*json, tag, reader)?),
            _ if tag.is_some() => return Err(JsonError::Tag("the source is no thunk".to_owned())),
            JsonSource::Value(name) => Source::Value(name),
            JsonSource::Output(output) => Source::Output(output),
            JsonSource::Text(text) => value(text.into_bytes()),
            JsonSource::Base64(text) => value(BASE64.decode(text.as_bytes())?),
        };
        Ok(Input { source, mode })
    }
}

/// Adds a thunk to the reader, and returns its output with this tag, or else its primary one.
fn nested(
    json: JsonThunk,
    tag: Option<Tag>,
    reader: &mut Reader<'_>,
) -> Result<OutputRef, JsonError> {
    let thunk = Thunk::from_form(json, reader)?;
    let outputs = &thunk.spec().outputs;
    let tag =
        tag.or_else(|| thunk.primary_output().cloned()).filter(|tag| outputs.contains_key(tag));
    let tag = tag.ok_or_else(|| {
        JsonError::Tag(Vec::from_iter(outputs.keys().map(Tag::as_str)).join(", "))
    })?;
    let (thunk, bytes) = thunk.encode()?;
    reader.contents.push(bytes);
    Ok(OutputRef { thunk, tag })
}

impl Thunk {
    /// Parses the JSON form. All inputs must be names.
    pub fn from_json(text: &str) -> Result<Self, JsonError> {
        match Self::with_contents(text, &Ok)? {
            (thunk, contents) if contents.is_empty() => Ok(thunk),
            _ => Err(JsonError::Content),
        }
    }

    /// Parses the JSON form. Returns the thunk, and the content of the inputs that the text contains. The
    /// caller has to store that before the thunk can run. `add_drivers` completes the names of devices.
    pub fn with_contents(
        text: &str,
        add_drivers: AddDrivers<'_>,
    ) -> Result<(Self, Vec<Vec<u8>>), JsonError> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let json: JsonThunk = serde_path_to_error::deserialize(&mut parser)?;
        parser.end()?;
        let mut reader = Reader { contents: Vec::new(), add_drivers };
        let thunk = Self::from_form(json, &mut reader)?;
        Ok((thunk, reader.contents))
    }

    fn from_form(json: JsonThunk, reader: &mut Reader<'_>) -> Result<Self, JsonError> {
        let stdin = json.stdin.map(|given| given.read(reader)).transpose()?;
        let inputs = json.inputs.into_iter().map(|(path, given)| Ok((path, given.read(reader)?)));
        let output = |output| match output {
            Form::Short(path) => Output::required(path),
            Form::Full(FullOutput { path, required, dynamic }) => {
                Output { path, required, dynamic }
            }
        };
        let platform = json.limits.platform.or_else(Platform::host).ok_or(JsonError::Platform)?;
        let spec = ThunkSpec {
            function: Function {
                executable: json.function.executable,
                arguments: json.function.arguments,
                environment: json.function.environment,
                working_directory: json.function.working_directory,
            },
            inputs: inputs.collect::<Result<_, JsonError>>()?,
            symlinks: json.symlinks,
            directories: json.directories,
            outputs: json.outputs.into_iter().map(|(tag, given)| (tag, output(given))).collect(),
            stdin: stdin.map(|input| input.source),
            limits: Limits {
                timeout_ms: json.limits.timeout_ms.unwrap_or(limits::TIMEOUT_DEFAULT.ms()),
                memory_bytes: json.limits.memory_bytes,
                cpus: json.limits.cpus.unwrap_or(1),
                platform,
                isolation: json
                    .limits
                    .isolation
                    .map_or(Isolation::Bare, |it| it.max(Isolation::Bare)),
                devices: (reader.add_drivers)(json.limits.devices).map_err(JsonError::Driver)?,
                only_outputs: json.limits.only_outputs,
            },
        };
        Ok(Self::try_from(spec)?)
    }

    /// Returns the JSON form, on one line or indented.
    pub fn to_json(&self, pretty: bool) -> Result<String, JsonError> {
        let spec = self.spec();
        let input = |input: &Input| match input.mode {
            InputMode::File => Form::Short(text_of(&input.source)),
            mode => {
                let source = match input.source.clone() {
                    Source::Value(name) => JsonSource::Value(name),
                    Source::Output(output) => JsonSource::Output(output),
                };
                Form::Full(FullInput { source, mode, tag: None })
            }
        };
        let output = |output: &Output| match (output.required, output.dynamic) {
            (true, false) => Form::Short(output.path.clone()),
            (required, dynamic) => {
                Form::Full(FullOutput { path: output.path.clone(), required, dynamic })
            }
        };
        let json = JsonThunk {
            function: JsonFunction {
                executable: spec.function.executable.clone(),
                arguments: spec.function.arguments.clone(),
                environment: spec.function.environment.clone(),
                working_directory: spec.function.working_directory.clone(),
            },
            inputs: spec.inputs.iter().map(|(path, i)| (path.clone(), input(i))).collect(),
            symlinks: spec.symlinks.clone(),
            directories: spec.directories.clone(),
            outputs: spec.outputs.iter().map(|(tag, o)| (tag.clone(), output(o))).collect(),
            stdin: spec.stdin.as_ref().map(|source| Form::Short(text_of(source))),
            limits: JsonLimits {
                timeout_ms: Some(spec.limits.timeout_ms),
                memory_bytes: spec.limits.memory_bytes,
                cpus: Some(spec.limits.cpus),
                platform: Some(spec.limits.platform),
                isolation: Some(spec.limits.isolation).filter(|it| *it > Isolation::Bare),
                devices: spec.limits.devices.clone(),
                only_outputs: spec.limits.only_outputs,
            },
        };
        Ok(if pretty { serde_json::to_string_pretty(&json) } else { serde_json::to_string(&json) }?)
    }
}
