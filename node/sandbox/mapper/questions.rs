//! Questions to the init process of the job, which has a heap and a decoder of instructions.

use super::names;
use super::numbers::{CONNECT, READ, SOCKET, WRITE};
use super::paths::{Job, path_of_descriptor};
use super::sys::{Failure, File, Text, call, number, parent_of};

const EINTR: Failure = Failure::Errno(4);
const UNANSWERED: Failure = Failure::Unmapped("leaves the mapper no descriptor for its questions");

const AF_UNIX: u16 = 1;
/// `SOCK_STREAM` and `SOCK_CLOEXEC`.
const STREAM: usize = 0o2_000_001;

/// Returns the numbers of the answer, and the connection that has its rest.
#[inline(never)]
pub(super) fn ask(
    job: &Job,
    numbers: [usize; 3],
    path: &[u8],
) -> Result<([usize; 5], File), Failure> {
    let question = Text::of(&[numbers.map(usize::to_le_bytes).as_flattened(), path])?;
    let socket = send(job, &question).map_err(|_| UNANSWERED)?;
    let mut head = [[0; 8]; 5];
    receive(&socket, head.as_flattened_mut())?;
    Ok((head.map(|it| number(&it)), socket))
}

fn send(job: &Job, question: &Text) -> Result<File, Failure> {
    // The whole path may be too long for an address.
    let directory = File::open(&Text::of(&[parent_of(&job.root)])?)?;
    let above = path_of_descriptor(directory.0 as i32)?;
    let address = Text::of(&[&AF_UNIX.to_le_bytes(), &above, b"/", names::SOCKET.as_bytes()])?;
    // SAFETY: both texts have these lengths with their zeros.
    unsafe {
        let socket = File(call(SOCKET, &[AF_UNIX.into(), STREAM])?);
        insist(CONNECT, [socket.0, address.address(), address.len() + 1])?;
        insist(WRITE, [socket.0, question.address(), question.len() + 1])?;
        Ok(socket)
    }
}

/// Fills a buffer with the next part of an answer.
pub(super) fn receive(socket: &File, mut to: &mut [u8]) -> Result<(), Failure> {
    while !to.is_empty() {
        // SAFETY: the buffer has this size.
        match unsafe { insist(READ, [socket.0, to.as_mut_ptr().expose_provenance(), to.len()]) } {
            Ok(count @ 1..) => to = &mut to[count..],
            _ => return Err(UNANSWERED),
        }
    }
    Ok(())
}

/// Repeats a call that a signal has interrupted.
unsafe fn insist(number: usize, arguments: [usize; 3]) -> Result<usize, Failure> {
    loop {
        // SAFETY: the caller ensures the conditions.
        match unsafe { call(number, &arguments) } {
            Err(EINTR) => {}
            other => return other,
        }
    }
}
