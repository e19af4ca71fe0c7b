//! The forms of values: how a file may write each, and how `mesh config check` prints it.

use std::path::{Path, PathBuf};

use mesh_frontend::PathMapping;
use mesh_node::net::swarm::{can_announce, check_address};
use mesh_protocol::disclosure::Names;
use mesh_protocol::limits;
use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::sched::speculation::SpeculationName;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;
use mesh_protocol::typed::hours::Hours;
use mesh_protocol::typed::units::UnitError;
use mesh_sandbox::EngineChoice;
use serde::{Deserialize, Deserializer};
use serde_json::json;

use super::setting::Setting;
use super::syntax::{self, choice, number, parsed, text, texts};
use crate::args::{
    ANNOUNCED, CIRCUITS, Cap, ENGINES, GuestPriority, IdleExit, Metrics, PERCENT_MAX,
    RELAYED_MEMBERS, SLOTS, multiaddress, parse_disk_cap, parse_idle_exit, parse_rate_cap,
    parse_relay_cap, parse_size, parse_span,
};
use crate::logging;

/// Maximum number of watched tools.
const TOOLS_MAX: usize = 256;

/// Maximum number of addresses to listen on.
const ADDRESSES_MAX: usize = 16;

/// Maximum number of members in a list. Both lists must fit into one request to the node.
const MEMBERS_MAX: usize = 256;

/// Maximum number of entries of other lists.
const ENTRIES_MAX: usize = 1024;

/// Maximum length of the name of a project.
const NAME_BYTES_MAX: usize = 64;

/// Form of the value of a setting.
pub(crate) trait Form {
    type Value;

    /// True if a plain number counts bytes.
    const IS_SIZE: bool = false;

    /// Checks a value of a file. An error names the allowed values.
    fn read(written: &toml::Value) -> Result<Self::Value, String>;

    /// Returns a value as [`Self::read`] accepts it.
    fn write(value: &Self::Value) -> serde_json::Value;
}

/// A value of a file that has this form, with its line.
pub(super) struct Checked<F: Form>(pub(super) Setting<F::Value>);

impl<'de, F: Form> Deserialize<'de> for Checked<F> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        syntax::key(from, F::read).map(Self)
    }
}

/// Defines forms from their readers. Without `write`, serde prints the value.
macro_rules! forms {
    (@write) => { |it| json!(it) };
    (@write $write:expr) => { $write };
    ($($name:ident: $type:ty = $read:expr $(, write: $write:expr)? $(, is_size: $is_size:expr)?;)*) => {$(
        pub(crate) struct $name;

        impl Form for $name {
            type Value = $type;
            $(const IS_SIZE: bool = $is_size;)?

            fn read(written: &toml::Value) -> Result<$type, String> {
                let read: fn(&toml::Value) -> _ = $read;
                read(written)
            }

            fn write(value: &Self::Value) -> serde_json::Value {
                let write: fn(&Self::Value) -> _ = forms!(@write $($write)?);
                write(value)
            }
        }
    )*};
}

