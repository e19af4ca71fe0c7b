//! Limits the rate of the bytes that a relay forwards. libp2p has no such limit, so the streams of
//! circuits are recognised and delayed below it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, SubstreamBox};
use libp2p::futures::{AsyncRead, AsyncWrite};
use libp2p::relay::HOP_PROTOCOL_NAME;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep};

/// Time for which an unused allowance is kept. Timers have a resolution of a millisecond.
const BURST: Duration = Duration::from_millis(100);

/// Allowance of several streams together.
pub struct Meter {
    bytes_per_s: u64,
    /// Time at which all bytes so far are paid for.
    paid_at: Mutex<Instant>,
}

impl Meter {
    /// Allows this rate.
    pub fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s: bytes_per_s.max(1), paid_at: Mutex::new(Instant::now()) }
    }

    /// Counts bytes, and returns the time until which their stream must pause.
    pub fn charge(&self, bytes: usize, now: Instant) -> Instant {
        let mut paid_at = self.paid_at.lock();
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        *paid_at = (*paid_at).max(now.checked_sub(BURST).unwrap_or(now)) + cost;
        *paid_at
    }
}

/// A connection whose circuits are metered.
pub(crate) struct MeteredMuxer {
    pub(crate) muxer: StreamMuxerBox,
    pub(crate) meter: Arc<Meter>,
}

/// A stream that is metered once this node has accepted the protocol of circuits on it. Both
/// directions of a circuit pass through the stream that its dialer opened.
pub(crate) struct MeteredStream {
    stream: SubstreamBox,
    meter: Option<Arc<Meter>>,
    is_circuit: bool,
    pause: Option<Pin<Box<Sleep>>>,
}

impl StreamMuxer for MeteredMuxer {
    type Substream = MeteredStream;
    type Error = io::Error;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<MeteredStream>> {
        let stream = ready!(Pin::new(&mut self.muxer).poll_inbound(context))?;
        let meter = Some(Arc::clone(&self.meter));
        Poll::Ready(Ok(MeteredStream { stream, meter, is_circuit: false, pause: None }))
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<MeteredStream>> {
        let stream = ready!(Pin::new(&mut self.muxer).poll_outbound(context))?;
        Poll::Ready(Ok(MeteredStream { stream, meter: None, is_circuit: false, pause: None }))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.muxer).poll_close(context)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<StreamMuxerEvent>> {
        Pin::new(&mut self.muxer).poll(context)
    }
}

impl MeteredStream {
    fn poll_pause(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        Poll::Ready(())
    }

    fn charge(&mut self, bytes: usize) {
        if let Some(meter) = self.meter.as_ref().filter(|_| self.is_circuit) {
            let now = Instant::now();
            let until = meter.charge(bytes, now);
            self.pause = (now < until).then(|| Box::pin(tokio::time::sleep_until(until)));
        }
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pause(context));
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.charge(read);
        Poll::Ready(Ok(read))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pause(context));
        // multistream-select accepts a protocol by repeating its name in one line.
        let line = bytes.strip_suffix(b"\n").unwrap_or_default();
        self.is_circuit |= line.ends_with(HOP_PROTOCOL_NAME.as_ref().as_bytes());
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.charge(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::futures::AsyncWriteExt;
    use libp2p::futures::io::Cursor;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn circuits_share_the_rate_and_other_streams_are_free() {
        let meter = Arc::new(Meter::new(100_000));
        let send = async |protocol: &str| {
            let (stream, meter) = (SubstreamBox::new(Cursor::new(Vec::new())), Some(meter.clone()));
            let mut stream = MeteredStream { stream, meter, is_circuit: false, pause: None };
            stream.write_all(format!("{protocol}\n").as_bytes()).await.unwrap();
            for _ in 0..500 {
                stream.write_all(&[0; 1000]).await.unwrap();
            }
        };
        let (start, hop) = (Instant::now(), HOP_PROTOCOL_NAME);
        send("/mesh/transfer/1").await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        tokio::join!(send(hop.as_ref()), send(hop.as_ref()));
        assert_eq!(start.elapsed().as_secs_f64().round(), 10.0);
    }
}
