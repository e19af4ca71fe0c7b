//! Metrics of a node in Prometheus' text format, served over HTTP on this machine only.
//!
//! Goals: a scrape costs almost nothing, whatever the client does; other machines have no access.
//! Non-goals: HTTP beyond one GET per connection, and the names of members, thunks or files: labels
//! have a few fixed values.

mod endpoint;
mod sample;
mod text;

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use thiserror::Error;
use tokio::net::TcpListener;

use self::sample::Sampler;
use crate::node::Node;

/// An address that only this machine can reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loopback(SocketAddr);

/// Error of parsing a loopback address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NotLoopback {
    /// The text is not an address with a port.
    #[error("not an address and a port, such as 127.0.0.1:9474")]
    Form,
    /// Other machines could reach the address.
    #[error("the page is for this machine only; use a loopback address, such as 127.0.0.1:9474")]
    Reachable,
}

impl Loopback {
    /// Returns the address.
    pub fn address(self) -> SocketAddr {
        self.0
    }
}

impl FromStr for Loopback {
    type Err = NotLoopback;

    fn from_str(text: &str) -> Result<Self, NotLoopback> {
        let address: SocketAddr = text.parse().map_err(|_| NotLoopback::Form)?;
        match address.ip().is_loopback() {
            true => Ok(Self(address)),
            false => Err(NotLoopback::Reachable),
        }
    }
}

impl fmt::Display for Loopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Serves the metrics of a node until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, node: Node) {
    let sampler = Sampler::new(node);
    let page = move || {
        let sampler = sampler.clone();
        async move { text::page(sampler.sample().await) }
    };
    endpoint::serve(listener, page).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_accepted() {
        for good in ["127.0.0.1:0", "127.9.9.9:80", "[::1]:9474"] {
            assert_eq!(good.parse::<Loopback>().map(|at| at.to_string()).as_deref(), Ok(good));
        }
        for (bad, why) in [
            ("0.0.0.0:9474", NotLoopback::Reachable),
            ("[::]:9474", NotLoopback::Reachable),
            ("10.0.0.1:9474", NotLoopback::Reachable),
            ("9474", NotLoopback::Form),
            ("localhost:9474", NotLoopback::Form),
            ("127.0.0.1", NotLoopback::Form),
        ] {
            assert_eq!(bad.parse::<Loopback>(), Err(why), "{bad}");
        }
    }
}
