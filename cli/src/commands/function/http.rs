//! Invocations over HTTP, as Knative and OpenFaaS make them.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use mesh_node::listener::accept_with_retry;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

use super::{
    Answer, Failure, HEARTBEAT_HEADER, TOKEN_VARIABLE, Token, answer, deadline, invoke, read_event,
    refusal,
};
use crate::args::FunctionArgs;
use crate::commands::runtime::Termination;
use crate::error::CliError;
use crate::{environment, exit, stderr};

/// Maximum number of connections besides those of invocations.
const SPARE_CONNECTIONS: usize = 256;

/// Maximum time for the head of a request, and for its body.
const HEAD_PATIENCE: Duration = Duration::from_secs(5);
const BODY_PATIENCE: Duration = Duration::from_secs(60);

struct Endpoint {
    token: Option<Token>,
    /// Time after which the platform ends a request, if the owner has stated it.
    timeout: Option<Duration>,
    invocations: Arc<Semaphore>,
    termination: Termination,
}

pub(super) async fn serve(
    address: SocketAddr,
    args: &FunctionArgs,
    termination: Termination,
) -> Result<(), CliError> {
    let token = Token::of_environment();
    if token.is_none() && !args.no_token {
        return Err(CliError::new(
            exit::USAGE,
            format_args!("without a token, anybody who reaches {address} can run commands"),
        )
        .hint(format!("set {TOKEN_VARIABLE} here and for `mesh burst`, or pass --no-token")));
    }
    let failed = |error| {
        CliError::new(exit::UNAVAILABLE, format_args!("cannot listen on {address}: {error}"))
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    stderr::note!("listening on http://{}", listener.local_addr().map_err(failed)?);
    let (concurrency, timeout) = (args.concurrency as usize, args.timeout.map(Duration::from));
    let invocations = Arc::new(Semaphore::new(concurrency));
    let endpoint = Arc::new(Endpoint { token, timeout, invocations, termination });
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
    // Invocations outlast callers that have hung up. The semaphore is never closed.
    let _ = endpoint.invocations.acquire_many(args.concurrency).await;
    Ok(())
}

impl Endpoint {
    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let respond = |request| async { Ok::<_, !>(self.respond(request).await) };
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_PATIENCE).keep_alive(false);
        // The caller sees a connection that fails.
        let _ = builder.serve_connection(TokioIo::new(stream), service_fn(respond)).await;
    }

    async fn respond(
        self: &Arc<Self>,
        request: Request<Incoming>,
    ) -> Response<Either<Full<Bytes>, Heartbeats>> {
        let interval = heartbeat_interval(&request);
        let mut pending = match self.start(request).await {
            Ok(pending) => pending,
            Err(answer) => return response(answer.0, Either::Left(Full::new(line(&answer)))),
        };
        match tokio::time::timeout(interval.unwrap_or(Duration::MAX), &mut pending).await {
            Ok(answer) => {
                let answer = answer.unwrap_or_else(|_| lost());
                response(answer.0, Either::Left(Full::new(line(&answer))))
            }
            Err(_) => {
                let mut ticks = tokio::time::interval(interval.unwrap_or(BODY_PATIENCE));
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                response(
                    StatusCode::OK,
                    Either::Right(Heartbeats { pending: Some(pending), ticks }),
                )
            }
        }
    }

    /// Starts an invocation, or answers at once. When the receiver is dropped, the invocation hands back its work.
    async fn start(
        self: &Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<oneshot::Receiver<Answer>, Answer> {
        match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/healthz" | "/_/health") => {
                return Err((
                    StatusCode::OK,
                    json!({ "free": self.invocations.available_permits() }),
                ));
            }
            // OpenWhisk sends the code of an action first, of which the image needs none.
            (&Method::POST, "/init") => return Err((StatusCode::OK, json!({ "ok": true }))),
            (&Method::POST, "/" | "/run") => {}
            _ => return Err(refusal(StatusCode::NOT_FOUND, "use POST / or GET /healthz")),
        }
        if let Some(token) = &self.token {
            token.check(request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes))?;
        }
        let Ok(permit) = Arc::clone(&self.invocations).try_acquire_owned() else {
            // Some clients read no response before they have sent everything.
            let mut body = request.into_body();
            let _ = tokio::time::timeout(HEAD_PATIENCE, async {
                while let Some(Ok(_)) = body.frame().await {}
            })
            .await;
            let reason = "the function runs as many invocations as it may";
            return Err(refusal(StatusCode::TOO_MANY_REQUESTS, reason));
        };
        let (arrived, allowed) =
            (Instant::now(), deadline::time_left(self.timeout, request.headers()));
        let is_activation = request.uri().path() == "/run";
        let event = tokio::time::timeout(BODY_PATIENCE, read_event(request.into_body())).await;
        let event = event.map_err(Failure::invalid).and_then(|read| read);
        let event = event.map_err(|failure| answer(Err(failure)))?;
        let (event, allowed) =
            if is_activation { of_activation(&event, allowed) } else { (event, allowed) };
        let (endpoint, (mut sender, receiver)) = (Arc::clone(self), oneshot::channel());
        tokio::spawn(async move {
            let stop = async {
                tokio::select! {
                    () = endpoint.termination.requested() => {}
                    () = sender.closed() => {}
                }
            };
            let invoked = invoke(&event, allowed.saturating_sub(arrived.elapsed()), stop).await;
            // The next request of this caller must find the place free.
            drop(permit);
            // The caller may have hung up.
            let _ = sender.send(answer(invoked));
        });
        Ok(receiver)
    }
}

/// Returns the event in an activation of OpenWhisk, and the time until its deadline if that is shorter than `allowed`.
fn of_activation(body: &[u8], allowed: Duration) -> (Bytes, Duration) {
    let activation: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let deadline = &activation["deadline"];
    let deadline = deadline.as_u64().or_else(|| deadline.as_str()?.parse().ok());
    let now = environment::now();
    let left = deadline.map_or(allowed, |ms| Duration::from_millis(ms).saturating_sub(now));
    (activation["value"].to_string().into(), allowed.min(left))
}

fn heartbeat_interval(request: &Request<Incoming>) -> Option<Duration> {
    let seconds: u16 = request.headers().get(HEARTBEAT_HEADER)?.to_str().ok()?.parse().ok()?;
    (seconds > 0).then(|| Duration::from_secs(seconds.into()))
}

fn response<B>(status: StatusCode, body: B) -> Response<B> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status == StatusCode::TOO_MANY_REQUESTS {
        headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

fn line((_, body): &Answer) -> Bytes {
    format!("{body}\n").into()
}

/// Returns the answer for an invocation whose task has panicked.
fn lost() -> Answer {
    answer(Err(Failure::of_worker("the invocation ended without a response")))
}

/// A body of spaces at intervals, and then of the answer. Proxies close connections that stay silent.
struct Heartbeats {
    /// `None` once the answer is sent.
    pending: Option<oneshot::Receiver<Answer>>,
    ticks: Interval,
}

impl Body for Heartbeats {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        let Some(pending) = &mut self.pending else { return Poll::Ready(None) };
        let data = match Pin::new(pending).poll(context) {
            Poll::Ready(answer) => {
                self.pending = None;
                line(&answer.unwrap_or_else(|_| lost()))
            }
            Poll::Pending => {
                ready!(self.ticks.poll_tick(context));
                Bytes::from_static(b" ")
            }
        };
        Poll::Ready(Some(Ok(Frame::data(data))))
    }
}
