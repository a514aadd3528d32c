//! The HTTP clients for requests to other parties' servers: which certificates they trust, and
//! which proxy they use. They follow no redirect.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context as _;
use pi_runtime::proxy::{Chosen, Rules};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client, ClientBuilder, Proxy, Request, Response, Url, redirect};
use rustls::pki_types::CertificateDer;

use super::{Cause, certificate};
use crate::dns::{self, Fallback};

/// TCP keepalive: idle time, interval and number of probes. It detects a dead peer without limiting
/// a slow one.
const PROBE_AFTER: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_secs(10);
const PROBES: u32 = 3;

/// How long a request waits for the proxy of `ALL_PROXY` before it also tries a direct connection.
const PROXY_HEAD_START: Duration = Duration::from_secs(1);

/// The only reason why a client for [`Trust::System`] cannot be built.
const NO_SYSTEM_CAS: &str =
    "no CA bundle was found. Install the package ca-certificates, or set SSL_CERT_FILE to a PEM file";

/// The proxy variables of this process. The first call logs those that are invalid.
pub fn proxies() -> Rules {
    static RULES: LazyLock<Rules> = LazyLock::new(|| {
        let rules = Rules::with_all_proxy(|name| std::env::var(name).ok());
        for (variable, error) in rules.ignored() {
            tracing::warn!("{variable} is ignored: {error}");
        }
        rules
    });
    RULES.clone()
}

/// The certificates that a client trusts. A list may contain a server's own certificate.
#[derive(Clone, Copy, Debug)]
pub enum Trust<'a> {
    /// The system's CAs.
    System,
    /// The system's CAs and these certificates.
    SystemAnd(&'a [CertificateDer<'static>]),
    /// Only these certificates.
    Only(&'a [CertificateDer<'static>]),
}

/// How an [`Outbound`] connects.
#[derive(Clone, Debug)]
pub struct Policy<'a> {
    /// The program's name in `User-Agent`.
    pub agent: &'static str,
    /// The timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
    /// The trusted certificates.
    pub trust: Trust<'a>,
    /// Whether a URL may start with `http://`.
    pub allows_plain_http: bool,
    /// Usually [`proxies`].
    pub proxies: Rules,
}

impl Policy<'_> {
    fn client(&self, proxies: Rules) -> ClientBuilder {
        // This replaces reqwest's own rules, which differ from those of Docker and containerd.
        let proxy = Proxy::custom(move |url| Url::parse(&choose(&proxies, url)?.proxy.expose_url()).ok());
        Client::builder()
            .dns_resolver(if self.allows_plain_http { Fallback::Never } else { Fallback::LastAddresses })
            .https_only(!self.allows_plain_http)
            .redirect(redirect::Policy::none())
            .connect_timeout(self.connect_timeout)
            .tcp_keepalive(PROBE_AFTER)
            .tcp_keepalive_interval(PROBE_EVERY)
            .tcp_keepalive_retries(PROBES)
            .user_agent(format!("{}/{}", self.agent, env!("CARGO_PKG_VERSION")))
            .proxy(proxy)
    }
}

impl Resolve for Fallback {
    fn resolve(&self, name: Name) -> Resolving {
        // reqwest replaces port 0 with that of the URL.
        let (address, fallback) = (format!("{}:0", name.as_str()), *self);
        Box::pin(async move { Ok(Box::new(dns::resolve(&address, fallback).await?.into_iter()) as Addrs) })
    }
}

/// Waits for the first lookup of the host that a request to `url` connects to; see
/// [`dns::wait_for`].
pub async fn wait_for_lookup(url: &Url, proxies: &Rules) {
    match choose(proxies, url) {
        // `execute` also tries a direct connection, which this proxy's lookup must not delay.
        Some(chosen) if chosen.is_all_proxy() => {}
        Some(chosen) => dns::wait_for(&chosen.proxy.address()).await,
        None => dns::wait_for(&format!("{}:0", url.host_str().unwrap_or_default())).await,
    }
}

