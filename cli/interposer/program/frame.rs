//! Format of a call and its answer, shared by the interposer and the supervisor.
//!
//! ```text
//!  request   MAGIC  6 x u32: bytes of the arguments, of the environment, of the directory and of
//!                   the file; number of arguments; umask    then these four, one after the other
//!  answer    kind u8  status u8  0 0  two lengths u32               then these two, likewise
//! ```
//!
//! Arguments and variables have the layout that the kernel uses for a new process, each with its
//! zero byte. All numbers are little-endian. A request carries three descriptors: standard input,
//! output and error.

/// First bytes of a request.
pub const MAGIC: [u8; 8] = *b"\x89MCALL\0\x03";

/// Size of a request before the texts, in bytes.
pub const REQUEST_HEAD: usize = 32;

/// Size of an answer before the texts, in bytes.
pub const ANSWER_HEAD: usize = 12;

/// Kind of answer: write the first text to standard output and the second to standard error, and
/// exit with the status.
pub const DONE: u8 = 1;

/// Kind of answer: execute the tool. The first text contains its file, its `argv[0]` (empty to keep
/// that of the call), for [`SCRUBBED`] the variable `PATH`, and any further arguments, each with a zero
/// byte. The second text is empty.
pub const TOOL: u8 = 2;

/// Kind of answer: like [`TOOL`], but run the tool as a child, and send its exit status in one
/// byte.
pub const WATCHED_TOOL: u8 = 3;

/// Status byte for a tool whose own child processes are not interposed; otherwise, the byte is
/// zero. The tool gets the `PATH` of the answer, if there is one, and an empty [`SOCKET_VARIABLE`].
pub const SCRUBBED: u8 = 1;

/// Variable with the path of the supervisor's socket.
pub const SOCKET_VARIABLE: &str = "MESH_BUILD_SOCKET";

/// File that never exists. An interposer without [`SOCKET_VARIABLE`] calls execve(2) for it, with a buffer of [`ROOM`] bytes as
/// the arguments. If a supervisor watches that call, it writes the path of its socket there, and returns the length.
pub const SOCKET_QUESTION: &core::ffi::CStr = c"/proc/self/mesh-build-socket";

/// Name of a link through which the program is called as a launcher: the tool is its first argument.
pub const LAUNCHER: &str = "mesh-launcher";

/// Marks the place in the program for the path of a directory that stands for `/` and contains the
/// real tools. [`ROOM`] bytes follow. The path is filled in when the program is written to its
/// file.
pub const ROOM_MAGIC: [u8; 16] = *b"\x89mesh-real-room:";

/// First byte in that place if the path of one tool follows instead. The program then stands for this tool.
pub const TOOL_MARK: u8 = b'=';

/// First byte in that place if the program stands for a compiler cache. It then acts as a [`LAUNCHER`] under any name.
pub const LAUNCHER_MARK: u8 = b'>';

/// Size of that place, in bytes: the maximum length of a path in Linux.
pub const ROOM: usize = 4096;

/// First byte in that place if `LD_PRELOAD=LIBRARY PROGRAM` follows instead. The program then only starts that one with this
/// variable.
pub const PRELOAD_MARK: u8 = b'+';
