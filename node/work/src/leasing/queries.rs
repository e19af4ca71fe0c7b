//! Queries: a running job asks its requester for inputs that its thunk does not name.
//!
//! ```text
//!   job ──pipes──▶ worker's node ──one stream per job──▶ requester's node ──socket──▶ the command that wants the thunk
//! ```
//!
//! A stream begins with a frame that has the name of the thunk. Queries and answers then alternate. The job of a
//! Rust library asks nothing: its stream has the name of its [early] metadata, which count until the stream ends.
//!
//! Goals: only a member with a lease for the thunk may ask; only a command that waits for the thunk answers; a job waits
//! while its requester cannot be reached, and fails as on a lost machine if the requester does not answer. Non-goal: understanding queries. The command decides what it
//! reveals. A submitted job has no command that waits, so the node answers its only query, the one for its variables.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::str::FromStr;
use std::sync::Arc;

use mesh_node_net::frame;
use mesh_node_net::in_place::in_place;
use mesh_node_net::served_streams::ServedStreams;
use mesh_node_net::{BoxStream, ByteStream, Network, Service};
use mesh_node_transfer::{Sources, Transfers};
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::submission::SubmissionId;
use mesh_sandbox::early::{self, Note};
use mesh_sandbox::query::{EnvironmentQuery, JobRequest};
use mesh_sandbox::{Engine, EngineError, Outcome, SandboxJob};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::{mpsc, oneshot};

/// Size of the pieces in which a job receives an object.
const PIECE_BYTES: usize = 1 << 20;

/// Maximum size of metadata that are fetched before their receipt. Those of `core` have about 60 MB.
const METADATA_BYTES_MAX: u64 = 1 << 30;

/// Maximum number of attempts of one request, each with a requester that could be reached before.
const ATTEMPTS_MAX: u32 = 3;

/// Number of failed attempts of one request.
#[derive(Default)]
struct Attempts(u32);

/// A query, and the channel for its answer.
type Pending = (Vec<u8>, oneshot::Sender<Vec<u8>>);

/// The commands of this machine that answer, by thunk.
type Answerers = BTreeMap<ThunkName, Vec<mpsc::Sender<Pending>>>;

/// Use that a thunk makes of its stream.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Queries,
    Metadata,
}

/// The members that have received a lease, by thunk.
type Admitted = BTreeMap<ThunkName, (Purpose, BTreeSet<PeerId>)>;

/// Encoded variables of commands, by their digests.
pub type Environments = BTreeMap<Digest, Vec<u8>>;

/// Both ends of queries in one node; clones share them.
#[derive(Clone)]
pub struct Queries {
    store: Store,
    network: Arc<dyn Network>,
    transfers: Transfers,
    answerers: Arc<Mutex<Answerers>>,
    admitted: Arc<Mutex<Admitted>>,
    /// Variables of the submitted jobs that this node owns or keeps.
    held: Arc<Mutex<BTreeMap<SubmissionId, Arc<Environments>>>>,
    served: ServedStreams,
}

/// The node's ends of the pipes of a job.
pub(super) struct JobPipes {
    requests: pipe::Receiver,
    replies: pipe::Sender,
}

impl JobPipes {
    /// Creates the pipes. Also returns the job's ends.
    pub(super) fn new() -> io::Result<(Self, [OwnedFd; 2])> {
        let ((replies, reading), (writing, requests)) = (pipe::pipe()?, pipe::pipe()?);
        Ok((Self { requests, replies }, [reading.into_blocking_fd()?, writing.into_blocking_fd()?]))
    }
}

impl Queries {
    pub(super) fn new(store: Store, network: Arc<dyn Network>, transfers: Transfers) -> Self {
        let served = ServedStreams::new(limits::QUERY_STREAMS_PER_PEER, limits::QUERY_STREAMS);
        let (answerers, admitted, held) = Default::default();
        Self { store, network, transfers, answerers, admitted, held, served }
    }

