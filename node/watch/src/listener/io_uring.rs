//! Inspects the requests that a process submits through io_uring(7), which no filter sees.
//!
//! libuv, and so Node.js, creates rings at each start, and uses them only to change its epoll(7) sets. Refusing rings would
//! break the programs that need them. mesh therefore lets a process create a ring whose requests need a system call, and
//! reads the ring at each such call.

use crate::notify::{Call, memory};

/// Position of the flags in a `struct io_uring_params`.
const FLAGS_AT: u64 = 8;

/// Flags of io_uring_setup(2) that leave the entries in memory that the kernel maps, and their submission to
/// io_uring_enter(2): all up to `IORING_SETUP_NO_SQARRAY`, without `SQPOLL` and `NO_MMAP`.
const PLAIN_FLAGS: u32 = ((1 << 17) - 1) & !(1 << 1) & !(1 << 14);

/// Offset at which a process maps the submission entries (`IORING_OFF_SQES`), as proc_pid_maps(5) prints it.
const ENTRIES_OFFSET: &str = "10000000";

/// Size of a submission entry. Its first byte is the operation.
const ENTRY_BYTES: usize = 64;

/// Maximum size of the entries of one ring that is read.
const RING_BYTES_MAX: usize = 256 << 10;

/// Operations that concern no file: `NOP`, `POLL_ADD`, `POLL_REMOVE`, `TIMEOUT`, `TIMEOUT_REMOVE`, `ASYNC_CANCEL`,
/// `LINK_TIMEOUT` and `EPOLL_CTL`.
const HARMLESS: &[u8] = &[0, 6, 7, 11, 12, 14, 15, 29];

/// Returns true if a call of io_uring_setup(2) or io_uring_enter(2) is known to leave all files alone.
pub(super) fn is_harmless(call: &Call) -> bool {
    if call.number == libc::SYS_io_uring_setup {
        let flags = memory::read(call.pid, call.arguments[1].wrapping_add(FLAGS_AT));
        return flags.is_some_and(|flags| u32::from_ne_bytes(flags) & !PLAIN_FLAGS == 0);
    }
    // All entries of all rings count, also earlier ones, so that neither the ring nor its position has to be known.
    let Ok(maps) = std::fs::read(format!("/proc/{}/maps", call.pid)) else { return false };
    let maps = String::from_utf8_lossy(&maps);
    let mut rings = maps.lines().filter(|line| maps_entries(line)).peekable();
    rings.peek().is_some()
        && rings.all(|line| {
            entries(call.pid, line)
                .is_some_and(|all| all.iter().step_by(ENTRY_BYTES).all(|it| HARMLESS.contains(it)))
        })
}

fn maps_entries(line: &str) -> bool {
    line.ends_with("[io_uring]") && line.split(' ').nth(2) == Some(ENTRIES_OFFSET)
}

/// Reads the memory that a line of proc_pid_maps(5) describes.
fn entries(pid: u32, line: &str) -> Option<Vec<u8>> {
    let mut addresses = line.split(['-', ' ']).map(|text| u64::from_str_radix(text, 16).ok());
    let (start, end) = (addresses.next()??, addresses.next()??);
    let count = usize::try_from(end.checked_sub(start)?).ok().filter(|it| *it <= RING_BYTES_MAX)?;
    memory::bytes(pid, start, count)
}
