//! Runs the registry Distribution on 127.0.0.1 with TLS and passwords, for tests and the demo.
//! `registry/image.rs` generates images to push, and `registry/requests.rs` parses the log.
//!
//! The registry runs under a small shell script that kills it on request, or when this process dies
//! in any way. After a panic, its directory is kept for debugging.

mod image;
mod requests;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use parking_lot::Mutex;
use pi_auth::pki::CA_CERTIFICATE_FILE;
use pi_net::https::{Outbound, Policy, Trust};
use pi_runtime::errln;
use pi_runtime::proxy::Rules;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::cluster::Cluster;
use crate::pki;
use crate::wait::{PATIENCE, eventually, pause};
use image::{Image, digest};
pub use requests::Request;

/// Starts the registry `$1` in the directory `$2` and prints its pid. A line on standard input
/// kills it. So does end of input, which means that the parent died; then the files are deleted
/// too.
const SHELL: &str = r#"
"$1" serve "$2/config.yml" >>"$2/log" 2>&1 </dev/null &
echo $!
read -r _ && keep=1
kill -9 $!
wait $!
[ "$keep" ] || rm -rf "$2"
"#;

/// The names of the program: that of Debian, and that of its makers and Fedora.
const PROGRAMS: [&str; 2] = ["docker-registry", "registry"];
/// The user and user agent of pushes. [`Registry::requests`] omits its requests.
const PUSHER: &str = "pi-dev-pusher";
/// bcrypt's minimum cost. Every request pays it, and test passwords need no protection.
const BCRYPT_COST: u32 = 4;
/// The architectures of a multi-platform image. Must include every machine that runs the tests.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// A local container registry. Dropping it stops the process.
pub struct Registry {
    dir: PathBuf,
    /// The directory of the server's certificate and its CA.
    pki: PathBuf,
    address: String,
    client: Outbound,
    /// Users and the hashes of their passwords.
    users: Mutex<BTreeMap<String, String>>,
    /// The password of [`PUSHER`].
    password: String,
    /// `None` while stopped.
    process: Option<Process>,
}

struct Process {
    shell: Child,
    /// The shell's standard input.
    stdin: ChildStdin,
    /// The pid of the registry, not of the shell.
    pid: Pid,
}

/// A pushed multi-platform image.
pub struct Index {
    /// The digest of the index.
    pub digest: String,
    /// The digest of each manifest, by architecture: `amd64`, `arm64`.
    pub manifests: BTreeMap<String, String>,
}

/// A response of the registry.
#[derive(Debug)]
pub struct RegistryResponse {
    /// The HTTP status.
    pub status: StatusCode,
    /// All headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

impl Registry {
    /// The name of the registry's program on the PATH. The error explains how to install it.
    pub(crate) fn program() -> Result<&'static str> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_installed = |name: &&str| std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
        PROGRAMS.into_iter().find(is_installed).context(
            "cannot find the program docker-registry or registry. To install it:\n  \
             Debian, Ubuntu: sudo apt-get install docker-registry && sudo systemctl disable --now docker-registry\n  \
             Fedora:         sudo dnf install docker-distribution\n  \
             others:         https://github.com/distribution/distribution/releases",
        )
    }

    /// Starts a registry in which these users may pull and push everything. Passwords may have at
    /// most 71 bytes, which is bcrypt's limit.
    pub async fn start(users: &[(&str, &str)]) -> Result<Self> {
        Self::start_with(None, users).await
    }

    /// Like [`Self::start`], but with a CA that the cluster's kubelets already trust.
    pub async fn start_for(cluster: &Cluster, users: &[(&str, &str)]) -> Result<Self> {
        Self::start_with(Some(pki::registry_dir(&cluster.spec().dir)), users).await
    }

    /// Uses the CA in `pki`, or creates a new one.
    async fn start_with(pki: Option<PathBuf>, users: &[(&str, &str)]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pi-dev-registry-").tempdir()?.keep();
        let address = crate::ports::reserve_address()?;
        let pki = pki.unwrap_or_else(|| dir.join("pki"));
        let ca = pki::issue_for_registry(&pki)?;
        let client = Outbound::new(&Policy {
            agent: "pi-dev",
            connect_timeout: PATIENCE,
            trust: Trust::Only(&pi_auth::pem::certificates(&ca, &fs::read(&ca)?)?.all),
            allows_plain_http: false,
            proxies: Rules::default(),
        })?;

        let hashes = Mutex::default();
        let password = uuid::Uuid::new_v4().to_string();
        let mut registry = Self { dir, pki, address, client, users: hashes, password, process: None };
        registry.set_password(PUSHER, &registry.password)?;
        for (user, password) in users {
            registry.set_password(user, password)?;
        }

        registry.write_config()?;
        registry.start_again().await?;
        Ok(registry)
    }

