//! Caps on the bandwidth and the disk that other members' work takes.
//!
//! Streams with a member are not delayed while it has a claim on this node, because it then works for this machine.
//! Claim streams are counted, but never delayed, so that their heartbeats arrive: the next lease waits instead.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mesh_node_net::{BoxStream, Meter, Network, OpenFuture, Service, Topic};
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::FetchError;

/// Longest pause of a stream, well below the silence after which its peer gives up.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Number of reads or writes into which the bytes of a second are divided. Twice as many streams
/// can pause for [`PAUSE_MAX`] each without exceeding the rate.
const STEPS_PER_S: u64 = 64;

/// Limits that the owner has set; `None` is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CapOptions {
    /// Rate of received bytes.
    pub download_bytes_per_s: Option<u64>,
    /// Rate of sent bytes.
    pub upload_bytes_per_s: Option<u64>,
    /// Size of the store, and so of the inputs of a lease.
    pub disk_bytes: Option<u64>,
}

/// Allowance of all streams in one direction, with its rate; `None` if there is no limit.
#[derive(Default)]
struct Lane(Mutex<Option<(Meter, u64)>>);

impl Lane {
    fn set_rate(&self, rate: Option<u64>) {
        if self.rate() != rate {
            *self.0.lock() = rate.map(|rate| (Meter::new(rate), rate));
        }
    }

    fn rate(&self) -> Option<u64> {
        self.0.lock().as_ref().map(|(_, rate)| *rate)
    }

    /// Counts bytes, and returns the time until which their stream must pause.
    fn charge(&self, bytes: usize, now: Instant) -> Instant {
        self.0.lock().as_ref().map_or(now, |(meter, _)| meter.charge(bytes, now))
    }
}

/// The caps of a node; clones share them.
#[derive(Clone, Default)]
pub struct Caps {
    download: Arc<Lane>,
    upload: Arc<Lane>,
    disk_bytes: Arc<Mutex<Option<u64>>>,
    /// Members with a claim on this node. Their claim streams own the references.
    workers: Arc<Mutex<BTreeMap<PeerId, Weak<()>>>>,
}

impl Caps {
    /// Returns the limits of these options.
    pub fn new(options: CapOptions) -> Self {
        let caps = Self::default();
        caps.set(options);
        caps
    }

    /// Changes the caps, also for the streams that are open.
    pub fn set(&self, options: CapOptions) {
        self.download.set_rate(options.download_bytes_per_s);
        self.upload.set_rate(options.upload_bytes_per_s);
        *self.disk_bytes.lock() = options.disk_bytes;
    }

    pub(super) fn disk_bytes(&self) -> Option<u64> {
        *self.disk_bytes.lock()
    }

    /// Applies the caps to the streams that this node opens.
    pub fn network(&self, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(CappedNetwork(network, self.clone()))
    }

    /// Applies the caps to a stream that a member has opened.
    pub fn incoming(&self, peer: PeerId, service: Service, stream: BoxStream) -> BoxStream {
        let mut stream = self.stream(peer, service, stream);
        if service == Service::Claim {
            let mut workers = self.workers.lock();
            workers.retain(|_, claim| claim.strong_count() > 0);
            let claim = workers.get(&peer).and_then(Weak::upgrade).unwrap_or_default();
            workers.insert(peer, Arc::downgrade(&claim));
            stream._claim = Some(claim);
        }
        Box::new(stream)
    }

    /// Waits until all bytes so far are within the rates.
    pub async fn settle(&self) {
        for lane in [&self.download, &self.upload] {
            let now = Instant::now();
            let until = lane.charge(0, now);
            if now < until {
                tokio::time::sleep_until(until).await;
            }
        }
    }

    /// Adds the sizes of a lease's inputs to `bytes`. Fails if the disk may not hold them.
    pub fn count_inputs<'a>(
        &self,
        bytes: &mut u64,
        names: impl IntoIterator<Item = &'a ValueName>,
    ) -> Result<(), FetchError> {
        let Some(most) = self.disk_bytes() else { return Ok(()) };
        *bytes = names.into_iter().fold(*bytes, |sum, it| sum.saturating_add(it.digest().length));
        if *bytes > most { Err(FetchError::OverDiskCap(most)) } else { Ok(()) }
    }

    fn stream(&self, peer: PeerId, service: Service, stream: BoxStream) -> CappedStream {
        let direction = |lane: &Arc<Lane>| Direction {
            lane: Arc::clone(lane),
            may_pause: service != Service::Claim,
            pause: None,
        };
        let (read, write) = (direction(&self.download), direction(&self.upload));
        CappedStream { stream, peer, caps: self.clone(), read, write, _claim: None }
    }
}

