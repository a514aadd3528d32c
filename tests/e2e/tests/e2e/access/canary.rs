//! Leak tests. Known secrets pass through every path that handles one, and then files, output,
//! errors, command lines and network traffic are scanned for them.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use pi_auth::Token;
use pi_client::{CallOptions, Client, Error, admin, new_request_id, secrets};
use pi_dev::{Cluster, Keys, Role, Spec};
use pi_e2e::canary::{Canaries, Canary, Findings, PASSWORD};
use pi_e2e::command::output_of;
use pi_e2e::files::paths_below;
use pi_e2e::monitoring::scrape;
use pi_e2e::process::await_exit;
use pi_e2e::request::store;
use pi_e2e::tokens::{signed_token, token_client};
use pi_e2e::{
    EU, Exit, Listener, Load, Pi, TestCluster, Traffic, US, Wiretap, await_caught_up, await_equal_replicas,
    eventually, one_node, one_region, payload, pi_region, request, small_snapshots, tenant,
};
use rustix::process::Signal;

/// The most verbose log filter, except for openraft's `trace` level, which would write gigabytes.
const VERBOSE_LOG: &str = "trace,openraft=debug";

fn options() -> CallOptions {
    CallOptions::default()
}

async fn access(client: &Client, name: &str) -> Result<Vec<u8>, Error> {
    client.access(request::access(name), options()).await.map(|answer| answer.payload.to_vec())
}

/// The expected result of a `pi` command.
enum Expected {
    Success,
    Refused,
}

/// Collected output, errors and statuses, none of which may contain a secret.
#[derive(Default)]
struct Outputs(Vec<(String, String)>);

impl Outputs {
    fn record(&mut self, what: &str, text: impl Into<String>) {
        self.0.push((what.to_owned(), text.into()));
    }

    /// Expects an error and records both its `Display` and `Debug` forms.
    #[track_caller]
    fn refused<T>(&mut self, what: &str, outcome: Result<T, Error>) {
        let error = outcome.err().unwrap_or_else(|| panic!("{what} must be refused"));
        self.record(what, format!("{error}\n{error:?}\n{:?}", error.details()));
    }

    /// Runs `pi` and records its output.
    async fn pi(&mut self, pi: &Pi, args: &[&str], stdin: Option<&Path>, expect: Expected) {
        let mut command = pi.command(args).unwrap();
        if let Some(stdin) = stdin {
            command.stdin(std::fs::File::open(stdin).unwrap());
        }
        let ran = output_of(command).await.unwrap();
        let expected = match expect {
            Expected::Success => ran.code == Exit::Success,
            Expected::Refused => matches!(ran.code, Exit::Error | Exit::Usage),
        };
        assert!(expected, "pi {}: {ran:#?}", args.join(" "));
        self.record(&format!("pi {}", args.join(" ")), ran.printed());
    }

    fn scan(&self, canaries: &Canaries) -> Findings {
        let mut findings = Findings::default();
        self.0.iter().for_each(|(what, text)| findings.add(canaries.in_bytes(what, text)));
        findings
    }
}

/// Samples the command lines of all processes until it is stopped.
struct CommandLines {
    stop: Arc<AtomicBool>,
    /// How often each command line was seen.
    seen: Arc<Mutex<BTreeMap<Vec<u8>, u64>>>,
    thread: std::thread::JoinHandle<()>,
}

impl CommandLines {
    fn watch() -> Self {
        let (stop, seen) = (Arc::new(AtomicBool::new(false)), Arc::<Mutex<BTreeMap<_, _>>>::default());
        let (until, to) = (Arc::clone(&stop), Arc::clone(&seen));
        // These are read only once. Most are the kernel's threads, and sampling them takes a core.
        let earlier = Self::pids();
        seen.lock().extend(earlier.iter().filter_map(|&pid| Self::of(pid)).map(|line| (line, 1)));

        let thread = std::thread::spawn(move || {
            while !until.load(Ordering::Relaxed) {
                for line in Self::pids().difference(&earlier).filter_map(|&pid| Self::of(pid)) {
                    *to.lock().entry(line).or_default() += 1;
                }
                std::thread::sleep(Duration::from_millis(3));
            }
        });
        Self { stop, seen, thread }
    }

