//! A bearer token type that keeps its text out of logs and freed memory.

use std::pin::Pin;
use std::time::Instant;

use http::HeaderValue;
use pi_types::ClusterName;
use zeroize::Zeroizing;

use crate::validity::Audience;

/// Enough for a GitLab token that lists 200 groups with paths of 110 characters, and well below the
/// servers' header limit of 48 KiB.
pub(crate) const TOKEN_BYTES_MAX: usize = 32 * 1024;

/// A bearer token. No `Debug`, no `Display`, no `Serialize`; wiped when dropped.
#[derive(Clone)]
pub struct Token(Zeroizing<String>);

/// The result of [`TokenSource::token`]. The error is for users, and quotes no token.
pub type TokenFuture<'a> = Pin<Box<dyn Future<Output = Result<Token, String>> + Send + 'a>>;

/// The result of [`TokenSource::token_before`].
pub type TimelyTokenFuture<'a> = Pin<Box<dyn Future<Output = Result<Token, NoToken>> + Send + 'a>>;

/// Why a source has no token. The texts are for users, and quote no token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoToken {
    /// A setting is wrong, so a retry would fail the same way.
    #[error("{0}")]
    Invalid(String),
    /// The service or command that issues tokens has failed. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// Gets OIDC tokens for a client, and renews them.
pub trait TokenSource: Send + Sync {
    /// The cluster that the tokens are for.
    fn cluster(&self) -> &ClusterName;

    /// A current token for one region.
    fn token<'a>(&'a self, audience: &'a Audience) -> TokenFuture<'a>;

    /// Like [`TokenSource::token`], for a source that retries until the caller's deadline. Clients
    /// call this method. By default, every failure is [`NoToken::Invalid`].
    fn token_before<'a>(&'a self, audience: &'a Audience, _deadline: Instant) -> TimelyTokenFuture<'a> {
        Box::pin(async move { self.token(audience).await.map_err(NoToken::Invalid) })
    }

    /// Drops cached tokens. Call it when a region has refused one.
    fn forget(&self);
}

/// The text is not a valid token. The error does not quote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// The text is empty, or a header cannot carry it.
    #[error("an auth token must be 1 to {TOKEN_BYTES_MAX} printable ASCII characters without spaces")]
    Characters,
    /// The text has this many bytes.
    #[error(
        "the token has {0} bytes, but the limit is {TOKEN_BYTES_MAX}. Have its issuer leave out large claims, \
         such as a list of groups"
    )]
    TooLong(usize),
}

impl Token {
    /// Checks that the text can be sent in a header.
    pub fn new(text: String) -> Result<Self, InvalidToken> {
        let text = Zeroizing::new(text);
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(InvalidToken::Characters);
        }
        if text.len() > TOKEN_BYTES_MAX {
            return Err(InvalidToken::TooLong(text.len()));
        }
        Ok(Self(text))
    }

    /// The token's text. Do not log it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// Builds an `authorization` header value. It is marked sensitive, so that `Debug` hides it and
/// HPACK does not index it.
pub fn bearer(token: &Token) -> HeaderValue {
    let text = Zeroizing::new(format!("Bearer {}", token.expose()));
    let mut value = HeaderValue::from_str(&text).expect("a token is visible ASCII: Token::new checked it");
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_value_is_sensitive_and_debug_hides_it() {
        let value = bearer(&Token::new("insecure:acme".to_owned()).unwrap());
        assert_eq!(value.to_str().unwrap(), "Bearer insecure:acme");
        assert!(value.is_sensitive());
        assert!(!format!("{value:?}").contains("acme"));
    }

    #[test]
    fn text_that_no_header_can_carry_is_refused_without_quoting_it() {
        for text in ["", "a b", "a\nb", "ü"] {
            let error = Token::new(text.to_owned()).err().expect("must be refused");
            assert!(!error.to_string().contains('\n'));
        }
        let too_long = Token::new("a".repeat(TOKEN_BYTES_MAX + 1)).err();
        assert_eq!(too_long, Some(InvalidToken::TooLong(TOKEN_BYTES_MAX + 1)));
    }

    #[test]
    fn a_token_may_have_32_kib() {
        assert_eq!(Token::new("a".repeat(32_768)).unwrap().expose().len(), 32_768);
    }

    struct Failing(ClusterName);

    impl TokenSource for Failing {
        fn cluster(&self) -> &ClusterName {
            &self.0
        }

        fn token<'a>(&'a self, _: &'a Audience) -> TokenFuture<'a> {
            Box::pin(async { Err("no file".to_owned()) })
        }

        fn forget(&self) {}
    }

    #[tokio::test]
    async fn the_failures_of_a_source_are_final_by_default() {
        let audience = "pi/eu".parse().unwrap();
        let failure = Failing("pi".parse().unwrap()).token_before(&audience, Instant::now()).await.err();
        assert_eq!(failure, Some(NoToken::Invalid("no file".to_owned())));
    }
}
