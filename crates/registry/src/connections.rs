//! Connections to registries, to their token servers, and to the storage that they redirect to.
//!
//! This file decides which certificates are trusted and which proxy is used.

use std::time::Duration;

use pi_runtime::proxy::{Chosen, Rules};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Proxy, Request, Response, Url};

use crate::{Cause, certificate, failure};

/// TCP keepalive: idle time, interval and number of probes. It detects a dead peer without limiting
/// a slow one.
const PROBE_AFTER: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_secs(10);
const PROBES: u32 = 3;

/// How long a request waits for the proxy of `ALL_PROXY` before it also tries a direct connection.
const PROXY_HEAD_START: Duration = Duration::from_secs(1);

/// A program's connection and trust settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The program's name in `User-Agent`.
    pub agent: &'static str,
    /// The timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
    /// CA or server certificates in PEM, trusted in addition to the system's authorities.
    pub ca: Option<Vec<u8>>,
    /// The servers (`host:port`) for which plain HTTP is used.
    pub insecure: Vec<String>,
    /// The token servers that may receive a login.
    pub token_servers: TokenServers,
    /// The names of these settings in error messages.
    pub options: Options,
}

/// The flags or configuration keys that error messages suggest changing.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The option that sets [`Settings::insecure`].
    pub insecure: &'static str,
    /// Where [`Settings::ca`] comes from, as in `Add the CA certificate … to …`.
    pub ca: &'static str,
}

/// The servers that may receive a login in exchange for a token.
#[derive(Clone, Debug)]
pub enum TokenServers {
    /// Any server that the registry names, as in docker and containerd.
    Any,
    /// Only the registry's own host, the known token server of Docker Hub or GitLab, and `hosts`.
    Listed {
        /// Host names without a port.
        hosts: Vec<String>,
        /// The option that adds a host, for error messages.
        option: &'static str,
    },
}

/// The HTTP clients that all sessions share.
pub struct Connections {
    /// They follow [`Self::proxies`].
    clients: Clients,
    /// They use no proxy, and exist only if `ALL_PROXY` is in use.
    direct: Option<Clients>,
    proxies: Rules,
    pub(crate) settings: Settings,
}

impl Connections {
    /// Connects to nothing yet. Fails if the certificates cannot be read.
    pub fn new(settings: Settings) -> anyhow::Result<Self> {
        Self::with_proxies(settings, Rules::with_all_proxy(|name| std::env::var(name).ok()))
    }

    fn with_proxies(settings: Settings, proxies: Rules) -> anyhow::Result<Self> {
        for (variable, error) in proxies.ignored() {
            tracing::warn!("{variable} is ignored: {error}");
        }

        // This fails harmlessly if the process already has a crypto provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let clients = Clients::new(&settings, &proxies)?;
        let direct =
            proxies.uses_all_proxy().then(|| Clients::new(&settings, &Rules::default())).transpose()?;
        Ok(Self { clients, direct, proxies, settings })
    }

    /// The proxy that a request to `url` goes through.
    pub(crate) fn proxy(&self, url: &Url) -> Option<&Chosen> {
        choose(&self.proxies, url)
    }

    pub(crate) fn is_insecure(&self, server: &str) -> bool {
        self.settings.insecure.iter().any(|listed| listed == server)
    }

    /// Sends a request. `ALL_PROXY` may be meant for other hosts, and Docker ignores it. If its
    /// proxy fails or is slow, the server is therefore tried directly too.
    pub(crate) async fn execute(&self, request: Request) -> reqwest::Result<Response> {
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
    /// Trusts the system's authorities and those in [`Settings::ca`].
    client: Client,
    /// A fallback that trusts only [`Settings::ca`], including listed server certificates.
    listed: Option<Client>,
}

impl Clients {
    fn new(settings: &Settings, proxies: &Rules) -> anyhow::Result<Self> {
        let ca = settings.ca.as_deref();
        let extra = ca.map(reqwest::Certificate::from_pem_bundle).transpose()?.unwrap_or_default();
        let listed = (!extra.is_empty()).then_some(ca).flatten().map(certificate::listed).transpose()?;

        let builder = || client(settings, proxies.clone());
        let listed = listed.map(|tls| builder().tls_backend_preconfigured(tls).build()).transpose()?;
        Ok(Self { client: builder().tls_certs_merge(extra).build()?, listed })
    }

