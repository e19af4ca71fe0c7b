//! Accepting connections from any kind of listener.

use std::io;
use std::time::Duration;

/// Time between attempts while `accept` fails, for example for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(200);

/// Waits for the next connection, and retries after errors.
pub async fn accept_with_retry<S, A, F>(accept: impl Fn() -> F) -> S
where
    F: Future<Output = io::Result<(S, A)>>,
{
    loop {
        match accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection; retrying");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn a_failing_listener_is_retried_after_a_pause() {
        let (tries, began) = (Cell::new(0), tokio::time::Instant::now());
        let stream = accept_with_retry(|| async {
            tries.set(tries.get() + 1);
            match tries.get() {
                10 => Ok(("a connection", ())),
                _ => Err(io::Error::from(rustix::io::Errno::MFILE)),
            }
        });
        assert_eq!(stream.await, "a connection");
        assert_eq!(began.elapsed(), 9 * PAUSE);
    }
}
