//! Secrets that authorise invocations: a token, or a key of AWS from the environment or from the AWS CLI.

use std::time::{Duration, SystemTime};

use serde::Deserialize;

use super::inquiry::run_briefly;
use super::output::printable;
use crate::args::{BurstArgs, Target};
use crate::commands::function::TOKEN_VARIABLE;
use crate::error::CliError;
use crate::{environment, exit, stderr};

/// Command that knows profiles, SSO and roles.
const EXPORT: [&str; 5] = ["aws", "configure", "export-credentials", "--format", "process"];

/// Time after which it is asked again, because such keys expire.
const KEY_AGE_MAX: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AwsKey {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
}

/// An address of Lambda that checks signatures.
struct Endpoint<'a> {
    region: &'a str,
    /// True for a function URL.
    may_be_public: bool,
}

pub(super) struct Credentials {
    token: Option<String>,
    key: Option<AwsKey>,
    /// Time at which the AWS CLI has exported the key.
    exported: Option<SystemTime>,
}

impl Credentials {
    /// Returns those for the target, or fails if it would refuse the requests.
    pub(super) fn find(args: &BurstArgs) -> Result<Self, CliError> {
        let mut found = Self::of_environment();
        let unsigned = found.unsigned(args);
        if unsigned.is_empty() {
            return Ok(found);
        }
        let may_be_public = unsigned.iter().all(|it| it.may_be_public)
            && environment::text("AWS_PROFILE").is_none();
        match found.export() {
            Err(reason) if may_be_public => stderr::note!(
                "warning: without credentials of AWS, only a public function URL works: {reason}"
            ),
            other => other.map_err(refusal)?,
        }
        Ok(found)
    }

    /// Returns words that may be printed in the place of the secrets, and starts no program.
    pub(super) fn hidden(args: &BurstArgs) -> Self {
        let found = Self::of_environment();
        let would_export = !found.unsigned(args).is_empty();
        let has_session =
            found.key.map(|it| it.session_token.is_some()).or(would_export.then_some(true));
        let key = has_session.map(|has_session| AwsKey {
            access_key_id: "KEY".to_owned(),
            secret_access_key: "SECRET".to_owned(),
            session_token: has_session.then(|| "SESSION".to_owned()),
        });
        Self { token: found.token.map(|_| "TOKEN".to_owned()), key, exported: None }
    }

    /// Replaces an exported key that may expire soon.
    pub(super) fn renew(&mut self) -> Result<(), CliError> {
        match self.exported {
            Some(at) if !at.elapsed().is_ok_and(|age| age < KEY_AGE_MAX) => {
                self.export().map_err(refusal)
            }
            _ => Ok(()),
        }
    }

    fn of_environment() -> Self {
        let parts =
            environment::text("AWS_ACCESS_KEY_ID").zip(environment::text("AWS_SECRET_ACCESS_KEY"));
        let key = parts.map(|(access_key_id, secret_access_key)| AwsKey {
            access_key_id,
            secret_access_key,
            session_token: environment::text("AWS_SESSION_TOKEN"),
        });
        Self { token: environment::text(TOKEN_VARIABLE), key, exported: None }
    }

    fn export(&mut self) -> Result<(), String> {
        let text = run_briefly(&EXPORT.map(str::to_owned)).map_err(|it| printable(&it))?;
        // The parser's error could quote a secret.
        self.key = Some(serde_json::from_str(&text).map_err(|_| "aws printed no key")?);
        self.exported = Some(SystemTime::now());
        Ok(())
    }

    /// Returns the endpoints for which neither a key nor the user's own options of curl provide a signature.
    fn unsigned<'a>(&self, args: &'a BurstArgs) -> Vec<Endpoint<'a>> {
        let signs =
            |word: &String| ["--aws-sigv4", "--config", "-K"].iter().any(|it| word.starts_with(it));
        match &args.target {
            Target::Functions(urls) if self.key.is_none() && !args.options.iter().any(signs) => {
                urls.iter().filter_map(|url| self.endpoint(url)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn endpoint<'a>(&self, url: &'a str) -> Option<Endpoint<'a>> {
        let host = url.strip_prefix("https://")?.split(['/', '?']).next()?.trim_end_matches(":443");
        match Vec::from_iter(host.splitn(3, '.'))[..] {
            [
                "lambda" | "lambda-fips",
                region,
                "amazonaws.com" | "amazonaws.com.cn" | "api.aws",
            ] => Some(Endpoint { region, may_be_public: false }),
            // A signature and a token need the same header.
            [_, "lambda-url", rest] if self.token.is_none() => {
                let region = rest.strip_suffix(".on.aws").filter(|it| !it.contains('.'))?;
                Some(Endpoint { region, may_be_public: true })
            }
            _ => None,
        }
    }

    /// Returns the options of curl that authorise a request.
    pub(super) fn options(&self, url: &str) -> Vec<(&'static str, String)> {
        let Some((Endpoint { region, .. }, key)) = self.endpoint(url).zip(self.key.as_ref()) else {
            let bearer = |token| ("header", format!("Authorization: Bearer {token}"));
            return self.token.iter().map(bearer).collect();
        };
        let user = format!("{}:{}", key.access_key_id, key.secret_access_key);
        let session =
            key.session_token.iter().map(|it| ("header", format!("X-Amz-Security-Token: {it}")));
        [("aws-sigv4", format!("aws:amz:{region}:lambda")), ("user", user)]
            .into_iter()
            .chain(session)
            .collect()
    }
}

fn refusal(reason: String) -> CliError {
    CliError::new(exit::UNAVAILABLE, format_args!("cannot sign requests to Lambda: {reason}")).hint(
        "log in with version 2 of the AWS CLI (AWS_PROFILE selects the profile), or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    )
}