    fn pids() -> BTreeSet<u32> {
        let entries = std::fs::read_dir("/proc").expect("there is /proc").flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    fn of(pid: u32) -> Option<Vec<u8>> {
        std::fs::read(format!("/proc/{pid}/cmdline")).ok().filter(|line| !line.is_empty())
    }

    /// Whether a command line with an explicit `--docker-password` was seen.
    fn saw_password_argument(&self) -> bool {
        self.seen.lock().keys().any(|line| Self::has_password_argument(line))
    }

    fn has_password_argument(line: &[u8]) -> bool {
        let line = String::from_utf8_lossy(line);
        line.split('\0').any(|argument| argument.starts_with("--docker-password="))
    }

    /// Returns the command lines seen, except those with an explicit `--docker-password`.
    fn stop(self) -> Vec<Vec<u8>> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("it does not panic");
        let mut seen = self.seen.lock();
        std::mem::take(&mut *seen).into_keys().filter(|line| !Self::has_password_argument(line)).collect()
    }
}

/// The test's own credential and tokens.
struct Holder {
    keys: Keys,
    /// Valid and invalid tokens, each with a description.
    tokens: Vec<(&'static str, Token)>,
}

impl Holder {
    async fn new(cluster: &Cluster, tenant: &str) -> Self {
        let keys = cluster.tenant_keys(tenant).await.unwrap();
        let sign = |region, ahead_s| signed_token(&keys, region, ahead_s);
        // The extra character makes the signature invalid.
        let malformed = Token::new(format!("{}x", sign(US, 0).expose())).unwrap();
        let tokens = vec![
            ("a good token", sign(US, 0)),
            ("an expired token", sign(US, -3_600)),
            ("a token for another region", sign(EU, 0)),
            ("a malformed token", malformed),
        ];
        Self { keys, tokens }
    }

    fn client(&self, cluster: &Cluster, token: usize) -> Client {
        token_client(cluster, US, self.tokens[token].1.expose())
    }

    /// A canary for each token's signature, which is its unique part.
    fn canaries(&self) -> Vec<Canary> {
        let signature = |token: &Token| token.expose().rsplit_once('.').unwrap().1.to_owned();
        let tokens = self.tokens.iter().map(|(name, token)| Canary::new(*name, signature(token)));
        tokens.collect()
    }
}

/// Canaries for a secret key as text and as bytes.
fn key_canaries(name: &str, keys: &Keys, allowed_in: &[PathBuf]) -> Vec<Canary> {
    let text = keys.secret_key.to_text();
    let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix("pisk_").unwrap()).unwrap();
    let forms = [Canary::new(format!("{name}, text"), text.as_bytes()), Canary::new(name, bytes)];
    forms.map(|form| allowed_in.iter().fold(form, Canary::allowed_in)).into()
}

/// A canary for each `.key` file under `dir`, allowed only in that file.
fn file_canaries(dir: &Path) -> Vec<Canary> {
    let mut canaries = Vec::new();
    for path in paths_below(dir) {
        if path.extension().is_some_and(|extension| extension == "key") {
            let mode = std::fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{} is accessible to other users", path.display());
            let text = String::from_utf8(std::fs::read(&path).unwrap()).unwrap();
            let body = text.lines().filter(|line| !line.starts_with("-----")).max_by_key(|line| line.len());
            canaries.push(Canary::new(path.display().to_string(), body.unwrap()).allowed_in(&path));
        }
    }
    canaries
}

/// Canaries for the key that wraps the region's seeds.
fn seal_canaries(dir: &Path) -> Vec<Canary> {
    let path = dir.join("keys").join(format!("seal-{US}"));
    let text = std::fs::read_to_string(&path).unwrap();
    let keys = text.lines().filter_map(|line| Some((line, STANDARD.decode(line).ok()?)));
    let keys = keys.filter(|(_, key)| key.len() == 32);
    let canaries: Vec<_> = keys
        .flat_map(|(text, key)| [Canary::new("a seal key, text", text), Canary::new("a seal key", key)])
        .map(|canary| canary.allowed_in(&path))
        .collect();
    assert_eq!(canaries.len(), 2, "one key, in both forms");
    canaries
}

/// Canaries for all secrets of a cluster.
fn canaries(cluster: &TestCluster, holder: &Holder) -> Canaries {
    let dir = cluster.dir();
    let own = [dir.join("config"), dir.join("keys")];
    let mut all = vec![Canary::new("a password", PASSWORD)];
    all.extend(key_canaries("the operator's key", &cluster.operator_keys().unwrap(), &own));
    all.extend(key_canaries("the tenant's key", &holder.keys, &own));
    all.extend(holder.canaries());
    let files = file_canaries(dir);
    assert!(files.len() >= 5, "the authority, three nodes and a gateway have keys");
    all.extend(files);
    all.extend(seal_canaries(dir));
    Canaries::new(all)
}

