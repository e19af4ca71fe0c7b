//! Reasons why the result of a command must not be reused.
//!
//! A stored report has the position of its reason, so new variants follow the stored ones.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::nondeterminism::Nondeterminism;
use super::system::UPTIME;
use super::text::Text;

/// Reason why a command has to run again, although its known inputs are the same.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error, Serialize, Deserialize)]
pub enum Uncacheable {
    /// Its result is valid, but the next run may have another one.
    #[error("{0}")]
    Nondeterministic(Nondeterminism),
    /// It has run on another member, whose sandbox cannot imitate this machine for it.
    #[error("{0}")]
    Sandbox(SandboxLimit),
    /// Its program is missing, or is not executable.
    #[error("it could not be started")]
    NotStarted,
    /// The user has allowed the network, so that it was not traced.
    #[error("it may use the network (--network)")]
    Network,
    /// A process can have only one tracer.
    #[error("another program already follows its system calls")]
    AlreadyTraced,
    /// The tracer did not start.
    #[error("mesh could not follow its system calls")]
    Untraced,
    /// A system call may have failed only because it was traced.
    #[error("a signal may have interrupted one of its system calls")]
    Interrupted,
    /// mesh has sent or forwarded a signal.
    #[error("it received a signal")]
    Signalled,
    /// Some of its processes outlive it.
    #[error("it left programs running")]
    LeftRunning,
    /// Its working directory has no path.
    #[error("its working directory was removed")]
    NoDirectory,
    /// It inherits more descriptors than can be traced.
    #[error("its caller has left too many files open")]
    TooManyDescriptors,
    /// It used an inherited descriptor.
    #[error("it used a file that its caller had opened")]
    InheritedFile,
    /// It read a pipe or a terminal.
    #[error("it read input that cannot be read again")]
    StreamInput,
    /// It may change a file without opening it.
    #[error("it can write to its standard input")]
    WritableInput,
    /// Its output may be mixed with that of other programs.
    #[error("its output is appended to a file")]
    AppendedOutput,
    /// Its output cannot be stored.
    #[error("its output went to a file that mesh may not read")]
    UnreadableOutput,
    /// Its output exceeds the limit.
    #[error("it printed more than mesh keeps")]
    LongOutput,
    /// It connected to a network address that it does not serve itself.
    #[error("it made a connection")]
    Connection,
    /// It connected to the peer with this description, such as the path of a socket.
    #[error("it made a connection to {0}")]
    ConnectionTo(Text),
    /// It may have synchronised with another program.
    #[error("it made a lock on a file")]
    Lock,
    /// Its paths no longer mean what they mean to mesh.
    #[error("it changed its root directory or a namespace")]
    Namespace,
    /// It made the system call with this description, whose effects are unknown.
    #[error("it made {0}")]
    UnmodelledCall(Text),
    /// It addressed a process that is not its own.
    #[error("it affected another process, or looked whether it runs")]
    AffectedProcess,
    /// It accessed such a process in `/proc`.
    #[error("it looked at another process")]
    InspectedProcess,
    /// It named one of its descriptors through a link.
    #[error("it reached {0} indirectly")]
    IndirectDescriptor(Text),
    /// It asked for a file of the kernel that may come and go.
    #[error("it looked for {0}")]
    VolatileLookup(Text),
    /// It read the current state of the system.
    #[error("it read {0}, which changes")]
    VolatileRead(Text),
    /// It changed a file of the kernel.
    #[error("it changed {0}")]
    VolatileChange(Text),
    /// It opened a device, a pipe or a socket.
    #[error("it opened {0}")]
    SpecialInput(Text),
    /// It ran a program that prints the time, the load or something random.
    #[error("the output of {0} is a new one each time")]
    VolatileProgram(Text),
    /// It ran a program that compares something with the clock.
    #[error("the result of {0} depends on the current time")]
    RelativeDate(Text),
    /// A compiler has loaded the time zone.
    #[error("the compiler may write a date")]
    CompilerDate,
    /// A tool of a build has loaded the time zone.
    #[error("it reads the time zone, and may write the date")]
    TimeZone,
    /// A tool of a build has started an unknown program.
    #[error("it started {0}, which may use the clock")]
    UnknownHelper(Text),
    /// Another program has changed one of its inputs.
    #[error("{0} changed meanwhile")]
    ChangedMeanwhile(Text),
    /// One of its new directories has a foreign entry.
    #[error("another program created {0} meanwhile")]
    CreatedMeanwhile(Text),
    /// One of its files may contain the work of another command.
    #[error("another command changed {0} at the same time")]
    Contested(Text),
    /// It added to a file that it had not written.
    #[error("it appended to {0}, as others may")]
    Appended(Text),
    /// It moved a directory whose content is unknown.
    #[error("it moved the directory {0}")]
    MovedDirectory(Text),
    /// It changed or created a file with hard links.
    #[error("{0} has several names")]
    HardLink(Text),
    /// A file has attributes that are not stored.
    #[error("{0} has extended attributes")]
    ExtendedAttributes(Text),
    /// This directory determines the permissions of new files.
    #[error("{0} has a default access control list")]
    DefaultAcl(Text),
    /// It created a device, a pipe or a socket.
    #[error("it left {0}, which is no file")]
    SpecialOutput(Text),
    /// A file has holes, which would be stored as zeros.
    #[error("{0} is a sparse file")]
    SparseFile(Text),
    /// A write may have failed unseen.
    #[error("the disk of {0} is almost full")]
    DiskAlmostFull(Text),
    /// Its changes exceed this limit.
    #[error("it changed more than {0} files")]
    TooManyChanges(usize),
    /// One of its files could not be stored, because of this error.
    #[error("{0}: {1}")]
    Unreadable(Text, Text),
    /// The store or the build has returned this error.
    #[error("{0}")]
    Failed(Text),
    /// A build, a sandbox or a migrated report has given this explanation.
    #[error("{0}")]
    Reported(Text),
    /// It has run the programs with these names, whose use of randomness and time mesh cannot see.
    #[error(
        "{} may use the clock or randomness; if not, add --repeatable, or put repeatable = {:?} under [build] in .mesh.toml",
        .0.join(" or "),
        .0
    )]
    #[serde(skip)]
    Undeclared(Vec<String>),
}

