//! Runs thunks whose inputs are all values, and stores their outputs.
//!
//! An [`Engine`] runs jobs, one or many at a time; its caller schedules them. The path of a job:
//! [`plan::ExecPlan`] (pure) → an engine builds the sandbox and runs the program → [`collect`] stores the
//! outputs → [`Outcome`].
//!
//! A failure of the program is part of the outcome. An [`EngineError`] is a failure of the machine, and the
//! job may run elsewhere. The exception is [`EngineError::Refused`]: no engine can run that thunk.

mod collect;
pub mod devices;
pub mod early;
pub mod engine;
pub mod huge_pages;
pub mod plan;
pub mod query;

use std::future::Future;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;

pub use engine::{BestEngine, EngineChoice, SandboxEngine, SandboxOptions, run_launcher_if_asked};
use mesh_protocol::name::ThunkName;
pub use mesh_protocol::outcome::{Excess, Exit, Outcome};
use mesh_protocol::thunk::{Isolation, Thunk};
use mesh_store::StoreError;
pub use mesh_watch::proc;
use thiserror::Error;
use tokio::sync::oneshot;

/// Runs thunks.
pub trait Engine: Send + Sync {
    /// Runs a job to its end. Dropping the future kills the job and all its processes.
    fn run(&self, job: SandboxJob) -> RunFuture<'_>;

    /// Runs a job whose program may start only once `gate` is open. The engine may prepare the sandbox
    /// earlier; the future does not complete earlier.
    fn run_gated(&self, job: SandboxJob, gate: StartGate) -> RunFuture<'_> {
        Box::pin(async move {
            gate.wait().await;
            self.run(job).await
        })
    }

    /// Stops the processes of all [guests](SandboxJob::is_guest), or lets them continue. The time between does not
    /// count towards their limits.
    fn freeze_guests(&self, _is_frozen: bool) {}

    /// Returns true if a job can watch the system calls of its processes, as that of a command does. May block.
    fn can_watch(&self) -> bool {
        true
    }
}

/// Permission for the program of a job to start.
#[derive(Debug)]
pub struct StartGate(oneshot::Receiver<()>);

impl StartGate {
    /// Creates a closed gate, and the sender that opens it.
    pub fn new() -> (oneshot::Sender<()>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self(receiver))
    }

    /// Waits until the gate is open.
    pub async fn wait(self) {
        if self.0.await.is_err() {
            // A sender that is dropped belongs to a job that is being cancelled: it must not start.
            std::future::pending::<()>().await;
        }
    }
}

/// Future of [`Engine::run`]. It is boxed because the engine is chosen at run time.
pub type RunFuture<'a> = Pin<Box<dyn Future<Output = Result<Outcome, EngineError>> + Send + 'a>>;

/// One thunk to run.
#[derive(Clone, Debug)]
pub struct SandboxJob {
    /// Name of the thunk, for messages and for [early] outputs.
    pub name: ThunkName,
    /// The thunk. All its sources are values in the store.
    pub thunk: Arc<Thunk>,
    /// The job's ends of the pipes of [`query`]: for replies, and for requests.
    pub pipes: Option<Arc<[OwnedFd; 2]>>,
    /// True if the job is the work of another member, and gives way to the owner of the machine.
    pub is_guest: bool,
}

impl SandboxJob {
    /// Creates a job that has only the inputs of its thunk.
    pub fn new(name: ThunkName, thunk: Arc<Thunk>) -> Self {
        Self { name, thunk, pipes: None, is_guest: false }
    }
}

/// Failure of a machine to run a job.
#[derive(Debug, Error)]
pub enum EngineError {
    /// The engine cannot start on this machine.
    #[error(
        "sandboxes do not work on this machine: cannot {0}; `mesh doctor` shows what is missing"
    )]
    Start(#[source] BoxError),
    /// No engine works on this machine.
    #[error("no other member ran it, and this machine cannot isolate steps; see `mesh doctor`")]
    NoIsolation,
    /// Paths would be mapped on a machine whose key and store have to last.
    #[error(
        "the engine `mapped` protects nothing, so it runs only in `mesh function` and on a worker of `mesh join --ephemeral`"
    )]
    NotTemporary,
    /// One sandbox could not be built.
    #[error("a sandbox could not be built: cannot {0}")]
    Build(#[source] BoxError),
    /// The launcher or the sandbox's init process has ended.
    #[error("the launcher or the init process of the sandbox ended unexpectedly")]
    Died,
    /// The store lacks an input of the job, or cannot store an output.
    #[error("the store: {0}")]
    Store(#[source] BoxError),
    /// The job asked for an input, and did not get it.
    #[error("an input that it asked for did not arrive: {0}")]
    Query(#[source] std::io::Error),
    /// An output directory contains something that no tree can hold.
    #[error("{0}")]
    Unsupported(String),
    /// A system call failed while the job was started, watched or collected.
    #[error("a system call for the job failed: {0}")]
    System(#[from] std::io::Error),
    /// The job was killed for lack of memory, but not at the limit of its thunk.
    #[error("the jobs of this node ran out of the {0} bytes of memory that they share")]
    NodeOutOfMemory(u64),
    /// The job has exceeded the limit of this machine with this description. Whatever it has made does not count.
    #[error("the step needs more than {0}")]
    Limit(String),
    /// The job failed after it had been stopped, which may have been the cause.
    #[error("it failed after it had been frozen for the owner of the machine")]
    Disturbed,
    /// The thunk demands more isolation than the engine has.
    #[error("it demands the isolation `{0}`, which this machine does not have")]
    Isolation(Isolation),
    /// The job did something that a weaker engine cannot answer as a sandbox does.
    #[error("it needs a sandbox, because it {0}")]
    NeedsSandbox(String),
    /// The thunk demands devices that the engine does not have.
    #[error(
        "this machine does not have {1} of the device {0}; `mesh peers` shows those of the members"
    )]
    NoDevice(String, u16),
    /// No machine can run this thunk.
    #[error("the step cannot be run: {0}")]
    Refused(#[source] plan::PlanError),
}

impl From<plan::PlanError> for EngineError {
    /// Distinguishes trees that cannot be read here, a failure of this machine, from objects that are no
    /// trees, which no machine can run.
    fn from(error: plan::PlanError) -> Self {
        match error {
            plan::PlanError::Tree { source, .. } if is_trouble(&*source) => Self::Store(source),
            other => Self::Refused(other),
        }
    }
}

fn is_trouble(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    !error.downcast_ref().is_some_and(StoreError::is_about_content)
}

/// Cause of an error, of a type that callers need not know.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