    /// Accepts the stream of a member that receives a lease, and forgets the thunks that are no longer wanted.
    pub(super) fn admit(
        &self,
        (thunk, purpose): (ThunkName, Purpose),
        worker: PeerId,
        is_wanted: impl Fn(ThunkName) -> bool,
    ) {
        let mut admitted = self.admitted.lock();
        admitted.retain(|name, _| is_wanted(*name));
        admitted.entry(thunk).or_insert((purpose, BTreeSet::new())).1.insert(worker);
    }

    /// Answers queries for the variables of a submitted job from now on.
    pub fn hold(&self, job: SubmissionId, environments: Arc<Environments>) {
        self.held.lock().insert(job, environments);
    }

    /// Returns the variables of a submitted job.
    pub fn held(&self, job: SubmissionId) -> Option<Arc<Environments>> {
        self.held.lock().get(&job).cloned()
    }

    /// Drops the variables of a submitted job.
    pub fn release(&self, job: SubmissionId) {
        self.held.lock().remove(&job);
    }

    /// Fulfils the requests of a job, until one fails.
    pub(super) async fn serve_job(
        &self,
        requester: PeerId,
        thunk: ThunkName,
        JobPipes { mut requests, mut replies }: JobPipes,
    ) -> io::Result<!> {
        let mut stream = None;
        let (inputs, mut input_bytes) = (Arc::new(Mutex::new(BTreeSet::new())), 0);
        self.transfers.room().hold(&inputs);
        while let Some(request) = frame::read(&mut requests, limits::QUERY_BYTES, Span::MAX).await?
        {
            let replied = match JobRequest::decode(&request).map_err(io::Error::other)? {
                JobRequest::Ask(query) => {
                    let mut attempts = Attempts::default();
                    let answer = loop {
                        match self.ask(requester, thunk, &mut stream, &query).await {
                            Ok(answer) => break answer,
                            Err(error) => {
                                stream = Some(
                                    self.reconnect(requester, thunk, &mut attempts, error).await?,
                                )
                            }
                        }
                    };
                    frame::send(&mut replies, &answer, Span::MAX).await
                }
                // The owner's cap is for guests, and the command has stored its own files.
                JobRequest::Fetch(_) if requester == self.network.own() => Ok(()),
                JobRequest::Fetch(names) => {
                    let new = names.iter().filter(|name| inputs.lock().insert(**name));
                    let counted = self.transfers.caps().count_inputs(&mut input_bytes, new);
                    counted.map_err(io::Error::other)?;
                    let sources = Sources::only(requester);
                    let mut attempts = Attempts::default();
                    while let Err(error) = self.fetch(&names, &sources).await {
                        stream =
                            Some(self.reconnect(requester, thunk, &mut attempts, error).await?);
                    }
                    Ok(())
                }
                JobRequest::Read(name) => copy(&self.store, name, &mut replies).await,
            };
            match replied {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                replied => replied?,
            }
        }
        // The job has ended, and the engine reports how.
        std::future::pending().await
    }

    /// Names the metadata of a running job to its requester.
    pub(super) async fn announce(&self, requester: PeerId, thunk: ThunkName) -> ! {
        let metadata = early::metadata_of(&self.store, thunk).await.to_string();
        let _stream = async {
            let mut stream = self.open(requester, thunk).await?;
            let sent = frame::send(&mut stream, metadata.as_bytes(), limits::LINK_PATIENCE).await;
            sent.map(|()| stream)
        }
        .await;
        // After a failure, the users of the crate only wait for its end.
        std::future::pending().await
    }

    async fn ask(
        &self,
        requester: PeerId,
        thunk: ThunkName,
        stream: &mut Option<BoxStream>,
        query: &[u8],
    ) -> io::Result<Vec<u8>> {
        if requester == self.network.own() {
            return self.ask_command(thunk, query.to_vec()).await;
        }
        let stream = match stream {
            Some(stream) => stream,
            None => stream.insert(self.open(requester, thunk).await?),
        };
        exchange(stream, query).await
    }

