//! Messages with file descriptors between two processes of this program, over sequenced-packet sockets.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::LazyLock;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::limits;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum number of file descriptors in one message. The kernel allows 253.
pub const FDS_PER_MESSAGE: usize = 64;

const MESSAGE: Format =
    Format { magic: *b"\x89MSBMSG\x01", bytes_max: limits::SANDBOX_MESSAGE_BYTES as u64 };

/// Creates a pair of connected sockets that preserve the boundaries of messages.
pub fn socket_pair() -> Result<(OwnedFd, OwnedFd), Errno> {
    let flags = SocketFlags::CLOEXEC;
    rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)
}

/// Returns true if an error of a socket comes from a policy, such as a filter of system calls.
pub fn is_forbidden(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::PERM | Errno::ACCESS | Errno::NOSYS | Errno::AFNOSUPPORT))
}

/// Returns false if a policy forbids pairs of sockets, or their use. Tokio needs one for I/O and signals, and the
/// standard library for each command that it cannot start with posix_spawn(3).
pub fn has_socket_pairs() -> bool {
    static ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        let tried = UnixStream::pair().and_then(|(mut near, mut far)| {
            near.write_all(&[0])?;
            far.read_exact(&mut [0])?;
            // Descriptors travel by other calls.
            send(&near, &(), &[])?;
            Ok(receive::<()>(&far).map(drop)?)
        });
        !tried.is_err_and(|error| is_forbidden(&error))
    });
    *ALLOWED
}

/// Sends one message with descriptors.
pub fn send<T: Serialize>(
    socket: impl AsFd,
    message: &T,
    fds: &[BorrowedFd<'_>],
) -> Result<(), Errno> {
    let bytes = codec::encode(MESSAGE, message).map_err(|_| Errno::BADMSG)?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_PER_MESSAGE))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(Errno::MSGSIZE);
    }
    let slices = [IoSlice::new(&bytes)];
    rustix::io::retry_on_intr(|| {
        rustix::net::sendmsg(&socket, &slices, &mut ancillary, SendFlags::NOSIGNAL)
    })?;
    Ok(())
}

/// Receives one message and its descriptors. Returns `None` if the other end is closed.
pub fn receive<T: Serialize + DeserializeOwned>(
    socket: impl AsFd,
) -> Result<Option<(T, Vec<OwnedFd>)>, Errno> {
    let mut bytes = vec![0; limits::SANDBOX_MESSAGE_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_PER_MESSAGE))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::io::retry_on_intr(|| {
        let mut slices = [IoSliceMut::new(&mut bytes)];
        rustix::net::recvmsg(&socket, &mut slices, &mut ancillary, RecvFlags::CMSG_CLOEXEC)
    });
    let received = match received {
        Ok(received) => received,
        Err(Errno::CONNRESET) => return Ok(None),
        Err(error) => return Err(error),
    };
    let fds = descriptors_in(&mut ancillary);
    if received.bytes == 0 {
        return Ok(None);
    }
    if received.flags.intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC) {
        return Err(Errno::MSGSIZE);
    }
    let message = codec::decode(MESSAGE, &bytes[..received.bytes]).map_err(|_| Errno::BADMSG)?;
    Ok(Some((message, fds)))
}

/// Takes the descriptors that came with a message.
pub fn descriptors_in(ancillary: &mut RecvAncillaryBuffer<'_>) -> Vec<OwnedFd> {
    let rights = ancillary.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(rights) => Some(rights),
        _ => None,
    });
    rights.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_includes_descriptors_and_a_closed_socket_returns_none() {
        let (near, far) = socket_pair().unwrap();
        let file = tempfile::tempfile().unwrap();
        send(&near, &7u8, &[file.as_fd()]).unwrap();
        drop(near);
        let (event, fds) = receive::<u8>(&far).unwrap().unwrap();
        assert_eq!(event, 7);
        assert_eq!(fds.len(), 1);
        assert!(receive::<u8>(&far).unwrap().is_none());
    }

    #[test]
    fn malformed_messages_are_refused() {
        let (near, far) = socket_pair().unwrap();
        rustix::net::send(&near, b"nonsense", SendFlags::empty()).unwrap();
        assert_eq!(receive::<u8>(&far).unwrap_err(), Errno::BADMSG);
    }
}
