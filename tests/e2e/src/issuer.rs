//! A local OIDC issuer with HTTPS (`issuer.py`). PyJWT signs its tokens, so that they do not come
//! from the code that verifies them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{LazyLock, Mutex};

use serde_json::{Value, json};

/// The system's Python, which has the packages of `cargo xtask setup`.
const PYTHON: &str = "/usr/bin/python3";

static HAS_PACKAGES: LazyLock<bool> = LazyLock::new(|| {
    let import = Command::new(PYTHON).args(["-c", "import jwt, cryptography"]).output();
    import.is_ok_and(|it| it.status.success())
});

/// A running issuer. It is killed on drop.
pub struct Issuer {
    process: Mutex<(Child, BufReader<ChildStdout>)>,
    dir: tempfile::TempDir,
    url: String,
}

impl Issuer {
    /// Starts an issuer that publishes the key `rsa1`, or reports the test as skipped if PyJWT is
    /// missing.
    ///
    /// # Panics
    /// The issuer does not start.
    #[must_use]
    pub fn start_or_skip() -> Option<Self> {
        Self::publishing_or_skip("rsa1")
    }

    /// Like [`Self::start_or_skip`], with another key. `p256` takes far less time to generate.
    ///
    /// # Panics
    /// The issuer does not start.
    #[must_use]
    pub fn publishing_or_skip(key: &str) -> Option<Self> {
        if !*HAS_PACKAGES {
            pi_test_report::skip("needs python3-jwt and python3-cryptography: cargo xtask setup");
            return None;
        }

        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new(PYTHON);
        command.args(["-c", include_str!("issuer.py")]).arg(dir.path());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python starts");
        let mut output = BufReader::new(child.stdout.take().expect("it is piped"));

        let url = read(&mut output).as_str().expect("the first line is the URL").to_owned();
        let issuer = Self { process: Mutex::new((child, output)), dir, url };
        issuer.set(&json!({"published": [key]}));
        Some(issuer)
    }

    /// The value of `iss`.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The CA certificate of its server.
    #[must_use]
    pub fn ca(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// Its entry for a node's setting `issuers`.
    #[must_use]
    pub fn setting(&self, name: &str, kind: &str) -> String {
        format!(r#"{{name="{name}", kind="{kind}", url="{}", ca={:?}}}"#, self.url, self.ca())
    }

    /// Signs a token. The members of `options` are the arguments of `sign` in `issuer.py`.
    ///
    /// # Panics
    /// PyJWT refuses the options.
    #[must_use]
    pub fn sign(&self, options: &Value) -> String {
        self.ask(&json!({"sign": options})).as_str().expect("a token").to_owned()
    }

    /// Sets `published` (key ids), their `use`, `fault` (of the key document) or `github` (options
    /// for signing).
    pub fn set(&self, changes: &Value) {
        self.ask(&json!({"set": changes}));
    }

    /// The number of `fetches` of its keys, or of tokens `issued` as GitHub.
    #[must_use]
    pub fn count(&self, of: &str) -> u64 {
        self.ask(&json!({}))[of].as_u64().unwrap_or_default()
    }

    fn ask(&self, command: &Value) -> Value {
        let (child, output) = &mut *self.process.lock().expect("no test has panicked in here");
        writeln!(child.stdin.as_mut().expect("it is piped"), "{command}").expect("the issuer runs");
        read(output)
    }
}

fn read(output: &mut BufReader<ChildStdout>) -> Value {
    let mut line = String::new();
    output.read_line(&mut line).expect("the issuer runs");
    serde_json::from_str(&line).expect("the issuer answers with JSON")
}

impl Drop for Issuer {
    fn drop(&mut self) {
        if let Ok((child, _)) = self.process.get_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