/// Sends requests under one [`Policy`], and reuses their connections.
pub struct Outbound {
    /// The clients that use the proxies in `proxies`.
    clients: Clients,
    /// Clients without a proxy. They exist only if `ALL_PROXY` is in use.
    direct: Option<Clients>,
    proxies: Rules,
}

impl Outbound {
    /// Connects to nothing yet. Blocks to read the system's CAs, and fails if the certificates are
    /// invalid.
    pub fn new(policy: &Policy<'_>) -> anyhow::Result<Self> {
        // This fails harmlessly if the process already has a crypto provider.
        _ = rustls::crypto::aws_lc_rs::default_provider().install_default();

        let proxies = policy.proxies.clone();
        let clients = Clients::new(policy, &proxies)?;
        let direct = proxies.uses_all_proxy().then(|| Clients::new(policy, &Rules::default())).transpose()?;
        Ok(Self { clients, direct, proxies })
    }

    /// The proxy that a request to `url` goes through.
    pub fn proxy(&self, url: &Url) -> Option<&Chosen> {
        choose(&self.proxies, url)
    }

    /// Sends a request. `ALL_PROXY` may be meant for other hosts, and Docker ignores it. If its
    /// proxy fails or is slow, the server is therefore tried directly too.
    pub async fn execute(&self, request: Request) -> reqwest::Result<Response> {
        wait_for_lookup(request.url(), &self.proxies).await;

        let is_optional = self.proxy(request.url()).is_some_and(Chosen::is_all_proxy);
        let (Some(direct), true) = (&self.direct, is_optional) else {
            return self.clients.execute(request).await;
        };

        // Every request is a read or asks for a token, so sending it twice is harmless.
        let directly = async |copy: Option<Request>, delay| {
            tokio::time::sleep(delay).await;
            direct.execute(copy?).await.ok()
        };
        let (beside, afterwards) = (request.try_clone(), request.try_clone());
        let is_plain = request.url().scheme() == "http";
        let proxied = tokio::select! {
            proxied = self.clients.execute(request) => proxied,
            Some(response) = directly(beside, PROXY_HEAD_START) => return Ok(response),
        };

        // For plain HTTP, a proxy reports its failure as the response.
        let has_failed = match &proxied {
            Ok(response) => is_plain && matches!(response.status().as_u16(), 403 | 407 | 502..=504),
            Err(error) => error.is_connect(),
        };
        if has_failed && let Some(response) = directly(afterwards, Duration::ZERO).await {
            return Ok(response);
        }
        proxied
    }
}

/// The clients for one set of proxy rules.
struct Clients {
    client: Client,
    /// For [`Trust::SystemAnd`]: a client that also accepts a server's own listed certificate.
    fallback: Option<Client>,
}

impl Clients {
    fn new(policy: &Policy<'_>, proxies: &Rules) -> anyhow::Result<Self> {
        let builder = policy.client(proxies.clone());
        match policy.trust {
            Trust::System => {
                Ok(Self { client: builder.build().ok().context(NO_SYSTEM_CAS)?, fallback: None })
            }
            Trust::Only(listed) => Ok(Self { client: trusting_only(listed, builder)?, fallback: None }),
            Trust::SystemAnd(listed) => {
                let extra: Vec<_> =
                    listed.iter().map(|der| Certificate::from_der(der)).collect::<Result<_, _>>()?;
                let fallback = Some(trusting_only(listed, policy.client(proxies.clone()))?);
                Ok(Self { client: builder.tls_certs_merge(extra).build()?, fallback })
            }
        }
    }

    async fn execute(&self, request: Request) -> reqwest::Result<Response> {
        let Some(fallback) = &self.fallback else { return self.client.execute(request).await };

        let copy = request.try_clone();
        match (self.client.execute(request).await, copy) {
            // Retrying is safe, because the handshake failed before the request was sent.
            (Err(error), Some(copy)) if is_untrusted(&error) => fallback.execute(copy).await,
            (sent, _) => sent,
        }
    }
}