    /// `127.0.0.1:PORT`, as in image names. It does not change on restart.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The directory of the registry's files. It is deleted with the registry.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The PEM file of the registry's CA.
    pub fn ca(&self) -> PathBuf {
        self.pki.join(CA_CERTIFICATE_FILE)
    }

    /// The full image name, for a pod's `image`.
    pub fn reference(&self, repository: &str, tag: &str) -> String {
        format!("{}/{repository}:{tag}", self.address)
    }

    /// A `.dockerconfigjson` with a login for this registry.
    pub fn payload(&self, user: &str, password: &str) -> Vec<u8> {
        let entry = json!({"username": user, "password": password});
        json!({"auths": {&self.address: entry}}).to_string().into_bytes()
    }

    /// Adds a user or changes a password, effective from the next request.
    pub fn set_password(&self, user: &str, password: &str) -> Result<()> {
        ensure!(!user.contains(':'), "invalid username {user}: it must not contain a colon");
        let hash = bcrypt::non_truncating_hash(password, BCRYPT_COST)?;
        self.change_users(|users| _ = users.insert(user.to_owned(), hash))
    }

    /// Removes a user.
    pub fn remove_user(&self, user: &str) -> Result<()> {
        self.change_users(|users| _ = users.remove(user))
    }

    fn change_users(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) -> Result<()> {
        let mut users = self.users.lock();
        change(&mut users);
        write_users(&self.dir, &users)
    }

    /// Pushes an image with a random file of `layer_bytes` bytes. Returns the manifest's digest.
    pub async fn push(&self, repository: &str, tag: &str, layer_bytes: usize) -> Result<String> {
        let image = Image::new(image::architecture(), layer_bytes)?;
        self.push_blobs(repository, &image).await?;
        self.push_manifest(repository, tag, image::MANIFEST, image.manifest).await
    }

    /// Pushes a random image for each architecture, and their index under `tag`.
    pub async fn push_index(&self, repository: &str, tag: &str, layer_bytes: usize) -> Result<Index> {
        let mut manifests = BTreeMap::new();
        let mut descriptors = Vec::new();
        for architecture in ARCHITECTURES {
            let image = Image::new(architecture, layer_bytes)?;
            self.push_blobs(repository, &image).await?;
            let mut descriptor = image::descriptor(image::MANIFEST, &image.manifest);
            descriptor["platform"] = json!({"architecture": architecture, "os": "linux"});
            descriptors.push(descriptor);
            let name = digest(&image.manifest);
            self.push_manifest(repository, &name, image::MANIFEST, image.manifest).await?;
            manifests.insert(architecture.to_owned(), name);
        }

        let index = json!({"schemaVersion": 2, "mediaType": image::INDEX, "manifests": descriptors});
        let digest = self.push_manifest(repository, tag, image::INDEX, index.to_string().into()).await?;
        Ok(Index { digest, manifests })
    }

    async fn push_blobs(&self, repository: &str, image: &Image) -> Result<()> {
        for blob in image.layers.iter().chain([&image.config]) {
            let uploads = format!("/v2/{repository}/blobs/uploads/");
            let begun = self.push_one(Method::POST, &uploads, None, Vec::new()).await?;
            let location = begun
                .headers
                .get(header::LOCATION)
                .context("the registry's response to an upload request has no Location header")?;
            let location: Uri = location.to_str()?.parse()?;
            let place =
                location.path_and_query().context("the upload URL that the registry returned has no path")?;
            let whole = format!("{place}&digest={}", digest(blob));
            self.push_one(Method::PUT, &whole, Some("application/octet-stream"), blob.clone()).await?;
        }
        Ok(())
    }

    async fn push_manifest(&self, repository: &str, name: &str, kind: &str, json: Vec<u8>) -> Result<String> {
        let digest = digest(&json);
        self.push_one(Method::PUT, &format!("/v2/{repository}/manifests/{name}"), Some(kind), json).await?;
        Ok(digest)
    }