forms! {
    Switch: bool = syntax::switch;
    Mapping: PathMapping = |it| match it.as_str() {
        Some("debug") => Ok(PathMapping::Debug),
        _ => syntax::boolean(it, r#""debug", true or false"#).map(Into::into),
    },
        write: |it| if *it == PathMapping::Debug { json!("debug") } else { json!(it.is_on()) };
    MemberName: String = |it| {
        text(it, "1 to 64 bytes", |name| (1..=limits::MEMBER_NAME_BYTES).contains(&name.len()))
    };
    OptionalMember: Option<String> = |it| {
        let allowed = r#"the name or id of a member, or "" for none"#;
        let name = text(it, allowed, |name| name.len() <= limits::MEMBER_NAME_BYTES)?;
        Ok((!name.is_empty()).then_some(name))
    },
        write: |it| json!(it.clone().unwrap_or_default());
    Members: Vec<String> = |it| {
        let is_valid = |entry: &str| (1..=limits::MEMBER_NAME_BYTES).contains(&entry.len());
        let allowed = "an array of names or ids of members, as `mesh peers` lists them";
        texts(it, 0..=MEMBERS_MAX, allowed, |entry| (!is_valid(entry)).then_some("is no name or id"))
    };
    ProjectName: String = |it| {
        text(it, "a name of 1 to 64 bytes", |name| (1..=NAME_BYTES_MAX).contains(&name.len()))
    };
    LogFilter: String = |it| text(it, logging::FILTER_FORM, |filter| logging::filter(filter).is_some());
    Engine: EngineChoice = |it| choice(it, &ENGINES),
        write: |it| word(it, &ENGINES);
    IsolationLevel: Isolation = |it| choice(it, &Isolation::ALL);
    Placement: PlacementName = |it| choice(it, &PlacementName::ALL),
        write: |it| json!(it.name());
    Speculation: SpeculationName = |it| choice(it, &SpeculationName::ALL),
        write: |it| json!(it.name());
    Priority: GuestPriority = |it| choice(it, &GuestPriority::ALL),
        write: |it| word(it, &GuestPriority::ALL);
    View: u32 = |it| number(it, limits::VIEW_MIN as u64..=limits::VIEW_MAX as u64);
    Slots: u32 = |it| number(it, SLOTS);
    Percent: u32 = |it| number(it, 0..=u64::from(PERCENT_MAX));
    RelayedMembers: u32 = |it| number(it, RELAYED_MEMBERS);
    Circuits: u32 = |it| number(it, CIRCUITS);
    Size: u64 = |it| parsed(it, r#"bytes, or text such as "8G", "1.5 GiB" or "500MB""#, parse_size),
        is_size: true;
    RelayCap: Cap = |it| parsed(it, r#""unlimited", or a rate such as "20 Mbit/s""#, parse_relay_cap),
        write: |it| cap(*it, "B/s");
    RateCap: Cap = |it| parsed(it, r#""unlimited", or a rate such as "20 Mbit/s""#, parse_rate_cap),
        write: |it| cap(*it, "B/s");
    DiskCap: Cap = |it| parsed(it, r#""unlimited", or a size such as "5G""#, parse_disk_cap),
        write: |it| cap(*it, "B");
    WeeklyHours: Hours = |it| parsed(it, r#""always", or hours such as "mon-fri 18:00-08:00; sat-sun""#, Hours::parse_stored),
        write: |it| json!(it.to_string());
    Time: Span = |it| parsed(it, r#"a time such as "30s" or "5m""#, parse_span),
        write: |it| json!(format!("{}s", it.s()));
    IdleTime: IdleExit = |it| {
        parsed(it, r#""never", or a time such as "90s", "10m" or "1h30m""#, parse_idle_exit)
    },
        write: |it| match it {
            IdleExit::Never => json!("never"),
            IdleExit::After(time) => json!(format!("{}s", time.as_secs())),
        };
    MetricsAddress: Metrics = |it| {
        let allowed = r#""off", or a loopback address and a port, such as "127.0.0.1:9474""#;
        parsed(it, allowed, |text| text.parse().map_err(|_| UnitError::Form(allowed)))
    },
        write: |it| json!(it.to_string());
    Listen: Vec<String> = |it| {
        let allowed = r#"an array of multiaddresses, such as ["/ip4/0.0.0.0/tcp/6374"]"#;
        let fault = |address: &str| check_address(&multiaddress(address)).is_err().then_some("is not an address");
        Ok(texts(it, 1..=ADDRESSES_MAX, allowed, fault)?.iter().map(|it| multiaddress(it)).collect())
    };
    Announce: Vec<String> = |it| {
        let allowed = r#"an array of at most 4 multiaddresses, such as ["/dns/example.org/tcp/6374"]"#;
        let fault = |address: &str| (!can_announce(&multiaddress(address))).then_some("cannot be dialled");
        Ok(texts(it, 0..=ANNOUNCED, allowed, fault)?.iter().map(|it| multiaddress(it)).collect())
    };
    Tools: Vec<String> = |it| {
        texts(it, 0..=TOOLS_MAX, r#"an array of names of tools, such as ["protoc"]"#, |_| None)
    };
    Root: Option<PathBuf> = |it| {
        let allowed = r#"the absolute path of a directory, or "" for that of version control"#;
        let path = text(it, allowed, |path| path.is_empty() || Path::new(path).is_absolute())?;
        Ok((!path.is_empty()).then(|| path.into()))
    },
        write: |it| json!(it.clone().unwrap_or_default());
    Directories: Vec<PathBuf> = |it| {
        let all = texts(it, 0..=ENTRIES_MAX, "an array of directories", |_| None)?;
        Ok(all.into_iter().map(PathBuf::from).collect())
    },
        write: |it| json!(Vec::from_iter(it.iter().map(|path| path.to_string_lossy())));
    VariableNames: Vec<String> = |it| {
        let allowed = r#"an array of names of variables, such as "LANG" or "LC_*""#;
        let fault = |name: &str| (!Names::is_valid(name)).then_some("is not the name of a variable");
        texts(it, 0..=ENTRIES_MAX, allowed, fault)
    };
    Assignments: Vec<String> = |it| {
        let is_valid = |entry: &str| match entry.split_once('=') {
            Some((name, value)) => Names::is_valid(name) && !name.ends_with('*') && !value.contains('\0'),
            None => Names::is_valid(entry),
        };
        let allowed = r#"an array of variables, such as "RUST_LOG", "MY_*" or "TZ=Europe/Berlin""#;
        texts(it, 0..=ENTRIES_MAX, allowed, |entry| (!is_valid(entry)).then_some("is no variable"))
    };
}

fn cap(Cap(cap): Cap, unit: &str) -> serde_json::Value {
    json!(cap.map_or("unlimited".to_owned(), |number| format!("{number} {unit}")))
}

fn word<T: PartialEq>(value: &T, words: &[(&str, T)]) -> serde_json::Value {
    json!(words.iter().find(|(_, meaning)| meaning == value).map(|(word, _)| word))
}
