//! Frames on a stream: the length as a little-endian `u32`, then the content.

use std::io;

use mesh_protocol::codec::{CodecError, Message};
use mesh_protocol::time::Span;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Memory allocated for a frame before any of its content arrives, in bytes.
const AHEAD_BYTES: usize = 64 * 1024;

/// Reads one frame of at most `max` bytes. Fails if nothing arrives for `silence`. Returns `None`
/// if the peer closed the stream between two frames.
pub async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    max: u64,
    silence: Span,
) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    let mut filled = 0;
    while filled < length.len() {
        match within(silence, stream.read(&mut length[filled..])).await? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => filled += read,
        }
    }
    let length = u64::from(u32::from_le_bytes(length));
    if length > max {
        let error = CodecError::TooLong { length, max };
        return Err(io::Error::new(io::ErrorKind::InvalidData, error));
    }
    // Allocates for the bytes that arrive, not for the length that the peer declared.
    let mut bytes = Vec::new();
    let mut rest = stream.take(length);
    while (bytes.len() as u64) < length {
        if bytes.len() == bytes.capacity() {
            let left = length - bytes.len() as u64;
            bytes.reserve_exact(bytes.len().max(AHEAD_BYTES).min(left as usize));
        }
        if within(silence, rest.read_buf(&mut bytes)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(bytes))
}

/// Reads one frame, as [`read`] does, and decodes it.
pub async fn read_message<M: Message>(
    stream: &mut (impl AsyncRead + Unpin),
    silence: Span,
) -> io::Result<Option<M>> {
    let bytes = read(stream, M::FORMAT.bytes_max, silence).await?;
    bytes.map(|it| M::decode(&it).map_err(io::Error::other)).transpose()
}

/// Encodes a message, and [sends](send) it.
pub async fn send_message(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Message,
    silence: Span,
) -> io::Result<()> {
    send(stream, &message.encode().map_err(io::Error::other)?, silence).await
}

/// Appends a frame to a buffer.
pub fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    // The formats of all callers have much lower limits.
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    buffer.extend_from_slice(&length.to_le_bytes());
    buffer.extend_from_slice(bytes);
}

/// Writes one frame, as [`write()`] does.
pub async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    content: &[u8],
    silence: Span,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    append(&mut buffer, content);
    write(stream, &buffer, silence).await
}

/// Writes and flushes. Fails if nothing can be written for `silence`.
pub async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
    silence: Span,
) -> io::Result<()> {
    let mut left = bytes;
    while !left.is_empty() {
        match within(silence, stream.write(left)).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => left = &left[written..],
        }
    }
    within(silence, stream.flush()).await
}

async fn within<T>(silence: Span, act: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(silence.into(), act).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_tests::Fuzz;

    use super::*;

    #[tokio::test]
    async fn frames_are_read_as_written_unless_too_long_or_cut_off() {
        let mut bytes = Vec::new();
        append(&mut bytes, b"");
        append(&mut bytes, b"abc");
        const SILENCE: Span = Span::from_s(1);
        let mut from = bytes.as_slice();
        assert_eq!(read(&mut from, 3, SILENCE).await.unwrap(), Some(vec![]));
        assert_eq!(read(&mut from, 3, SILENCE).await.unwrap(), Some(b"abc".to_vec()));
        assert_eq!(read(&mut from, 3, SILENCE).await.unwrap(), None);
        let kind = |result: io::Result<Option<Vec<u8>>>| result.unwrap_err().kind();
        let read = async |mut from: &[u8], max| kind(read(&mut from, max, SILENCE).await);
        assert_eq!(read(&bytes[4..], 2).await, io::ErrorKind::InvalidData);
        assert_eq!(read(&bytes[4..9], 3).await, io::ErrorKind::UnexpectedEof);
        assert_eq!(read(&bytes[4..6], 3).await, io::ErrorKind::UnexpectedEof);
    }

    /// A slow stream is read to its end; one that stalls fails.
    #[tokio::test(start_paused = true)]
    async fn a_stream_times_out_when_it_stalls_and_not_when_it_is_slow() {
        let silence = Span::from_s(10);
        let (mut ours, mut theirs) = tokio::io::duplex(1);
        let mut bytes = Vec::new();
        append(&mut bytes, &[7; 20]);
        let trickle = tokio::spawn(async move {
            for byte in bytes {
                tokio::time::sleep(Duration::from_secs(9)).await;
                write(&mut theirs, &[byte], silence).await.unwrap();
            }
            theirs
        });
        assert_eq!(read(&mut ours, 20, silence).await.unwrap(), Some(vec![7; 20]));
        let mut theirs = trickle.await.unwrap();
        let stalled = read(&mut ours, 20, silence).await.unwrap_err();
        assert_eq!(stalled.kind(), io::ErrorKind::TimedOut);
        let stalled = write(&mut theirs, &[7; 2], silence).await.unwrap_err();
        assert_eq!(stalled.kind(), io::ErrorKind::TimedOut, "nobody reads");
    }

    /// Reads damaged streams frame by frame until one cannot be read.
    #[test]
    fn damaged_streams() {
        const MAX: u64 = 64 * 1024 * 1024;
        let mut stream = Vec::new();
        [&b""[..], b"abc", &[7; 300]].iter().for_each(|bytes| append(&mut stream, bytes));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        Fuzz::new("frames").with([stream]).run(|bytes| {
            let (mut rest, mut again) = (bytes, Vec::new());
            let ended = loop {
                match runtime.block_on(read(&mut rest, MAX, Span::from_s(1))) {
                    Ok(Some(frame)) => append(&mut again, &frame),
                    ended => break ended,
                }
            };
            assert!(bytes.starts_with(&again));
            ended.is_ok_and(|_| again == bytes)
        });
    }
}
