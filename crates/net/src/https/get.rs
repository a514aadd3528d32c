//! Fetches a small document over HTTPS.
//!
//! **Invariant:** a fetch uses TLS, follows no redirect, and is bounded in time and size. An error
//! names the server and the proxy. It quotes neither the answer nor the URL's path, which may
//! contain a secret.

use std::fmt;
use std::time::Duration;

use pi_auth::Token;
use pi_runtime::proxy::{Chosen, Protocol, Rules};
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, RETRY_AFTER};
use reqwest::{Method, Request, Url};

use super::outbound::choose;
use super::{Cause, CertificateDer, Outbound, Policy, Trust, describe_proxy_failure, proxies};
use crate::dns;

/// The `Accept` header. Kubernetes serves its OIDC keys only as `application/jwk-set+json`.
const JSON: HeaderValue = HeaderValue::from_static("application/json, application/jwk-set+json, */*");

/// One GET request.
pub struct Get {
    /// Must start with `https://`.
    pub url: Url,
    /// Sent as the bearer token.
    pub token: Option<Token>,
    /// Certificates of CAs or of the server itself. `None` trusts the system's CAs.
    pub ca: Option<Vec<CertificateDer<'static>>>,
    /// The limit for connecting and receiving together, excluding the host's first DNS lookup.
    pub timeout: Duration,
    /// The limit on the size of the answer.
    pub bytes_max: usize,
}

/// A fetch that failed.
#[derive(Debug)]
pub struct Error {
    /// Why it failed.
    pub fault: Fault,
    /// `host:port`.
    server: String,
    proxy: Option<Box<Chosen>>,
}

/// Why a fetch failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The URL does not start with `https://`.
    NotHttps,
    /// The trusted certificates cannot be loaded, for this reason.
    Certificates(String),
    /// The proxy is a SOCKS proxy.
    Socks,
    /// The request could not be sent, or the answer broke off.
    Connection(Cause),
    /// The status was not 200.
    Status {
        /// The HTTP status.
        code: u16,
        /// The header `Retry-After`, if it has a number of seconds.
        retry_after: Option<Duration>,
    },
    /// The answer exceeds [`Get::bytes_max`].
    TooLarge(usize),
    /// The answer was not complete within [`Get::timeout`].
    Timeout(Duration),
}

impl From<reqwest::Error> for Fault {
    fn from(error: reqwest::Error) -> Self {
        Self::Connection(Cause::of(&error))
    }
}

impl Error {
    /// The error for a request to `url`, for a caller that has given up waiting.
    pub fn timeout(url: &Url, waited: Duration) -> Self {
        Self::new(url, &proxies(), Fault::Timeout(waited))
    }

    fn new(url: &Url, proxies: &Rules, fault: Fault) -> Self {
        let host = url.host_str().unwrap_or_default();
        let server = format!("{host}:{}", url.port_or_known_default().unwrap_or_default());
        Self { fault, server, proxy: choose(proxies, url).cloned().map(Box::new) }
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault_of_proxy = match self.fault {
            Fault::Socks => Some("SOCKS proxies are not supported"),
            Fault::Connection(cause) => cause.as_fault_of_proxy(),
            _ => None,
        };
        let server = match (self.proxy.as_deref(), fault_of_proxy) {
            (Some(proxy), Some(why)) => {
                return f.write_str(&describe_proxy_failure(&self.server, proxy, why));
            }
            (Some(Chosen { proxy, variable }), None) => {
                format!("{} (through the proxy {proxy} from {variable})", self.server)
            }
            (None, _) => self.server.clone(),
        };

        match &self.fault {
            Fault::NotHttps => write!(f, "the URL of {} must start with https://", self.server),
            Fault::Certificates(why) => {
                write!(f, "cannot load the CA certificates for {}: {why}", self.server)
            }
            Fault::Socks => write!(f, "cannot connect to {server} through a SOCKS proxy"),
            Fault::Connection(cause) => f.write_str(&cause.describe(&server)),
            Fault::Status { code, .. } => write!(f, "{server} returned HTTP status {code}"),
            Fault::TooLarge(limit) => write!(f, "the response of {server} is larger than {limit} bytes"),
            Fault::Timeout(waited) => {
                write!(
                    f,
                    "timed out after {:.1} s waiting for a response from {server}",
                    waited.as_secs_f64()
                )
            }
        }
    }
}

impl Get {
    /// Sends the request, under the [`proxies`] of this process.
    pub async fn send(self) -> Result<Vec<u8>, Error> {
        self.send_under(proxies()).await
    }

    async fn send_under(self, proxies: Rules) -> Result<Vec<u8>, Error> {
        let (url, timeout) = (self.url.clone(), self.timeout);
        let received = dns::timeout(timeout, self.receive(proxies.clone())).await;
        received.unwrap_or(Err(Fault::Timeout(timeout))).map_err(|fault| Error::new(&url, &proxies, fault))
    }

