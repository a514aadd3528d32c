//! Connections to registries, to their token servers, and to the storage that they redirect to.
//!
//! [`pi_net::https`] has the rules for certificates and proxies.

use std::time::Duration;

use pi_net::https::{CertificateDer, Outbound, Policy, Trust};
use pi_runtime::proxy::{Chosen, Rules};
use reqwest::{Request, Response, Url};

/// A program's connection and trust settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The program's name in `User-Agent`.
    pub agent: &'static str,
    /// The timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
    /// CA or server certificates, trusted in addition to the system's authorities.
    pub ca: Option<Vec<CertificateDer<'static>>>,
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
        /// Each is a `HOST:PORT`, or a `HOST` with all its ports.
        hosts: Vec<String>,
        /// The option that adds a host, for error messages.
        option: &'static str,
    },
}

/// The HTTP clients that all sessions share.
pub struct Connections {
    outbound: Outbound,
    pub(crate) settings: Settings,
}

impl Connections {
    /// Connects to nothing yet. Fails if the certificates cannot be read.
    pub fn new(settings: Settings) -> anyhow::Result<Self> {
        Self::with_proxies(settings, pi_net::https::proxies())
    }

    fn with_proxies(settings: Settings, proxies: Rules) -> anyhow::Result<Self> {
        let outbound = Outbound::new(&Policy {
            agent: settings.agent,
            connect_timeout: settings.connect_timeout,
            trust: settings.ca.as_deref().map_or(Trust::System, Trust::SystemAnd),
            allows_plain_http: !settings.insecure.is_empty(),
            proxies,
        })?;
        Ok(Self { outbound, settings })
    }

    /// The proxy that a request to `url` goes through.
    pub(crate) fn proxy(&self, url: &Url) -> Option<&Chosen> {
        self.outbound.proxy(url)
    }

    pub(crate) fn is_insecure(&self, server: &str) -> bool {
        self.settings.insecure.iter().any(|listed| listed == server)
    }

    pub(crate) async fn execute(&self, request: Request) -> reqwest::Result<Response> {
        self.outbound.execute(request).await
    }
}

#[cfg(test)]
mod tests {
    use pi_test_support::http::{Answer, Server};
    use pi_test_support::proxy::closed_address;

    use super::*;
    use crate::tests::{session, settings};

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

    fn behind(variable: &str, proxy: &str) -> Connections {
        let proxies = Rules::with_all_proxy(|name| (name == variable).then(|| proxy.to_owned()));
        Connections::with_proxies(settings(), proxies).unwrap()
    }

    /// The header `proxy-authorization` for `bob:hunter/2`.
    const LOGIN: &str = "Basic Ym9iOmh1bnRlci8y";

    #[tokio::test]
    async fn an_error_names_the_proxy_without_its_password() {
        let (server, closed) =
            (Server::start(|_, _| Answer::status(407)).await, closed_address().to_string());
        for (scheme, proxy, cause) in [
            ("http", &server.address, "did not open a connection"),
            ("http", &closed, "refused"),
            ("socks5", &closed, "SOCKS"),
        ] {
            let connections = behind("HTTPS_PROXY", &format!("{scheme}://bob:hunter%2F2@{proxy}"));
            let session = session(&connections, "registry.test");
            let failure = session.request(reqwest::Method::GET, &session.base, "*/*", 0).await.unwrap_err();

            let crate::Refused::Failed(why) = failure.refused else { panic!("{failure:?}") };
            assert!(why.contains(&format!("through the proxy {scheme}://{proxy} (HTTPS_PROXY)")), "{why}");
            assert!(why.contains(cause) && !why.contains("hunter"), "{why}");
        }

        assert_eq!(server.seen(), ["CONNECT registry.test:443"]);
        assert_eq!(server.requests()[0].header("proxy-authorization"), LOGIN);
    }
}
