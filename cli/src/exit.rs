//! Exit codes of all commands, after sysexits(3).
//!
//! | code | meaning |
//! |---|---|
//! | 0 | success |
//! | 1 | a check or a step failed: a corrupt object, a failed thunk, a refused ticket |
//! | 64 | wrong command line |
//! | 65 | wrong data: not a name, thunk or tree; or an error in the configuration file |
//! | 66 | an object or file does not exist |
//! | 69 | this machine cannot run thunks (for example, it has no user namespaces), or no node runs |
//! | 70 | a bug in mesh |
//! | 73 | the disk is full |
//! | 74 | the file system reported an error |
//! | 75 | a submitted job has not ended yet |
//!
//! A command that mesh runs for the user keeps its exit status. If it has none, mesh uses those of a shell
//! and of timeout(1):
//!
//! | code | meaning |
//! |---|---|
//! | 124 | the command exceeded its time limit |
//! | 126 | the command cannot be executed |
//! | 127 | the command does not exist |
//! | 128 + N | signal N ended the command; 137 also if it exceeded its memory limit |
//! | 153 | the output of the command is too large |
//!
//! docs/reference/cli.md shows these tables to users.

/// Success.
pub(crate) const SUCCESS: u8 = 0;
/// A check or a step failed.
pub(crate) const FOUND_WRONG: u8 = 1;
/// Wrong command line.
pub(crate) const USAGE: u8 = 64;
/// Wrong data.
pub(crate) const DATA: u8 = 65;
/// An object or file does not exist.
pub(crate) const NOT_FOUND: u8 = 66;
/// This machine cannot run thunks, or no node runs.
pub(crate) const UNAVAILABLE: u8 = 69;
/// A bug in mesh.
pub(crate) const INTERNAL: u8 = 70;
/// The disk is full.
pub(crate) const FULL: u8 = 73;
/// The file system reported an error.
pub(crate) const IO: u8 = 74;
/// A submitted job has not ended yet.
pub(crate) const NOT_YET: u8 = 75;

/// A command exceeded its time limit; timeout(1) uses the same code.
pub(crate) const TIMED_OUT: u8 = 124;
/// A command cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// A command does not exist.
pub(crate) const NO_COMMAND: u8 = 127;
/// The output of a command is too large, as if SIGXFSZ had ended it.
pub(crate) const TOO_LARGE: u8 = 153;
/// Added to the number of the signal that ended a command, as in a shell.
pub(crate) const SIGNALLED: u8 = 128;