    async fn receive(self, proxies: Rules) -> Result<Vec<u8>, Fault> {
        let Self { url, token, ca, timeout, bytes_max } = self;
        if url.scheme() != "https" {
            return Err(Fault::NotHttps);
        }
        if choose(&proxies, &url).is_some_and(|chosen| chosen.proxy.protocol() == Protocol::Socks5) {
            return Err(Fault::Socks);
        }

        let mut request = Request::new(Method::GET, url);
        request.headers_mut().insert(ACCEPT, JSON);
        if let Some(token) = &token {
            request.headers_mut().insert(AUTHORIZATION, pi_auth::bearer(token));
        }
        let outbound = outbound(ca, timeout, proxies).await?;
        let mut response = outbound.execute(request).await?;
        if response.status() != 200 {
            let seconds =
                response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            let retry_after = seconds.map(|seconds: u32| Duration::from_secs(seconds.into()));
            return Err(Fault::Status { code: response.status().as_u16(), retry_after });
        }

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > bytes_max {
                return Err(Fault::TooLarge(bytes_max));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

/// Builds the clients on another thread, because that reads the system's CAs from disk.
async fn outbound(
    ca: Option<Vec<CertificateDer<'static>>>,
    connect_timeout: Duration,
    proxies: Rules,
) -> Result<Outbound, Fault> {
    let built = pi_runtime::tasks::on_thread(move || {
        let trust = ca.as_deref().map_or(Trust::System, Trust::Only);
        Outbound::new(&Policy {
            agent: "pi-secrets",
            connect_timeout,
            trust,
            allows_plain_http: false,
            proxies,
        })
    });
    let built = built.await.map_err(|stopped| Fault::Certificates(stopped.to_string()))?;
    built.map_err(|error| Fault::Certificates(format!("{error:#}")))
}

#[cfg(test)]
mod tests {
    use pi_test_support::certificates::Identity;
    use pi_test_support::http::{Answer, Server};
    use pi_test_support::proxy::closed_address;

    use super::*;

    /// Starts a server that sends this answer. Its certificate is self-signed and has the CA flag.
    /// Returns the address and the certificate.
    async fn server(name: &str, answer: Answer) -> (String, Vec<u8>) {
        let identity = Identity::new(name, true);
        let server = Server::start_with(Some(&identity), move |_, _| answer.clone()).await;
        (server.address, identity.pem().into_bytes())
    }

    async fn fetch(server: &str, ca: &[u8], variables: &[(&str, &str)]) -> Result<Vec<u8>, Error> {
        let url = format!("https://{server}/canary?canary").parse().unwrap();
        let ca = Some(pi_auth::pem::certificates("ca".as_ref(), ca).unwrap_or_default().all);
        let get = Get { url, token: None, ca, timeout: Duration::from_secs(60), bytes_max: 2 };
        let value = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        get.send_under(Rules::with_all_proxy(value)).await
    }

    #[tokio::test]
    async fn a_self_signed_certificate_is_trusted_only_if_it_is_listed_and_has_the_servers_name() {
        let (address, own) = server("127.0.0.1", Answer::body("{}")).await;
        let (misnamed, other) = server("other.test", Answer::body("{}")).await;
        assert_eq!(fetch(&address, &own, &[]).await.unwrap(), b"{}");

        let unlisted = fetch(&address, &other, &[]).await.unwrap_err();
        assert_eq!(unlisted.to_string(), format!("the certificate of {address} is signed by an unknown CA"));
        assert_eq!(
            fetch(&misnamed, &other, &[]).await.unwrap_err().fault,
            Fault::Connection(Cause::WrongName)
        );
        assert!(matches!(fetch(&address, b"no PEM", &[]).await.unwrap_err().fault, Fault::Certificates(_)));
    }

    #[tokio::test]
    async fn an_error_names_the_server_and_the_proxy_but_no_path_or_password() {
        let busy = Answer::status(429).with("retry-after", "3");
        let (address, ca) = server("issuer.test", busy).await;

        let proxy = Server::start(move |_, _| Answer::tunnel(&address)).await.address;
        let error = fetch("issuer.test", &ca, &[("HTTPS_PROXY", &format!("bob:canary@{proxy}"))]).await;
        let error = error.unwrap_err();
        assert_eq!(error.fault, Fault::Status { code: 429, retry_after: Some(Duration::from_secs(3)) });
        assert_eq!(
            error.to_string(),
            format!(
                "issuer.test:443 (through the proxy http://{proxy} from HTTPS_PROXY) returned HTTP status 429"
            )
        );

        let closed = closed_address();
        for (scheme, cause) in [("http", "the proxy refused"), ("socks5", "SOCKS")] {
            let proxy = format!("{scheme}://bob:canary@{closed}");
            let error = fetch("issuer.test", &ca, &[("https_proxy", &proxy)]).await.unwrap_err().to_string();
            let expected =
                format!("issuer.test:443 through the proxy {scheme}://{closed} (https_proxy): {cause}");
            assert!(error.contains(&expected) && !error.contains("canary"), "{error}");
        }
    }
}
