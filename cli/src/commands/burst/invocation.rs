//! Workers as the invocations of a function: the request that curl sends, and the meaning of the response.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::output::{END_BYTES, Output};
use super::target::Order;
use crate::args::BurstArgs;
use crate::commands::function::{Event, HEARTBEAT_HEADER, TOKEN_VARIABLE};

/// Interval at which a function shall send a space, in seconds. Proxies close connections that are silent for 30 or 60.
const HEARTBEAT_S: u64 = 10;

/// Maximum delay that a platform can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

/// Secrets from the environment that authorise invocations.
pub(super) struct Credentials {
    token: Option<String>,
    /// Id and secret of an access key of AWS, separated by a colon.
    aws_key: Option<String>,
    aws_session: Option<String>,
}

impl Credentials {
    pub(super) fn read() -> Self {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let key = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"));
        Self {
            token: variable(TOKEN_VARIABLE),
            aws_key: key.map(|(id, secret)| format!("{id}:{secret}")),
            aws_session: variable("AWS_SESSION_TOKEN"),
        }
    }

    /// Replaces the secrets with words that may be printed.
    pub(super) fn hidden(self) -> Self {
        let hide = |secret: Option<String>, word: &str| secret.map(|_| word.to_owned());
        Self {
            token: hide(self.token, "TOKEN"),
            aws_key: hide(self.aws_key, "KEY:SECRET"),
            aws_session: hide(self.aws_session, "SESSION"),
        }
    }

    /// Returns the options of curl that authorise a request. A signature and a token need the same header.
    fn options(&self, url: &str) -> Vec<(&'static str, String)> {
        let host = url.strip_prefix("https://").and_then(|rest| rest.split(['/', '?']).next());
        let region = match Vec::from_iter(host.unwrap_or_default().split('.'))[..] {
            ["lambda", region, "amazonaws", "com"] | ["lambda", region, "api", "aws"] => {
                Some(region)
            }
            [_, "lambda-url", region, "on", "aws"] if self.token.is_none() => Some(region),
            _ => None,
        };
        let Some((region, key)) = region.zip(self.aws_key.clone()) else {
            let bearer = |token| ("header", format!("Authorization: Bearer {token}"));
            return self.token.iter().map(bearer).collect();
        };
        let session =
            self.aws_session.iter().map(|it| ("header", format!("X-Amz-Security-Token: {it}")));
        [("aws-sigv4", format!("aws:amz:{region}:lambda")), ("user", key)]
            .into_iter()
            .chain(session)
            .collect()
    }
}

/// Returns a configuration of curl, whose strings have the escapes of JSON.
pub(super) fn configuration(order: &Order<'_>, url: &str, args: &BurstArgs) -> String {
    let event = Event {
        ticket: Some(order.ticket.to_owned()),
        name: Some(format!("{}-0", order.name)),
        slots: Some(args.slots),
        idle_exit_s: Some(args.idle_exit.s()),
        max_lifetime_s: Some(args.max_lifetime.s()),
        ..Event::default()
    };
    let mut lines = vec![
        ("dump-header", "-".to_owned()),
        ("header", "Content-Type: application/json".to_owned()),
        ("header", format!("{HEARTBEAT_HEADER}: {HEARTBEAT_S}")),
        ("data", json!(event).to_string()),
    ];
    lines.extend(order.credentials.options(url));
    lines.iter().map(|(key, value)| format!("{key} = {}\n", json!(value))).collect()
}

/// The last response in the output of curl.
pub(super) struct Response {
    status: u16,
    retry_after: Option<Duration>,
    body: String,
}

impl Response {
    /// Returns `None` if no server has answered.
    pub(super) fn of(output: &Output) -> Option<Self> {
        let (text, mut found) = (output.head(END_BYTES), None);
        // Proxies and `100 Continue` come first. The messages of curl can precede its buffered output.
        let mut rest = &text[text.find("HTTP/")?..];
        while let Some((head, body)) =
            rest.split_once("\r\n\r\n").filter(|_| rest.starts_with("HTTP/"))
        {
            (found, rest) = (Some(head), body);
        }
        let head = found?;
        let mut fields = head.lines().filter_map(|line| line.split_once(':'));
        let retry_after = fields.find(|(name, _)| name.eq_ignore_ascii_case("retry-after"));
        let body = rest.lines().map(|line| line.split("curl: (22)").next().unwrap_or(line).trim());
        Some(Self {
            status: head.split_whitespace().nth(1)?.parse().ok()?,
            retry_after: retry_after.and_then(|(_, value)| delay(value.trim())),
            body: Vec::from_iter(body.filter(|line| !line.is_empty())).join(" "),
        })
    }

    /// Returns the time to wait if the platform is only busy.
    pub(super) fn throttling(&self) -> Option<Duration> {
        match self.status {
            429 => Some(self.retry_after.unwrap_or_default()),
            503 => self.retry_after,
            _ => None,
        }
    }

    /// Returns the error of the function or of its platform. Lambda reports that of a function with status 200.
    pub(super) fn error(&self) -> Option<String> {
        let Self { status, body, .. } = self;
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let of_function = json["errorMessage"].as_str();
        if *status < 300 {
            // The emulator of AWS reports a timeout as plain text.
            let is_timeout = body.starts_with("Task timed out");
            return of_function.or(is_timeout.then_some(body)).map(str::to_owned);
        }
        Some(match of_function.unwrap_or(body) {
            "" => format!("the function answered with status {status}"),
            text => format!("the function answered with status {status}: {text}"),
        })
    }
}

/// Reads `Retry-After`: seconds, or a date (RFC 9110, section 10.2.3).
fn delay(value: &str) -> Option<Duration> {
    let delay = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = httpdate::parse_http_date(value).ok()?;
            date.duration_since(SystemTime::now()).unwrap_or_default()
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}
