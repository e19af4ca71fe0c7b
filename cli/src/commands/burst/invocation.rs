//! Workers as the invocations of a function: the request that curl sends, and the meaning of the response.

use std::time::Duration;

use serde_json::{Value, json};

use super::order::Order;
use super::output::{END_BYTES, Output};
use crate::args::BurstArgs;
use crate::commands::function::{Event, HEARTBEAT_HEADER};

/// Interval at which a function shall send a space, in seconds. Proxies close connections that are silent for 30 or 60.
const HEARTBEAT_S: u64 = 10;

/// Maximum delay that a platform can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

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
            let date = jiff::fmt::rfc2822::parse(value).ok()?;
            date.timestamp().duration_since(jiff::Timestamp::now()).try_into().unwrap_or_default()
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}
