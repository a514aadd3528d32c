//! The two messages of kubectl's credential plugins: the request in `KUBERNETES_EXEC_INFO`, and
//! the response on standard output. No error quotes a response, which contains a token.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use pi_auth::Token;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::hidden::Hidden;
use crate::model::keyless::LoginCommand;
use crate::options::Authority;

const KIND: &str = "ExecCredential";

/// What a command with `provideClusterInfo` learns about the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Gateway {
    /// The first gateway's address.
    pub server: Option<String>,
    pub authority: Option<Authority>,
}

impl Gateway {
    fn to_json(&self) -> Value {
        let (scheme, pem) = match &self.authority {
            Some(Authority::None) => ("http", None),
            Some(Authority::File(file)) => ("https", pi_runtime::files::read_public(file).ok()),
            Some(Authority::Pem(pem)) => ("https", Some(pem.clone())),
            None => ("https", None),
        };
        let server = self.server.as_deref().unwrap_or_default();
        let address = server.split_once("://").map_or(server, |(_, address)| address);

        let mut cluster = json!({ "server": format!("{scheme}://{address}") });
        if let Some(pem) = pem {
            cluster["certificate-authority-data"] = STANDARD.encode(pem).into();
        }
        cluster
    }
}

/// The value of `KUBERNETES_EXEC_INFO`.
pub(super) fn request(command: &LoginCommand, gateway: &Gateway, is_interactive: bool) -> String {
    let mut spec = json!({ "interactive": is_interactive });
    if command.provide_cluster_info {
        spec["cluster"] = gateway.to_json();
    }
    json!({ "kind": KIND, "apiVersion": command.api_version, "spec": spec }).to_string()
}

/// The response of a [`LoginCommand`]. Has no `Debug` because it holds a token.
#[derive(Clone)]
#[non_exhaustive]
pub struct ExecCredential {
    /// The bearer token.
    pub token: Token,
    /// When it expires, in milliseconds since 1970: the earlier of `expirationTimestamp` and the
    /// token's claim `exp`. `None` if the response has neither.
    pub expire_time_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    kind: String,
    api_version: String,
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    token: Option<Hidden>,
    expiration_timestamp: Option<String>,
    client_certificate_data: Option<Hidden>,
}

impl ExecCredential {
    /// Reads the output of a command that was asked for `api_version`. The error completes the
    /// sentence "the command …".
    pub fn parse(output: &[u8], api_version: &str) -> Result<Self, String> {
        let text = pi_types::text::read(output).map_err(|why| format!("printed invalid text: {why}"))?;
        if text.trim().is_empty() {
            return Err("printed nothing".to_owned());
        }

        // Like kubectl, this accepts YAML too.
        let response: Option<Response> =
            serde_json::from_str(&text).ok().or_else(|| serde_saphyr::from_str(&text).ok());
        let Some(response) = response.filter(|response| response.kind == KIND) else {
            let expected = json!({ "kind": KIND, "apiVersion": api_version, "status": { "token": "TOKEN" } });
            return Err(format!("did not print an {KIND}. Its standard output must be only {expected}"));
        };
        if response.api_version != api_version {
            return Err(format!(
                "printed an {KIND} whose apiVersion is not {api_version}. Set exec.apiVersion to the version \
                 that the command prints"
            ));
        }

        let status = response.status.unwrap_or_default();
        let token = match status.token.filter(|token| !token.is_empty()) {
            Some(token) => Token::new(token.expose().trim().to_owned())
                .map_err(|invalid| format!("printed an invalid status.token: {invalid}"))?,
            None if status.client_certificate_data.is_some_and(|data| !data.is_empty()) => {
                return Err("printed a client certificate, but Pi accepts only status.token".to_owned());
            }
            None => return Err(format!("printed an {KIND} without status.token")),
        };

        let stated = status.expiration_timestamp.map(|time| time.parse::<jiff::Timestamp>()).transpose();
        let stated = stated.map_err(
            |_| "printed an invalid status.expirationTimestamp: expected a time such as 2027-03-01T12:00:00Z",
        )?;
        // Go programs write the year 1 for a time that is not set.
        let stated_ms = stated.map(jiff::Timestamp::as_millisecond).filter(|time_ms| *time_ms > 0);
        let expire_time_ms = stated_ms.into_iter().chain(claimed_expiry_ms(&token)).min();
        Ok(Self { token, expire_time_ms })
    }
}

/// The claim `exp`, if the token is a JWT.
fn claimed_expiry_ms(token: &Token) -> Option<i64> {
    let claims = URL_SAFE_NO_PAD.decode(token.expose().split('.').nth(1)?).ok()?;
    serde_json::from_slice::<Value>(&claims).ok()?.get("exp")?.as_i64()?.checked_mul(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_status(status: &str) -> String {
        format!(r#"{{"kind":"ExecCredential","apiVersion":"v","spec":{{}},"status":{status}}}"#)
    }

    #[test]
    fn a_token_expires_at_the_stated_time_or_at_its_own() {
        let jwt = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"exp":60}"#));
        for (token, time, expected_ms) in [
            ("opaque", "null", None),
            ("opaque", r#""1970-01-01T02:00:30+02:00""#, Some(30_000)),
            ("opaque", r#""0001-01-01T00:00:00Z""#, None),
            (&jwt, "null", Some(60_000)),
            (&jwt, r#""2027-03-01T12:00:00Z""#, Some(60_000)),
        ] {
            let output = with_status(&format!(r#"{{"token":"{token}","expirationTimestamp":{time}}}"#));
            let parsed = ExecCredential::parse(output.as_bytes(), "v").unwrap();
            assert_eq!((parsed.token.expose(), parsed.expire_time_ms), (token, expected_ms), "{output}");
        }

        let yaml = b"\xef\xbb\xbfkind: ExecCredential\r\napiVersion: v\r\nstatus:\r\n  token: opaque\r\n";
        assert_eq!(ExecCredential::parse(yaml, "v").unwrap().token.expose(), "opaque");
    }

    #[test]
    fn an_invalid_response_is_explained_without_being_quoted() {
        let good = with_status(r#"{"token":"canary"}"#);
        for (output, expected) in [
            ("\n".to_owned(), "printed nothing"),
            ("canary\n".to_owned(), "did not print an ExecCredential"),
            (format!("Logged in.\n{good}"), "must be only"),
            (good.replace(r#""v""#, r#""canary""#), "apiVersion is not v"),
            (with_status("null"), "without status.token"),
            (with_status(r#"{"token":"a canary"}"#), "invalid status.token"),
            (with_status(r#"{"clientCertificateData":"canary"}"#), "client certificate"),
            (with_status(r#"{"token":"a","expirationTimestamp":"canary"}"#), "expirationTimestamp"),
        ] {
            let error = ExecCredential::parse(output.as_bytes(), "v").err().expect(expected);
            assert!(error.contains(expected) && !error.contains("canary"), "{error}");
        }
    }
}
