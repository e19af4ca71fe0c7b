//! Serves the page of the metrics.

use std::time::Duration;

use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use tokio::net::TcpListener;

use crate::http::{self, Limits};

/// Monitors send a few hundred bytes, one request at a time.
const LIMITS: Limits =
    Limits { connections: 8, request_bytes: 8 << 10, patience: Duration::from_secs(5) };

const PATH: &str = "/metrics";

/// Media type of the text format (prometheus.io, exposition formats).
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Answers requests until the future is dropped. `page` creates a new page for each.
pub(super) async fn serve<F, T>(listener: TcpListener, page: F)
where
    F: Fn() -> T + Clone + Send + Sync + 'static,
    T: Future<Output = String> + Send,
{
    http::serve(listener, LIMITS, move |request| respond(request, page())).await;
}

async fn respond(request: Parts, page: impl Future<Output = String>) -> Response<String> {
    if request.uri.path() != PATH {
        return http::refusal(StatusCode::NOT_FOUND);
    }
    match http::refuse_writing(&request) {
        Some(refusal) => refusal,
        None => http::page(METRICS_TYPE, page.await),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn ask(request: &[u8]) -> String {
        let (mut client, server) = tokio::io::duplex(256 << 10);
        client.write_all(request).await.unwrap();
        client.shutdown().await.unwrap();
        http::answer(server, LIMITS, |request| {
            respond(request, async { "mesh_slots 2\n".to_owned() })
        })
        .await;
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
        let long =
            [b"GET /metrics HTTP/1.1\r\nX: ".as_slice(), &[b'x'; LIMITS.request_bytes]].concat();
        let reply = ask(&long).await;
        assert!(reply.starts_with("HTTP/1.1 431 "), "{reply}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_is_disconnected() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, || async { String::new() }));
        let mut silent = Vec::new();
        for _ in 0..LIMITS.connections {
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
