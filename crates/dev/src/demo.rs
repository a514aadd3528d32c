//! The demo of `cargo xtask dev`: runs `pi` commands against a cluster, and prints and checks their
//! output.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Instant;

use anyhow::{Result, ensure};
use pi_runtime::outln;
use pi_types::terminal::shell_path;

use crate::cluster::Cluster;
use crate::credentials::Keys;
use crate::process::{Process, binary};
use crate::registry::Registry;
use crate::wait::{PATIENCE, Progress, pause};

/// A separate tenant, so that the demo and the user's own data do not interfere.
const TENANT: &str = "demo";
const USER: &str = "--docker-username=bob";

#[derive(Clone, Copy)]
struct Demo<'a> {
    dir: &'a Path,
    keys: &'a Keys,
    /// The `--region` of every command.
    region: &'a str,
}

impl Demo<'_> {
    /// Runs `pi`, checks its exit code, and returns its output.
    fn run(&self, args: &[&str], code: i32) -> Result<String> {
        let mut pi = Command::new(binary("pi")?);
        // Clear the environment: PI_SERVER or PI_TOKEN would send our deletions to another cluster.
        pi.env_clear().env("PI_CONFIG", self.dir.join("config"));
        pi.env("PI_ACCESS_KEY", self.keys.access_key_id.as_str());
        pi.env("PI_SECRET_KEY", self.keys.secret_key.to_text().as_str());
        let Output { status, stderr, stdout } = pi.args(args).args(["--region", self.region]).output()?;
        let line = self.line(args);
        let text = String::from_utf8_lossy_owned([stderr, stdout].concat());
        ensure!(
            status.code() == Some(code),
            "expected exit code {code} from `{line}`, but got {status}. Output:\n{text}"
        );
        Ok(text)
    }

    fn line(&self, args: &[&str]) -> String {
        format!("pi {} --region {}", args.join(" "), self.region)
    }

    /// Runs and prints a command whose output must contain `expect`.
    fn show(&self, args: &[&str], code: i32, expect: &str) -> Result<()> {
        outln!("\n$ {}", self.line(args));
        let text = self.run(args, code)?;
        outln!("{}", text.trim_end_matches('\n'));
        ensure!(text.contains(expect), "expected `{expect}` in the output of `{}`", self.line(args));
        Ok(())
    }

    /// Waits until the pod has a status, and shows the pod.
    async fn await_status(&self, status: &str) -> Result<()> {
        let get = ["pod", "get", "app"];
        let until = Instant::now() + PATIENCE;
        let reached = async {
            while !self.run(&get, 0)?.contains(status) {
                ensure!(
                    pause(until).await,
                    "`{status}` did not appear in the output of `{}`",
                    self.line(&get)
                );
            }
            Ok(())
        };

        Progress::new(&format!("waiting for the status {status}")).during(reached).await?;
        self.show(&get, 0, status)
    }

    /// Shows a pod with a private image that waits until its secret is created.
    async fn pull(&self, cluster: &Cluster) -> Result<()> {
        let password = uuid::Uuid::new_v4().to_string();
        let progress = Progress::new("waiting for docker-registry to start");
        let registry = progress.during(Registry::start_for(cluster, &[("bob", &password)])).await?;
        registry.push("demo/app", "v1", 100_000).await?;
        outln!(
            "\n\
             Create a pod before its image pull secret exists. The pod waits, and its image is pulled as \
             soon as the secret is created:"
        );

        let image = format!("--image={}", registry.reference("demo/app", "v1"));
        self.show(&["pod", "create", "app", &image, "--image-pull-secrets=regcred"], 0, "pod/app created")?;
        self.await_status("SecretNotFound").await?;
        let server = format!("--docker-server={}", registry.address());
        let password = format!("--docker-password={password}");
        self.show(&["secret", "create", "regcred", &server, USER, &password], 0, "secret/regcred created")?;
        let created = Instant::now();
        self.await_status("ImagesPulled").await?;
        outln!("\n(the image was pulled {} ms after the secret was created)", created.elapsed().as_millis());
        self.show(&["pod", "describe", "app"], 0, "Successfully pulled image")
    }
}

/// Shows a create, a read, a pull, the quota and the size limit. Deletes what it has created.
pub(crate) async fn run(cluster: &Cluster) -> Result<()> {
    let dir = &cluster.spec().dir;
    if !cluster.processes().iter().any(Process::alive) {
        anyhow::bail!(
            "the cluster is not running. To start it: `pi-dev up --detach --dir {}`",
            shell_path(dir)
        );
    }

    let regions: Vec<&str> = cluster.spec().regions.iter().map(pi_types::RegionName::as_str).collect();
    let demo = Demo { dir, keys: &cluster.tenant_keys(TENANT).await?, region: regions[0] };
    for region in &regions {
        Demo { region, ..demo }.run(&["secret", "delete", "--all"], 0)?;
        Demo { region, ..demo }.run(&["pod", "delete", "--all"], 0)?;
    }

    outln!("\nThe demo runs as tenant {TENANT}, and deletes the secrets and pods it creates.");
    outln!("\nCreate a secret in every region, then read it back from one region:");
    let server = "--docker-server=registry.example.com";
    let password = "--docker-password=not-a-real-password";
    let create = ["secret", "create", "my-secret", server, USER, password, "--docker-email=bob@example.com"];
    Demo { region: &regions.join(","), ..demo }.show(&create, 0, "secret/my-secret created")?;
    demo.show(&["secret", "list"], 0, "my-secret")?;
    demo.show(&["secret", "get", "my-secret", "--reveal", "-o", "yaml"], 0, ".dockerconfigjson")?;

    if cluster.spec().kubelets == 0 {
        outln!("\nSkipping the private image pull, which requires a kubelet: `pi-dev up --kubelets 1`");
    } else if let Err(missing) = Registry::program() {
        outln!("\nSkipping the private image pull: {missing}");
    } else {
        demo.pull(cluster).await?;
        demo.run(&["delete", "pods/app", "secrets/regcred"], 0)?;
    }

    outln!(
        "\n\
         A tenant can have at most eight secrets per region. The demo fills this quota, then shows that \
         a ninth secret is rejected:"
    );

    for number in 2..=8 {
        demo.run(&["secret", "create", &format!("my-secret-{number}"), USER, "--docker-password=x"], 0)?;
    }
    demo.show(&["info"], 0, "8/8")?;
    demo.show(&["secret", "create", "my-secret-9", USER, "--docker-password=x"], 1, "8 of 8")?;

    outln!("\nA secret can hold at most 4,096 bytes. A secret of 4,097 bytes is rejected:");
    for (bytes, code, expect) in [(4_096_usize, 0, "updated"), (4_097, 1, "4096")] {
        let path = dir.join(format!("{bytes}-bytes.json"));
        std::fs::write(&path, payload_of(bytes))?;
        let file = format!("--from-file={}", path.display());
        demo.show(&["secret", "update", "my-secret", &file], code, expect)?;
        std::fs::remove_file(&path)?;
    }

    for region in &regions {
        Demo { region, ..demo }.run(&["secret", "delete", "--all"], 0)?;
    }
    outln!("\nThe demo passed. The errors above were expected.");
    Ok(())
}

/// A valid payload of exactly `bytes` bytes.
fn payload_of(bytes: usize) -> String {
    let head = r#"{"auths":{"registry.example.com":{"username":"bob","password":""#;
    let tail = r#""}}}"#;
    format!("{head}{}{tail}", "x".repeat(bytes - head.len() - tail.len()))
}
