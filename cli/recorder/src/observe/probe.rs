//! The probe that watches how a command in Python uses randomness, the clock and variables.
//!
//! Python imports it as `sitecustomize`, from a directory at the front of `PYTHONPATH`. The probe removes that directory
//! again, so that neither the script nor its children see it. It reports through [marks](crate::formats::marks).

use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use mesh_protocol::disclosure::Environment;
use mesh_protocol::name::Digest;
use mesh_watch::{Change, SystemCall};

use crate::programs::scripts::{self, Language};
use crate::programs::table;

/// Source of the module that reports the variables for which Python looks.
pub const VARIABLE_PROBE: &str = include_str!("../../../python/mesh/_variables.py");

/// Names and sources of its modules. Python finds the last one by itself.
const MODULES: [(&str, &str); 3] = [
    ("_mesh_chance.py", include_str!("../../../python/mesh/_chance.py")),
    ("_mesh_variables.py", VARIABLE_PROBE),
    ("sitecustomize.py", include_str!("sitecustomize.py")),
];

const SEARCH_PATH: &str = "PYTHONPATH";

/// The directory of the probe.
#[derive(Clone, Debug)]
pub(crate) struct Probe(PathBuf);

impl Probe {
    /// Returns true if a command starts with Python, and that would load the probe.
    pub(crate) fn suits(
        words: &[impl AsRef<OsStr>],
        directory: &Path,
        environment: &Environment,
    ) -> bool {
        let mut words =
            Vec::from_iter(words.iter().map(|it| it.as_ref().to_string_lossy().into_owned()));
        let path = environment.get(OsStr::new("PATH")).map(|it| it.as_os_str());
        let Some(file) = words.first().and_then(|it| table::find(it.as_ref(), directory, path))
        else {
            return false;
        };
        let text = scripts::text_of(&file);
        if let Some(script) = text.strip_prefix(b"#!") {
            let line = script.split(|byte| *byte == b'\n').next().unwrap_or_default();
            words =
                Vec::from_iter(String::from_utf8_lossy(line).split_whitespace().map(str::to_owned));
            words.retain(|word| !word.ends_with("/env"));
        }
        let Some((program, arguments)) = words.split_first() else { return false };
        let name = program.rsplit('/').next().unwrap_or(program);
        let mut options = arguments.iter().take_while(|it| it.starts_with('-'));
        Language::of(name) == Some(Language::Python)
            && name.starts_with("python")
            && !options.any(|it| it.contains(['E', 'I', 'S']))
    }

    /// Writes the probe to a directory below this one, unless it is there.
    pub(crate) fn install(above: &Path) -> io::Result<Self> {
        let version = Digest::of(MODULES.map(|(_, source)| source).concat().as_bytes()).hex();
        let directory = std::path::absolute(above.join("probe").join(&version[..16]))?;
        if directory.as_os_str().as_encoded_bytes().contains(&b':') {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        if !MODULES.iter().all(|(name, _)| directory.join(name).exists()) {
            std::fs::create_dir_all(&directory)?;
            for (name, source) in MODULES {
                // Other commands may import it meanwhile.
                let mut file = tempfile::NamedTempFile::new_in(&directory)?;
                file.write_all(source.as_bytes())?;
                file.persist(directory.join(name))?;
            }
        }
        Ok(Self(directory))
    }

    /// Makes a command with this environment load the probe.
    pub(crate) fn add_to(&self, command: &mut Command, environment: &Environment) {
        let mut path = self.0.clone().into_os_string();
        if let Some(own) = environment.get(OsStr::new(SEARCH_PATH)) {
            path.extend([OsStr::new(":"), own]);
        }
        command.env(SEARCH_PATH, path);
    }

    /// Returns true for an access to its files.
    pub(super) fn explains(&self, call: &SystemCall) -> bool {
        match call {
            SystemCall::Stat(path)
            | SystemCall::Open { path, .. }
            | SystemCall::List { path, .. }
            | SystemCall::Change(Change::Make(path) | Change::Move(_, path)) => {
                // An open file has a link in `/proc`.
                path.starts_with(&self.0)
                    || path.starts_with("/proc")
                        && path.read_link().is_ok_and(|it| it.starts_with(&self.0))
            }
            _ => false,
        }
    }
}
