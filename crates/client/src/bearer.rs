//! Gets a bearer token from an OIDC issuer for each attempt, and gives tokens to programs that make
//! their own gRPC calls.

use std::time::Duration;

use pi_auth::jwt::Audience;
use pi_auth::{NoToken, Token, TokenSource};
use pi_proto::status::Details;
use pi_runtime::time::now_ms;
use tokio::time::{Instant, timeout_at};

use crate::attempt::{Attempts, Operation, Undecided};
use crate::{CallOptions, Client, Credential, Error, Unavailable, origin};

/// Extra time after the deadline, in which a token source can return its own, more precise error.
const SOURCE_GRACE: Duration = Duration::from_millis(50);

impl Client {
    /// The bearer token for a call to the region of `options`, or to the default region. It is
    /// signed, read, requested from an issuer or printed by a login command, as for such a call.
    /// No region has checked it.
    pub async fn token(&self, options: CallOptions) -> Result<Token, Error> {
        let region = self.fill_region(&mut String::new(), &options)?;
        let audience = self.audience(&region)?;
        let attempts = Attempts::new(Operation::Read("get token"), region);
        let deadline = attempts.started + self.deadline(&options);

        let holder = self.with_issued_token(audience.as_ref(), deadline).await;
        let holder = holder.map_err(|failure| self.without_token(attempts, failure))?;
        match (holder.credential.as_deref(), &audience) {
            (Some(Credential::Token(token)), _) => Ok(token.clone()),
            (Some(Credential::Signer { signer, .. }), Some(audience)) => Ok(signer.sign(audience, now_ms())),
            _ => Err(Error::invalid("the client has no credential")),
        }
    }

    pub(crate) fn token_source(&self) -> Option<&dyn TokenSource> {
        self.credential.as_deref()?.source()
    }

    /// Returns a copy of this client for one attempt. If the credential gets its tokens from an
    /// issuer, the copy holds a current one. The token source retries its own failures.
    pub(crate) async fn with_issued_token(
        &self,
        audience: Option<&Audience>,
        deadline: Instant,
    ) -> Result<Self, NoToken> {
        let Some((source, audience)) = self.token_source().zip(audience) else { return Ok(self.clone()) };

        let issued = source.token_before(audience, deadline.into_std());
        let token = timeout_at(deadline + SOURCE_GRACE, issued).await.map_err(|_| {
            NoToken::Unavailable("the OIDC issuer did not return a token before the deadline".to_owned())
        })??;
        Ok(self.with_credential(Credential::Token(token)))
    }

    /// The error for a refusal. If the region has no credential that matches the sent token, the
    /// error shows the token's audience.
    pub(crate) fn refused(&self, mut refusal: Box<Details>) -> Error {
        if let Some(Credential::Token(sent)) = self.credential.as_deref() {
            origin::add_audience(&mut refusal, sent);
        }
        Error::Refused(refusal)
    }

    /// The error of a call that got no token, and of which no attempt can have changed anything.
    pub(crate) fn without_token(&self, mut attempts: Attempts, failure: NoToken) -> Error {
        let NoToken::Unavailable(cause) = failure else { return Error::invalid(failure.to_string()) };

        attempts.count += 1;
        attempts.reported = Undecided::because(cause);
        Unavailable { lacks_token: true, ..attempts.unavailable(self) }.into()
    }
}