/// Provokes every kind of success and error with the typed client.
async fn send_all_requests(cluster: &Cluster, holder: &Holder, outputs: &mut Outputs) {
    let client = holder.client(cluster, 0);
    let mut watch = client.watch(secrets::WatchRequest::default(), options()).unwrap();
    let id = CallOptions { request_id: Some(new_request_id()), ..options() };
    for _ in 0..2 {
        client.create(request::create("one", payload("first")), id.clone()).await.unwrap();
    }
    client.update(request::update("one", payload("second")), options()).await.unwrap();
    client.update(request::update("one", payload("second")), options()).await.unwrap();
    assert_eq!(access(&client, "one").await.unwrap(), payload("second"));
    for kind in ["created", "updated"] {
        let seen = watch.next().await.unwrap().unwrap();
        outputs.record("a watch", format!("{kind}: {seen:?}"));
    }
    outputs.record("a list", format!("{:?}", client.list(secrets::ListRequest::default(), options()).await));
    let get = request::get("one");
    outputs.record("a get", format!("{:?}", client.get(get, options()).await.unwrap()));

    let again = request::create("one", payload("third"));
    outputs.refused("a name that is taken", client.create(again, options()).await);
    let stale = secrets::UpdateRequest { expect_revision: 1, ..request::update("one", payload("third")) };
    outputs.refused("a precondition", client.update(stale, options()).await);
    let missing = request::update("two", payload("third"));
    outputs.refused("what is not there", client.update(missing, options()).await);
    let large = format!("{PASSWORD}{}", "x".repeat(4_096));
    outputs.refused("too large", client.create(request::create("large", payload(&large)), options()).await);
    let huge = format!("{PASSWORD}{}", "x".repeat(300_000)).into_bytes();
    outputs.refused("too large for a message", client.create(request::create("huge", huge), options()).await);
    for (what, text) in [
        ("no JSON", PASSWORD.to_owned()),
        ("half of it", format!(r#"{{"auths":{{"r.example.com":{{"username":"bob","password":"{PASSWORD}"#)),
        ("no auths", format!(r#"{{"{PASSWORD}":"{PASSWORD}"}}"#)),
        (
            "a field of another type",
            format!(r#"{{"auths":{{"r.example.com":{{"username":["{PASSWORD}"]}}}}}}"#),
        ),
        ("no entries", format!(r#"{{"auths":"{PASSWORD}"}}"#)),
        ("a bad auth", format!(r#"{{"auths":{{"r.example.com":{{"auth":"{PASSWORD}"}}}}}}"#)),
        ("no UTF-8", format!("{PASSWORD}\u{7f}")),
    ] {
        let mut bytes = text.into_bytes();
        if what == "no UTF-8" {
            bytes.push(0xff);
        }
        outputs.refused(what, client.create(request::create("malformed", bytes), options()).await);
    }
    let elsewhere =
        secrets::CreateRequest { region: "mars".to_owned(), ..request::create("x", payload("x")) };
    outputs.refused("an unknown region", client.create(elsewhere, options()).await);
    let selector = secrets::ListRequest { label_selector: "a in (".to_owned(), ..Default::default() };
    outputs.refused("a bad selector", client.list(selector, options()).await);
    for token in 1..holder.tokens.len() {
        let refused = access(&holder.client(cluster, token), "one").await;
        outputs.refused(holder.tokens[token].0, refused);
    }
    let operator = cluster.operator(US).unwrap();
    outputs.refused("an operator's access", access(&operator, "one").await);
}

/// Passes valid and invalid secrets to `pi` in files, on stdin and as arguments.
async fn run_pi(cluster: &TestCluster, lines: &CommandLines, outputs: &mut Outputs) {
    let files = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| {
        let path = files.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path
    };
    let pi = Pi::configured(cluster.dir());
    let password = write("password", PASSWORD.as_bytes());
    let docker = ["--docker-username=bob", "--docker-password-stdin"];
    outputs
        .pi(&pi, &[&["secret", "create", "cli"][..], &docker].concat(), Some(&password), Expected::Success)
        .await;
    outputs
        .pi(&pi, &[&["secret", "create", "cli"][..], &docker].concat(), Some(&password), Expected::Refused)
        .await;
    let other = write("other", format!("{PASSWORD}other").as_bytes());
    outputs
        .pi(&pi, &[&["secret", "update", "cli"][..], &docker].concat(), Some(&other), Expected::Success)
        .await;
    let file = format!("--docker-password-file={}", password.display());
    outputs
        .pi(&pi, &["secret", "create", "by-file", "--docker-username=bob", &file], None, Expected::Success)
        .await;
    let manifest = |data: &str| {
        format!(
            "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/dockerconfigjson\nmetadata: {{name: m}}\n{data}\n"
        )
    };
    let json = String::from_utf8(payload("applied")).unwrap();
    let good =
        write("good.yaml", manifest(&format!("stringData: {{.dockerconfigjson: '{json}'}}")).as_bytes());
    outputs.pi(&pi, &["apply", "-f", good.to_str().unwrap()], None, Expected::Success).await;
    outputs.pi(&pi, &["replace", "-f", good.to_str().unwrap(), "-o", "yaml"], None, Expected::Success).await;
    for (at, data) in [
        format!("data: {{.dockerconfigjson: '{PASSWORD}'}}"),
        format!("stringData: {{.dockerconfigjson: '{PASSWORD}'}}"),
        format!("stringData: {{.dockerconfigjson: ['{PASSWORD}']}}"),
        format!("stringData: {{password: '{PASSWORD}'}}"),
        format!("stringData: '{PASSWORD}"),
    ]
    .iter()
    .enumerate()
    {
        let bad = write(&format!("bad-{at}.yaml"), manifest(data).as_bytes());
        outputs.pi(&pi, &["apply", "-f", bad.to_str().unwrap()], None, Expected::Refused).await;
    }
    let bad = write("bad.json", format!(r#"{{"auths":{{"r.example.com":"{PASSWORD}"}}}}"#).as_bytes());
    let from = format!("--from-file={}", bad.display());
    outputs.pi(&pi, &["secret", "create", "bad", &from], None, Expected::Refused).await;
    for args in [
        &["secret", "list", "-A"][..],
        &["secret", "get", "cli"],
        &["secret", "get", "cli", "-o", "yaml"],
        &["secret", "list", "-o", "json"],
        &["describe", "secrets", "cli"],
        &["info"],
        &["credential", "list"],
        &["config", "view"],
        &["region", "list"],
        &["cluster", "rotate-key", "-r", US],
        &["cluster", "keys", "-r", US],
    ] {
        outputs.pi(&pi, args, None, Expected::Success).await;
    }
    // Positive control: the sampler must see a password argument. The output must still be clean.
    let given = format!("--docker-password={PASSWORD}");
    for number in 0..40 {
        let name = format!("given-{number}");
        outputs
            .pi(&pi, &["secret", "create", &name, "--docker-username=bob", &given], None, Expected::Success)
            .await;
        outputs.pi(&pi, &["secret", "delete", &name], None, Expected::Success).await;
        if lines.saw_password_argument() {
            return;
        }
    }
    panic!("the command line of pi was never seen");
}

/// Stops a follower until the log is purged, so that it needs a snapshot.
async fn catch_up_by_snapshot(cluster: &mut TestCluster, load: &Load) {
    let leader = cluster.await_leader(US).await.unwrap();
    let follower = leader % 3 + 1;
    let before = cluster.node_status(US, follower).await.unwrap().last_log_index;
    cluster.stop(Role::Region, US, follower).await.unwrap();
    let purged = || async {
        let now = cluster.node_status(US, leader).await.ok()?;
        (now.purged_index > before).then_some(now.purged_index)
    };
    let gone = load.until("the log is purged behind the follower", purged).await.unwrap();
    cluster.start(Role::Region, US, follower).unwrap();
    let caught_up = || async {
        let now = cluster.node_status(US, follower).await.ok()?;
        (now.snapshot_index >= gone && now.applied_index > gone).then_some(())
    };
    eventually("the follower has a snapshot and more", caught_up).await.unwrap();
    load.progress(20).await.unwrap();
}

/// Aborts a process, checks that it dumps no core, and restarts it.
async fn crash(cluster: &mut TestCluster, role: Role, region: &str, node: u64) {
    let process = cluster.process(role, region, node).clone();
    let pid = process.pid.unwrap();
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
    let core = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
    assert_eq!(core.split_whitespace().collect::<Vec<_>>()[4..6], ["0", "0"], "{core}");
    // The process has inherited this directory.
    let cwd = std::env::current_dir().unwrap();
    let cores = || {
        let of = |dir: &Path| {
            let entries = std::fs::read_dir(dir).unwrap().flatten();
            let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
            names.filter(|name| name.starts_with("core")).collect::<Vec<_>>()
        };
        [of(&cwd), of(&process.dir)].concat()
    };
    let before = cores();
    process.signal(Signal::ABORT).unwrap();
    await_exit(&process).await;
    assert_eq!(cores(), before, "no core is dumped");
    cluster.start(role, region, node).unwrap();
}

/// Verifies the audit trails of the stopped nodes.
fn audit_verify(cluster: &Cluster, outputs: &mut Outputs) {
    for node in 1..=3 {
        let process = cluster.process(Role::Region, US, node);
        for command in ["verify", "heads"] {
            let ran = pi_region(process, &["audit", command]);
            assert_eq!(ran.code, Exit::Success, "audit {command}: {ran:?}");
            outputs.record(&format!("pi-region audit {command}"), ran.printed());
        }
    }
}

fn traffic(canaries: &Canaries, passed: &[Traffic], listener: Listener) -> Findings {
    let mut findings = Findings::default();
    for passed in passed.iter().filter(|passed| passed.listener == listener) {
        findings.add(canaries.in_bytes(&passed.name, passed.bytes()));
    }
    findings
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_secret_leaks_into_files_output_command_lines_or_traffic() {
    let lines = CommandLines::watch();
    let mut tap = None;
    let mut cluster = TestCluster::start("canary", |spec: &mut Spec| {
        one_region(spec);
        small_snapshots(spec);
        spec.insecure_tokens = false;
        spec.log = VERBOSE_LOG.to_owned();
        tap = Some(Wiretap::install(spec).unwrap());
    })
    .await
    .unwrap();
    let tap = tap.unwrap();
    let holder = Holder::new(&cluster, &tenant("canary")).await;
    let canaries = canaries(&cluster, &holder);
    let (mut outputs, dir) = (Outputs::default(), cluster.dir().to_owned());

    send_all_requests(&cluster, &holder, &mut outputs).await;
    run_pi(&cluster, &lines, &mut outputs).await;
    // Sampling is costly, and the later steps only start the same servers again.
    let mut seen = Findings::default();
    for line in lines.stop() {
        seen.add(canaries.in_bytes(&String::from_utf8_lossy(&line).replace('\0', " "), &line));
    }
    seen.assert_clean("command lines", 10, 500);
    canaries.in_dir(&dir).unwrap().assert_clean("files after requests", 50, 1 << 20);

    let load = Load::light(&cluster, US).await.unwrap();
    catch_up_by_snapshot(&mut cluster, &load).await;
    canaries.in_dir(&dir).unwrap().assert_clean("files after a snapshot", 50, 1 << 20);
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.kill(Role::Region, US, leader).await.unwrap();
    load.progress(20).await.unwrap();
    cluster.start(Role::Region, US, leader).unwrap();
    await_caught_up(&cluster, US, leader).await.unwrap();
    let leader = cluster.await_leader(US).await.unwrap();
    crash(&mut cluster, Role::Region, US, leader).await;
    crash(&mut cluster, Role::Gateway, "", 1).await;
    await_caught_up(&cluster, US, leader).await.unwrap();
    load.verified(&cluster).await;

    // On a slow machine, the holder's first token has expired by now.
    let client = token_client(&cluster, US, signed_token(&holder.keys, US, 0).expose());
    assert_eq!(access(&client, "one").await.unwrap(), payload("second"));
    for node in 1..=3 {
        outputs.record("a status", format!("{:?}", cluster.node_status(US, node).await.unwrap()));
        for path in ["/metrics", "/readyz?verbose"] {
            let (_, answer) =
                scrape(cluster.process(Role::Region, US, node), path).await.expect("it monitors");
            outputs.record(path, answer);
        }
    }

    cluster.down().await.unwrap();
    audit_verify(&cluster, &mut outputs);
    canaries.in_dir(&dir).unwrap().assert_clean("files in the end", 50, 1 << 20);
    outputs.scan(&canaries).assert_clean("output and errors", 50, 10_000);
    let passed = tap.passed();
    for passed in passed.iter().filter(|passed| passed.bytes().len() > 2) {
        assert_eq!(passed.bytes()[0], 0x16, "{} does not begin with a handshake of TLS", passed.name);
    }
    // The 200 writes before the first purge alone exceed this minimum.
    for listener in [Listener::Peers, Listener::Gateways] {
        traffic(&canaries, &passed, listener).assert_clean(&format!("{listener:?}"), 4, 100_000);
    }
    // Positive control: the scan finds a planted password.
    let planted = dir.join(US).join("1/log");
    std::fs::write(&planted, [std::fs::read(&planted).unwrap(), PASSWORD.as_bytes().to_vec()].concat())
        .unwrap();
    assert_eq!(canaries.in_dir(&dir).unwrap().leaks.len(), 1);
    std::fs::remove_file(&planted).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_exchange_only_sealed_payloads_even_without_tls() {
    let mut tap = None;
    let mut cluster = TestCluster::start("beneath", |spec: &mut Spec| {
        one_region(spec);
        small_snapshots(spec);
        spec.insecure_plaintext = true;
        tap = Some(Wiretap::install(spec).unwrap());
    })
    .await
    .unwrap();
    let tap = tap.unwrap();
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    catch_up_by_snapshot(&mut cluster, &load).await;
    load.stop().await.unwrap().verify().await.unwrap();
    // Positive control: peers receive secret names in plaintext.
    let name = tenant("name-of-a-secret-that-is-none");
    let client = cluster.client(&tenant("beneath"), US).await.unwrap();
    store(&client, &name, payload("first")).await;
    await_equal_replicas(&cluster, US).await.unwrap();
    let passed = tap.passed();
    let password = Canaries::new(vec![Canary::new("a password", PASSWORD)]);
    traffic(&password, &passed, Listener::Peers).assert_clean("peers, in plaintext", 4, 100_000);
    let names = Canaries::new(vec![Canary::new("a name", name)]);
    assert!(!traffic(&names, &passed, Listener::Peers).leaks.is_empty(), "the wiretap saw peer traffic");
    // Gateways send unsealed payloads, which only TLS protects.
    assert!(
        !traffic(&password, &passed, Listener::Gateways).leaks.is_empty(),
        "the wiretap saw gateway traffic"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_a_new_credential_are_in_its_file_and_nowhere_else() {
    let cluster = TestCluster::start("keys", |spec: &mut Spec| {
        one_node(spec);
        spec.insecure_tokens = false;
        spec.log = VERBOSE_LOG.to_owned();
    })
    .await
    .unwrap();
    let (pi, mut outputs) = (Pi::configured(cluster.dir()), Outputs::default());
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("bob.yaml");
    let output = format!("--output={}", file.display());
    outputs
        .pi(
            &pi,
            &["credential", "create", "bob", "--tenant=acme", "--role=admin", &output],
            None,
            Expected::Success,
        )
        .await;
    let text = std::fs::read_to_string(&file).unwrap();
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned();
    let (id, secret) = (field("access-key: "), field("secret-key: "));
    let from = format!("--from-file={}", file.display());
    outputs.pi(&pi, &["config", "set-credentials", "bob", &from], None, Expected::Success).await;
    outputs.pi(&pi, &["-u", "bob", "secret", "list"], None, Expected::Success).await;
    outputs.pi(&pi, &["config", "view"], None, Expected::Success).await;
    outputs.pi(&pi, &["credential", "disable", &id], None, Expected::Success).await;
    outputs.pi(&pi, &["-u", "bob", "secret", "list"], None, Expected::Refused).await;
    let request = admin::ListCredentialsRequest::default();
    let listed = cluster.operator(US).unwrap().list_credentials(request, options()).await.unwrap();
    outputs.record("credentials", format!("{listed:?}"));
    let keys =
        Keys { access_key_id: id.parse().unwrap(), secret_key: pi_auth::SecretKey::parse(&secret).unwrap() };
    let own = [cluster.dir().join("config")];
    let canaries = Canaries::new(key_canaries("the key", &keys, &own));
    canaries.in_dir(cluster.dir()).unwrap().assert_clean("files", 10, 100_000);
    outputs.scan(&canaries).assert_clean("output", 7, 500);
    assert!(!canaries.in_bytes("its file", &text).leaks.is_empty());
}
