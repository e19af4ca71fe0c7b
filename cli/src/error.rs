//! Errors of commands: the message, a hint, and the exit code.

use std::fmt::Display;
use std::io;
use std::path::Path;

use mesh_node::control::{AskError, ServeError};
use mesh_node::net::identity::IdentityError;
use mesh_node::net::membership::MembershipError;
use mesh_node::net::swarm::StartError;
use mesh_node::node::NodeError;
use mesh_node::submissions::SubmissionError;
use mesh_protocol::name::NameError;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_store::{StoreError, is_disk_full};

use crate::text::escaped;
use crate::{exit, stderr};

/// Hint for a full disk.
const MAKE_ROOM: &str =
    "free space on that disk and run the command again; `mesh gc --quota SIZE` shrinks the cache";

/// A failed command: what failed, why, and what to do next.
#[derive(Debug)]
pub(crate) struct CliError {
    code: u8,
    text: String,
    hint: Option<String>,
}

impl CliError {
    /// Creates an error without a hint.
    pub(crate) fn new(code: u8, text: impl Display) -> Self {
        Self { code, text: text.to_string(), hint: None }
    }

    /// Ends the command silently and with success, because the reader of its output is gone (`| head`).
    pub(crate) fn reader_gone() -> Self {
        Self::new(exit::SUCCESS, "")
    }

    /// Returns a function that converts an I/O error at `path`.
    pub(crate) fn io(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        let path = path.as_ref().to_owned();
        move |error| {
            let text = format!("{}: {error}", path.display());
            match error.kind() {
                io::ErrorKind::NotFound => Self::new(exit::NOT_FOUND, text),
                _ => Self::refused(&error, text),
            }
        }
    }

    /// Converts an I/O error that `text` describes; a full disk has an exit code and a hint of its own.
    fn refused(error: &io::Error, text: impl Display) -> Self {
        match is_disk_full(error) {
            true => Self::full(text),
            false => Self::new(exit::IO, text),
        }
    }

    /// Creates the error for a full disk.
    pub(crate) fn full(text: impl Display) -> Self {
        Self::new(exit::FULL, text).hint(MAKE_ROOM)
    }

    /// Adds a hint: what the user can do next.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Escapes the control characters of the message.
    pub(crate) fn escaped(self) -> Self {
        Self { text: escaped(&self.text), ..self }
    }

    /// Returns the exit code.
    pub(crate) fn code(&self) -> u8 {
        self.code
    }

    /// Writes the message and the hint to standard error.
    pub(crate) fn print(&self) {
        if self.code == exit::SUCCESS {
            return;
        }
        stderr::note!("{}", self.text);
        if let Some(hint) = &self.hint {
            stderr::hint!("{hint}");
        }
    }
}

/// Turns an error of this kind into success.
pub(crate) fn tolerating(kind: io::ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

/// Formats an error and its chain of causes on one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text.push_str(&format!(": {cause}"));
        next = cause.source();
    }
    text
}

/// Formats the message, without the hint.
impl Display for CliError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<StoreError> for CliError {
    fn from(error: StoreError) -> Self {
        let (code, hint) = match &error {
            StoreError::Full { .. } => (exit::FULL, Some(MAKE_ROOM)),
            StoreError::Missing(_) => (exit::NOT_FOUND, None),
            StoreError::Corrupt(_) => {
                (exit::FOUND_WRONG, Some("`mesh store verify` checks all other objects"))
            }
            StoreError::Locked { .. } => {
                (exit::IO, Some("that process may be stopped: continue it (kill -CONT), or end it"))
            }
            StoreError::Version { .. } => {
                (exit::DATA, Some("set MESH_HOME to another directory, or remove that one"))
            }
            StoreError::TooLarge { .. }
            | StoreError::Form { .. }
            | StoreError::Unsupported { .. } => (exit::DATA, None),
            StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                (exit::NOT_FOUND, None)
            }
            StoreError::Io { .. } => (exit::IO, None),
        };
        Self { hint: hint.map(str::to_owned), ..Self::new(code, chain(&error)) }
    }
}

impl From<BuildError> for CliError {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::Store(error) => error.into(),
            BuildError::Io { place, source } => Self::io(place)(source),
            BuildError::Other { kind, text, hint } => {
                Self { hint: hint.map(str::to_owned), ..Self::new(code_of(kind), text) }
            }
        }
    }
}