    async fn push_one(
        &self,
        method: Method,
        path: &str,
        kind: Option<&str>,
        body: Vec<u8>,
    ) -> Result<RegistryResponse> {
        let what = format!("{method} {path}");
        let mut request = self.request(path, Some((PUSHER, &self.password)))?;
        if let Some(kind) = kind {
            request = request.header(header::CONTENT_TYPE, kind);
        }
        let answer =
            self.send(request.method(method).header(header::USER_AGENT, PUSHER), body.into()).await?;
        ensure!(answer.status.is_success(), "{what}: {answer:?}");
        Ok(answer)
    }

    /// Sends a GET request, with an optional user and password.
    pub async fn get(&self, path: &str, credential: Option<(&str, &str)>) -> Result<RegistryResponse> {
        let request = self.request(path, credential)?.header(header::ACCEPT, image::MANIFEST);
        self.send(request.header(header::ACCEPT, image::INDEX), Bytes::new()).await
    }

    fn request(&self, path: &str, credential: Option<(&str, &str)>) -> Result<http::request::Builder> {
        let request = http::Request::get(format!("https://{}{path}", self.address));
        let Some((user, password)) = credential else { return Ok(request) };
        let mut basic: HeaderValue =
            format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))).parse()?;
        basic.set_sensitive(true);
        Ok(request.header(header::AUTHORIZATION, basic))
    }

    async fn send(&self, request: http::request::Builder, body: Bytes) -> Result<RegistryResponse> {
        // A pooled connection would not survive a restart of the registry.
        let request = request.header(header::CONNECTION, "close").body(body)?;
        let response = self.client.execute(request.try_into()?).await.context("calling the registry")?;

        let (status, headers) = (response.status(), response.headers().clone());
        Ok(RegistryResponse { status, headers, body: response.bytes().await? })
    }

    /// All requests since the first start, oldest first, except pushes. A pending request appears
    /// as soon as it is authenticated.
    pub fn requests(&self) -> Result<Vec<Request>> {
        Ok(requests::read(&fs::read_to_string(self.log())?, PUSHER))
    }

    /// Waits for the first request for `repository`; one for `/v2/` does not count. Its start time
    /// is from this machine's clock, and accurate to a few milliseconds.
    pub async fn first_request(&self, repository: &str) -> Result<Request> {
        let probe = || async { self.requests().ok()?.into_iter().find(|request| request.is_for(repository)) };
        eventually(&format!("a request for {repository}"), probe).await
    }

    /// Kills the registry. Images and users are kept.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            _ = process.stdin.write_all(b"stop\n");
            _ = process.shell.wait();
        }
    }

    /// Restarts the registry after [`Self::stop`], at the same address.
    pub async fn start_again(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "the registry is already running");
        let before = fs::metadata(self.log()).map_or(0, |log| log.len());
        let pid = self.process.insert(spawn(&self.dir)?).pid;
        let until = Instant::now() + PATIENCE;
        loop {
            let log = fs::read(self.log()).unwrap_or_default();
            let new = String::from_utf8_lossy(log.get(usize::try_from(before)?..).unwrap_or_default());
            if new.contains("listening on ") {
                return Ok(());
            }
            let may_start = !has_ended(pid) && pause(until).await;
            ensure!(may_start, "the registry did not start: {new}");
        }
    }

    /// Suspends the registry with SIGSTOP. Connections still open, but it sends nothing.
    pub async fn hang(&self) -> Result<()> {
        kill_process(self.pid()?, Signal::STOP)?;
        let tasks = format!("/proc/{}/task", self.pid()?.as_raw_nonzero());
        // SIGSTOP reaches the threads one after the other, so wait until all have stopped.
        let hangs = || async {
            let mut tasks = fs::read_dir(&tasks).ok()?.flatten();
            tasks.all(|task| state_of(&task.path()) == Some('T')).then_some(())
        };
        eventually("the registry hangs", hangs).await
    }

    /// Resumes the registry after [`Self::hang`].
    pub fn resume(&self) -> Result<()> {
        Ok(kill_process(self.pid()?, Signal::CONT)?)
    }

    fn pid(&self) -> Result<Pid> {
        Ok(self.process.as_ref().context("the registry is not running")?.pid)
    }

    fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn write_config(&self) -> Result<()> {
        let file = |name: &str| self.dir.join(name).display().to_string();
        let pki = |name: &str| self.pki.join(name).display().to_string();

        // JSON is valid YAML, and needs no manual quoting.
        let config = json!({
            "version": 0.1,
            "log": {"level": "info", "formatter": "json", "accesslog": {"disabled": true}},
            "storage": {"filesystem": {"rootdirectory": file("images")}, "delete": {"enabled": true}},
            "http": {
                "addr": self.address,
                "secret": self.password,
                "tls": {"certificate": pki("registry.crt"), "key": pki("registry.key")},
            },
            "auth": {"htpasswd": {"realm": "pi-dev", "path": file("htpasswd")}},
        });

        Ok(fs::write(self.dir.join("config.yml"), config.to_string())?)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
        if std::thread::panicking() {
            errln!("keeping the registry's directory for debugging: {}", self.dir.display());
        } else {
            _ = fs::remove_dir_all(&self.dir);
        }
    }
}