    async fn fetch(&self, names: &BTreeSet<ValueName>, sources: &Sources) -> io::Result<()> {
        self.transfers.fetch_forwarded(names.clone(), sources).await.map_err(io::Error::other)
    }

    async fn open(&self, requester: PeerId, thunk: ThunkName) -> io::Result<BoxStream> {
        let opened = self.network.open(requester, Service::Queries).await;
        let mut stream = opened.map_err(io::Error::other)?;
        frame::send(&mut stream, thunk.to_string().as_bytes(), limits::LINK_PATIENCE).await?;
        Ok(stream)
    }

    /// Waits for a new stream after a request has failed, perhaps in an outage. The claim machine stops the job if its
    /// requester stays away.
    async fn reconnect(
        &self,
        requester: PeerId,
        thunk: ThunkName,
        Attempts(failed): &mut Attempts,
        error: io::Error,
    ) -> io::Result<BoxStream> {
        *failed += 1;
        if *failed >= ATTEMPTS_MAX || requester == self.network.own() {
            return Err(error);
        }
        loop {
            match self.open(requester, thunk).await {
                Ok(stream) => return Ok(stream),
                Err(_) => tokio::time::sleep(limits::HEARTBEAT.into()).await,
            }
        }
    }

    /// Serves the stream of a worker's job in a new task.
    pub(crate) fn serve_worker(&self, peer: PeerId, stream: BoxStream) {
        let Some(slot) = self.served.acquire(peer) else {
            return tracing::debug!(%peer, "refusing a stream of queries: there are too many");
        };
        let queries = self.clone();
        tokio::spawn(async move {
            if let Err(error) = queries.forward(peer, stream).await {
                tracing::debug!(%peer, %error, "cannot answer a query");
            }
            drop(slot);
        });
    }

    async fn forward(&self, peer: PeerId, mut stream: BoxStream) -> io::Result<()> {
        let thunk = read_name(&mut stream).await?;
        let admitted =
            self.admitted.lock().get(&thunk).filter(|it| it.1.contains(&peer)).map(|it| it.0);
        match admitted.ok_or_else(|| io::Error::other("it has no lease for the step"))? {
            Purpose::Queries => self.pass_queries(thunk, stream).await,
            Purpose::Metadata => self.take_metadata(peer, thunk, stream).await,
        }
    }

    async fn take_metadata(
        &self,
        worker: PeerId,
        thunk: ThunkName,
        mut stream: BoxStream,
    ) -> io::Result<()> {
        let name: ValueName = read_name(&mut stream).await?;
        if name.digest().length > METADATA_BYTES_MAX {
            return Err(io::Error::other("its metadata are too large to come early"));
        }
        self.transfers
            .fetch([name].into(), &Sources::only(worker))
            .await
            .map_err(io::Error::other)?;
        let _note = in_place(|| Note::leave(&self.store, thunk, name));
        frame::read(&mut stream, 0, Span::MAX).await.map(drop)
    }

    async fn pass_queries(&self, thunk: ThunkName, mut stream: BoxStream) -> io::Result<()> {
        while let Some(query) = frame::read(&mut stream, limits::QUERY_BYTES, Span::MAX).await? {
            let answer = self.ask_command(thunk, query).await?;
            frame::send(&mut stream, &answer, limits::LINK_PATIENCE).await?;
        }
        Ok(())
    }

    async fn ask_command(&self, thunk: ThunkName, query: Vec<u8>) -> io::Result<Vec<u8>> {
        let Some(answerer) = self.answerer(thunk) else {
            return self.held_environment(&query).ok_or_else(unanswered);
        };
        let (sender, answer) = oneshot::channel();
        answerer.send((query, sender)).await.map_err(|_| unanswered())?;
        answer.await.map_err(|_| unanswered())
    }

