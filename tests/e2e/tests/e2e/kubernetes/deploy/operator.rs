//! An operator's directory and shell, for a region in a namespace of its own.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use pi_e2e::command::{output_of, path_with_programs};
use pi_e2e::files::{files_below, root};
use pi_e2e::{CommandOutput, ControlPlane, Exit, Releases, Sandbox, US, assert_has, tenant};
use tempfile::TempDir;

/// The shell's functions. No pod runs, so Helm must not wait for the chart's hook. `by_hand`
/// applies the generated files as `deploy` does, but without its checks.
const FUNCTIONS: &str = r#"
deploy() { pi cluster deploy -f cluster.toml --wait "$WAIT" --chart "$CHART" "$@" -- --no-hooks; }
restore() { pi cluster restore -f cluster.toml -r us-central1 --wait "$WAIT" --chart "$CHART" "$@" -- --no-hooks; }
rotate() { pi-region rotate "$@" cluster.toml --force; }
generate() { pi-region generate cluster.toml "$@"; }
apply_secrets() { kubectl apply --server-side --validate=false -f us-central1/secrets.yaml; }
by_hand() {
    helm upgrade pi "$CHART" --install -n "$NS" --create-namespace -f us-central1/values.yaml -f values.yaml \
        --no-hooks --disable-openapi-validation --description 'pi cluster deploy' "$@" && apply_secrets
}
"#;

pub struct Operator {
    pub kube: ControlPlane,
    pub namespace: String,
    dir: PathBuf,
    /// The value of `--wait`. The commands give a region half of it to answer.
    wait: &'static str,
    /// Also has the directory, unless that belongs to a running region.
    home: TempDir,
    /// Keeps other servers from the gateways' port. It never answers.
    _gateway: Option<TcpListener>,
}

impl Operator {
    /// The files of a region that has no keys and no namespace yet, and that never answers.
    pub async fn new() -> Option<Self> {
        let kube = ControlPlane::shared_or_skip().await?;
        let (home, gateway) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let (namespace, port) = (tenant("deploy"), gateway.local_addr().unwrap().port());

        let dir = home.path().join("operator");
        fs::create_dir(&dir).unwrap();
        let this = Self { kube, namespace, dir, wait: "400ms", home, _gateway: Some(gateway) };
        this.write(
            "cluster.toml",
            &format!(
                "name = 'pi'\ngateways = [{{ host = '127.0.0.1', port = {port}, region = 'us-central1' }}]\n\
                 [regions.us-central1]\nnodes = [1, 2, 3]\nkubernetes.namespace = '{}'\n",
                this.namespace
            ),
        );
        this.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\n");
        Some(this)
    }

    /// Like [`Self::new`], with the keys and the Helm release.
    pub async fn installed() -> Option<Self> {
        let this = Self::new().await?;
        this.ok("generate --new && by_hand").await;
        Some(this)
    }

    /// The operator of a running region in the namespace `pi`, whose files are in `dir`.
    pub fn of_running_region(kube: ControlPlane, dir: PathBuf) -> Self {
        let home = tempfile::tempdir().unwrap();
        let this = Self { kube, namespace: "pi".to_owned(), dir, wait: "1m", home, _gateway: None };
        this.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\n");
        this
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Replaces a text that the cluster file has.
    pub fn edit(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.path("cluster.toml")).unwrap();
        assert!(text.contains(old), "{old:?} in {text}");
        self.write("cluster.toml", &text.replace(old, new));
    }

    /// Adds the region `eu-west1`, and returns the text that the cluster file has gained.
    pub fn add_region(&self) -> String {
        let added = format!(
            ", {{ host = '127.0.0.1.invalid', region = 'eu-west1' }}]\n\
             [regions.eu-west1]\nnodes = [1]\nkubernetes.namespace = '{}-eu'\n",
            self.namespace
        );
        self.edit("' }]\n", &format!("' }}{added}"));
        added
    }

    /// Runs commands in the directory. `$NS` is the namespace.
    pub async fn run(&self, commands: &str) -> CommandOutput {
        let mut path = ControlPlane::bin_dir().into_os_string();
        path.extend([":".as_ref(), path_with_programs().as_os_str()]);

        let mut bash = Command::new("bash");
        bash.args(["-e", "-o", "pipefail", "-c", &format!("{FUNCTIONS}{commands}")]).current_dir(&self.dir);
        bash.env_clear().env("PATH", path).env("HOME", self.home.path());
        bash.env("KUBECONFIG", self.kube.kubeconfig()).env("CHART", root().join("deploy/helm/pi-secrets"));
        bash.env("NS", &self.namespace).env("WAIT", self.wait).envs(ControlPlane::CLIENT_VARIABLES);
        output_of(bash).await.unwrap()
    }

    /// Runs commands that must succeed, and returns both their outputs.
    pub async fn ok(&self, commands: &str) -> String {
        let ran = self.run(commands).await;
        assert_eq!(ran.code, Exit::Success, "{commands}: {ran:#?}");
        ran.printed()
    }

    /// Runs a command that must fail with these words, and change neither a file nor the namespace.
    /// Returns its error.
    pub async fn refused(&self, command: &str, words: &[&str]) -> String {
        let before = (files_below(&self.dir), self.versions().await);
        let ran = self.run(command).await;

        assert!([Exit::Error, Exit::Usage].contains(&ran.code), "{command}: {ran:#?}");
        assert_has(&ran.err, words);
        assert!(before == (files_below(&self.dir), self.versions().await), "{command} has changed something");
        ran.err
    }

    /// Runs the command in backticks that a message suggests, and that starts with `start`.
    pub async fn follow(&self, message: &str, start: &str) -> String {
        let command = message.split('`').find(|piece| piece.starts_with(start));
        self.ok(command.unwrap_or_else(|| panic!("no command {start:?} in {message}"))).await
    }

    /// The name and version of the namespace's Secrets, which include Helm's revisions, and of its
    /// StatefulSets.
    pub async fn versions(&self) -> Vec<String> {
        let mut versions = Vec::new();
        for (group, kind) in [("api/v1", "secrets"), ("apis/apps/v1", "statefulsets")] {
            let list = self.kube.get(&format!("/{group}/namespaces/{}/{kind}", self.namespace)).await;
            let list = list.unwrap().unwrap();
            let objects = list["items"].as_array().unwrap().iter().map(|object| &object["metadata"]);
            versions.extend(objects.map(|it| format!("{kind}/{} {}", it["name"], it["resourceVersion"])));
        }
        versions
    }

    /// A file outside the directory.
    pub fn in_home(&self, name: impl AsRef<Path>) -> PathBuf {
        self.home.path().join(name)
    }
}

/// Starts and forms the cluster file's region, beside a control plane that does not have it yet.
pub async fn form_region(region: &mut Releases) -> Operator {
    let operator = Operator::of_running_region(ControlPlane::start(&[]).await.unwrap(), region.path(""));
    operator.ok("generate --new").await;
    region.roll_out(US).await;
    region.ok("pi cluster form -f cluster.toml").await;
    operator
}

/// A serving region of these nodes, with its Helm release.
pub async fn serving_region(sandbox: &Sandbox, nodes: &[u64]) -> (Releases, Operator) {
    let mut region = Releases::in_sandbox(sandbox);
    region.write_file(&[(US, nodes)]);
    let operator = form_region(&mut region).await;
    operator.ok("by_hand").await;
    (region, operator)
}
