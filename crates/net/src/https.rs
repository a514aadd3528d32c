//! Fetches a small document over HTTPS: an issuer's keys, or a CI job's token.
//!
//! **Invariant:** a fetch uses TLS, follows no redirect, and is bounded in time and size. No error
//! quotes the answer or the URL, either of which may contain a secret.

use std::time::Duration;

use pi_auth::Token;
use pi_runtime::causes;
use pi_runtime::host;
pub use reqwest::Url;
use reqwest::header::{ACCEPT, AUTHORIZATION};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};

/// One GET request.
pub struct Get {
    /// Must start with `https://`.
    pub url: Url,
    /// Sent as the bearer token.
    pub token: Option<Token>,
    /// CA certificates in PEM. `None` trusts the system's.
    pub ca: Option<Vec<u8>>,
    /// The limit for connecting and receiving together.
    pub timeout: Duration,
    /// The limit on the size of the answer.
    pub bytes_max: usize,
}

/// Why a fetch failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request could not be sent, or the answer broke off.
    #[error("{0}")]
    Connection(String),
    /// The status was not 200.
    #[error("the server returned HTTP status {0}")]
    Status(u16),
    /// The answer exceeds [`Get::bytes_max`].
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The answer was not complete within [`Get::timeout`].
    #[error("timed out after {:.1} s waiting for a complete response", .0.as_secs_f64())]
    Timeout(Duration),
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        Self::Connection(causes::chain(&error).last().map(ToString::to_string).unwrap_or_default())
    }
}

impl Get {
    /// Sends the request, through the proxy of the environment unless the server is on loopback.
    pub async fn send(self) -> Result<Vec<u8>, Error> {
        let timeout = self.timeout;
        tokio::time::timeout(timeout, self.receive()).await.map_err(|_| Error::Timeout(timeout))?
    }

    async fn receive(self) -> Result<Vec<u8>, Error> {
        let Self { url, token, ca, bytes_max, .. } = self;
        let is_local = host::is_loopback(&host::canonical(url.host_str().unwrap_or_default()));
        // Building a client reads the system's certificates from disk.
        let client = tokio::task::spawn_blocking(move || client(ca.as_deref(), is_local)).await;
        let client = client.map_err(|stopped| Error::Connection(stopped.to_string()))??;

        // Kubernetes serves its keys only with the second type.
        let mut request = client.get(url).header(ACCEPT, "application/json, application/jwk-set+json, */*");
        if let Some(token) = &token {
            request = request.header(AUTHORIZATION, pi_auth::bearer(token));
        }
        let mut response = request.send().await?;
        if response.status() != 200 {
            return Err(Error::Status(response.status().as_u16()));
        }

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > bytes_max {
                return Err(Error::TooLarge(bytes_max));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

fn client(ca: Option<&[u8]>, is_local: bool) -> reqwest::Result<Client> {
    // This fails harmlessly if the process already has a crypto provider.
    _ = rustls::crypto::aws_lc_rs::default_provider().install_default();

    let agent = concat!("pi-secrets/", env!("CARGO_PKG_VERSION"));
    let mut builder = Client::builder().https_only(true).redirect(Policy::none()).user_agent(agent);
    if let Some(ca) = ca {
        builder = builder.tls_certs_only(Certificate::from_pem_bundle(ca)?);
    }
    if is_local {
        builder = builder.no_proxy();
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    const CHILD: &str = "PI_TEST_CHILD";
    const EXPECTED: &[u8] = b"CONNECT issuer.test:443";

    /// The fetch runs in a child process, because it reads the environment.
    #[tokio::test]
    async fn all_proxy_reaches_an_issuer() {
        if std::env::var_os(CHILD).is_some() {
            let url = "https://issuer.test/keys".parse().unwrap();
            let get = Get { url, token: None, ca: None, timeout: Duration::from_secs(60), bytes_max: 1 };
            return drop(get.send().await);
        }

        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child.arg("all_proxy_reaches_an_issuer").env_clear().env(CHILD, "1").kill_on_drop(true);
        child.env("ALL_PROXY", format!("http://{}", proxy.local_addr().unwrap()));

        let request = async {
            let mut request = [0; EXPECTED.len()];
            proxy.accept().await.unwrap().0.read_exact(&mut request).await.unwrap();
            request
        };
        tokio::select! {
            biased;
            request = request => assert_eq!(request, EXPECTED),
            ended = child.output() => panic!("the fetch did not use the proxy: {ended:?}"),
        }
    }
}
