//! The demonstration of `cargo xtask dev`: real `pi` commands against a running cluster, printed with their output,
//! each with an expectation that fails the demonstration when it is not met.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::credentials::Keys;
use crate::files::registry_pki;
use crate::process::{Process, binary};
use crate::registry::Registry;
use crate::wait::Progress;

/// A tenant of its own, so that what a user of the cluster did is not in the way.
const TENANT: &str = "demo";
/// How long a pod may take to become what it must.
const PATIENCE: Duration = Duration::from_secs(30);

struct Demo<'a> {
    config: &'a Path,
    keys: Keys,
}

impl Demo<'_> {
    /// Runs and prints one command; `expect` must be in what it prints, and its exit code must be `code`.
    fn show(&self, args: &[&str], code: i32, expect: &str) -> Result<()> {
        println!("\n$ pi {}", args.join(" "));
        let text = self.run(args, code)?;
        println!("{}", text.trim_end_matches('\n'));
        ensure!(text.contains(expect), "expected `{expect}` in the output of `pi {}`", args.join(" "));
        Ok(())
    }

    /// Runs a command that changes nothing until `expect` is in what it prints, and prints that.
    async fn await_shown(&self, args: &[&str], expect: &str) -> Result<()> {
        let until = Instant::now() + PATIENCE;
        let shown = async {
            while !self.run(args, 0)?.contains(expect) {
                ensure!(Instant::now() < until, "`{expect}` does not show in `pi {}`", args.join(" "));
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        };
        Progress::new(&format!("waiting for the status {expect}")).during(shown).await?;
        self.show(args, 0, expect)
    }

    /// A pod names a secret that is not there; it is made, and the image, which is private, is pulled.
    async fn pull(&self, cluster: &Cluster, region: &str) -> Result<()> {
        let password = uuid::Uuid::new_v4().to_string();
        let pki = registry_pki(&cluster.spec().dir);
        let progress = Progress::new("waiting for docker-registry to start");
        let registry = progress.during(Registry::start_with(Some(pki), &[("bob", &password)])).await?;
        registry.push("demo/app", "v1", 100_000).await?;
        println!(
            "\nA pod whose image is private waits for its secret, and is pulled as soon as that is there:"
        );
        let image = format!("--image={}", registry.reference("demo/app", "v1"));
        let pod = ["pod", "create", "app", &image, "--image-pull-secrets=regcred", "--region", region];
        self.show(&pod, 0, "pod/app created")?;
        self.await_shown(&["pod", "get", "app", "--region", region], "SecretNotFound").await?;
        let server = format!("--docker-server={}", registry.address());
        let password = format!("--docker-password={password}");
        let secret =
            ["secret", "create", "regcred", &server, "--docker-username=bob", &password, "--region", region];
        self.show(&secret, 0, "secret/regcred created")?;
        let created = Instant::now();
        self.await_shown(&["pod", "get", "app", "--region", region], "ImagesPulled").await?;
        println!("\n(shown {} ms after the secret was created)", created.elapsed().as_millis());
        self.show(&["pod", "describe", "app", "--region", region], 0, "Successfully pulled image")
    }

    fn run(&self, args: &[&str], code: i32) -> Result<String> {
        let mut pi = Command::new(binary("pi")?);
        // The user's PI_SERVER or PI_TOKEN would send these commands, deletions too, elsewhere.
        pi.env_clear();
        pi.args(args).env("PI_CONFIG", self.config);
        pi.env("PI_ACCESS_KEY", self.keys.access_key_id.as_str());
        pi.env("PI_SECRET_KEY", self.keys.secret_key.to_text().as_str());
        let output = pi.output()?;
        let text =
            String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.code() == Some(code),
            "`pi {}` ended with {}, expected exit code {code}:\n{text}",
            args.join(" "),
            output.status
        );
        Ok(text)
    }
}

/// Shows create in both regions, list, read back, the 9th secret and the 4,097th byte refused, as a tenant of its own, and leaves
/// nothing of it.
pub(crate) async fn run(cluster: &Cluster) -> Result<()> {
    let dir = &cluster.spec().dir;
    ensure!(
        cluster.processes().iter().any(Process::alive),
        "the cluster is not running. Start it with: pi-dev up --detach --dir {}",
        dir.display()
    );
    let demo = Demo { config: &dir.join("config"), keys: cluster.tenant_keys(TENANT).await? };
    let regions: Vec<&str> = cluster.spec().regions.iter().map(pi_types::RegionName::as_str).collect();
    let all = regions.join(",");
    let region = regions[0];
    for region in &regions {
        demo.run(&["secret", "delete", "--all", "--region", region], 0)?;
        demo.run(&["pod", "delete", "--all", "--region", region], 0)?;
    }
    println!("\nThis is tenant {TENANT}; what it makes here is deleted at the end.");
    println!("\nA secret in every region, read back in one of them:");
    let create = [
        "secret",
        "create",
        "my-secret",
        "--docker-server=registry.example.com",
        "--docker-username=bob",
        "--docker-password=not-a-real-password",
        "--docker-email=bob@example.com",
        "--region",
        &all,
    ];
    demo.show(&create, 0, "secret/my-secret created")?;
    demo.show(&["secret", "list", "--region", region], 0, "my-secret")?;
    demo.show(
        &["secret", "get", "my-secret", "--reveal", "-o", "yaml", "--region", region],
        0,
        ".dockerconfigjson",
    )?;

    if cluster.spec().kubelets == 0 {
        println!("\nSkipped: the pull of a private image. It needs a kubelet: pi-dev up --kubelets 1");
    } else if !Registry::is_installed() {
        println!(
            "\nSkipped: the pull of a private image. It needs the program docker-registry. On Debian:\n  \
             sudo apt-get install docker-registry && sudo systemctl disable --now docker-registry"
        );
    } else {
        demo.pull(cluster, region).await?;
        demo.run(&["delete", "pods/app", "secrets/regcred", "--region", region], 0)?;
    }

    println!(
        "\nEight secrets a region, whatever their namespace. With my-secret-2 to my-secret-8, the ninth is refused:"
    );
    for number in 2..=8 {
        let name = format!("my-secret-{number}");
        let create =
            ["secret", "create", &name, "--docker-username=bob", "--docker-password=x", "--region", region];
        demo.run(&create, 0)?;
    }
    demo.show(&["info", "--region", region], 0, "8/8")?;
    let ninth = [
        "secret",
        "create",
        "my-secret-9",
        "--docker-username=bob",
        "--docker-password=x",
        "--region",
        region,
    ];
    demo.show(&ninth, 1, "8 of 8")?;

    println!("\n4,096 bytes a secret; one more is refused:");
    for (bytes, code, expect) in [(4_096_usize, 0, "updated"), (4_097, 1, "4096")] {
        let path = dir.join(format!("{bytes}-bytes.json"));
        std::fs::write(&path, payload_of(bytes))?;
        let file = format!("--from-file={}", path.display());
        demo.show(&["secret", "update", "my-secret", &file, "--region", region], code, expect)?;
        std::fs::remove_file(&path)?;
    }
    for region in &regions {
        demo.run(&["secret", "delete", "--all", "--region", region], 0)?;
    }
    println!("\nAll of this went as it must, the refusals included.");
    Ok(())
}

/// A valid payload of exactly `bytes` bytes.
fn payload_of(bytes: usize) -> String {
    let (head, tail) = (r#"{"auths":{"registry.example.com":{"username":"bob","password":""#, r#""}}}"#);
    format!("{head}{}{tail}", "x".repeat(bytes - head.len() - tail.len()))
}
