//! Changes passwords while a real kubelet keeps pulling from a real registry.
//!
//! No cloud is involved. [`Cloud`] issues tokens as users of the local registry, and a shell script
//! is the credential helper. The job's command line comes from the systemd unit.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use pi_client::{CallOptions, pods};
use pi_e2e::files::read;
use pi_e2e::kubelet::{Fixture, events};
use pi_e2e::{Exit, PATIENCE, Pi, Registry, canary, request, shared, tenant};
use serde_json::{Value, json};
use tokio::time::sleep;

const TOKEN_LIFE: Duration = Duration::from_secs(20);
/// The job renews a token after half its life, so these renewals outlast the first token.
const RENEWALS: usize = 3;
/// The pause between two runs of the job, and between two pulls.
const PAUSE: Duration = Duration::from_secs(1);

/// The arguments of `pi` in the systemd unit.
fn job_arguments(secret: &str, options: &str) -> Vec<String> {
    let unit = read("deploy/systemd/pi-renew@.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/pi ")).unwrap();
    line.replace("%i", secret).replace("$OPTIONS", options).split_whitespace().map(str::to_owned).collect()
}

#[derive(Clone)]
struct Token {
    user: String,
    password: String,
    expires: SystemTime,
}

/// Issues tokens, and has the helper and the Docker configuration that return the newest.
struct Cloud<'a> {
    registry: &'a Registry,
    dir: tempfile::TempDir,
    valid: VecDeque<Token>,
}

impl<'a> Cloud<'a> {
    fn new(registry: &'a Registry) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({ "credHelpers": { registry.address(): "cloud" } });
        fs::write(dir.path().join("config.json"), config.to_string()).unwrap();

        let helper = dir.path().join("docker-credential-cloud");
        fs::write(&helper, "#!/bin/sh\nexec cat \"$DOCKER_CONFIG/answer\"\n").unwrap();
        fs::set_permissions(helper, fs::Permissions::from_mode(0o755)).unwrap();
        Self { registry, dir, valid: VecDeque::new() }
    }

    /// Issues a token in ECR's form, which contains its expiry time.
    fn issue(&mut self, life: Duration) -> Token {
        let expires = SystemTime::now() + life;
        let expires_ms = expires.duration_since(UNIX_EPOCH).unwrap().as_millis();
        let password = STANDARD.encode(json!({ "expiration": expires_ms as f64 / 1_000.0 }).to_string());
        let token = Token { user: format!("token-{expires_ms}"), password, expires };

        self.registry.set_password(&token.user, &token.password).unwrap();
        self.answer(&token);
        self.valid.push_back(token.clone());
        token
    }

    fn answer(&self, token: &Token) {
        let answer = json!({ "Username": token.user, "Secret": token.password });
        fs::write(self.dir.path().join("answer"), answer.to_string()).unwrap();
    }

    fn revoke_expired(&mut self) {
        while self.valid.front().is_some_and(|it| it.expires <= SystemTime::now()) {
            self.registry.remove_user(&self.valid.pop_front().unwrap().user).unwrap();
        }
    }

    /// Runs the job once, and revokes tokens on time meanwhile.
    async fn run_job(&mut self, pi: &Pi) -> std::process::Output {
        let args = job_arguments("cloud", &format!("--registry-ca={}", self.registry.ca().display()));
        let mut command = pi.command(&args.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
        let path = format!("{}:{}", self.dir.path().display(), std::env::var("PATH").unwrap());
        command.env("DOCKER_CONFIG", self.dir.path()).env("PATH", path);
        self.during(tokio::process::Command::from(command).output()).await.unwrap()
    }

    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            self.revoke_expired();
            if let Ok(done) = tokio::time::timeout(Duration::from_millis(100), &mut work).await {
                return done;
            }
        }
    }
}

/// Creates a pod that asks the registry even if the machine has the image.
async fn create_pod(fixture: &Fixture, name: &str, secret: &str) {
    let image = fixture.registry.reference(secret, "v1");
    let container = json!({"name": "app", "image": image, "imagePullPolicy": "Always"});
    let request = request::create_pod(name, container, &[secret]);
    fixture.client.create_pod(request, CallOptions::default()).await.unwrap();
}

/// Pulls with one pod after another until `work` ends. Each must succeed at its first attempt.
/// Returns the number of pulls.
async fn pull_during(fixture: &Fixture, secret: &str, work: impl Future<Output = ()>) -> usize {
    let is_done = std::cell::Cell::new(false);
    let pulls = async {
        for count in 1.. {
            let is_last = is_done.get();
            let name = format!("{secret}-{count}");
            create_pod(fixture, &name, secret).await;
            let pod = fixture.becomes(&name, "ImagesPulled").await;
            assert_eq!(events(&pod), ["Scheduled", "Pulling", "Pulled"], "{:#?}", pod.events);

            let request = pods::DeleteRequest { name, ..Default::default() };
            fixture.client.delete_pod(request, CallOptions::default()).await.unwrap();
            if is_last {
                return count;
            }
            sleep(PAUSE).await;
        }
        unreachable!("the range has no end")
    };
    let work = async {
        work.await;
        is_done.set(true);
    };
    tokio::join!(pulls, work).0
}

