//! A scriptable mock registry on 127.0.0.1, with test images and certificates.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// Includes the query.
    pub path: String,
    headers: BTreeMap<String, String>,
}

impl Request {
    /// Empty if the header is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// The start of the requested range, or 0.
    pub fn from(&self) -> usize {
        let range = self.header("range").strip_prefix("bytes=").and_then(|it| it.strip_suffix('-'));
        range.map_or(0, |from| from.parse().unwrap())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
    /// Closes the connection after this many bytes of the body.
    pub cut: Option<usize>,
    /// The delay before the response or, if `part` is set, before each chunk of that size.
    pub pause: Duration,
    pub part: Option<usize>,
}

impl Answer {
    pub fn status(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    pub fn body(body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, body: body.into(), ..Self::default() }
    }

    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub fn cut(self, cut: usize) -> Self {
        Self { cut: Some(cut), ..self }
    }

    pub fn after(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// A 401 with a bearer challenge for `/token` at `address`.
    pub fn token_from(address: &str) -> Self {
        Self::status(401)
            .with("www-authenticate", format!("Bearer realm=\"http://{address}/token\",service=\"s\""))
    }
}

/// An HTTP server that runs until the test's runtime stops.
pub struct Server {
    pub address: String,
    seen: Arc<Mutex<Vec<Request>>>,
    accepts: tokio::task::JoinHandle<()>,
}

impl Server {
    /// Answers in plain HTTP; the handler is given the server's own address.
    pub async fn start(answer: impl Fn(&str, &Request) -> Answer + Send + Sync + 'static) -> Self {
        Self::start_with(None, answer).await
    }

    /// Answers over TLS, if there is an identity.
    pub async fn start_with(
        identity: Option<&Identity>,
        answer: impl Fn(&str, &Request) -> Answer + Send + Sync + 'static,
    ) -> Self {
        Self::start_at("127.0.0.1:0", identity, answer).await
    }

    /// Listens on the given address.
    pub async fn start_at(
        address: &str,
        identity: Option<&Identity>,
        answer: impl Fn(&str, &Request) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tls = identity.map(Identity::acceptor);
        let (seen, answer) = (Arc::new(Mutex::new(Vec::new())), Arc::new(answer));
        let (own_address, log) = (address.clone(), Arc::clone(&seen));
        let accepts = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, seen, answer) = (tls.clone(), Arc::clone(&log), Arc::clone(&answer));
                let address = own_address.clone();
                let answer = move |request: &Request| {
                    seen.lock().unwrap().push(request.clone());
                    answer(&address, request)
                };
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await?, answer).await,
                        None => serve(stream, answer).await,
                    }
                });
            }
        });
        Self { address, seen, accepts }
    }

    /// Closes the listener.
    pub fn stop(&self) {
        self.accepts.abort();
    }

    /// The requests received so far.
    pub fn requests(&self) -> Vec<Request> {
        self.seen.lock().unwrap().clone()
    }

    /// The method and path of each request: `GET /v2/app/manifests/1`.
    pub fn seen(&self) -> Vec<String> {
        self.requests().iter().map(|it| format!("{} {}", it.method, it.path)).collect()
    }
}

/// Serves one request and closes the connection.
async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(&Request) -> Answer,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut bytes).await? == 0 {
            return Ok(());
        }
        // Not HTTP, probably a TLS handshake. Respond as Go's server does.
        if !bytes.first().is_some_and(u8::is_ascii_uppercase) {
            return stream.write_all(b"HTTP/1.0 400 Bad Request\r\n\r\n").await;
        }
    }
    let text = String::from_utf8(bytes).unwrap();
    let mut words = text.split(' ');
    let (method, path) = (words.next().unwrap().to_owned(), words.next().unwrap().to_owned());
    let headers = text.lines().filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let request = Request { method, path, headers };
    let Answer { status, headers, body, cut, pause, part } = answer(&request);
    if part.is_none() {
        tokio::time::sleep(pause).await;
    }
    let mut head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n", body.len());
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    stream.write_all(format!("{head}\r\n").as_bytes()).await?;
    if request.method != "HEAD" {
        for part in body[..cut.unwrap_or(body.len())].chunks(part.unwrap_or(usize::MAX)) {
            if part.len() < body.len() && cut.is_none() {
                tokio::time::sleep(pause).await;
            }
            stream.write_all(part).await?;
            stream.flush().await?;
        }
    }
    stream.shutdown().await
}

/// An image's files, by path: `/v2/app/blobs/sha256:…`.
#[derive(Clone, Debug, Default)]
pub struct Image {
    pub files: BTreeMap<String, Vec<u8>>,
    pub digest: String,
}

impl Image {
    /// `app:1` with these layers, for this machine.
    pub fn new(layers: &[&[u8]]) -> Self {
        Self::of(std::env::consts::OS, layers)
    }

    /// `app:1` with these layers, for the operating system `os`.
    pub fn of(os: &str, layers: &[&[u8]]) -> Self {
        let mut image = Self::default();
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let config = image.add("blobs", json!({ "os": os, "architecture": architecture }).to_string());
        let layers: Vec<Value> = layers.iter().map(|layer| image.add("blobs", *layer)).collect();
        image.tag(&json!({ "schemaVersion": 2, "config": config, "layers": layers }));
        image
    }

    /// Points the tag `app:1` at this manifest.
    pub fn tag(&mut self, manifest: &Value) {
        let described = self.add("manifests", manifest.to_string());
        self.digest = described["digest"].as_str().unwrap().to_owned();
        self.files.insert("/v2/app/manifests/1".to_owned(), manifest.to_string().into_bytes());
    }

    /// Adds a file and returns its descriptor.
    pub fn add(&mut self, kind: &str, bytes: impl Into<Vec<u8>>) -> Value {
        let bytes = bytes.into();
        let described = json!({ "digest": digest(&bytes), "size": bytes.len() });
        self.files.insert(format!("/v2/app/{kind}/{}", digest(&bytes)), bytes);
        described
    }

    /// The response of a correct registry.
    pub fn answer(&self, request: &Request) -> Answer {
        let Some(bytes) = self.files.get(&request.path) else { return Answer::status(404) };
        let answer = Answer::body(&bytes[request.from()..]).with("docker-content-digest", digest(bytes));
        if request.header("range").is_empty() {
            return answer;
        }
        let range = format!("bytes {}-{}/{}", request.from(), bytes.len() - 1, bytes.len());
        Answer { status: 206, ..answer }.with("content-range", range)
    }
}

pub fn digest(bytes: &[u8]) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    format!("sha256:{}", digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}

/// A server's certificate and key.
pub struct Identity {
    certificate: Certificate,
    key: KeyPair,
}

impl Identity {
    /// A self-signed certificate. `is_authority` sets the CA flag, as the Docker registry's guide
    /// does.
    pub fn new(name: &str, is_authority: bool) -> Self {
        Self::valid_in(name, is_authority, 2020, 4000)
    }

    /// A self-signed certificate that is valid between the years `from` and `to`.
    pub fn valid_in(name: &str, is_authority: bool, from: i32, to: i32) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(to, 1, 1);
        if is_authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let key = KeyPair::generate().unwrap();
        Self { certificate: params.self_signed(&key).unwrap(), key }
    }

    pub fn pem(&self) -> String {
        self.certificate.pem()
    }

    fn acceptor(&self) -> TlsAcceptor {
        crate::pulls::install_provider();
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        let config = ServerConfig::builder().with_no_client_auth();
        let config = config.with_single_cert(vec![self.certificate.der().clone()], key).unwrap();
        TlsAcceptor::from(Arc::new(config))
    }
}
