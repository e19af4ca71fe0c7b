//! A custom runtime of Lambda: the client of its Runtime API, version 2018-06-01.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response, header};
use hyper_util::rt::TokioIo;
use mesh_sandbox::BoxError;
use serde_json::json;
use tokio::net::TcpStream;

use super::wrapped::WrappedRequest;
use super::{Token, invoke, read_event};
use crate::commands::runtime::Termination;
use crate::error::CliError;
use crate::{environment, exit, stderr};

pub(crate) const API_VARIABLE: &str = "AWS_LAMBDA_RUNTIME_API";

pub(super) async fn serve(termination: Termination) -> Result<(), CliError> {
    let api = std::env::var(API_VARIABLE).map_err(|_| {
        CliError::new(
            exit::USAGE,
            format_args!("{API_VARIABLE} is not set, so this is no Lambda function"),
        )
        .hint("--listen ADDRESS:PORT serves invocations over HTTP")
    })?;
    let failed =
        |error| CliError::new(exit::UNAVAILABLE, format_args!("the Runtime API at {api}: {error}"));
    let token = Token::of_environment();
    loop {
        let next = tokio::select! {
            biased;
            () = termination.requested() => return Ok(()),
            next = request(&api, Method::GET, "next", String::new()) => next.map_err(failed)?,
        };
        let field = |name: &str| next.headers().get(name)?.to_str().ok();
        // The emulator of cargo-lambda answers at once if it has no event.
        let Some(id) = field("lambda-runtime-aws-request-id").map(str::to_owned) else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let deadline = field("lambda-runtime-deadline-ms").and_then(|it| it.parse().ok());
        let time_left = deadline.map_or(Duration::MAX, time_until);
        let invoked = async {
            let (event, stop) = (read_event(next.into_body()).await?, termination.requested());
            match WrappedRequest::of(&event) {
                Some(request) => Ok(request.serve(token.as_ref(), time_left, stop).await),
                None => invoke(&event, time_left, stop).await,
            }
        };
        let (path, body) = match invoked.await {
            Ok(result) => (format!("{id}/response"), result),
            Err(failure) => (format!("{id}/error"), json!(failure)),
        };
        // The platform tells the caller, for example that the response was too large.
        if let Err(error) = request(&api, Method::POST, &path, body.to_string()).await {
            stderr::note!("{}", failed(error));
        }
    }
}

/// Converts a deadline in milliseconds since 1970. The emulator of cargo-lambda sends a duration instead.
fn time_until(deadline_ms: u64) -> Duration {
    let deadline = Duration::from_millis(deadline_ms);
    if deadline.as_secs() <= super::TIME_MAX_S {
        deadline
    } else {
        deadline.saturating_sub(environment::now())
    }
}

/// Connects to `HOST:PORT`.
#[allow(clippy::disallowed_methods)] // passes only numeric addresses
async fn connect(host: &str) -> Result<TcpStream, BoxError> {
    if let Ok(address) = host.parse::<SocketAddr>() {
        return Ok(TcpStream::connect(address).await?);
    }
    let (name, port) = host.rsplit_once(':').ok_or("the address has no port")?;
    let port: u16 = port.parse()?;
    let found = mesh_node::net::look_up_host(name.to_owned()).await?;
    let addresses = Vec::from_iter(found.into_iter().map(|ip| SocketAddr::new(ip, port)));
    Ok(TcpStream::connect(&addresses[..]).await?)
}

async fn request(
    api: &str,
    method: Method,
    path: &str,
    body: String,
) -> Result<Response<Incoming>, BoxError> {
    let api = api.trim_start_matches("http://").trim_end_matches('/');
    let (host, prefix) = api.split_at(api.find('/').unwrap_or(api.len()));
    let stream = TokioIo::new(connect(host).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let request = Request::builder()
        .method(method)
        .uri(format!("{prefix}/2018-06-01/runtime/invocation/{path}"))
        .header(header::HOST, host)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body)))?;
    let response = sender.send_request(request).await?;
    if response.status().is_success() {
        Ok(response)
    } else {
        Err(format!("status {}", response.status()).into())
    }
}
