//! Tests of the monitoring listener's settings, access control and connection limit.

use std::path::Path;
use std::time::SystemTime;

use pi_auth::pki::{self, Issued, Validity};
use pi_auth::tls::{self, ClientAuth, Expected, Material, Paths};
use pi_runtime::files;
use pi_test_support::certificates::Authority;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

const TOKEN: &str = "first-token-0123456789abcdef01234567";
const NEXT_TOKEN: &str = "other-token-0123456789abcdef01234567";

struct Unready(Registry);

impl Monitored for Unready {
    fn counted(&self) -> &Registry {
        &self.0
    }

    fn measure(&self) -> Result<Registry, String> {
        Ok(Registry::default())
    }

    fn checks(&self) -> Vec<Check> {
        vec![Check::new("leader", Some(CheckResult::Unready("unknown")))]
    }
}

fn day() -> Validity {
    Validity::days(SystemTime::now(), 1)
}

/// An authority, and the files of a node's monitoring listener.
struct Site {
    authority: Authority,
    config: Config,
}

impl Site {
    fn new(cluster: &str) -> Self {
        let authority = Authority::of(cluster);
        let [certificate, key, trusted, token_file] =
            ["node.crt", "node.key", "ca.crt", "token"].map(|name| Some(authority.dir().join(name)));
        let config = Config { certificate, key, ca: trusted, token_file, insecure_plaintext: false };
        let site = Self { authority, config };
        site.peer("region/us/node/1").write(site.authority.dir(), "node").unwrap();
        site.put("token", TOKEN);
        site
    }

    fn peer(&self, path: &str) -> Issued {
        let uri = format!("pi://{}/{path}", self.authority.ca.cluster());
        self.authority.issue(&uri, &[pki::MONITOR_NAME], day())
    }

    fn scraper(&self) -> Issued {
        pki::issue_scraper(&self.authority.ca, "prometheus", day()).unwrap()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.authority.dir().join(name)).unwrap()
    }

    fn put(&self, name: &str, text: &str) {
        files::replace(&self.authority.dir().join(name), text.as_bytes(), &|_| Ok(())).unwrap();
    }

    async fn bind(&self) -> io::Result<Option<Listener>> {
        bind(address("127.0.0.1:0", &self.config).unwrap()).await
    }

    async fn serve(&self) -> SocketAddr {
        let listener = self.bind().await.unwrap().unwrap();
        let at = listener.socket.local_addr().unwrap();
        tokio::spawn(serve(Some(listener), Arc::new(Unready(Registry::default())), Shutdown::new()));
        at
    }

    fn client(&self, certificate: Option<&Issued>) -> TlsConnector {
        let leaf = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(leaf(&self.read("ca.crt"))).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        TlsConnector::from(Arc::new(match certificate {
            Some(own) => {
                let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).unwrap();
                builder.with_client_auth_cert(vec![leaf(&own.certificate_pem)], key).unwrap()
            }
            None => builder.with_no_client_auth(),
        }))
    }
}

/// Status and body as one text; `None` if the connection fails. An empty token is not sent.
async fn get(client: &TlsConnector, at: SocketAddr, path: &str, token: &str) -> Option<String> {
    let socket = TcpStream::connect(at).await.unwrap();
    let mut stream = client.connect(pki::MONITOR_NAME.try_into().unwrap(), socket).await.ok()?;
    let header = if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{header}\r\n").as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some(format!("{} {body}", head.split(' ').nth(1)?))
}

async fn await_status(client: &TlsConnector, at: SocketAddr, token: &str, status: &str) {
    let reached = async {
        while !get(client, at, "/metrics", token).await.is_some_and(|answer| answer.starts_with(status)) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), reached).await.expect(status);
}

#[test]
fn other_machines_need_tls_with_authentication_or_explicit_plaintext() {
    for (listen, given, wrong) in [
        ("", "", ""),
        ("127.0.0.1:1", "", ""),
        ("[::1]:1", "", ""),
        ("0.0.0.0:1", "", "monitor_listen"),
        ("localhost", "plain", "monitor_listen"),
        ("0.0.0.0:1", "plain", ""),
        ("0.0.0.0:1", "certificate key ca", ""),
        ("0.0.0.0:1", "certificate key token", ""),
        ("0.0.0.0:1", "certificate key", "monitor.ca"),
        ("0.0.0.0:1", "certificate ca", "monitor.key"),
        ("127.0.0.1:1", "token", "monitor.certificate monitor.key"),
        ("0.0.0.0:1", "token plain", "monitor.insecure_plaintext"),
        ("0.0.0.0:1", "certificate key ca relative", "monitor.certificate monitor.key monitor.ca"),
    ] {
        let has = |word| given.split(' ').any(|it| it == word);
        let dir = Path::new(if has("relative") { "pki" } else { "/pki" });
        let [certificate, key, ca, token_file] =
            ["certificate", "key", "ca", "token"].map(|name| has(name).then(|| dir.join(name)));
        let config = Config { certificate, key, ca, token_file, insecure_plaintext: has("plain") };
        let problems = address(listen, &config).err().unwrap_or_default();
        let keys: Vec<_> = problems.iter().map(|problem| problem.key()).collect();
        assert_eq!(keys.join(" "), wrong, "{listen} with {given}");
    }
}

