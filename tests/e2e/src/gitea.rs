//! A real Gitea on loopback, with sqlite and TLS. One server runs until the test process ends, and
//! each test gets a [`Team`] of its own in it. It serves as a registry and as an identity provider.
//!
//! `cargo xtask setup` installs the program. Otherwise it comes from `PATH`.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result};
use pi_auth::pki;
use pi_dev::reserve_address;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::command::run;
use crate::{Registry, tenant};

/// Where `cargo xtask setup` installs the program, below the user's cache directory.
const INSTALLED: &str = "pi-secrets/gitea-1.25/bin";
/// How long the server may take to start. It needs several CPU seconds.
const START_WITHIN: Duration = Duration::from_secs(180);
/// The user and group `nobody`. Gitea refuses to run as root.
const NOBODY: u32 = 65_534;
const ADMIN: &str = "administrator";
/// The password of every account.
pub const PASSWORD: &str = "password-of-the-account";

/// Runs Gitea in the current directory until standard input closes, which it does however the test
/// process ends. Then deletes the directory.
const SHELL: &str =
    r#"./gitea web >>log 2>&1 </dev/null & cat >/dev/null; kill -9 $!; wait $!; rm -rf "$GITEA_WORK_DIR""#;

/// The running server.
pub struct Gitea {
    dir: PathBuf,
    address: String,
    _shell: Child,
}

/// A private organisation with one image, and an account that may pull it.
pub struct Team {
    /// The account's name.
    pub user: String,
    /// The image's full name.
    pub image: String,
}

/// A team of a new organisation, as a group for single sign-on.
pub struct Group {
    /// Its name in the claim `groups` of a member's ID token.
    pub name: String,
    organisation: String,
    /// The team's path in the API.
    path: String,
}

impl Gitea {
    /// The server. Reports a skip and returns `None` if a program is missing.
    ///
    /// # Panics
    /// The server does not start.
    pub async fn shared_or_skip() -> Option<&'static Self> {
        static SERVER: OnceCell<Gitea> = OnceCell::const_new();
        let Some(program) = program() else {
            pi_test_report::skip("Gitea is not installed (cargo xtask setup)");
            return None;
        };
        if pi_test_report::lacks(&["curl", "git", "skopeo"]) {
            return None;
        }
        Some(SERVER.get_or_try_init(|| Self::start(&program)).await.expect("Gitea starts"))
    }

    async fn start(program: &Path) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pi-e2e-gitea-").tempdir()?.keep();
        let address = reserve_address()?;
        write_files(&dir, &address)?;

        // `nobody` cannot reach a program in root's cache. A child process copies the program: if
        // this process held the copy open while another test forks, it could not be executed.
        run(Command::new("cp").arg(program).arg(dir.join("gitea")))?;
        if is_root() {
            run(Command::new("chown").args(["-R", &format!("{NOBODY}:{NOBODY}")]).arg(&dir))?;
        }

        let create_admin = format!(
            "./gitea migrate && ./gitea admin user create --admin --username {ADMIN} --password {PASSWORD} \
             --email admin@example.com --must-change-password=false"
        );
        run(&mut shell_in(&dir, &create_admin))?;

        // Ctrl-C must not kill the shell before it has cleaned up.
        let mut server = shell_in(&dir, SHELL);
        server.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let this = Self { _shell: server.spawn()?, dir, address };

        let until = Instant::now() + START_WITHIN;
        while let Err(error) = this.call("GET", "version", &Value::Null) {
            if Instant::now() > until {
                return Err(error.context(fs::read_to_string(this.dir.join("log"))?));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(this)
    }

    /// `127.0.0.1:PORT`, as in image names.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The PEM file of the server's CA.
    #[must_use]
    pub fn ca(&self) -> PathBuf {
        self.dir.join(pki::CA_CERTIFICATE_FILE)
    }

    /// Creates an account that belongs to no organisation, and returns its name.
    pub fn create_user(&self) -> String {
        let name = tenant("bot");
        let email = format!("{name}@example.com");
        let user =
            json!({"username": name, "password": PASSWORD, "email": email, "must_change_password": false});
        self.api("POST", "admin/users", &user);
        name
    }

    /// Forbids an account to log in.
    pub fn block_user(&self, user: &str) {
        let change = json!({"login_name": user, "source_id": 0, "prohibit_login": true});
        self.api("PATCH", &format!("admin/users/{user}"), &change);
    }

    /// Creates a private organisation, and a team in it whose members may pull its images.
    pub fn create_group(&self, members: &[&str]) -> Group {
        let organisation = tenant("team");
        self.api("POST", "orgs", &json!({"username": organisation, "visibility": "private"}));
        let rights = json!({"name": "pullers", "permission": "read", "units_map": {"repo.packages": "read"}});
        let team = self.api("POST", &format!("orgs/{organisation}/teams"), &rights);

        let path = format!("teams/{}", team["id"]);
        for user in members {
            self.api("PUT", &format!("{path}/members/{user}"), &Value::Null);
        }
        Group { name: format!("{organisation}:pullers"), organisation, path }
    }

    /// Removes a member from a group.
    pub fn remove_from_group(&self, group: &Group, user: &str) {
        self.api("DELETE", &format!("{}/members/{user}", group.path), &Value::Null);
    }

    /// Registers a public client of OIDC, and returns its client id.
    pub fn register_application(&self, redirect_url: &str) -> String {
        let client =
            json!({"name": tenant("app"), "redirect_uris": [redirect_url], "confidential_client": false});
        self.api("POST", "user/applications/oauth2", &client)["client_id"].as_str().unwrap().to_owned()
    }

    /// Creates a team, and pushes its image.
    pub async fn create_team(&self) -> Team {
        let user = self.create_user();
        let organisation = self.create_group(&[&user]).organisation;

        let source = Registry::start(&[(ADMIN, PASSWORD)]).await.unwrap();
        source.push("app", "v1", 1_000).await.unwrap();
        let image = format!("{}/{organisation}/app:v1", self.address);
        let mut copy = Command::new("skopeo");
        copy.args(["--insecure-policy", "copy", "--src-tls-verify=false"]).env("SSL_CERT_FILE", self.ca());
        copy.args(["src", "dest"].map(|side| format!("--{side}-creds={ADMIN}:{PASSWORD}")));
        run(copy.args([&source.reference("app", "v1"), &image].map(|it| format!("docker://{it}")))).unwrap();

        Team { user, image }
    }

    /// Creates an access token with one scope, and returns the token.
    pub fn create_token(&self, user: &str, name: &str, scope: &str) -> String {
        let created =
            self.api("POST", &format!("users/{user}/tokens"), &json!({"name": name, "scopes": [scope]}));
        created["sha1"].as_str().unwrap().to_owned()
    }

    /// Revokes an access token.
    pub fn revoke_token(&self, user: &str, name: &str) {
        self.api("DELETE", &format!("users/{user}/tokens/{name}"), &Value::Null);
    }

    /// The sorted names of an account's first 50 tokens.
    pub fn token_names(&self, user: &str) -> Vec<String> {
        let tokens = self.api("GET", &format!("users/{user}/tokens?limit=50"), &Value::Null);
        let names = tokens.as_array().unwrap().iter().map(|token| token["name"].as_str().unwrap().to_owned());
        let mut names = Vec::from_iter(names);
        names.sort();
        names
    }

    fn api(&self, method: &str, path: &str, body: &Value) -> Value {
        self.call(method, path, body).unwrap()
    }

    /// Calls the API as the administrator. An empty body, also of the answer, is `null`.
    fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*", "--request", method]);
        curl.args(["--user", &format!("{ADMIN}:{PASSWORD}"), "--cacert"]).arg(self.ca());
        if !body.is_null() {
            curl.args(["--header", "Content-Type: application/json", "--data", &body.to_string()]);
        }

        let answer = run(curl.arg(format!("https://{}/api/v1/{path}", self.address)))?;
        Ok(if answer.is_empty() { Value::Null } else { serde_json::from_str(&answer)? })
    }
}

