//! The cluster, the Kubernetes control plane and the reader's machine, on which the blocks run.
//!
//! The reader's machine is not empty, so that a command cannot rely on a default: no credential has
//! a default region, and Docker's configuration has a personal login. The readers share one shell
//! and one directory, which takes the place of sending files to each other. All of them administer
//! the Kubernetes cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::files::root;
use pi_e2e::generated::GATEWAY;
use pi_e2e::gitea::Gitea;
use pi_e2e::ssh::Machines;
use pi_e2e::{ControlPlane, EU, Issuer, PATIENCE, Registry, US};
use serde_json::json;

use super::block::{Block, Reader};
use crate::manual::guides::shell::{Ran, Shell};
use crate::manual::guides::{BE_PATIENT, output, shell_in};

pub const GITHUB: &str = "https://token.actions.githubusercontent.com";
pub const GITLAB: &str = "https://gitlab.com";
pub const ENTRA: &str = "https://login.microsoftonline.com/TENANT_ID/v2.0";

/// Each region, and the machine of its only node.
const NODES: [(&str, u8); 2] = [(US, 1), (EU, 2)];
/// The user and the password of the reader's own `docker login`. The registry accepts them.
const PERSONAL: (&str, &str) = ("reader", "personal-password");

/// The chart's value `admission` needs these options of the API server.
const ADMISSION_POLICIES: [&str; 2] =
    ["--feature-gates=MutatingAdmissionPolicy=true", "--runtime-config=admissionregistration.k8s.io/v1beta1"];

/// `store PASSWORD NAME…` creates a secret, and `payloads` prints those that `secret list` finds.
const FUNCTIONS: &str = r#"
store() { pi secret create "${@:2}" --docker-server=registry.example.com --docker-username=bob --docker-password-stdin <<<$1; }
payloads() { pi secret list --reveal -o json "$@" | jq -r '.items[].data[] | @base64d'; }"#;

/// Who runs a block that names both an operator and a user of the tenant.
#[derive(Clone, Copy)]
pub enum Choice {
    Operator,
    User,
}

pub struct Site {
    pub choice: Choice,
    pub kube: ControlPlane,
    pub registry: Registry,
    /// The identity provider.
    pub gitea: &'static Gitea,
    /// A local issuer for each other platform of the pages, by its URL.
    pub issuers: BTreeMap<&'static str, Issuer>,
    shell: Shell,
    pub machines: Machines,
    /// The places of the blocks that have run.
    followed: BTreeSet<String>,
}

impl Site {
    /// Starts everything, and stores the secret `regcred`. `None` after a skip.
    pub async fn start() -> Option<Self> {
        if pi_test_report::lacks(&["jq", "openssl", "skopeo"]) {
            return None;
        }
        if let Some(reason) = ControlPlane::skip_reason() {
            pi_test_report::skip(reason);
            return None;
        }
        let issuers = [GITHUB, GITLAB, ENTRA].into_iter().map(|url| Some((url, Issuer::start_or_skip()?)));
        let issuers = issuers.collect::<Option<BTreeMap<_, _>>>()?;
        let gitea = Gitea::shared_or_skip().await?;
        let machines = Machines::start().await?;

        let (kube, ()) = tokio::join!(ControlPlane::start(&ADMISSION_POLICIES), form_regions(&machines));
        let kube = kube.unwrap();
        let registry = Registry::start(&[("bob", "of-the-team"), PERSONAL]).await.unwrap();
        registry.push("team/app", "v1", 1_000).await.unwrap();

        let shell = readers_shell(&machines, &kube, &registry);
        let followed = BTreeSet::new();
        let mut site =
            Self { choice: Choice::User, kube, registry, gitea, issuers, shell, machines, followed };

        let login = json!({"auths": {site.registry.address(): {"auth": personal_auth()}}});
        site.write(".docker/config.json", &login.to_string());
        site.write("ca.crt", &site.read("keys/ca/ca.crt"));
        site.must_run(&Reader::admin(), "store of-the-team regcred --all-regions");
        Some(site)
    }

    /// Runs a block as the reader that it names, checks its exit codes and its output, and returns
    /// that output. Afterwards, no secret may have the reader's personal password.
    pub fn follow(&mut self, block: &Block) -> String {
        let (readers, step, started) = (block.readers(), &block.step, Instant::now());
        let reader = match self.choice {
            Choice::Operator => &readers[0],
            Choice::User => &readers[readers.len() - 1],
        };
        let is_on_host = matches!(reader, Reader::RootOnOneHost | Reader::RootOnEachHost);
        let is_safe = is_on_host || !self.shell.names_system_files(&step.commands);
        assert!(is_safe, "{} would use the machine's own files", block.place);

        // The shell reports no failure of a command that `&&` follows.
        let ran = self.run(reader, &step.commands.replace("&&", ";"));
        println!("{}, as {reader:?}, in {:.1?}:\n{}", block.place, started.elapsed(), ran.output);
        assert_eq!(ran.failures, step.expected_failures(), "unexpected exit codes at {}", block.place);
        if let Some(shown) = &step.shown {
            assert!(output::matches(&shown.text, &ran.output), "{} shows:\n{}", block.place, shown.text);
        }

        let stored = self.must_run(&Reader::admin(), "payloads -A --all-regions");
        let is_leaked = stored.contains(PERSONAL.1) || stored.contains(&personal_auth());
        assert!(!is_leaked, "{} has stored the reader's personal password", block.place);

        self.count_as_followed(block);
        ran.output
    }