/// Makes this the only login of the registry in `dir`, which another process may own.
pub(crate) fn replace_logins(dir: &Path, user: &str, password: &str) -> Result<()> {
    let hash = bcrypt::non_truncating_hash(password, BCRYPT_COST)?;
    write_users(dir, &BTreeMap::from([(user.to_owned(), hash)]))
}

fn write_users(dir: &Path, users: &BTreeMap<String, String>) -> Result<()> {
    let text: String = users.iter().map(|(user, hash)| format!("{user}:{hash}\n")).collect();
    let next = dir.join("htpasswd.next");
    let mut file = File::create(&next)?;
    file.write_all(text.as_bytes())?;
    // The registry reloads the file when its mtime changes. The kernel's timestamps are too
    // coarse for two changes in a row.
    file.set_modified(SystemTime::now())?;
    Ok(fs::rename(next, dir.join("htpasswd"))?)
}

fn spawn(dir: &Path) -> Result<Process> {
    let mut shell = Command::new("sh")
        .args(["-c", SHELL, "sh", Registry::program()?])
        .arg(dir)
        // Environment variables would override the registry's configuration.
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        // By default, version 3 sends traces to a port of this machine.
        .env("OTEL_TRACES_EXPORTER", "none")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        // Ctrl-C must not kill the shell before it has cleaned up.
        .process_group(0)
        .spawn()
        .context("cannot start sh")?;
    let stdin = shell.stdin.take().context("cannot open stdin of the shell that runs docker-registry")?;
    let mut line = String::new();
    BufReader::new(shell.stdout.take().context("cannot open stdout of the shell that runs docker-registry")?)
        .read_line(&mut line)?;
    let pid = line.trim().parse().ok().and_then(Pid::from_raw);
    Ok(Process { shell, stdin, pid: pid.context("cannot get the process id of docker-registry")? })
}

/// Whether the registry has exited. It stays a zombie until the shell waits for it.
fn has_ended(pid: Pid) -> bool {
    let state = state_of(Path::new(&format!("/proc/{}", pid.as_raw_nonzero())));
    state.is_none_or(|state| state == 'Z')
}

/// The state letter of a process or thread (proc_pid_stat(5)).
fn state_of(task: &Path) -> Option<char> {
    let stat = fs::read_to_string(task.join("stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Closing the pipe simulates a killed test process.
    #[tokio::test]
    async fn the_registry_exits_and_cleans_up_when_its_parent_dies() {
        let mut registry = Registry::start(&[]).await.unwrap();
        let Process { mut shell, stdin, pid } = registry.process.take().unwrap();
        assert!(!has_ended(pid));
        drop(stdin);
        shell.wait().unwrap();
        assert!(has_ended(pid));
        assert!(!registry.dir.exists());
        assert!(registry.get("/v2/", None).await.is_err());
    }

    #[tokio::test]
    async fn a_failed_registry_start_reports_the_cause() {
        let mut registry = Registry::start(&[]).await.unwrap();
        let port = registry.address.clone();
        registry.stop();
        let _taken = std::net::TcpListener::bind(port).unwrap();
        let error = registry.start_again().await.unwrap_err().to_string();
        assert!(error.contains("address already in use"), "{error}");
    }

    #[test]
    fn a_password_that_bcrypt_would_cut_is_refused() {
        assert!(bcrypt::non_truncating_hash("x".repeat(71), BCRYPT_COST).is_ok());
        assert!(bcrypt::non_truncating_hash("x".repeat(73), BCRYPT_COST).is_err());
    }
}