/// Writes the certificates and the configuration.
fn write_files(dir: &Path, address: &str) -> Result<()> {
    // The certificate's `pi://` identity grants nothing: no node or gateway trusts this CA.
    let now = SystemTime::now();
    let ca = pki::create_ca(dir, &"gitea".parse()?, now)?;
    let (host, port) = address.split_once(':').context("the address has a port")?;
    let identity = "pi://gitea/gateway/gitea".parse()?;
    pki::issue(&ca, &identity, &[host.to_owned()], pki::Validity::days(now, 1))?.write(dir, "server")?;

    // Each call of the API hashes a password, so the hash has one iteration. The API's pages are so
    // short that a few tokens fill several.
    let at = dir.display();
    let config = format!(
        "[server]
PROTOCOL = https
HTTP_ADDR = {host}
HTTP_PORT = {port}
ROOT_URL = https://{address}/
CERT_FILE = {at}/server.crt
KEY_FILE = {at}/server.key
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 60000
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$1$50
[api]
DEFAULT_PAGING_NUM = 2
[cron.update_checker]
ENABLED = false
"
    );
    fs::create_dir_all(dir.join("custom/conf"))?;
    Ok(fs::write(dir.join("custom/conf/app.ini"), config)?)
}

/// A shell in the server's directory, as the user who runs the server.
fn shell_in(dir: &Path, commands: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", commands]).current_dir(dir).env_clear();
    shell.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    shell.env("HOME", dir).env("GITEA_WORK_DIR", dir).env("USER", "gitea");
    if is_root() {
        shell.uid(NOBODY).gid(NOBODY);
    }
    shell
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn program() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let path = std::env::var_os("PATH").unwrap_or_default();

    let dirs = cache.map(|cache| cache.join(INSTALLED)).into_iter().chain(std::env::split_paths(&path));
    dirs.map(|dir| dir.join("gitea")).find(|program| program.is_file())
}