#[tokio::test]
async fn probes_get_the_verdict_and_only_scrapers_get_metrics_and_reasons() {
    let site = Site::new("prod");
    let at = site.serve().await;
    let (anonymous, scraper) = (site.client(None), site.client(Some(&site.scraper())));
    for token in ["", " ", NEXT_TOKEN, &TOKEN[..32], &format!("{TOKEN}0")] {
        assert_eq!(get(&anonymous, at, "/livez", token).await.unwrap(), "200 ok\n");
        assert_eq!(get(&anonymous, at, "/readyz?verbose", token).await.unwrap(), "503 not ready\n");
        assert!(get(&anonymous, at, "/metrics", token).await.unwrap().starts_with("401 unauthorized"));
    }
    for (client, token) in [(&anonymous, TOKEN), (&scraper, "")] {
        assert_eq!(get(client, at, "/metrics", token).await.unwrap(), "200 # EOF\n");
        assert_eq!(get(client, at, "/readyz", token).await.unwrap(), "503 [-] leader: unknown\nnot ready\n");
    }
}

#[tokio::test]
async fn only_a_valid_scraper_certificate_of_the_cluster_is_accepted() {
    let (mut site, neighbour) = (Site::new("prod"), Site::new("test"));
    site.put("ca.crt", &(site.read("ca.crt") + &neighbour.read("ca.crt")));
    let at = site.serve().await;
    let past = Validity { not_after: SystemTime::now() - Duration::from_secs(60), ..day() };
    for (what, certificate) in [
        ("another authority", Site::new("prod").scraper()),
        ("another cluster", neighbour.scraper()),
        ("expired", pki::issue_scraper(&site.authority.ca, "old", past).unwrap()),
        ("a gateway", site.peer("gateway/scraper")),
        ("a listener", pki::issue_monitor(&site.authority.ca, "m1", &[], day()).unwrap()),
    ] {
        assert_eq!(get(&site.client(Some(&certificate)), at, "/metrics", "").await, None, "{what}");
    }
    let scraper = site.client(Some(&site.scraper()));
    assert_eq!(get(&scraper, at, "/metrics", "").await.unwrap(), "200 # EOF\n");
    site.config.ca = None;
    assert!(get(&scraper, site.serve().await, "/metrics", "").await.unwrap().starts_with("401 "));
}

#[tokio::test]
async fn peer_listeners_refuse_monitoring_certificates() {
    let site = Site::new("prod");
    let [ca, certificate, key] =
        ["ca.crt", "node.crt", "node.key"].map(|name| site.authority.dir().join(name));
    let material = Material::load(Paths::peer(&ca, &certificate, &key)).unwrap();
    let (cluster, region) = ("prod".parse().unwrap(), "us".parse().unwrap());
    let (gateways, nodes) = (Expected::gateway(&cluster), Expected::node_of(&cluster, &region));
    let monitor = || pki::issue_monitor(&site.authority.ca, "m1", &[], day()).unwrap();
    for (peers, certificate, expected) in [
        (&gateways, site.peer("gateway/gw"), true),
        (&gateways, site.scraper(), false),
        (&gateways, monitor(), false),
        (&nodes, site.scraper(), false),
        (&nodes, monitor(), false),
    ] {
        let config = tls::server_config(&material, ClientAuth::Required(peers.clone())).unwrap();
        let acceptor = TlsAcceptor::from(config);
        let (near, far) = tokio::io::duplex(64 * 1024);
        let client = site.client(Some(&certificate));
        let (_open, accepted) =
            tokio::join!(client.connect(pki::MONITOR_NAME.try_into().unwrap(), near), acceptor.accept(far));
        assert_eq!(accepted.is_ok(), expected);
    }
}

#[tokio::test]
async fn certificates_and_tokens_are_replaced_without_a_restart() {
    let (site, next) = (Site::new("prod"), Site::new("prod"));
    let at = site.serve().await;
    for name in ["ca.crt", "node.crt", "node.key"] {
        site.put(name, &next.read(name));
    }
    site.put("token", &format!("{TOKEN}\n{NEXT_TOKEN}\n"));
    await_status(&next.client(Some(&next.scraper())), at, "", "200").await;
    assert_eq!(get(&next.client(Some(&site.scraper())), at, "/metrics", "").await, None);
    let client = next.client(None);
    await_status(&client, at, NEXT_TOKEN, "200").await;
    await_status(&client, at, TOKEN, "200").await;
    site.put("token", "");
    await_status(&client, at, TOKEN, "401").await;
}

#[tokio::test]
async fn a_weak_token_prevents_the_start_and_is_not_quoted() {
    let site = Site::new("prod");
    for text in ["", "hunter2\n", &format!("{TOKEN}\nhunter2"), &format!("{TOKEN} hunter2")] {
        site.put("token", text);
        let error = site.bind().await.map(drop).unwrap_err().to_string();
        assert!(error.contains("at least 32") && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn idle_connections_do_not_delay_a_probe() {
    let site = Site::new("prod");
    let at = site.serve().await;
    let mut idle = Vec::new();
    for _ in 0..2 * CONNECTIONS_MAX {
        idle.push(TcpStream::connect(at).await.unwrap());
    }
    let client = site.client(None);
    assert_eq!(get(&client, at, "/livez", "").await.unwrap(), "200 ok\n");
    assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0, "the oldest connection is closed");
    // The probe did not wait for timeouts: the oldest connection within the limit still works.
    let kept = idle.remove(CONNECTIONS_MAX + 1);
    client.connect(pki::MONITOR_NAME.try_into().unwrap(), kept).await.unwrap();
}

#[tokio::test]
async fn an_address_with_many_connections_displaces_only_its_own() {
    let from =
        |last| (IpAddr::from([127, 0, 0, last]), tokio::spawn(std::future::pending::<()>()).abort_handle());
    let mut open = vec![from(1)];
    let slow_probe = open[0].1.id();
    for _ in 0..3 * CONNECTIONS_MAX {
        make_room(&mut open);
        open.push(from(2));
    }
    assert_eq!((open.len(), open[0].1.id()), (CONNECTIONS_MAX, slow_probe));
}

#[test]
fn released_phrases_do_not_change() {
    assert_eq!(MONITORING_ON, "monitoring on");
}
