//! Builds a [`Client`]: validates the endpoints and sets up TLS and keepalives.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pi_auth::Token;
use pi_net::{Connector, Pair, Paths, Security, ServerAuth};
use pi_runtime::causes;
use pi_runtime::host;
use pi_runtime::platform::CA_BUNDLE;
use pi_runtime::proxy::{Protocol, Proxy};
use pi_types::RegionName;
use tonic::transport::Endpoint;

use crate::clock::Clocks;
use crate::gateways::Gateways;
use crate::options::Authority;
use crate::origin::Origin;
use crate::{Client, Credential, Error, Inner};

/// Long enough for an election (0.3 to 0.6 s) and several retries.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(10);
/// Idle time after which a ping checks that the connection is alive. With the timeout, it lets a
/// watch resume within 10 s after its gateway's machine dies.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(4);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// See [`Client::builder`].
#[derive(Default)]
pub struct Builder {
    endpoints: Vec<String>,
    credential: Option<Credential>,
    region: Option<RegionName>,
    deadline: Option<Duration>,
    pub(crate) authority: Option<Authority>,
    pair: Option<Pair>,
    pub(crate) proxy: Option<Proxy>,
    pub(crate) origin: Origin,
}

impl Builder {
    /// `host:port` or `https://host:port` of gateways, or of a node. The client starts connecting
    /// to them, and to the addresses of each name, 250 ms apart. It uses the first that answers.
    pub fn endpoints(self, endpoints: Vec<String>) -> Self {
        Self { endpoints, ..self }
    }

    /// Without a credential, only public calls succeed.
    pub fn credential(self, credential: Credential) -> Self {
        Self { credential: Some(credential), ..self }
    }

    /// Uses one fixed token as the credential for every region.
    pub fn token(self, token: Token) -> Self {
        self.credential(Credential::Token(token))
    }

    /// The default region of calls.
    pub fn region(self, region: RegionName) -> Self {
        Self { region: Some(region), ..self }
    }

    /// How long a call may take, retries included. Default 10 s.
    pub fn deadline(self, deadline: Duration) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Uses TLS and trusts the authorities in this PEM file, which is checked for changes before
    /// each connection. A server needs a certificate for the name or address that was dialled.
    pub fn ca(self, file: PathBuf) -> Self {
        Self { authority: Some(Authority::File(file)), ..self }
    }

    /// A client certificate. Users have none, but a node that is dialled directly demands one.
    pub fn certificate(self, pair: Pair) -> Self {
        Self { pair: Some(pair), ..self }
    }

    /// Reaches the servers through an HTTP proxy. Variables such as `HTTPS_PROXY` are never read.
    /// Without TLS the proxy is not used.
    pub fn proxy(self, proxy: Proxy) -> Self {
        Self { proxy: Some(proxy), ..self }
    }

    /// Uses no TLS, which works only on loopback. For development.
    pub fn insecure_plaintext(self) -> Self {
        Self { authority: Some(Authority::None), ..self }
    }

    /// Checks addresses and certificates; connects at first use. Needs a Tokio runtime.
    pub fn connect_lazy(self) -> Result<Client, Error> {
        let Self { endpoints, credential, region, deadline, authority, pair, proxy, origin } = self;
        if endpoints.is_empty() {
            return Err(Error::invalid(
                "no server address: use `--server HOST:PORT` or set one in the configuration",
            ));
        }
        let plaintext = authority == Some(Authority::None);
        let parsed: Vec<_> =
            endpoints.iter().map(|address| endpoint(address, plaintext)).collect::<Result<_, _>>()?;
        let connector = connector(authority, pair)?.through(proxy);
        if let Some(proxy) = connector.proxy().filter(|proxy| proxy.protocol() != Protocol::Http) {
            return Err(Error::invalid(format!(
                "proxy {proxy}: the proxy URL must start with http://. Even with an http:// proxy, traffic \
                 to the gateway is encrypted with TLS"
            )));
        }

        let gateways = Gateways::new(parsed, connector);
        let deadline = deadline.unwrap_or(DEADLINE_DEFAULT);
        let inner = Inner { gateways, clocks: Clocks::default(), endpoints, region, deadline, origin };
        Ok(Client { inner: Arc::new(inner), credential: credential.map(Arc::new), waits_for_regions: true })
    }
}

