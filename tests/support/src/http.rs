//! A scripted HTTP/1.1 server that stands in for registries, token servers and HTTP proxies.
//!
//! It serves one request per connection. A test with another kind of listener, or with an
//! asynchronous handler, calls [`Request::read`] and [`Answer::send`] itself.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::certificates::Identity;

/// A received request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The target, including the query.
    pub path: String,
    /// The whole request as it was sent.
    pub text: String,
}

impl Request {
    /// Reads a request and its body. Fails if the client closes the connection or attempts TLS.
    pub async fn read(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<Self> {
        let mut bytes = Vec::new();
        loop {
            if stream.read_buf(&mut bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !bytes[0].is_ascii_uppercase() {
                // Answer a TLS handshake as Go's HTTP server does.
                stream.write_all(b"HTTP/1.0 400 Bad Request\r\n\r\n").await?;
                return Err(io::ErrorKind::InvalidData.into());
            }
            if let Some(request) = Self::parse(&String::from_utf8_lossy(&bytes)) {
                return Ok(request);
            }
        }
    }

    /// `None` if the request is incomplete.
    fn parse(text: &str) -> Option<Self> {
        let (head, body) = text.split_once("\r\n\r\n")?;
        let mut words = head.split(' ').map(str::to_owned);
        let request = Self { method: words.next()?, path: words.next()?, text: text.to_owned() };
        (body.len() >= request.header("content-length").parse().unwrap_or(0)).then_some(request)
    }

    /// The value of a header; empty if it is absent.
    pub fn header(&self, name: &str) -> &str {
        let head = self.text.lines().take_while(|line| !line.is_empty());
        let mut headers = head.filter_map(|line| line.split_once(": "));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }

    /// The start of the requested range, or 0.
    pub fn range_start(&self) -> usize {
        let range = self.header("range").strip_circumfix("bytes=", '-');
        range.map_or(0, |start| start.parse().unwrap())
    }
}

/// A response, and how it is sent.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The text after the status code.
    pub reason: &'static str,
    /// The headers except `content-length` and `connection`.
    pub headers: Vec<(&'static str, String)>,
    /// The body, which a `HEAD` request does not get.
    pub body: Vec<u8>,
    /// Closes the connection after this many bytes of the body.
    pub cut: Option<usize>,
    /// The delay before the response or, if `part` is set, before each part.
    pub pause: Duration,
    /// Sends the body in parts of this size.
    pub part: Option<usize>,
    /// Accepts a `CONNECT` and connects the client to this address. Other fields are ignored.
    pub tunnel: Option<String>,
}

impl Answer {
    /// A response without a body.
    pub fn status(status: u16) -> Self {
        Self { status, reason: "X", ..Self::default() }
    }

    /// A successful response.
    pub fn body(body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), ..Self::status(200) }
    }

    /// A 401 with a bearer challenge for `/token` at `address`.
    pub fn token_from(address: &str) -> Self {
        Self::status(401)
            .with("www-authenticate", format!("Bearer realm=\"http://{address}/token\",service=\"s\""))
    }

    /// A proxy's tunnel to `address`, whatever host the request names.
    pub fn tunnel(address: &str) -> Self {
        Self { tunnel: Some(address.to_owned()), ..Self::default() }
    }

    /// Adds a header.
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Closes the connection after this many bytes of the body.
    pub fn cut(self, cut: usize) -> Self {
        Self { cut: Some(cut), ..self }
    }

    /// Delays the response.
    pub fn after(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Reduces a successful response to the range that `request` asks for, if any.
    pub fn ranged(self, request: &Request) -> Self {
        if self.status != 200 || request.header("range").is_empty() {
            return self;
        }
        let (start, length) = (request.range_start(), self.body.len());
        let rest = Self { status: 206, body: self.body[start..].to_vec(), ..self };
        rest.with("content-range", format!("bytes {start}-{}/{length}", length - 1))
    }

    /// Sends the response to `request`, and closes the connection.
    pub async fn send(
        self,
        request: &Request,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let Self { status, reason, headers, body, cut, pause, part, tunnel } = self;
        if let Some(address) = tunnel {
            stream.write_all(b"HTTP/1.0 200 OK\r\nVia: test\r\n\r\n").await?;
            let mut server = TcpStream::connect(address).await?;
            return tokio::io::copy_bidirectional(&mut stream, &mut server).await.map(drop);
        }

        if part.is_none() {
            tokio::time::sleep(pause).await;
        }
        let mut head = format!("HTTP/1.1 {status} {reason}\r\ncontent-length: {}\r\n", body.len());
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        stream.write_all(format!("{head}connection: close\r\n\r\n").as_bytes()).await?;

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
}

/// A server that runs until the test's runtime stops.
pub struct Server {
    /// The host and the port.
    pub address: String,
    seen: Arc<Mutex<Vec<Request>>>,
    accepts: JoinHandle<()>,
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
        let seen = Arc::new(Mutex::new(Vec::new()));

        let (own_address, log) = (address.clone(), Arc::clone(&seen));
        let answer = Arc::new(move |request: &Request| {
            log.lock().push(request.clone());
            answer(&own_address, request)
        });

        let tls = identity.map(Identity::acceptor);
        let accepts = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, answer) = (tls.clone(), Arc::clone(&answer));
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await?, &*answer).await,
                        None => serve(stream, &*answer).await,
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
        self.seen.lock().clone()
    }

    /// The method and path of each request: `GET /v2/app/manifests/1`.
    pub fn seen(&self) -> Vec<String> {
        self.requests().iter().map(|it| format!("{} {}", it.method, it.path)).collect()
    }
}

/// Serves one request and closes the connection.
pub async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(&Request) -> Answer,
) -> io::Result<()> {
    let request = Request::read(&mut stream).await?;
    answer(&request).send(&request, stream).await
}
