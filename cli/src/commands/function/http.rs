//! Invocations over HTTP, as Knative and OpenFaaS make them.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use mesh_node::listener::accept_with_retry;
use mesh_protocol::name::Digest;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::{Failure, TOKEN_VARIABLE, invoke, read_event};
use crate::args::FunctionArgs;
use crate::commands::runtime::Termination;
use crate::error::CliError;
use crate::exit;
use crate::ui::stderr;

/// Maximum number of connections besides those of invocations.
const SPARE_CONNECTIONS: usize = 256;

/// Maximum time for the head of a request, and for its body.
const HEAD_PATIENCE: Duration = Duration::from_secs(5);
const BODY_PATIENCE: Duration = Duration::from_secs(60);

struct Endpoint {
    /// Hash of the expected `Authorization`, so that the time of a comparison tells nothing about the token.
    authorization: Option<Digest>,
    invocations: Semaphore,
    termination: Termination,
}

pub(super) async fn serve(
    address: SocketAddr,
    args: &FunctionArgs,
    termination: Termination,
) -> Result<(), CliError> {
    let token = std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty());
    if token.is_none() && !args.no_token {
        return Err(CliError::new(
            exit::USAGE,
            format_args!("without a token, anybody who reaches {address} can run thunks"),
        )
        .hint(format!("set {TOKEN_VARIABLE} here and for `mesh burst`, or pass --no-token")));
    }
    let failed = |error| {
        CliError::new(exit::UNAVAILABLE, format_args!("cannot listen on {address}: {error}"))
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    stderr::write_line(format_args!(
        "mesh: listening on http://{}",
        listener.local_addr().map_err(failed)?
    ));
    let authorization = token.map(|token| Digest::of(format!("Bearer {token}").as_bytes()));
    let concurrency = args.concurrency as usize;
    let endpoint =
        Arc::new(Endpoint { authorization, invocations: Semaphore::new(concurrency), termination });
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            stream = accept_with_retry(|| listener.accept()), if connections.len() < concurrency + SPARE_CONNECTIONS => {
                connections.spawn(Arc::clone(&endpoint).serve(stream));
            }
            Some(_) = connections.join_next() => {}
            () = endpoint.termination.requested() => break,
        }
    }
    drop(listener);
    connections.join_all().await;
    Ok(())
}

impl Endpoint {
    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let respond = |request| async {
            let (status, body) = self.answer(request).await;
            let mut response = Response::new(Full::new(Bytes::from(format!("{body}\n"))));
            *response.status_mut() = status;
            response
                .headers_mut()
                .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            Ok::<_, Infallible>(response)
        };
        let mut builder = http1::Builder::new();
        // A caller that hangs up ends its invocation.
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_PATIENCE).keep_alive(false);
        // The caller sees a connection that fails.
        let _ = builder.serve_connection(TokioIo::new(stream), service_fn(respond)).await;
    }

    async fn answer(&self, request: Request<Incoming>) -> (StatusCode, Value) {
        let refuse = |status, why: &str| (status, json!(Failure::new("Refused", why)));
        match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/healthz" | "/_/health") => {
                return (StatusCode::OK, json!({ "free": self.invocations.available_permits() }));
            }
            (&Method::POST, "/") => {}
            _ => return refuse(StatusCode::NOT_FOUND, "use POST / or GET /healthz"),
        }
        let given =
            request.headers().get(header::AUTHORIZATION).map(|it| Digest::of(it.as_bytes()));
        if self.authorization.is_some() && given != self.authorization {
            return refuse(
                StatusCode::UNAUTHORIZED,
                &format!("the bearer token is not the function's {TOKEN_VARIABLE}"),
            );
        }
        let Ok(_permit) = self.invocations.try_acquire() else {
            // Some clients read no response before they have sent everything.
            let mut body = request.into_body();
            let _ = tokio::time::timeout(HEAD_PATIENCE, async {
                while let Some(Ok(_)) = body.frame().await {}
            })
            .await;
            return refuse(
                StatusCode::TOO_MANY_REQUESTS,
                "the function runs as many invocations as it may",
            );
        };
        let invoked = async {
            let event = tokio::time::timeout(BODY_PATIENCE, read_event(request.into_body())).await;
            invoke(&event.map_err(Failure::invalid)??, Duration::MAX, &self.termination).await
        };
        match invoked.await {
            Ok(result) => (StatusCode::OK, result),
            Err(failure) if failure.error_type == Failure::INVALID => {
                (StatusCode::BAD_REQUEST, json!(failure))
            }
            Err(failure) => (StatusCode::INTERNAL_SERVER_ERROR, json!(failure)),
        }
    }
}
