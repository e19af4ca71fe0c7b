//! HTTP requests that AWS passes to Lambda as events: those of function URLs, API gateways and load balancers.
//!
//! The caller would see an error of the invocation only as status 502. Errors are therefore responses with a status.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Failure, TOKEN_VARIABLE, Token, answer, invoke, refusal};
use crate::stderr;

/// A request in the payload format 2.0 or 1.0.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct WrappedRequest {
    request_context: Value,
    version: Option<String>,
    http_method: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    body: Option<String>,
    #[serde(default)]
    is_base64_encoded: bool,
}

impl WrappedRequest {
    /// Returns `None` for any other event.
    pub(super) fn of(event: &[u8]) -> Option<Self> {
        serde_json::from_slice(event).ok().filter(|it: &Self| it.request_context.is_object())
    }

    /// Serves the event in the body, and returns the response in the form that the platform expects.
    pub(super) async fn serve(
        &self,
        token: Option<&Token>,
        time_left: Duration,
        stop: impl Future<Output = ()>,
    ) -> Value {
        let (status, body) = match self.event(token) {
            Ok(event) => answer(invoke(&event, time_left, stop).await),
            Err(refusal) => refusal,
        };
        // Format 2.0 takes plain JSON for a success. As a string, a result could outgrow the limit of a response.
        if status == StatusCode::OK && self.version.as_deref() == Some("2.0") {
            return body;
        }
        json!({
            "statusCode": status.as_u16(),
            "headers": {"content-type": "application/json"},
            "isBase64Encoded": false,
            "body": format!("{body}\n"),
        })
    }

    fn event(&self, token: Option<&Token>) -> Result<Cow<'_, [u8]>, Answer> {
        let method = self.request_context["http"]["method"].as_str();
        if method.or(self.http_method.as_deref()).is_some_and(|method| method != "POST") {
            return Err(refusal(StatusCode::NOT_FOUND, "use POST"));
        }
        // AWS has verified a signature, which takes the place of the token in the header.
        let is_signed = self.request_context["authorizer"]["iam"].is_object();
        let mut headers = self.headers.iter().flatten();
        let given = headers.find(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        match token {
            _ if is_signed => {}
            Some(token) => token.check(given.map(|(_, value)| value.as_bytes()))?,
            None => stderr::note!(
                "warning: anybody who reaches this URL can run commands; set {TOKEN_VARIABLE}"
            ),
        }
        let body = self.body.as_deref().unwrap_or_default().as_bytes();
        if !self.is_base64_encoded {
            return Ok(body.into());
        }
        let decoded = data_encoding::BASE64.decode(body).map(Cow::from);
        decoded.map_err(|error| answer(Err(Failure::invalid(format_args!("`body`: {error}")))))
    }
}
