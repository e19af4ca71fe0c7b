//! The terms in which the table describes a system call.

/// Way in which arguments name a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Naming {
    Path,
    /// A path whose last link is not followed.
    Unfollowed,
    Descriptor,
    /// A directory and a path.
    At,
    /// The same with `AT_*` flags in this argument.
    AtWithFlags(usize),
}

/// Calls that a filter reports together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Group {
    Opens,
    Executions,
    /// Changes of any kind, and reads of the metadata that reveal them.
    Changes,
    /// New sockets and signals, for builds. To a recorder, a socket alone has no effect.
    Contacts,
    /// Further calls that tell a recorder what a command depends on.
    Reads,
    /// Calls that have another answer for another member.
    Identity,
    /// Further calls that have another answer in a sandbox.
    Answers,
    /// Calls whose effect depends on other programs.
    Locks,
    /// Reads of input that cannot be read again.
    Input,
    /// Calls that a substitute for the terminal cannot answer.
    Terminals,
}

/// Condition on an argument under which a watched call is not reported.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unless {
    /// Always reported.
    Never,
    /// The first argument is a descriptor, and this one has `AT_EMPTY_PATH`. A recorder gets these calls too.
    IsOfDescriptor(usize),
    /// The same, or the call has the mark of the `stat` preload.
    IsOfDescriptorOrMarked(usize),
    /// The argument is this number.
    Is(usize, u32),
    /// The argument is a null pointer.
    IsNull(usize),
    /// The argument is none of these numbers.
    IsNoneOf(usize, &'static [u32]),
}

/// Meaning of a call to a listener.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(target_arch = "x86_64"), allow(dead_code, reason = "older calls are missing"))]
pub(crate) enum CallKind {
    Open(Flags),
    /// Executes a program whose words are in this argument.
    Execute(usize),
    Stat,
    Identify,
    Locate,
    Random,
    /// Sets a handler or a timer, which only the listener has to know.
    Signal,
    List(usize),
    Make,
    /// Creates a symbolic link, whose text is the first argument.
    MakeLink,
    /// Removes a file, or a directory if the flags in this argument say so.
    Remove(Option<usize>),
    RemoveDirectory,
    Move,
    /// The same with flags in this argument.
    MoveWithFlags(usize),
    Link,
    Truncate,
    Attributes,
    Owner,
    Lock,
    Bind,
    Connect,
    /// Sends a message to an address.
    Send,
    /// Affects the process whose id is in this argument.
    Affect(usize),
    Use,
    Terminal,
    Root,
    /// Creates an io_uring, or submits requests to one.
    Ring,
    Final(&'static str),
}

/// Place of the flags of an open.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(target_arch = "x86_64"), allow(dead_code, reason = "older calls are missing"))]
pub(crate) enum Flags {
    /// In this argument.
    Argument(usize),
    /// In the first word of a `struct open_how` at this argument.
    Structure(usize),
    /// Those of creat(2).
    Create,
}

/// Meaning of a call to the broker of the container engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokerCall {
    /// Uses a file.
    File(FileCall),
    /// Asks for its user or group, or sets it.
    Identity,
    /// uname(2).
    HostName,
    /// socket(2).
    Socket,
    /// bind(2).
    Bind,
    /// ioctl(2).
    Control,
    /// seccomp(2).
    Seccomp,
    /// Uses objects that all processes of a container share, and that outlive them.
    Ipc,
}

/// Use of a file. Further arguments follow those that name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileCall {
    /// open(2).
    Open,
    /// creat(2).
    Create,
    /// stat(2).
    Stat,
    /// access(2).
    Access,
    /// readlink(2).
    ReadLink,
    /// getxattr(2).
    Attribute,
    /// chmod(2).
    SetMode,
    /// chown(2).
    SetOwner,
    /// A call that only the caller itself can make.
    Other,
}
