//! `mesh dashboard`
//!
//! Goals: only a user who has the printed address sees anything, whatever other users of this machine or other sites
//! in the browser try; no request changes anything; the page loads nothing from elsewhere. Non-goal: access from other
//! machines. `ssh -L` gives that.

mod access;
mod latest;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use mesh_node::http::{self, Limits};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use self::access::Token;
use self::latest::Latest;
use super::explain::causes;
use super::pool_feed;
use super::runtime::{self, Termination};
use crate::args::DashboardArgs;
use crate::error::CliError;
use crate::node::members;
use crate::output::print_line;
use crate::text::name_in;
use crate::views::team_use::TeamUse;
use crate::views::timeline::{self, Timeline};
use crate::{exit, home, stderr};

/// A browser opens several connections for each tab, and sends the cookies of all programs on this host.
const LIMITS: Limits =
    Limits { connections: 64, request_bytes: 64 << 10, patience: Duration::from_secs(60) };

const JSON: &str = "application/json";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, media type and content of the files of the page.
const FILES: [(&str, &str, &str); 9] = [
    ("", "text/html; charset=utf-8", include_str!("../../../dashboard/index.html")),
    ("style.css", "text/css; charset=utf-8", include_str!("../../../dashboard/style.css")),
    ("icon.svg", "image/svg+xml", include_str!("../../../dashboard/icon.svg")),
    ("main.js", SCRIPT, include_str!("../../../dashboard/main.js")),
    ("page.js", SCRIPT, include_str!("../../../dashboard/page.js")),
    ("pool.js", SCRIPT, include_str!("../../../dashboard/pool.js")),
    ("team.js", SCRIPT, include_str!("../../../dashboard/team.js")),
    ("builds.js", SCRIPT, include_str!("../../../dashboard/builds.js")),
    ("timeline.js", SCRIPT, include_str!("../../../dashboard/timeline.js")),
];

/// Headers of all answers. With Trusted Types, the browser itself refuses to turn any text into markup.
const HEADERS: [(header::HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
];

struct Dashboard {
    home: PathBuf,
    token: Token,
    latest: Latest,
}

pub(crate) fn run(args: &DashboardArgs) -> Result<(), CliError> {
    let (token, secret) = Token::new().map_err(CliError::io("drawing a secret"))?;
    let dashboard =
        Arc::new(Dashboard { home: home::directory()?, token, latest: Latest::default() });
    runtime::start_without_threads()?.block_on(async {
        let termination = Termination::listen()?;
        let failed = |error| {
            CliError::new(exit::UNAVAILABLE, format_args!("cannot listen on {}: {error}", args.listen))
                .hint("choose another port with --listen, or port 0 for any")
        };
        let listener = TcpListener::bind(args.listen.address()).await.map_err(failed)?;
        print_line(format_args!("http://{}/{secret}/", listener.local_addr().map_err(failed)?))?;
        stderr::note!("open this address in a browser on this machine; Ctrl-C ends the dashboard");
        let shared = Arc::clone(&dashboard);
        tokio::select! {
            () = http::serve(listener, LIMITS, move |request| Arc::clone(&shared).respond(request)) => {}
            never = dashboard.latest.follow_on_demand(&dashboard.home) => match never {},
            () = termination.requested() => {}
        }
        Ok(())
    })
}

impl Dashboard {
    async fn respond(self: Arc<Self>, request: Parts) -> Response<String> {
        let mut response = match (self.token.check(&request), http::refuse_writing(&request)) {
            (Err(refusal), _) => *refusal,
            (Ok(_), Some(refusal)) => refusal,
            (Ok(path), None) => {
                let page = self.page(path, request.uri.query()).await;
                page.unwrap_or_else(|| http::refusal(StatusCode::NOT_FOUND))
            }
        };
        for (name, value) in HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn page(&self, path: &str, query: Option<&str>) -> Option<Response<String>> {
        if let Some((_, media, content)) = FILES.iter().find(|(name, ..)| *name == path) {
            return Some(http::page(media, (*content).to_owned()));
        }
        if path == "pool" {
            let known = query.and_then(|it| it.strip_prefix("after=")?.parse().ok());
            let mut answer: Value =
                serde_json::from_str(&self.latest.other_than(known).await).ok()?;
            if let Some(pool) = answer.get_mut("pool") {
                *pool = pool_feed::with_saving(&self.home, pool.take());
            }
            return Some(http::page(JSON, answer.to_string()));
        }
        let (home, path) = (self.home.clone(), path.to_owned());
        let json = tokio::task::spawn_blocking(move || builds(&home, &path)).await.ok()??;
        Some(http::page(JSON, json))
    }
}

/// Answers a request about builds, here or of the team.
fn builds(home: &Path, path: &str) -> Option<String> {
    let timeline = |id| Timeline::read(home, id);
    Some(match Vec::from_iter(path.split('/'))[..] {
        ["team"] => json!(TeamUse::of(home).map(|it| it.json())).to_string(),
        ["builds"] => json!(Vec::from_iter(timeline::recent(home))).to_string(),
        ["builds", id] => {
            let names = members::saved_names();
            timeline(id)?.to_json(|member| name_in(&names, member))
        }
        ["builds", id, "causes"] => causes::of_build(&timeline(id)?).to_json().to_string(),
        ["builds", id, "causes", step] => {
            json!(causes::of_step(&timeline(id)?, step.parse().ok()?)?).to_string()
        }
        _ => return None,
    })
}
