//! What a session remembers so that it can name a token server or storage host that fails.
//!
//! The registry chooses those servers' names, and may echo a credential in them. So a name is shown
//! only if it contains none of the secrets that the session has sent.

use reqwest::Url;
use reqwest::header::HeaderValue;
use zeroize::Zeroizing;

use super::Peer;

/// Maximum number of remembered headers. A long pull renews its token often, and older tokens have
/// expired.
const SENT_MAX: usize = 8;
/// A username of at least this length may be a token. Shorter ones, such as `AWS`, often occur in
/// the names of storage hosts.
const TOKEN_BYTES_MIN: usize = 16;

#[derive(Default)]
pub(crate) struct Trail {
    /// The `Authorization` headers that were sent, the latest first.
    sent: Vec<HeaderValue>,
    /// The server, other than the registry, that was asked last and has not responded.
    pub awaited: Option<(Peer, Url)>,
}

impl Trail {
    /// Records a request that is about to be sent.
    pub(super) fn request(&mut self, peer: Peer, url: &Url, authorization: Option<&HeaderValue>) {
        if let Some(header) = authorization {
            self.sent.retain(|earlier| earlier != header);
            self.sent.insert(0, header.clone());
            self.sent.truncate(SENT_MAX);
        }
        if peer != Peer::Registry {
            self.awaited = Some((peer, url.clone()));
        }
    }

    /// Records that the server of `url` has responded.
    pub(super) fn response(&mut self, url: &Url) {
        self.awaited.take_if(|(_, awaited)| awaited.origin() == url.origin());
    }

    /// The `HOST:PORT` of `url`, unless it contains a secret of the login, which is given as
    /// username and password, or a value that was sent.
    pub(super) fn address(&self, url: &Url, login: Option<(&str, &str)>) -> Option<String> {
        let address = format!("{}:{}", url.host_str()?, url.port_or_known_default()?);
        let searched = letters_and_digits(address.as_bytes());

        let without_scheme = self.sent.iter().filter_map(|it| it.as_bytes().splitn(2, |b| *b == b' ').last());
        let of_login = login.into_iter().flat_map(secrets_of).map(str::as_bytes);
        let mut secrets = without_scheme.chain(of_login).filter(|it| !it.is_empty());
        let has_secret = secrets.any(|secret| searched.contains(letters_and_digits(secret).as_str()));
        (!has_secret).then_some(address)
    }
}

/// Some registries take a token as the username, with no password or a fixed one.
fn secrets_of<'a>((username, password): (&'a str, &'a str)) -> [&'a str; 2] {
    let may_be_token = password.is_empty() || username.len() >= TOKEN_BYTES_MIN;
    [password, if may_be_token { username } else { "" }]
}

/// What remains of a text in a parsed host name, which is in lower case and encodes or loses other
/// characters.
fn letters_and_digits(text: &[u8]) -> Zeroizing<String> {
    let kept = text.iter().filter(|byte| byte.is_ascii_alphanumeric());
    Zeroizing::new(kept.map(|byte| char::from(byte.to_ascii_lowercase())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_shown_only_without_the_password_and_the_tokens() {
        let mut trail = Trail::default();
        let registry = "https://r.test/v2/".parse().unwrap();
        for header in ["Basic Ym9iOlMzY3I=", "Bearer First.Token", "Bearer SecondToken"] {
            trail.request(Peer::Registry, &registry, Some(&HeaderValue::from_static(header)));
        }

        for (url, password, expected) in [
            ("https://user:pw@CDN.test/S3cr?signature=abc#x", "S3cr", Some("cdn.test:443")),
            ("http://[::1]:8080/", "", Some("[::1]:8080")),
            ("https://a.S3CR.test/", "S3cr", None),
            ("https://p%41ss-word.test/", "pAss-word", None),
            ("https://pässword.test/", "Pässword", None),
            ("https://пароль.test/", "пароль", None),
            ("https://cdn.test:4711/", "4711", None),
            ("https://Ym9iOlMzY3I.test/", "S3cr", None),
            ("https://First.Token.test/", "S3cr", None),
            ("https://x-secondtoken.test/", "S3cr", None),
        ] {
            assert_eq!(
                trail.address(&url.parse().unwrap(), Some(("bob", password))).as_deref(),
                expected,
                "{url}"
            );
        }
    }

    #[test]
    fn a_token_that_is_the_username_hides_an_address_too() {
        for (host, login, is_shown) in [
            ("t0ken.test", ("T0ken", ""), false),
            ("ghp-0123456789abcdef.test", ("ghp_0123456789ABCDEF", "x-oauth-basic"), false),
            ("s3.amazonaws.test", ("AWS", "S3cr"), true),
        ] {
            let url = format!("https://{host}/").parse().unwrap();
            assert_eq!(Trail::default().address(&url, Some(login)).is_some(), is_shown, "{host}");
        }
    }
}
