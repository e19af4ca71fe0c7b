//! Probes: checks that the other end of a connection responds, by sending a few random bytes on a
//! stream that both ends keep open, and receiving them back.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use super::identity::random;

/// Size of a question, in bytes: enough to make each one unique.
const QUESTION_BYTES: usize = 8;

/// Sends a question and returns the round-trip time.
pub(super) async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<Duration> {
    let question: [u8; QUESTION_BYTES] = random()?;
    let asked = Instant::now();
    stream.write_all(&question).await?;
    stream.flush().await?;
    let mut answer = [0; QUESTION_BYTES];
    stream.read_exact(&mut answer).await?;
    match answer == question {
        true => Ok(asked.elapsed()),
        false => Err(io::Error::new(io::ErrorKind::InvalidData, "an answer to another question")),
    }
}

/// Answers one question. Also returns an error when the stream ends.
pub(super) async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    let mut question = [0; QUESTION_BYTES];
    stream.read_exact(&mut question).await?;
    stream.write_all(&question).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_stream_carries_many_questions() {
        let (mut asker, mut asked) = tokio::io::duplex(64);
        for _ in 0..3 {
            let (round_trip, answered) = tokio::join!(ask(&mut asker), answer(&mut asked));
            assert!(round_trip.is_ok() && answered.is_ok());
        }
        drop(asker);
        assert!(answer(&mut asked).await.is_err());
    }

    #[tokio::test]
    async fn an_answer_sent_before_its_question_is_rejected() {
        let (mut asker, mut asked) = tokio::io::duplex(64);
        // Sent in advance, by a peer that wants to seem close.
        asked.write_all(&[0; QUESTION_BYTES]).await.unwrap();
        let failed = ask(&mut asker).await.unwrap_err();
        assert_eq!(failed.kind(), io::ErrorKind::InvalidData);
    }
}
