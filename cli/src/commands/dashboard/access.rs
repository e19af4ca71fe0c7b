//! Decides which requests the dashboard answers.

use std::io;
use std::net::IpAddr;

use data_encoding::HEXLOWER;
use hyper::header::{HOST, HeaderValue, LOCATION};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Response, StatusCode};
use mesh_node::http::refusal;
use mesh_protocol::name::Digest;

/// Hash of the secret, so that the time of a comparison tells nothing about it. The secret is the first part of each
/// path, because a browser would send a cookie to all ports of this host.
pub(super) struct Token(Digest);

impl Token {
    /// Returns a new token and its secret.
    pub(super) fn new() -> io::Result<(Self, String)> {
        let secret = HEXLOWER.encode(&mesh_node::net::identity::random::<16>()?);
        Ok((Self(Digest::of(secret.as_bytes())), secret))
    }

    /// Returns the path of a request after the secret, or else the answer.
    pub(super) fn check<'r>(&self, request: &'r Parts) -> Result<&'r str, Box<Response<String>>> {
        let path = request.uri.path().trim_start_matches('/');
        let (secret, rest) =
            path.split_once('/').map_or((path, None), |(secret, rest)| (secret, Some(rest)));
        if !names_loopback(request) || Digest::of(secret.as_bytes()) != self.0 {
            let mut response = refusal(StatusCode::FORBIDDEN);
            response
                .body_mut()
                .push_str("Open the whole address that `mesh dashboard` has printed.\n");
            return Err(response.into());
        }
        rest.ok_or_else(|| {
            // Without the slash, the browser would leave the secret out of further requests.
            let mut response = refusal(StatusCode::TEMPORARY_REDIRECT);
            response
                .headers_mut()
                .extend(HeaderValue::try_from(format!("/{secret}/")).map(|it| (LOCATION, it)));
            response.into()
        })
    }
}

/// Returns true if a request is meant for this machine. After DNS rebinding, a foreign site would be named. The port
/// does not matter, because a tunnel has its own.
fn names_loopback(request: &Parts) -> bool {
    let [host] = Vec::from_iter(request.headers.get_all(HOST))[..] else { return false };
    let is_loopback = |authority: &Authority| {
        let host = authority.host();
        let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        !authority.as_str().contains('@')
            && (host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|it| it.is_loopback()))
    };
    Authority::try_from(host.as_bytes()).is_ok_and(|it| is_loopback(&it))
        && request.uri.authority().is_none_or(is_loopback)
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    #[test]
    fn a_request_needs_the_secret_and_a_name_of_this_machine() {
        let (token, secret) = Token::new().unwrap();
        let ask = |path: &str, hosts: &[&str]| {
            let request = hosts.iter().fold(Request::get(path), |it, host| it.header(HOST, *host));
            let (request, ()) = request.body(()).unwrap().into_parts();
            token.check(&request).map(str::to_owned).map_err(|it| it.status().as_u16())
        };
        let path = format!("/{secret}/builds/1");
        for host in ["127.0.0.1:9475", "LocalHost", "localhost:8000", "[::1]:9475"] {
            assert_eq!(ask(&path, &[host]).as_deref(), Ok("builds/1"), "{host}");
        }
        for host in [
            "",
            "example.org",
            "localhost.example.org",
            "127.0.0.1.example.org",
            "a@localhost",
            "10.0.0.1",
        ] {
            assert_eq!(ask(&path, &[host]), Err(403), "{host}");
        }
        assert_eq!(ask(&path, &[]), Err(403));
        assert_eq!(ask(&path, &["localhost", "example.org"]), Err(403));
        assert_eq!(ask(&format!("http://example.org{path}"), &["localhost"]), Err(403));
        for path in ["/", "/pool", &format!("/{}/", &secret[1..]), &format!("/pool?{secret}")] {
            assert_eq!(ask(path, &["localhost"]), Err(403), "{path}");
        }
        assert_eq!(ask(&format!("/{secret}"), &["localhost"]), Err(307));
        assert_ne!(Token::new().unwrap().1, secret);
    }
}
