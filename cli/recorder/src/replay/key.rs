//! The key under which the results of a command are remembered.

use std::sync::OnceLock;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_store::{BuildError, ErrorKind, Store};
use mesh_watch::process::ancestors::statuses_of;

use crate::model::command::RecordedCommand;
use crate::observe::options::{RecordOptions, RecordingPlan};
use crate::os::descriptors::foreign_descriptors;

/// Encoding of a command. Its version rises when a rule becomes stricter, so that results under the old rule are not found.
const KEY: Format = Format { magic: *b"\x89MCMD\0\0\x06", bytes_max: 64 << 20 };

/// The keys of a command, with everything that it inherits from this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keys {
    /// With its environment.
    pub whole: Digest,
    /// Without it.
    pub bare: Digest,
}

impl RecordedCommand {
    /// Returns the digest of a command that is one of many, with everything that it inherits from this process.
    pub fn key_of_many(&self, store: &Store, options: RecordOptions) -> Result<Digest, BuildError> {
        Ok(self.keys_of_many(store, options)?.whole)
    }

    /// Returns both keys of such a command.
    pub fn keys_of_many(&self, store: &Store, options: RecordOptions) -> Result<Keys, BuildError> {
        self.keys(&options.plan(store), &foreign_descriptors())
    }

    pub(crate) fn keys(&self, plan: &RecordingPlan, foreign: &[u32]) -> Result<Keys, BuildError> {
        let RecordingPlan { input, sinks, is_joined, variant, .. } = plan;
        // What a process inherits besides its environment. Reading it costs as much as repeating a small result.
        static INHERITED: OnceLock<([Option<String>; 5], String)> = OnceLock::new();
        let (inherited, limits) = INHERITED.get_or_init(|| {
            let fields = ["Umask", "Uid", "Gid", "Groups", "Cpus_allowed"];
            (
                statuses_of("self", fields),
                std::fs::read_to_string("/proc/self/limits").unwrap_or_default(),
            )
        });
        let nice = rustix::process::getpriority_process(None).unwrap_or_default();
        let key = |command: &Self| {
            let all = (command, inherited, limits, nice, input, sinks, is_joined, variant, foreign);
            let bytes = codec::encode(KEY, &all).map_err(|it| BuildError::new(ErrorKind::Data, it));
            bytes.map(|bytes| Digest::of(&bytes))
        };
        let whole = Self { environment: self.lasting_variables(), ..self.clone() };
        let bare = Self { environment: Default::default(), ..self.clone() };
        // A command that really has no variables has other keys.
        Ok(Keys { whole: key(&whole)?, bare: Digest::of(&key(&bare)?.sha256) })
    }
}
