//! A server for the Remote Execution API of Bazel, Pants and Buck2.
//!
//! It only translates. A blob is an object of the store, since both are named by SHA-256 and length. An action becomes
//! one of [`Actions`], which places it, runs it and keeps its result.
//!
//! ```text
//!   Execute ─▶ request, inputs ─▶ Actions ─▶ outputs ─▶ ActionResult        blobs, streams ◀─▶ store
//! ```
//!
//! Its clients are the user, and can read the whole store. They cannot write a result.

mod blobs;
mod digest;
mod execution;
mod failure;
mod inputs;
mod limits;
mod outputs;
mod request;
mod streams;

use std::io;
use std::time::SystemTime;

use bazel_remote_apis::build::bazel::remote::execution::v2 as api;
use bazel_remote_apis::google::bytestream::byte_stream_server::ByteStreamServer;
use mesh_protocol::name::Digest;
use mesh_runner::Actions;
use mesh_store::Store;
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::{InterceptorLayer, Routes};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Status};

use self::api::action_cache_server::ActionCacheServer;
use self::api::capabilities_server::CapabilitiesServer;
use self::api::content_addressable_storage_server::ContentAddressableStorageServer;
use self::api::execution_server::ExecutionServer;
use self::blobs::Blobs;
use self::execution::Executions;

/// A server for one workspace. Clones share it.
#[derive(Clone)]
pub struct Executor {
    blobs: Blobs,
    executions: Executions,
}

impl Executor {
    /// Creates a server that does not listen yet.
    pub fn new(store: Store, actions: Actions) -> Self {
        Self { executions: Executions::new(store.clone(), actions), blobs: Blobs(store) }
    }

    fn routes(&self) -> Routes {
        let (Self { blobs, executions }, bytes) = (self, limits::MESSAGE_BYTES);
        Routes::new(CapabilitiesServer::new(executions.clone()))
            .add_service(ActionCacheServer::new(executions.clone()))
            .add_service(ExecutionServer::new(executions.clone()))
            .add_service(
                ContentAddressableStorageServer::new(blobs.clone())
                    .max_decoding_message_size(bytes),
            )
            .add_service(ByteStreamServer::new(blobs.clone()).max_decoding_message_size(bytes))
    }

    /// Answers everybody who can open a socket, until that fails.
    pub async fn serve(&self, listener: UnixListener) -> io::Result<()> {
        let server = Server::builder().add_routes(self.routes());
        server
            .serve_with_incoming(UnixListenerStream::new(listener))
            .await
            .map_err(io::Error::other)
    }

    /// Answers the requests with the header `authorization: Bearer TOKEN`, unless they come from a web page.
    pub async fn serve_with_token(&self, listener: TcpListener, token: &str) -> io::Result<()> {
        // The time that a comparison of hashes takes tells nothing about the token.
        let wanted = Digest::of(format!("Bearer {token}").as_bytes());
        let check = move |request: Request<()>| {
            let given = request.metadata().get("authorization").map(|it| Digest::of(it.as_bytes()));
            match given == Some(wanted) && !request.metadata().contains_key("origin") {
                true => Ok(request),
                false => {
                    Err(Status::unauthenticated("use the header that `mesh executor` has printed"))
                }
            }
        };
        let server =
            Server::builder().layer(InterceptorLayer::new(check)).add_routes(self.routes());
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        server.serve_with_incoming(incoming).await.map_err(io::Error::other)
    }

    /// Releases objects from time to time, for a server that lasts. An object stays for at least as long after its last
    /// use as Bazel relies on it.
    pub async fn release_old_objects(&self) -> io::Result<()> {
        loop {
            tokio::time::sleep(limits::RELIANCE).await;
            self.executions.forget_inputs();
            self.blobs.0.renew(SystemTime::now()).map_err(io::Error::other)?;
            self.blobs.0.space().collect_in_background();
        }
    }

    /// Returns what runs its actions.
    pub fn actions(&self) -> &Actions {
        self.executions.actions()
    }

    /// Returns true if no action runs or waits.
    pub fn is_idle(&self) -> bool {
        self.executions.is_idle()
    }

    /// Ends all actions, and waits until they have stopped.
    pub async fn stop(&self) {
        self.executions.stop().await;
    }
}

/// Runs a function that uses the disk.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|it| Status::internal(it.to_string()))?
}

/// A stream of answers.
type Answers<T> = std::pin::Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;