fn code_of(kind: ErrorKind) -> u8 {
    match kind {
        ErrorKind::FoundWrong => exit::FOUND_WRONG,
        ErrorKind::Usage => exit::USAGE,
        ErrorKind::Data => exit::DATA,
        ErrorKind::NotFound => exit::NOT_FOUND,
        ErrorKind::Unavailable => exit::UNAVAILABLE,
        ErrorKind::Internal => exit::INTERNAL,
        ErrorKind::Full => exit::FULL,
        ErrorKind::Io => exit::IO,
        ErrorKind::NotExecutable => exit::NOT_EXECUTABLE,
        ErrorKind::NoCommand => exit::NO_COMMAND,
    }
}

impl From<MembershipError> for CliError {
    fn from(error: MembershipError) -> Self {
        match &error {
            MembershipError::Identity(IdentityError::Io { source, .. }) => {
                Self::refused(source, &error)
            }
            MembershipError::Damaged { .. } => Self::new(exit::DATA, error)
                .hint("move that file away; `mesh join TICKET` makes this machine a member again"),
            MembershipError::WrongKey(_) => Self::new(exit::DATA, error)
                .hint("restore it, or move its directory away and run `mesh join TICKET`"),
            MembershipError::Identity(_) => Self::new(exit::DATA, error),
            MembershipError::Already(_) | MembershipError::OtherMesh(_) | MembershipError::Uses => {
                Self::new(exit::USAGE, error)
            }
            _ => Self::new(exit::FOUND_WRONG, error),
        }
    }
}

impl From<SubmissionError> for CliError {
    fn from(error: SubmissionError) -> Self {
        match error {
            SubmissionError::Store(error) => error.into(),
            SubmissionError::File(..) => Self::new(exit::IO, error),
            _ => Self::new(exit::DATA, error),
        }
    }
}

impl From<AskError> for CliError {
    fn from(error: AskError) -> Self {
        match &error {
            AskError::Version | AskError::Silent => {
                Self::new(exit::UNAVAILABLE, error).hint("restart it: mesh stop, then mesh join")
            }
            AskError::Io(cause)
                if matches!(cause.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) =>
            {
                Self::new(exit::UNAVAILABLE, "this machine's node does not answer")
                    .hint("it may be suspended: `fg` or `kill -CONT` continues it")
            }
            AskError::Io(_) => {
                Self::new(exit::IO, format_args!("no answer from this machine's node: {error}"))
            }
        }
    }
}

impl From<ServeError> for CliError {
    fn from(error: ServeError) -> Self {
        let text = error.to_string();
        let plain = |code| Self::new(code, &text);
        match error {
            ServeError::Membership(error) => error.into(),
            ServeError::Running => plain(exit::FOUND_WRONG)
                .hint("`mesh status` shows it; to start it with other options, run `mesh stop` first"),
            ServeError::NoMember => plain(exit::NOT_FOUND)
                .hint("`mesh init` creates a mesh; `mesh join TICKET` joins one"),
            ServeError::Refused(_) => {
                plain(exit::FOUND_WRONG).hint("ask for another ticket; `mesh invite` prints one")
            }
            ServeError::Version(_) => plain(exit::UNAVAILABLE).hint(concat!("this is mesh ", env!("CARGO_PKG_VERSION"))),
            ServeError::Unreachable(_) => plain(exit::UNAVAILABLE).hint("that node must be running; `mesh invite --address` writes another address into a ticket"),
            ServeError::Unsaved(unsaved) if unsaved.is_full => Self::full(text),
            ServeError::Unsaved(_) => plain(exit::IO),
            ServeError::Start(NodeError::Network(StartError::Address { .. })) => plain(exit::UNAVAILABLE)
                .hint("write an IP address and a port, such as 0.0.0.0:6374 or [::]:6374"),
            ServeError::Start(NodeError::Network(_)) => {
                plain(exit::UNAVAILABLE).hint("use another port: --listen 0.0.0.0:PORT; the address must be one of this machine")
            }
            ServeError::Start(_) => plain(exit::UNAVAILABLE).hint("`mesh doctor` shows the cause"),
            ServeError::Store(error) => error.into(),
            ServeError::Metrics { .. } => plain(exit::UNAVAILABLE)
                .hint("use another port: --metrics 127.0.0.1:PORT; 0 selects a free one"),
            ServeError::Io { source, .. } => Self::refused(&source, text),
        }
    }
}

impl From<NameError> for CliError {
    fn from(error: NameError) -> Self {
        Self::new(exit::DATA, error)
            .hint("a name has the form V<64 hex digits>-<length>; `mesh put` prints one, and `mesh help COMMAND` has examples")
    }
}
