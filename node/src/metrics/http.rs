//! Serves one page, with one request for each connection.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::listener::accept_with_retry;

/// Maximum number of connections served at the same time. Others wait to be accepted.
const CONNECTIONS: usize = 8;

/// Maximum size of a request, in bytes. Monitors send a few hundred.
const REQUEST_BYTES: usize = 8 << 10;

/// Maximum number of bytes read after the answer, so that closing the connection does not discard
/// the answer (RFC 9112, 9.6).
const REST_BYTES: u64 = 64 << 10;

/// Maximum duration of a connection.
const PATIENCE: Duration = Duration::from_secs(5);

const PATH: &str = "/metrics";

/// Media type of the text format (prometheus.io, exposition formats).
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// Answers requests until the future is dropped. `page` creates a new page for each.
pub(super) async fn serve<F, T>(listener: TcpListener, page: F)
where
    F: Fn() -> T + Clone + Send + Sync + 'static,
    T: Future<Output = String> + Send,
{
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let stream = accept_with_retry(|| listener.accept()).await;
        let page = page.clone();
        tokio::spawn(async move {
            // A client that does not read the answer in time is disconnected.
            let _ = tokio::time::timeout(PATIENCE, answer(stream, page)).await;
            drop(permit);
        });
    }
}

async fn answer<T: Future<Output = String>>(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    page: impl Fn() -> T,
) {
    let page = &page;
    let service = service_fn(|request: Request<_>| async move {
        let status = match (request.uri().path(), request.method()) {
            (PATH, &Method::GET | &Method::HEAD) => StatusCode::OK,
            (PATH, _) => StatusCode::METHOD_NOT_ALLOWED,
            _ => StatusCode::NOT_FOUND,
        };
        let (media, body) = match status {
            StatusCode::OK => (METRICS_TYPE, page().await),
            _ => (TEXT_TYPE, format!("{status}\n")),
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media));
        if status == StatusCode::METHOD_NOT_ALLOWED {
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        }
        Ok::<_, Infallible>(response)
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).half_close(true).title_case_headers(true).auto_date_header(false);
    // hyper itself answers an invalid request.
    let _ = server
        .max_buf_size(REQUEST_BYTES)
        .serve_connection(TokioIo::new(&mut stream), service)
        .await;
    let _ = tokio::io::copy(&mut stream.take(REST_BYTES), &mut tokio::io::sink()).await;
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn ask(request: &[u8]) -> String {
        let (mut client, server) = tokio::io::duplex(256 << 10);
        client.write_all(request).await.unwrap();
        client.shutdown().await.unwrap();
        answer(server, || async { "mesh_slots 2\n".to_owned() }).await;
        let mut reply = String::new();
        client.read_to_string(&mut reply).await.unwrap();
        reply
    }

    #[tokio::test]
    async fn only_the_page_is_served() {
        let page = ask(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
        assert_eq!(
            page,
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n\
             Connection: close\r\nContent-Length: 13\r\n\r\nmesh_slots 2\n"
        );
        let head = ask(b"HEAD /metrics HTTP/1.0\r\n\r\n").await;
        assert!(head.contains("Content-Length: 13\r\n") && head.ends_with("\r\n\r\n"), "{head}");
        for (request, status) in [
            ("GET /metrics?x=y HTTP/1.1\r\n\r\n", "200 OK"),
            ("GET / HTTP/1.1\r\n\r\n", "404 Not Found"),
            ("GET /metricsx HTTP/1.1\r\n\r\n", "404 Not Found"),
            ("POST /metrics HTTP/1.1\r\n\r\n", "405 Method Not Allowed"),
            ("GET /metrics HTTP/2\r\n\r\n", "400 Bad Request"),
            ("GET /metrics\r\n\r\n", "400 Bad Request"),
            ("\u{1f980} /metrics HTTP/1.1\r\n\r\n", "400 Bad Request"),
        ] {
            let reply = ask(request.as_bytes()).await;
            assert!(reply.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{request:?}: {reply}");
        }
        for unfinished in ["", "\r\n\r\n", "GET /metrics HTTP/1.1\r\n"] {
            assert_eq!(ask(unfinished.as_bytes()).await, "");
        }
        let bytes = ask(b"\xff\xfe /metrics HTTP/1.1\r\n\r\n").await;
        assert!(bytes.starts_with("HTTP/1.1 400 "), "{bytes}");
    }

    #[tokio::test]
    async fn an_endless_request_is_rejected_at_the_size_limit() {
        let long = [b"GET /metrics HTTP/1.1\r\nX: ".as_slice(), &[b'x'; REQUEST_BYTES]].concat();
        let reply = ask(&long).await;
        assert!(reply.starts_with("HTTP/1.1 431 "), "{reply}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_is_disconnected() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, || async { String::new() }));
        let mut silent = Vec::new();
        for _ in 0..CONNECTIONS {
            silent.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let mut last = tokio::net::TcpStream::connect(address).await.unwrap();
        last.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();
        let mut reply = String::new();
        last.read_to_string(&mut reply).await.unwrap();
        assert!(reply.starts_with("HTTP/1.1 200 "), "{reply}");
        server.abort();
    }
}
