//! Pulls a private image once a second with Skopeo, which asks the region for the login each time.

use std::fs::{self, File};
use std::process::{Child, Command};

use anyhow::{Result, ensure};
use pi_e2e::Registry;
use serde_json::json;
use tempfile::TempDir;

const USER: &str = "bob";
const PASSWORD: &str = "not-a-real-password";

/// Stores the login in a tenant of its own.
const SETUP: &str = "
pi credential create puller --tenant $TENANT --role write,pull --output puller.yaml
pi --config puller.yaml secret create regcred --from-file login.json
";
/// No pull is repeated. It ends when its directory is gone or has the file `stop`.
const LOOP: &str = "
export PI_CONFIG=$PWD/puller.yaml XDG_RUNTIME_DIR=$PWD REGISTRY_AUTH_FILE=$PWD/auth.json
while [ -e auth.json ] && [ ! -e stop ]; do
    skopeo copy --quiet --src-tls-verify=false docker://$IMAGE dir:image && echo pulled || echo failed
    sleep 1
done
";

/// A registry, and the loop that pulls from it.
pub struct Pulls {
    _registry: Registry,
    dir: TempDir,
    process: Child,
}

impl Pulls {
    /// `shell` turns commands into a process of the region's operator.
    pub async fn start(shell: impl Fn(&str) -> Result<Command>) -> Result<Self> {
        let registry = Registry::start(&[(USER, PASSWORD)]).await?;
        registry.push("app", "v1", 10_000).await?;

        let dir = tempfile::tempdir()?;
        let helpers = json!({"credHelpers": {registry.address(): "pi"}});
        fs::write(dir.path().join("auth.json"), helpers.to_string())?;
        fs::write(dir.path().join("login.json"), registry.payload(USER, PASSWORD))?;
        let setup = shell(SETUP)?.current_dir(&dir).env("TENANT", pi_e2e::tenant("pull")).output()?;
        ensure!(setup.status.success(), "{}", String::from_utf8_lossy(&setup.stdout));

        let mut pull = shell(LOOP)?;
        pull.current_dir(&dir).env("IMAGE", registry.reference("app", "v1"));
        let process = pull.stdout(File::create(dir.path().join("log"))?).spawn()?;
        Ok(Self { _registry: registry, dir, process })
    }

    /// Ends the loop, and checks that every pull has succeeded.
    pub fn stop(mut self) -> Result<()> {
        fs::write(self.dir.path().join("stop"), "")?;
        self.process.wait()?;

        let log = fs::read_to_string(self.dir.path().join("log"))?;
        let (pulled, errors): (Vec<_>, Vec<_>) = log.lines().partition(|line| *line == "pulled");
        ensure!(errors.is_empty() && !pulled.is_empty(), "{} pulls succeeded: {errors:#?}", pulled.len());
        println!("pulls: {}, none failed", pulled.len());
        Ok(())
    }
}