struct CappedNetwork(Arc<dyn Network>, Caps);

impl Network for CappedNetwork {
    fn own(&self) -> PeerId {
        self.0.own()
    }

    fn open(&self, peer: PeerId, service: Service) -> OpenFuture<'_> {
        Box::pin(async move {
            let stream = self.0.open(peer, service).await?;
            Ok(Box::new(self.1.stream(peer, service, stream)) as BoxStream)
        })
    }

    fn publish(&self, topic: Topic, message: Vec<u8>) {
        self.0.publish(topic, message);
    }
}

struct Direction {
    lane: Arc<Lane>,
    may_pause: bool,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Direction {
    /// Waits for the end of the pause, and returns the number of bytes that may follow.
    fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<usize> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        let step = self.lane.rate().and_then(|rate| usize::try_from(rate / STEPS_PER_S).ok());
        Poll::Ready(step.unwrap_or(usize::MAX).max(1))
    }

    fn charge(&mut self, bytes: usize) {
        let now = Instant::now();
        let until = self.lane.charge(bytes, now).min(now + PAUSE_MAX);
        if self.may_pause && now < until {
            self.pause = Some(Box::pin(tokio::time::sleep_until(until)));
        }
    }
}

struct CappedStream {
    stream: BoxStream,
    peer: PeerId,
    caps: Caps,
    read: Direction,
    write: Direction,
    _claim: Option<Arc<()>>,
}

impl CappedStream {
    fn is_exempt(&self) -> bool {
        self.caps.workers.lock().get(&self.peer).is_some_and(|claim| claim.strong_count() > 0)
    }
}

impl AsyncRead for CappedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read.lane.rate().is_none() || self.is_exempt() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let most = ready!(self.read.poll_step(context)).min(buffer.remaining());
        let mut step = ReadBuf::new(buffer.initialize_unfilled_to(most));
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut step))?;
        let read = step.filled().len();
        buffer.advance(read);
        self.read.charge(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CappedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.write.lane.rate().is_none() || self.is_exempt() {
            return Pin::new(&mut self.stream).poll_write(context, bytes);
        }
        let most = ready!(self.write.poll_step(context)).min(bytes.len());
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, &bytes[..most]))?;
        self.write.charge(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const MEMBER: PeerId = PeerId([1; 32]);

    fn caps() -> Caps {
        let (download_bytes_per_s, upload_bytes_per_s) = (Some(200_000), Some(100_000));
        Caps::new(CapOptions { download_bytes_per_s, upload_bytes_per_s, disk_bytes: None })
    }

    fn endless() -> BoxStream {
        Box::new(tokio::io::join(tokio::io::repeat(7), tokio::io::sink()))
    }

    async fn send(mut stream: BoxStream) {
        stream.write_all(&vec![0; 500_000]).await.unwrap();
    }

    /// Returns the virtual time that a future takes.
    async fn seconds<T>(work: impl Future<Output = T>) -> f64 {
        let start = Instant::now();
        work.await;
        start.elapsed().as_secs_f64().round()
    }

    #[tokio::test(start_paused = true)]
    async fn streams_share_the_rate_of_their_direction() {
        let caps = caps();
        let stream = |service| caps.incoming(MEMBER, service, endless());
        let both =
            async { tokio::join!(send(stream(Service::Transfer)), send(stream(Service::Relay))) };
        assert_eq!(seconds(both).await, 10.0);
        let mut received = vec![0; 600_000];
        assert_eq!(seconds(stream(Service::Transfer).read_exact(&mut received)).await, 3.0);
        assert!(received.iter().all(|byte| *byte == 7));
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_rate_applies_to_open_streams() {
        let caps = Caps::default();
        let [first, second] = [(); 2].map(|()| caps.incoming(MEMBER, Service::Transfer, endless()));
        caps.set(CapOptions { upload_bytes_per_s: Some(100_000), ..CapOptions::default() });
        assert_eq!(seconds(send(first)).await, 5.0);
        caps.set(CapOptions::default());
        assert_eq!(seconds(send(second)).await, 0.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_never_waits_but_the_next_lease_does() {
        let caps = caps();
        let claim = Box::new(caps.stream(MEMBER, Service::Claim, endless()));
        assert_eq!(seconds(send(claim)).await, 0.0);
        assert_eq!(seconds(caps.settle()).await, 5.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_exempt_while_it_works_for_this_machine() {
        let caps = caps();
        let transfer = || send(caps.incoming(MEMBER, Service::Transfer, endless()));
        let claim = caps.incoming(MEMBER, Service::Claim, endless());
        assert_eq!(seconds(transfer()).await, 0.0);
        drop(claim);
        assert_eq!(seconds(transfer()).await, 5.0);
    }
}