async fn readers(fixture: &Fixture, secret: &str) -> Value {
    fixture.pi.json(&["secret", "readers", secret]).await["regions"][0].take()
}

async fn renew_tokens(fixture: &Fixture) {
    let mut cloud = Cloud::new(&fixture.registry);
    let first = cloud.issue(TOKEN_LIFE);
    fixture.create_secret("cloud", fixture.registry.payload(&first.user, &first.password)).await;

    let mut runs = 0;
    let renewals = async {
        let deadline = Instant::now() + (TOKEN_LIFE + PATIENCE) * RENEWALS as u32;
        while runs < RENEWALS {
            assert!(Instant::now() < deadline, "only {runs} renewals");
            cloud.issue(TOKEN_LIFE);
            let ran = cloud.run_job(&fixture.pi).await;
            assert!(ran.status.success(), "{ran:?}");
            runs += usize::from(ran.stdout == b"secret/cloud updated\n");
            cloud.during(sleep(PAUSE)).await;
        }
    };
    let pulls = pull_during(fixture, "cloud", renewals).await;
    assert!(pulls > RENEWALS, "{pulls} pulls");
    let expired = fixture.registry.get("/v2/", Some((&first.user, &first.password))).await.unwrap();
    assert_eq!(expired.status, StatusCode::UNAUTHORIZED);

    // Neither a stale token nor a broken helper replaces the stored token.
    cloud.answer(&first);
    assert_eq!(Exit::from(cloud.run_job(&fixture.pi).await.status), Exit::Error);
    fs::remove_file(cloud.dir.path().join("answer")).unwrap();
    assert_eq!(Exit::from(cloud.run_job(&fixture.pi).await.status), Exit::Error);
    assert_eq!(readers(fixture, "cloud").await["generation"], RENEWALS + 1);
}

async fn mistype_a_password(fixture: &Fixture) {
    fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
    let typo = format!("--docker-password={}typo", canary::PASSWORD);
    let ca = format!("--registry-ca={}", fixture.registry.ca().display());
    let server = format!("--docker-server={}", fixture.registry.address());

    let refused = async {
        let ran = fixture
            .pi
            .ends(&["secret", "update", "regcred", &server, &typo, "--verify", &ca], Exit::Error)
            .await;
        assert!(ran.err.contains("401 Unauthorized"), "{ran:?}");
    };
    pull_during(fixture, "regcred", refused).await;

    fixture.pi.ok(&["secret", "update", "regcred", &server, &typo]).await;
    create_pod(fixture, "waiting", "regcred").await;
    fixture.becomes("waiting", "ImagePullBackOff").await;

    fixture.pi.ok(&["secret", "rollback", "regcred"]).await;
    fixture.becomes("waiting", "ImagesPulled").await;

    let listed = readers(fixture, "regcred").await;
    let is_kubelet = |it: &&Value| it["reader"].as_str().unwrap().starts_with("kubelet/");
    let kubelet = listed["readers"].as_array().unwrap().iter().find(is_kubelet).unwrap();
    assert_eq!((&kubelet["generation"], &kubelet["payload"]), (&json!(3), &json!("current")), "{listed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_continue_while_tokens_are_renewed_and_recover_from_a_wrong_password() {
    let fixture = Fixture::start("rotation").await;
    for repository in ["cloud", "regcred"] {
        fixture.registry.push(repository, "v1", 1_000).await.unwrap();
    }
    tokio::join!(renew_tokens(&fixture), mistype_a_password(&fixture));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_keeps_a_token_that_is_still_good() {
    let registry = Registry::start(&[("bob", "opaque")]).await.unwrap();
    let cluster = shared().await.unwrap();
    let tenant = tenant("renew");
    let admin = Pi::of(&cluster, &tenant).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let login = ["--docker-username=bob", "--docker-password=opaque", "--labels=team=a"];
    admin.ok(&[&["secret", "create", "cloud", &server][..], &login].concat()).await;

    // The guide's credential cannot read the secret.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config");
    let writer = Pi::configured(cluster.dir()).create_credential("renew", &tenant, "write", &file).await;

    let mut cloud = Cloud::new(&registry);
    let mut renew = async |pi: &Pi, hours: u64, verb: &str| {
        let token = cloud.issue(Duration::from_secs(hours * 3_600));
        let ran = cloud.run_job(pi).await;
        assert_eq!(
            String::from_utf8_lossy(&ran.stdout),
            format!("secret/cloud {verb}\n"),
            "{hours} h: {ran:?}"
        );
        token
    };
    renew(&writer, 5, "updated").await;
    for hours in [5, 1, 9] {
        renew(&writer, hours, "unchanged").await;
    }
    let stored = renew(&writer, 12, "updated").await;
    renew(&admin, 12, "unchanged").await;
    registry.remove_user(&stored.user).unwrap();
    renew(&admin, 12, "updated").await;

    // A token without an expiry time is always stored.
    cloud.answer(&Token { user: "bob".to_owned(), password: "opaque".to_owned(), ..stored });
    assert_eq!(cloud.run_job(&writer).await.stdout, b"secret/cloud updated\n");
    assert_eq!(admin.ok(&["secret", "list", "-l", "team=a", "-o", "name"]).await.out, "secret/cloud\n");
}