    /// Records a block that has run on another machine than the reader's.
    pub fn count_as_followed(&mut self, block: &Block) {
        self.followed.insert(block.place.clone());
    }

    pub fn has_followed(&self, place: &str) -> bool {
        self.followed.contains(place)
    }

    /// Runs commands with only the rights of `reader`.
    pub fn run(&mut self, reader: &Reader, commands: &str) -> Ran {
        let on_host = |(_, machine): (&str, u8)| {
            let host = self.machines.cluster.host(machine);
            format!("ssh {host} 'cd /var && bash -eo pipefail' <<'END_OF_BLOCK'\n{commands}\nEND_OF_BLOCK\n")
        };
        let script = match reader {
            Reader::RootOnOneHost => on_host(NODES[0]),
            Reader::RootOnEachHost => NODES.map(on_host).concat(),
            Reader::Anyone => format!("unset PI_CONFIG\n{commands}"),
            Reader::Operator => format!("export PI_CONFIG=~/config\n{commands}"),
            Reader::User(roles) => format!("export PI_CONFIG={:?}\n{commands}", self.credential_with(roles)),
        };
        self.shell.run(&script)
    }

    /// Runs commands that must succeed, and returns their output.
    pub fn must_run(&mut self, reader: &Reader, commands: &str) -> String {
        let ran = self.run(reader, commands);
        assert!(ran.failures.is_empty(), "{commands}\n{}", ran.output);
        ran.output
    }

    /// Runs a command that must fail, and returns its output.
    pub fn must_fail(&mut self, reader: &Reader, command: &str) -> String {
        let ran = self.run(reader, command);
        assert_eq!(ran.failures, [1], "{command}\n{}", ran.output);
        ran.output
    }

    /// Repeats commands until they succeed with the expected output, for up to [`PATIENCE`].
    pub fn await_output(&mut self, reader: &Reader, commands: &str, is_expected: impl Fn(&str) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let ran = self.run(reader, commands);
            if ran.failures.is_empty() && is_expected(&ran.output) {
                return;
            }
            assert!(Instant::now() < deadline, "{commands}\nstill prints:\n{}", ran.output);
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    /// Waits until the nodes have the keys of all issuers. A person types slower than they fetch.
    pub fn await_issuers(&mut self, region: &str) {
        let command = format!("pi get issuers -r {region} --no-headers");
        self.await_output(&Reader::Operator, &command, |rows| {
            rows.lines().all(|row| row.contains("current"))
        });
    }

    /// Appends a page's sections to the cluster file, with the local issuers in place of others.
    pub fn add_to_cluster_file(&self, sections: &str) {
        let mut sections = sections.to_owned();
        for (url, issuer) in &self.issuers {
            sections =
                sections.replace(&format!("{url:?}"), &format!("{:?}\nca = {:?}", issuer.url(), issuer.ca()));
        }

        let is_local = sections.split("https://").skip(1).all(|rest| rest.starts_with("127.0.0.1:"));
        assert!(is_local, "the nodes would call an outside address:\n{sections}");
        self.write("cluster.toml", &format!("{}\n{sections}", self.read("cluster.toml")));
    }

    /// The text of a file in the readers' directory.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Writes a file in the readers' directory. A script in its directory `bin` becomes a command.
    pub fn write(&self, name: &str, text: &str) {
        write_executable(&self.path(name), text);
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.machines.cluster.path(name)
    }

    /// The file of a credential with exactly these roles, which exists in both regions.
    fn credential_with(&mut self, roles: &[String]) -> PathBuf {
        let name = format!("reader-{}", roles.join("-"));
        let file = self.path(&format!("{name}.yaml"));
        if !file.exists() {
            let options =
                format!("--tenant acme --role {} -r eu-west1,us-central1 --output {file:?}", roles.join(","));
            self.must_run(&Reader::Operator, &format!("pi credential create {name} {options}"));
        }
        file
    }
}

/// Writes a file that only its owner may use, also as a program.
pub fn write_executable(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
}

/// The personal login as Docker stores it.
fn personal_auth() -> String {
    STANDARD.encode(format!("{}:{}", PERSONAL.0, PERSONAL.1))
}

async fn form_regions(machines: &Machines) {
    let cluster = &machines.cluster;
    let mut file = format!("name = 'pi'\ngateways = ['{}']\n", cluster.host(GATEWAY));
    for (region, machine) in NODES {
        file += &format!("[regions.{region}]\nnodes.1 = '{}'\n", cluster.host(machine));
    }
    fs::write(cluster.file(), file).unwrap();

    machines.run("deploy --new --wait 5m").await.succeeded();
    machines.run("form --config config --wait 5m").await.succeeded();
}

fn readers_shell(machines: &Machines, kube: &ControlPlane, registry: &Registry) -> Shell {
    let mut shell = shell_in(&machines.cluster.path(""));
    shell.substitute("/usr/share/pi-secrets/helm", root().join("deploy/helm").to_str().unwrap());
    shell.substitute("pi.example.com", &machines.cluster.host(GATEWAY));
    shell.substitute("registry.example.com", registry.address());
    shell.substitute("123456789012.dkr.ecr.eu-west-1.amazonaws.com", registry.address());

    shell.must_run(&format!(
        "set -o pipefail
        export PATH=~/bin:{:?}:{:?}:$PATH KUBECONFIG={:?} SSL_CERT_FILE={:?} XDG_RUNTIME_DIR=$HOME
        {BE_PATIENT}
        {FUNCTIONS}",
        machines.ssh_dir(),
        ControlPlane::bin_dir(),
        kube.kubeconfig(),
        registry.ca()
    ));
    shell
}