impl Uncacheable {
    /// Returns true if it also keeps an action out of its sandbox. A client of Remote Execution vouches that a result holds
    /// at any time and on any host, and an action shares its files and processes with nobody.
    pub(crate) fn applies_to_actions(&self) -> bool {
        use SandboxLimit::{InodeDetails, MachineProgram, UnknownOrder};
        // Bazel runs ps(1) beside each test. An action has no terminal anywhere, and gets the uptime from its recorder.
        let is_usual = |path: &Text| ["/dev/tty", "/proc", UPTIME].iter().any(|it| path == it);
        !matches!(self, Self::VolatileRead(path) if is_usual(path))
            && !matches!(
                self,
                Self::AffectedProcess
                    | Self::InspectedProcess
                    | Self::VolatileProgram(_)
                    | Self::RelativeDate(_)
                    | Self::CompilerDate
                    | Self::Lock
                    | Self::Appended(_)
                    | Self::Sandbox(MachineProgram(_) | InodeDetails(_) | UnknownOrder(_))
            )
    }
}

/// Reason why a command may do something else in a sandbox than on the requester's machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Error, Serialize, Deserialize)]
pub enum SandboxLimit {
    /// It is nondeterministic, and a memo may know its thunk.
    #[error("it depends on chance or on the time")]
    NeedsOwnRun,
    /// This program drew random bytes, which the worker must not know.
    #[error("{0} may make a secret key")]
    SecretKey(Text),
    /// It read a file that describes the machine.
    #[error("it read {0}")]
    MachineFile(Text),
    /// It ran a program that does so.
    #[error("{0} describes the machine")]
    MachineProgram(Text),
    /// It ran a program that reads inode numbers or similar details.
    #[error("{0} looks closely at files")]
    InodeDetails(Text),
    /// The requester is root, and the user of the sandbox is not.
    #[error("it needs the rights of root for {0}")]
    NeedsRoot(Text),
    /// A sandbox has only one user.
    #[error("it changed an owner, or extended attributes")]
    Owner,
    /// The requester may allow more.
    #[error("it reached the limit on open files of its sandbox")]
    OpenFiles,
    /// The recorder answers only getdents64(2).
    #[error("it listed a directory with getdents(2)")]
    OldListingCall,
    /// It listed a directory to which it had added entries.
    #[error("it listed {0}, whose order is unknown")]
    UnknownOrder(Text),
    /// It changed a copy that differs from its original.
    #[error("it changed {0}, which has unusual permissions or several names")]
    UnusualFile(Text),
    /// Hard links are separate files in a sandbox.
    #[error("it used several names of {0}")]
    SeveralNames(Text),
    /// It used a file that the requester does not have.
    #[error("it used {0} of the sandbox")]
    OwnFile(Text),
    /// A file could not be fetched, because of this error.
    #[error("{0} did not arrive: {1}")]
    NotSupplied(Text, Text),
}

impl From<Nondeterminism> for Uncacheable {
    fn from(source: Nondeterminism) -> Self {
        Self::Nondeterministic(source)
    }
}

impl From<SandboxLimit> for Uncacheable {
    fn from(limit: SandboxLimit) -> Self {
        Self::Sandbox(limit)
    }
}