/// Builds a client that trusts only these certificates.
fn trusting_only(listed: &[CertificateDer<'static>], builder: ClientBuilder) -> anyhow::Result<Client> {
    Ok(builder.tls_backend_preconfigured(certificate::listed(listed)?).build()?)
}

/// Whether the system does not trust the server's certificate. macOS reports some self-signed and
/// long-lived certificates as invalid, although they are listed.
fn is_untrusted(error: &reqwest::Error) -> bool {
    matches!(Cause::of(error), Cause::UnknownAuthority | Cause::InvalidCertificate)
}

pub(super) fn choose<'a>(proxies: &'a Rules, url: &Url) -> Option<&'a Chosen> {
    proxies.choose(url.scheme(), url.host_str()?, url.port())
}

#[cfg(test)]
mod tests {
    use pi_test_support::http::{Answer, Server};
    use pi_test_support::proxy::closed_address;

    use super::*;

    async fn server(status: u16) -> Server {
        Server::start(move |_, _| Answer::status(status)).await
    }

    fn policy(proxies: Rules) -> Policy<'static> {
        let connect_timeout = Duration::from_secs(5);
        Policy { agent: "test", connect_timeout, trust: Trust::System, allows_plain_http: true, proxies }
    }

    fn behind(variable: &str, proxy: &str) -> Outbound {
        let proxies = Rules::with_all_proxy(|name| (name == variable).then(|| proxy.to_owned()));
        Outbound::new(&policy(proxies)).unwrap()
    }

    /// The header `proxy-authorization` for `bob:hunter/2`.
    const LOGIN: &str = "Basic Ym9iOmh1bnRlci8y";

    #[tokio::test]
    async fn loopback_bypasses_the_proxy() {
        let (proxy, registry) = (server(200).await, server(200).await);
        let client = behind("http_proxy", &format!("bob:hunter%2F2@{}", proxy.address)).clients.client;
        client.get(format!("http://{}/direct", registry.address)).send().await.unwrap();
        assert_eq!(registry.seen(), ["GET /direct"]);
        assert_eq!(registry.requests()[0].header("proxy-authorization"), "");

        // Only the proxy would look this name up.
        client.get("http://registry.test/proxied").send().await.unwrap();
        assert_eq!(proxy.seen(), ["GET http://registry.test/proxied"]);
        assert_eq!(proxy.requests()[0].header("proxy-authorization"), LOGIN);
    }

    fn get(url: &str) -> Request {
        Request::new(reqwest::Method::GET, url.parse().unwrap())
    }

    #[tokio::test]
    async fn all_proxy_reaches_a_registry() {
        let proxy = server(200).await;
        let response =
            behind("ALL_PROXY", &proxy.address).execute(get("http://registry.test/v2/")).await.unwrap();

        assert_eq!(response.status(), 200);
        assert_eq!(proxy.seen(), ["GET http://registry.test/v2/"]);
    }

    #[tokio::test]
    async fn a_registry_that_all_proxy_does_not_reach_is_tried_directly() {
        // A socket that only listens never answers.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let silent_at = silent.local_addr().unwrap().to_string();

        for proxy in [closed_address().to_string(), silent_at, server(502).await.address] {
            let registry = server(200).await;
            let mut outbound = behind("ALL_PROXY", &proxy);
            let resolving = policy(Rules::default())
                .client(Rules::default())
                .resolve("registry.test", registry.address.parse().unwrap());
            outbound.direct.as_mut().unwrap().client = resolving.build().unwrap();

            assert_eq!(outbound.execute(get("http://registry.test/v2/")).await.unwrap().status(), 200);
            assert_eq!(registry.seen(), ["GET /v2/"]);

            // A proxy that is named for the scheme is never bypassed.
            assert!(behind("HTTP_PROXY", &proxy).direct.is_none());
        }
    }
}
