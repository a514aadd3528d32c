//! Connections to registries, to their token servers, and to the storage that they redirect to.
//!
//! This file decides which certificates are trusted and which proxy is used.

use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, NoProxy, Proxy, Request, Response};

use crate::{Cause, certificate, failure};

/// TCP keepalive: idle time, interval and number of probes. It detects a dead peer without limiting
/// a slow one.
const PROBE_AFTER: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_secs(10);
const PROBES: u32 = 3;
/// Loopback bypasses proxies, as in Go, and so in docker and containerd.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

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
    /// Where [`Settings::ca`] comes from, as in `Add the authority to …`.
    pub ca: &'static str,
}

/// The servers that may receive a login in exchange for a token.
#[derive(Clone, Debug)]
pub enum TokenServers {
    /// Any server that the registry names, as in docker and containerd.
    Any,
    /// Only the registry's own host, Docker Hub's token server for Docker Hub, and `hosts`.
    Listed {
        /// Host names without a port.
        hosts: Vec<String>,
        /// The option that adds a host, for error messages.
        option: &'static str,
    },
}

/// The HTTP clients that all sessions share.
pub struct Connections {
    /// Trusts the system's authorities and those in [`Settings::ca`].
    client: Client,
    /// A fallback that trusts only [`Settings::ca`], including listed server certificates.
    listed: Option<Client>,
    pub(crate) settings: Settings,
}

impl Connections {
    /// Connects to nothing yet. Fails if the certificates cannot be read.
    pub fn new(settings: Settings) -> anyhow::Result<Self> {
        // This fails harmlessly if the process already has a crypto provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let ca = settings.ca.as_deref();
        let extra = ca.map(reqwest::Certificate::from_pem_bundle).transpose()?.unwrap_or_default();
        let listed = (!extra.is_empty()).then_some(ca).flatten().map(certificate::listed).transpose()?;
        let listed =
            listed.map(|tls| client(&settings).tls_backend_preconfigured(tls).build()).transpose()?;
        let client = client(&settings).tls_certs_merge(extra).build()?;
        Ok(Self { client, listed, settings })
    }

    pub(crate) fn is_insecure(&self, server: &str) -> bool {
        self.settings.insecure.iter().any(|it| it == server)
    }

    pub(crate) async fn execute(&self, request: Request) -> reqwest::Result<Response> {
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

fn client(settings: &Settings) -> ClientBuilder {
    let client = Client::builder()
        .https_only(settings.insecure.is_empty())
        .redirect(Policy::none())
        .connect_timeout(settings.connect_timeout)
        .tcp_keepalive(PROBE_AFTER)
        .tcp_keepalive_interval(PROBE_EVERY)
        .tcp_keepalive_retries(PROBES)
        .user_agent(format!("{}/{}", settings.agent, env!("CARGO_PKG_VERSION")));
    // Proxies are set explicitly, because reqwest's default would also use them for loopback.
    proxies(|name| std::env::var(name).ok()).into_iter().fold(client, ClientBuilder::proxy)
}

/// The proxies of the environment.
fn proxies(variable: impl Fn(&str) -> Option<String>) -> Vec<Proxy> {
    let find = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase()));
    let direct = format!("{LOOPBACK},{}", find("NO_PROXY").unwrap_or_default());
    let kinds: [(_, fn(String) -> _); 3] =
        [("HTTPS_PROXY", Proxy::https), ("HTTP_PROXY", Proxy::http), ("ALL_PROXY", Proxy::all)];
    let found = kinds.into_iter().filter_map(|(name, proxy)| {
        let address = find(name).filter(|it| !it.is_empty())?;
        // The value is not logged, because it may contain a password.
        let made =
            proxy(address).inspect_err(|_| tracing::warn!("{name} is no address of a proxy; it is ignored"));
        Some(made.ok()?.no_proxy(NoProxy::from_string(&direct)))
    });
    found.collect()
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
        ] {
            let (name, realm) = (registry, realm.parse().unwrap());
            let result = session(&listed, name).may_log_in(&realm);
            assert_eq!(result.is_ok(), is_allowed, "{name} {realm}: {result:?}");
            assert!(session(&any, name).may_log_in(&realm).is_ok());
            if let Err(why) = result {
                assert!(why.contains("is on another host") && why.ends_with("--token-servers"), "{why}");
                assert!(!why.contains("evil"), "the registry's words are not passed on: {why}");
            }
        }
        let plain = "http://r.test/token".parse().unwrap();
        let why = session(&any, "r.test").may_log_in(&plain).unwrap_err();
        assert!(why.contains("speaks plain HTTP"), "{why}");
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

    /// Serves one request. The thread returns its request line.
    fn server() -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let length = stream.read(&mut request).unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").unwrap();
            String::from_utf8_lossy(&request[..length]).lines().next().unwrap_or_default().to_owned()
        });
        (address, served)
    }

    #[tokio::test]
    async fn loopback_bypasses_the_proxy() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let ((proxy, proxied), (registry, direct)) = (server(), server());
        let mut client = Client::builder();
        for found in proxies(|name| (name == "http_proxy").then(|| proxy.clone())) {
            client = client.proxy(found);
        }
        let client = client.build().unwrap();
        client.get(format!("http://{registry}/direct")).send().await.unwrap();
        assert_eq!(direct.join().unwrap(), "GET /direct HTTP/1.1");
        // Only the proxy would look this name up.
        client.get("http://registry.test/proxied").send().await.unwrap();
        assert_eq!(proxied.join().unwrap(), "GET http://registry.test/proxied HTTP/1.1");
    }
}