fn connector(authority: Option<Authority>, pair: Option<Pair>) -> Result<Connector, Error> {
    let missing = format!(
        "no CA certificate is set to verify the server. Provide a PEM file; for a public CA, use the system \
         bundle, such as {CA_BUNDLE}"
    );
    let security = match authority.ok_or_else(|| Error::invalid(missing))? {
        Authority::None => Ok(Security::Plaintext),
        Authority::File(file) => Security::load(Paths { ca: Some(file), pair }),
        Authority::Pem(pem) => Security::from_authorities(&pem),
    };
    let connector = security.and_then(|security| security.connector(ServerAuth::Name));
    connector.map(Connector::reloading).map_err(|error| Error::invalid(causes::text(&error)))
}

fn endpoint(text: &str, plaintext: bool) -> Result<Endpoint, Error> {
    let (scheme, other) = if plaintext { ("http", "https://") } else { ("https", "http://") };
    let invalid = |what: &str| Err(Error::invalid(format!("server address `{text}`: {what}")));
    if text.starts_with(other) {
        return invalid(if plaintext {
            "https:// conflicts with the plaintext option. Use http://, or turn plaintext off"
        } else {
            "http:// is not encrypted. Use https://, or enable plaintext if the gateway is on this machine"
        });
    }
    let authority = text.strip_prefix(&format!("{scheme}://")).unwrap_or(text).trim_end_matches('/');
    let uri = format!("{scheme}://{authority}").parse::<tonic::codegen::http::Uri>();
    let Some(uri) = uri.ok().filter(|uri| uri.port_u16().is_some() && uri.path() == "/") else {
        return invalid(&format!("expected host:port or {scheme}://host:port"));
    };
    if plaintext && !host::is_loopback(&host::canonical(host::without_port(authority))) {
        return invalid(
            "plaintext is allowed only to 127.0.0.1, [::1] or localhost. Use TLS for other hosts",
        );
    }
    Ok(Endpoint::from(uri)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect(text: &str, change: impl FnOnce(Builder) -> Builder) -> Result<Client, String> {
        let builder = change(Client::builder().endpoints(vec![text.to_owned()]));
        builder.connect_lazy().map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn an_invalid_address_error_shows_the_expected_form() {
        for text in ["localhost", "http://", "localhost:1/path", "a b:1"] {
            let error = connect(text, Builder::insecure_plaintext).expect_err(text);
            assert!(error.contains(text) && error.contains("http://"), "{error}");
        }
        for text in ["localhost:1", "http://[::1]:2", "http://127.0.0.1:3/"] {
            connect(text, Builder::insecure_plaintext).expect(text);
        }
        assert!(Client::builder().connect_lazy().is_err());
    }

    #[tokio::test]
    async fn plaintext_is_opt_in_and_only_for_loopback() {
        let message = connect("http://127.0.0.1:1", |builder| builder).unwrap_err();
        assert!(message.contains("is not encrypted"), "{message}");
        for text in ["http://192.0.2.1:1", "192.0.2.1:1", "pi.example.com:1"] {
            let message = connect(text, Builder::insecure_plaintext).unwrap_err();
            assert!(message.contains(text) && message.contains("plaintext is allowed only to"), "{message}");
        }
        let message = connect("https://127.0.0.1:1", Builder::insecure_plaintext).unwrap_err();
        assert!(message.contains("conflicts with the plaintext option"), "{message}");
    }

    #[tokio::test]
    async fn tls_needs_a_ca_that_can_be_read() {
        let message = connect("127.0.0.1:1", |builder| builder).unwrap_err();
        assert!(message.contains("no CA certificate"), "{message}");
        let message = connect("https://127.0.0.1:1", |b| b.ca("/nowhere/ca.crt".into())).unwrap_err();
        assert!(message.contains("/nowhere/ca.crt"), "{message}");
    }

    #[tokio::test]
    async fn debug_shows_no_token() {
        let token = Token::new("insecure:acme-hidden".to_owned()).unwrap();
        let client = Client::builder()
            .endpoints(vec!["localhost:1".to_owned()])
            .token(token)
            .insecure_plaintext()
            .connect_lazy()
            .unwrap();
        assert!(!format!("{client:?}").contains("hidden"));
    }
}
