//! Definitions that the mapper shares with its engine. The engine compiles this file too.

/// Name of the root in the directory of a job.
pub(crate) const ROOT: &str = "root";
/// Name of this library there.
pub(crate) const LIBRARY: &str = "mapper.so";
/// Name of the link whose text is the reason why the job is declined.
pub(crate) const DECLINED: &str = "declined";

/// Name of the file that counts the starts of programs.
pub(crate) const STARTS: &str = "starts";
/// Bytes of that file before each start of a program, and once the library is in it.
pub(crate) const STARTING: u8 = b'+';
pub(crate) const STARTED: u8 = b'-';

/// Name of the log of lookups. It exists only if the job asks for one.
pub(crate) const LOOKUPS: &str = "lookups";
/// First bytes of its records: a missing path, one that the call may create, and a directory that it opens.
pub(crate) const MISSING: u8 = b'?';
pub(crate) const NEW: u8 = b'+';
pub(crate) const DIRECTORY: u8 = b'*';

/// Name of the file with a byte for each number of a system call: one of the next two, or its error in a sandbox.
pub(crate) const CALLS: &str = "calls";
/// The kernel may get the call as it is.
pub(crate) const PASSED: u8 = 0xff;
/// The mapper answers the call, or declines the job.
pub(crate) const MAPPED: u8 = 0;
/// Size of that file. Higher numbers do not exist in a sandbox.
pub(crate) const CALL_COUNT: usize = 512;

/// Name of the socket on which the init process answers questions.
///
/// A question has three numbers, of which the first is its kind, and then a path on the machine and a zero. An answer
/// begins with five numbers. Each number has eight bytes. If the job is declined, there is no answer.
pub(crate) const SOCKET: &str = "socket";

/// Asks for the plan of a mapping of a file, with its offset and its length.
///
/// The numbers of the answer are the start and the end of the executable part, and the sizes of the three lists that
/// follow: the code of the detours, the positions of its distances to the mapping, and the entrances. An entrance has
/// a position in the mapping, a length, and a position in the detours. All distances are those of detours at the start
/// of the mapping. Their first eight bytes are left for the address of the gate.
pub(crate) const ASK_PLAN: usize = 0;

/// Asks whether the links at or below a path stay in the root. The numbers have no meaning.
pub(crate) const ASK_LINKS: usize = 1;

/// The instructions that make a system call: `syscall` and `int 0x80`.
pub(crate) const ENTERING: [[u8; 2]; 2] = [[0x0f, 0x05], [0xcd, 0x80]];

/// Size of a jump with a distance of four bytes, and its first byte.
pub(crate) const JUMP_BYTES: usize = 5;
pub(crate) const JUMP: u8 = 0xe9;

pub(crate) const PAGE: usize = 4096;
