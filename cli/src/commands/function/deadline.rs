//! The time that a platform allows for an invocation over HTTP. Neither Knative nor OpenFaaS states it in a request.

use std::time::Duration;

use hyper::HeaderMap;
use mesh_protocol::typed::units;

/// Default `timeoutSeconds` of a revision of Knative, and of a service of Cloud Run. Both set `K_REVISION`.
const OF_KNATIVE: Duration = Duration::from_secs(300);

/// Default `upstreamTimeout` of the gateway of OpenFaaS, which adds `X-Call-Id` to a request.
const OF_OPENFAAS: Duration = Duration::from_secs(60);

/// Variables with the limits of a function of OpenFaaS. Its gateway must allow at least as much.
const OPENFAAS_VARIABLES: [&str; 2] = ["exec_timeout", "write_timeout"];

/// Header in which Envoy states its limit, in milliseconds.
const ENVOY_HEADER: &str = "x-envoy-expected-rq-timeout-ms";

/// Maximum part of a limit that is kept for the start of the container, which the platform counts too.
const MARGIN_MAX: Duration = Duration::from_secs(10);

/// Returns the time that is left when a request arrives. `stated` is the limit that the owner has given.
pub(super) fn time_left(stated: Option<Duration>, headers: &HeaderMap) -> Duration {
    let number = |name| headers.get(name)?.to_str().ok()?.parse().ok().filter(|it| *it > 0);
    let of_proxy = number(ENVOY_HEADER).map(Duration::from_millis);
    let limit = stated.or_else(|| of_platform(headers)).into_iter().chain(of_proxy).min();
    limit.map_or(Duration::MAX, |limit| limit - (limit / 10).min(MARGIN_MAX))
}

fn of_platform(headers: &HeaderMap) -> Option<Duration> {
    let variable = |name| {
        let seconds = units::seconds(&std::env::var(name).ok()?).ok()?;
        Duration::try_from_secs_f64(seconds).ok().filter(|limit| !limit.is_zero())
    };
    let of_function = OPENFAAS_VARIABLES.into_iter().filter_map(variable).min();
    let is_knative = ["K_REVISION", "K_SERVICE"].iter().any(|it| std::env::var_os(it).is_some());
    of_function
        .or(headers.contains_key("x-call-id").then_some(OF_OPENFAAS))
        .or(is_knative.then_some(OF_KNATIVE))
}
