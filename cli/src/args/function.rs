//! Arguments of `mesh function`.

use std::net::SocketAddr;

use clap::Args;
use mesh_protocol::time::Span;

use super::values::parse_span;

#[derive(Args, Debug)]
pub(crate) struct FunctionArgs {
    /// Serve HTTP at this address instead of asking Lambda's Runtime API: POST / invokes, GET /healthz reports
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) listen: Option<SocketAddr>,
    /// Number of invocations at the same time; further ones get status 429
    #[arg(long, value_name = "N", default_value = "1", requires = "listen", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) concurrency: u32,
    /// Time after which the platform ends a request; invocations end before it (default: that of Knative or OpenFaaS
    /// where mesh recognises them, else none)
    #[arg(long, value_name = "TIME", requires = "listen", value_parser = parse_span)]
    pub(crate) timeout: Option<Span>,
    /// Accept invocations without MESH_FUNCTION_TOKEN, because the platform authenticates them
    #[arg(long, requires = "listen")]
    pub(crate) no_token: bool,
}