    fn answerer(&self, thunk: ThunkName) -> Option<mpsc::Sender<Pending>> {
        self.answerers.lock().get(&thunk)?.first().cloned()
    }

    fn held_environment(&self, query: &[u8]) -> Option<Vec<u8>> {
        let EnvironmentQuery(digest) = EnvironmentQuery::decode(query).ok()?;
        self.held.lock().values().find_map(|all| all.get(&digest).cloned())
    }

    /// Sends `welcome` to a command of this machine, and then the queries of a thunk, until it disconnects.
    pub async fn serve_command(self, thunk: ThunkName, mut stream: UnixStream, welcome: Vec<u8>) {
        let (sender, mut queries) = mpsc::channel::<Pending>(1);
        self.answerers.lock().entry(thunk).or_default().push(sender);
        // After a failure, the next read ends the loop.
        let _ = stream.write_all(&welcome).await;
        loop {
            let pending = tokio::select! {
                pending = queries.recv() => pending,
                _ = stream.read_u8() => None,
            };
            let Some((query, reply)) = pending else { break };
            let Ok(answer) = exchange(&mut stream, &query).await else { break };
            // The job may have ended.
            let _ = reply.send(answer);
        }
        queries.close();
        self.answerers.lock().retain(|_, all| {
            all.retain(|answerer| !answerer.is_closed());
            !all.is_empty()
        });
    }
}

/// Runs a job of this process without a node. `answer` gets its queries, and has stored all files that it names.
pub async fn run_answering(
    (engine, store): (&dyn Engine, &Store),
    job: SandboxJob,
    mut answer: impl FnMut(&[u8]) -> Vec<u8>,
) -> Result<Outcome, EngineError> {
    let (JobPipes { mut requests, mut replies }, theirs) = JobPipes::new()?;
    let serve = async {
        while let Some(request) = frame::read(&mut requests, limits::QUERY_BYTES, Span::MAX).await?
        {
            match JobRequest::decode(&request).map_err(io::Error::other)? {
                JobRequest::Ask(it) => frame::send(&mut replies, &answer(&it), Span::MAX).await?,
                JobRequest::Fetch(_) => {}
                JobRequest::Read(name) => copy(store, name, &mut replies).await?,
            }
        }
        Ok(())
    };
    // A job that has ended closes its pipes, and the engine reports how.
    let failure =
        async { serve.await.err().filter(|it: &io::Error| it.kind() != io::ErrorKind::BrokenPipe) };
    tokio::select! {
        Some(error) = failure => Err(EngineError::Query(error)),
        ended = engine.run(SandboxJob { pipes: Some(Arc::new(theirs)), ..job }) => ended,
    }
}

async fn read_name<T>(stream: &mut BoxStream) -> io::Result<T>
where
    T: FromStr<Err: Error + Send + Sync + 'static>,
{
    let name = frame::read(stream, limits::QUERY_BYTES, limits::LINK_PATIENCE).await?;
    String::from_utf8_lossy(&name.unwrap_or_default()).parse().map_err(io::Error::other)
}

async fn copy(store: &Store, name: ValueName, to: &mut pipe::Sender) -> io::Result<()> {
    let mut object = in_place(|| store.open_checked(name.digest())).map_err(io::Error::other)?;
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match in_place(|| object.read(&mut piece))? {
            0 => return Ok(()),
            length => to.write_all(&piece[..length]).await?,
        }
    }
}

/// Sends a query and waits for the answer, for which a large file may have to be stored first.
async fn exchange(stream: &mut impl ByteStream, query: &[u8]) -> io::Result<Vec<u8>> {
    frame::send(stream, query, limits::LINK_PATIENCE).await?;
    frame::read(stream, limits::ANSWER_BYTES, limits::FETCH_TIMEOUT).await?.ok_or_else(unanswered)
}

fn unanswered() -> io::Error {
    io::Error::other("its requester does not answer")
}