    async fn execute(&self, request: Request) -> reqwest::Result<Response> {
        let again = self.listed.as_ref().zip(request.try_clone());
        match (self.client.execute(request).await, again) {
            // Retrying is safe, because the handshake failed before the request was sent.
            (Err(error), Some((listed, request))) if failure::cause(&error) == Cause::UnknownAuthority => {
                listed.execute(request).await
            }
            (sent, _) => sent,
        }
    }
}

fn client(settings: &Settings, proxies: Rules) -> ClientBuilder {
    // This replaces reqwest's own rules, which differ from those of Docker and containerd.
    let proxy = Proxy::custom(move |url| Url::parse(&choose(&proxies, url)?.proxy.expose_url()).ok());
    Client::builder()
        .https_only(settings.insecure.is_empty())
        .redirect(Policy::none())
        .connect_timeout(settings.connect_timeout)
        .tcp_keepalive(PROBE_AFTER)
        .tcp_keepalive_interval(PROBE_EVERY)
        .tcp_keepalive_retries(PROBES)
        .user_agent(format!("{}/{}", settings.agent, env!("CARGO_PKG_VERSION")))
        .proxy(proxy)
}

fn choose<'a>(proxies: &'a Rules, url: &Url) -> Option<&'a Chosen> {
    proxies.choose(url.scheme(), url.host_str()?, url.port())
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    pub(crate) fn session<'a>(connections: &'a Connections, registry: &'a str) -> crate::Session<'a> {
        crate::Session::new(connections, registry, None, None).unwrap()
    }

    pub(crate) fn settings() -> Settings {
        Settings {
            agent: "test",
            connect_timeout: Duration::from_secs(5),
            ca: None,
            insecure: vec!["[::1]:5000".to_owned()],
            token_servers: TokenServers::Any,
            options: Options { insecure: "--insecure", ca: "the file of --ca" },
        }
    }

    #[test]
    fn logins_go_to_token_servers_on_other_hosts_only_if_these_are_listed() {
        let listed =
            TokenServers::Listed { hosts: vec!["gitlab.test".to_owned()], option: "--token-servers" };
        let listed = Connections::new(Settings { token_servers: listed, ..settings() }).unwrap();
        let any = Connections::new(settings()).unwrap();
        for (registry, realm, is_allowed) in [
            ("r.test:5000", "https://r.test/token", true),
            ("r.test", "https://evil.test/token", false),
            ("r.test", "https://r.test.evil.test/token", false),
            ("r.test", "https://r.test@evil.test/token", false),
            ("registry.gitlab.test", "https://gitlab.test/jwt/auth", true),
            ("docker.io", "https://auth.docker.io/token", true),
            ("r.test", "https://auth.docker.io/token", false),
            ("registry.gitlab.com", "https://gitlab.com/jwt/auth", true),
            ("r.test", "https://gitlab.com/jwt/auth", false),
            ("registry.gitlab.com", "https://evil.gitlab.com/jwt/auth", false),
            // Strangers can share a parent domain.
            ("mine.hosting.test", "https://evil.hosting.test/token", false),
            ("registry.hosting.test", "https://hosting.test/token", false),
        ] {
            let (name, realm) = (registry, realm.parse().unwrap());
            let result = session(&listed, name).may_log_in(&realm);
            assert_eq!(result.is_ok(), is_allowed, "{name} {realm}: {result:?}");
            assert!(session(&any, name).may_log_in(&realm).is_ok());
            if let Err(why) = result {
                assert!(why.contains("is on a different host") && why.contains("--token-servers"), "{why}");
                assert!(!why.contains("evil"), "the registry's words are not passed on: {why}");
            }
        }
        let plain = "http://r.test/token".parse().unwrap();
        let why = session(&any, "r.test").may_log_in(&plain).unwrap_err();
        assert!(why.contains("uses plain HTTP"), "{why}");
    }

    #[test]
    fn registry_names_map_to_api_urls() {
        let connections = Connections::new(settings()).unwrap();
        for (name, base) in [
            ("docker.io", "https://registry-1.docker.io/v2/"),
            ("r.example.com:5000", "https://r.example.com:5000/v2/"),
            ("[::1]:5000", "http://[::1]:5000/v2/"),
        ] {
            assert_eq!(session(&connections, name).base.as_str(), base);
        }
    }

    /// Answers one request with this status. The thread returns the request in lower case.
    fn server(status: u16) -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let length = stream.read(&mut request).unwrap();
            write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").unwrap();
            String::from_utf8_lossy(&request[..length]).to_lowercase()
        });
        (address, served)
    }

    fn behind(variable: &str, proxy: &str) -> Connections {
        let proxies = Rules::with_all_proxy(|name| (name == variable).then(|| proxy.to_owned()));
        Connections::with_proxies(settings(), proxies).unwrap()
    }

    /// `bob:hunter/2` as a request in lower case has it.
    const LOGIN: &str = "proxy-authorization: basic ym9iomh1bnrlci8y";

    #[tokio::test]
    async fn loopback_bypasses_the_proxy() {
        let ((proxy, proxied), (registry, direct)) = (server(200), server(200));
        let client = behind("http_proxy", &format!("bob:hunter%2F2@{proxy}")).clients.client;
        client.get(format!("http://{registry}/direct")).send().await.unwrap();
        let direct = direct.join().unwrap();
        assert!(direct.starts_with("get /direct ") && !direct.contains(LOGIN), "{direct}");

        // Only the proxy would look this name up.
        client.get("http://registry.test/proxied").send().await.unwrap();
        let proxied = proxied.join().unwrap();
        assert!(proxied.starts_with("get http://registry.test/proxied ") && proxied.contains(LOGIN));
    }

    fn get(url: &str) -> Request {
        Request::new(reqwest::Method::GET, url.parse().unwrap())
    }

    #[tokio::test]
    async fn all_proxy_reaches_a_registry() {
        let (proxy, proxied) = server(200);
        let response = behind("ALL_PROXY", &proxy).execute(get("http://registry.test/v2/")).await.unwrap();

        assert_eq!(response.status(), 200);
        assert!(proxied.join().unwrap().starts_with("get http://registry.test/v2/ "));
    }

    #[tokio::test]
    async fn a_registry_that_all_proxy_does_not_reach_is_tried_directly() {
        // A socket that does not listen refuses connections. One that only listens never answers.
        let refusing = tokio::net::TcpSocket::new_v4().unwrap();
        refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let [refusing_at, silent_at] =
            [refusing.local_addr(), silent.local_addr()].map(|it| it.unwrap().to_string());

        for proxy in [refusing_at, silent_at, server(502).0] {
            let (registry, direct) = server(200);
            let mut connections = behind("ALL_PROXY", &proxy);
            let resolving =
                client(&settings(), Rules::default()).resolve("registry.test", registry.parse().unwrap());
            connections.direct.as_mut().unwrap().client = resolving.build().unwrap();

            assert_eq!(connections.execute(get("http://registry.test/v2/")).await.unwrap().status(), 200);
            assert!(direct.join().unwrap().starts_with("get /v2/ "));

            // A proxy that is named for the scheme is never bypassed.
            assert!(behind("HTTP_PROXY", &proxy).direct.is_none());
        }
    }

    #[tokio::test]
    async fn an_error_names_the_proxy_without_its_password() {
        let (proxy, request) = server(407);
        // The proxy serves one request, and is then gone.
        let mut request = Some(request);
        for (scheme, cause) in
            [("http", "did not open a connection"), ("http", "refused"), ("socks5", "SOCKS")]
        {
            let connections = behind("HTTPS_PROXY", &format!("{scheme}://bob:hunter%2F2@{proxy}"));
            let session = session(&connections, "registry.test");
            let failure = session.request(reqwest::Method::GET, &session.base, "*/*", 0).await.unwrap_err();

            let crate::Refused::Failed(why) = failure.refused else { panic!("{failure:?}") };
            assert!(why.contains(&format!("through the proxy {scheme}://{proxy} (HTTPS_PROXY)")), "{why}");
            assert!(why.contains(cause) && !why.contains("hunter"), "{why}");
            if let Some(request) = request.take().map(|it| it.join().unwrap()) {
                assert!(request.starts_with("connect registry.test:443 ") && request.contains(LOGIN));
            }
        }
    }
}
