//! The operator's directory and shell, and what they show about the region.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use pi_client::{Client, KeyFile};
use pi_e2e::object_store::ObjectStore;
use pi_e2e::{History, KubeCluster, Load, US};
use pi_seal::kms::fake::FakePlugin;
use serde_json::{Value, json};

use crate::argo::Argo;
use crate::background::Background;
use crate::pulls::Pulls;
use crate::{bucket, gitops, guide};

/// The command that applies the operator's files, for the stages that add an option or interrupt
/// it.
pub const DEPLOY: &str = "pi cluster deploy -f cluster.toml";
/// Where the guides expect the chart of the package `pi-secrets`.
const PACKAGED_CHART: &str = "/usr/share/pi-secrets/helm/pi-secrets";

/// How long a condition may take. Unoptimised programs share the machine with Kubernetes.
const PATIENCE: Duration = Duration::from_secs(600);
/// Leaves some CPU to the cluster.
const WRITER_PAUSE: Duration = Duration::from_secs(1);
/// Keeps the leader while a busy machine delays all nodes.
const SLOW_RAFT: &str =
    "settings.raft = { heartbeat_ms = 500, election_min_ms = 2000, election_max_ms = 4000 }\n";
const PACKED_IMAGE: &str = "docker.io/library/pi-secrets:dev";

/// The version of Pi that the operator has installed.
pub struct Release {
    /// The directory of its programs.
    pub programs: PathBuf,
    /// Its directory `deploy`, with the chart and the script that packs the image.
    pub deploy: PathBuf,
}

impl Release {
    /// The programs beside this one, and the checkout in which it was started.
    pub fn of_checkout() -> Result<Self> {
        let deploy = fs::canonicalize("deploy").context("run this program in the root of a checkout")?;
        Ok(Self { programs: pi_dev::bin_dir()?, deploy })
    }
}

/// A region's files, and the cluster that it runs in.
pub struct Site<'a> {
    pub cluster: &'a KubeCluster,
    pub bucket: ObjectStore,
    /// Argo CD, if it runs the chart instead of Helm.
    pub argo: Option<Argo>,
    /// The KMS plugin of all nodes, if the region has no key file.
    pub kms: Option<FakePlugin>,
    /// The operator's login to Kubernetes.
    pub kubeconfig: PathBuf,
    /// The installed packages, as below `/usr`.
    prefix: tempfile::TempDir,
    dir: tempfile::TempDir,
    pub nodes: Vec<u64>,
    pub removed: Vec<u64>,
    /// The lines with the node ids of a second region, while the cluster file has one.
    pub second_region: Option<&'static str>,
    /// Further sections of the cluster file.
    pub sections: String,
    /// The content of `values.yaml`.
    pub values: Value,
    /// The file with the CAs that a new writer trusts.
    pub trusted: &'static str,
    /// Everything that the region has acknowledged.
    histories: Vec<History>,
}

impl<'a> Site<'a> {
    /// A directory without a region, for an operator who has `release`.
    pub async fn new(cluster: &'a KubeCluster, release: Release) -> Result<Self> {
        let small = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
        let values = json!({
            "imagePullPolicy": "Never",
            "backup": {"enabled": false},
            "node": {"ownMachine": false, "resources": small},
            "gateway": {"replicas": 1, "service": {"type": "ClusterIP"}, "resources": small},
        });
        let dir = tempfile::Builder::new().prefix("pi-chart-").tempdir()?;
        let (removed, second_region, sections, histories) = Default::default();
        let (nodes, trusted) = (vec![1, 2, 3], "keys/ca/ca.crt");
        let bucket = bucket::create(cluster).await?;

        let mut this = Self {
            cluster,
            bucket,
            argo: None,
            kms: None,
            kubeconfig: cluster.control_plane.kubeconfig(),
            prefix: tempfile::tempdir()?,
            dir,
            nodes,
            removed,
            second_region,
            sections,
            values,
            trusted,
            histories,
        };
        this.use_release(&release).await?;
        Ok(this)
    }

    /// Gives the operator the programs and the chart of `release`, as its packages would, and the
    /// cluster's node its image. Returns the image's name, which the values now have.
    pub async fn use_release(&mut self, Release { programs, deploy }: &Release) -> Result<String> {
        self.output(&format!(
            "sh {deploy:?}/image/pack.sh {programs:?} pi-secrets dev image.tar
             install -D -t {prefix:?}/bin {programs:?}/{{pi,pi-region,pi-gateway,docker-credential-pi}}
             rm -rf $CHART; mkdir -p $CHART; cp -rT {deploy:?}/helm/pi-secrets $CHART",
            prefix = self.prefix.path()
        ))
        .await?;

        self.cluster.node.containerd().import(&self.dir.path().join("image.tar"))?;
        self.use_new_image()
    }

    /// Names the same image by a new tag in the values, and returns that name.
    pub fn use_new_image(&mut self) -> Result<String> {
        let image = format!("localhost/pi-secrets:{}", pi_e2e::tenant("tag"));
        self.cluster.node.containerd().tag(PACKED_IMAGE, &image)?;
        self.values["image"] = image.clone().into();
        Ok(image)
    }

    /// Moves these nodes to `removed`, and adds `count` new ones. Returns the first new id.
    pub fn change_nodes(&mut self, leaving: &[u64], count: u64) -> u64 {
        let next = self.nodes.iter().chain(&self.removed).max().unwrap_or(&0) + 1;
        self.nodes.retain(|id| !leaving.contains(id));
        self.removed.extend(leaving);
        self.nodes.extend(next..next + count);
        next
    }

    /// Makes a namespace refuse pods above the PodSecurity level `restricted`.
    pub async fn restrict_namespace(&self, name: &str) -> Result<()> {
        let patch = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
        self.cluster.control_plane.patch(&format!("/api/v1/namespaces/{name}"), &patch).await.map(drop)
    }

    /// Takes `hold` out of the values.
    pub fn remove_hold(&mut self) -> Result<()> {
        self.values.as_object_mut().context("the values are a mapping")?.remove("hold");
        Ok(())
    }

    /// Saves the cluster file and the values.
    pub fn save(&self) -> Result<()> {
        let Self { nodes, removed, second_region, sections, .. } = self;
        let example = if second_region.is_some() {
            guide::block("Add a region", "gateways = ")?
        } else if self.argo.is_some() {
            guide::block("Prepare the repository", "gateways = ")?
        } else {
            guide::block("Install", "gateways = ")?
        };

        let first_region = format!("nodes = {nodes:?}\nremoved = {removed:?}");
        let mut ids = [first_region.as_str()].into_iter().chain(*second_region);
        let mut file = String::new();
        for line in example.lines() {
            if line.starts_with("nodes = ") {
                file += SLOW_RAFT;
                file += ids.next().context("the guide's cluster file has too many regions")?;
            } else {
                file += line;
            }
            file.push('\n');
        }
        file += sections;

        self.write("cluster.toml", &file)?;
        self.write("values.yaml", &self.values.to_string())
    }

    /// A file in the operator's directory, which is also the home directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file in that directory.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.path(name), text)?)
    }

    /// Saves the files, and runs a block of the guides.
    pub async fn follow(&self, heading: &str, text: &str) -> Result<String> {
        self.save()?;
        self.run(&guide::block(heading, text)?).await
    }

    /// Saves the files, and changes the region as its guide says. Returns when that is complete.
    pub async fn deploy(&self) -> Result<String> {
        if self.argo.is_none() {
            return self.follow("Change the region", "deploy").await;
        }

        let output = self.follow("Change the region by a commit", "deploy").await?;
        self.run(gitops::AWAIT_HEALTHY).await?;
        Ok(output)
    }

    /// Starts commands, and shows them.
    pub fn start(&self, commands: &str) -> Result<Background> {
        commands.lines().for_each(|line| println!("$ {line}"));
        Background::start(self.shell(commands)?)
    }

    /// Runs commands that must succeed, and shows them with their output.
    pub async fn run(&self, commands: &str) -> Result<String> {
        let (status, output) = self.start(commands)?.finish().await?;
        ensure!(status.success(), "{status} of\n{commands}");
        Ok(output)
    }

    /// Saves the files, and runs commands that must fail and print `cause`. Returns their output.
    pub async fn refused(&self, commands: &str, cause: &str) -> Result<String> {
        self.save()?;
        let (status, output) = self.start(commands)?.finish().await?;
        ensure!(!status.success(), "the command has succeeded");
        ensure!(output.contains(cause), "the refusal lacks {cause:?}");
        Ok(output)
    }

    /// Runs commands that must succeed. Returns both their output streams.
    pub async fn output(&self, commands: &str) -> Result<String> {
        let mut bash = self.shell(commands)?;
        let ran = tokio::task::spawn_blocking(move || bash.output()).await??;
        let output = String::from_utf8_lossy(&ran.stdout).into_owned();
        ensure!(ran.status.success(), "{} of\n{commands}\n{output}", ran.status);
        Ok(output)
    }

    /// Saves the files, runs one command until `event` is complete, and then sends it SIGTERM. It
    /// must fail.
    pub async fn interrupt(
        &self,
        command: &str,
        event: impl Future<Output = Result<String>>,
    ) -> Result<String> {
        self.save()?;
        let process = self.start(&format!("exec {command}"))?;
        let happened = event.await;
        process.terminate()?;

        let (status, output) = process.finish().await?;
        happened?;
        ensure!(!status.success(), "the command has succeeded");
        Ok(output)
    }

    fn shell(&self, commands: &str) -> Result<Command> {
        let mut bash = Command::new("bash");
        let commands = commands.replace(PACKAGED_CHART, &self.chart().display().to_string());
        let script = format!("exec 2>&1\n{}{commands}", gitops::FUNCTIONS);
        bash.args(["-e", "-o", "pipefail", "-c", &script]);
        bash.current_dir(self.dir.path()).env_clear().envs(self.environment()?).stdin(Stdio::null());
        Ok(bash)
    }

    fn chart(&self) -> PathBuf {
        self.prefix.path().join(PACKAGED_CHART.trim_start_matches("/usr/"))
    }

    fn environment(&self) -> Result<[(&str, String); 5]> {
        let text = |path: &Path| path.display().to_string();
        let mut path = Vec::from_iter(std::env::var("PI_HELM_BIN").ok());
        let programs = self.prefix.path().join("bin");
        path.extend([&*programs, &KubeCluster::clients(), &ObjectStore::rclone_dir()].map(text));
        path.push(std::env::var("PATH")?);
        Ok([
            ("PATH", path.join(":")),
            ("HOME", text(self.dir.path())),
            ("KUBECONFIG", text(&self.kubeconfig)),
            ("PI_CONFIG", text(&self.dir.path().join("config"))),
            ("CHART", text(&self.chart())),
        ])
    }

    /// Repeats commands until they succeed and print `text`. Returns their output.
    pub async fn await_output(&self, commands: &str, text: &str) -> Result<String> {
        let until = Instant::now() + PATIENCE;
        loop {
            match self.output(commands).await {
                Ok(output) if output.contains(text) => return Ok(output),
                last => ensure!(Instant::now() < until, "`{commands}` never printed {text:?}: {last:?}"),
            }
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
    }

    /// Waits until the log of the current Job `pi-rollout` has `text`, and returns the log.
    pub async fn await_rollout(&self, text: &str) -> Result<String> {
        let job = "kubectl get jobs -n pi -l app=pi-rollout --sort-by=.metadata.creationTimestamp -o name";
        let log = self.await_output(&format!("kubectl logs -n pi $({job} | tail -1)"), text).await?;
        print!("{log}");
        Ok(log)
    }

    /// Waits until the gateway of an earlier revision has stopped.
    pub async fn await_one_gateway(&self) -> Result<()> {
        self.await_output("kubectl get pods -n pi -l app=pi-gateway -o name | wc -l", "1").await.map(drop)
    }

    /// The value at a JSON pointer in each node's pod, by the pod's name.
    pub async fn pods(&self, pointer: &str) -> Result<BTreeMap<String, Value>> {
        let list = self.cluster.control_plane.get("/api/v1/namespaces/pi/pods?labelSelector=app%3Dpi-region");
        let list = list.await?.unwrap_or_default();
        let entry =
            |pod: &Value| Some((pod["metadata"]["name"].as_str()?.to_owned(), pod.pointer(pointer)?.clone()));
        Ok(list["items"].as_array().into_iter().flatten().filter_map(entry).collect())
    }

    /// Starts the pulls, and a writer in a tenant of its own that reads each payload back.
    pub async fn start_load(&self) -> Result<(Load, Pulls)> {
        let pulls = Pulls::start(|commands| self.shell(commands)).await?;

        let tenant = pi_e2e::tenant("load");
        self.output(&format!(
            "pi credential create writer --tenant {tenant} --role admin --output {tenant}.yaml
             pi cluster set-quota {tenant} --secrets 1000000"
        ))
        .await?;

        let key = KeyFile::read(&self.dir.path().join(format!("{tenant}.yaml")))?;
        let client = Client::builder().endpoints(vec!["pi.example.com:7100".to_owned()]).region(US.parse()?);
        let client = client.ca(self.dir.path().join(self.trusted)).credential(key.credential("pi".parse()?));
        let mut load = Load::without_writers(US);
        load.add_writer(client.connect_lazy()?, tenant, WRITER_PAUSE);
        load.progress(3).await?;
        Ok((load, pulls))
    }

    /// Stops both, and keeps the writes for [`Self::verify`].
    pub async fn stop_load(&mut self, (load, pulls): (Load, Pulls)) -> Result<()> {
        let progress = load.progress(3).await;
        let history = load.stop().await?;
        println!(
            "load: {} writes acknowledged, {} retried, {} reads failed, longest gap {:.1?}",
            history.acknowledged(),
            history.failed(),
            history.failed_reads(),
            history.longest_gap()
        );
        self.histories.push(history);
        progress.and(pulls.stop())
    }

    /// Checks that the region has exactly the file's nodes, and every write that it acknowledged.
    pub async fn verify(&self) -> Result<()> {
        let plan = self.output("pi cluster apply -f cluster.toml --dry-run").await?;
        ensure!(plan.contains("matches"), "the region differs from the file: {plan}");
        for history in &self.histories {
            history.verify().await?;
        }
        Ok(())
    }

    /// The state of the pods, for a failure.
    pub async fn describe(&self) -> String {
        let commands = "set +e; kubectl get pods,jobs,pvc -A; kubectl events -A --types=Warning | tail -20
            for NS in pi pi-eu; do kubectl -n $NS logs -l app --all-containers --prefix --tail=4; done
            pi cluster status --all-regions; true";
        let as_admin = format!("export KUBECONFIG={:?}; {commands}", self.cluster.control_plane.kubeconfig());
        self.output(&as_admin).await.unwrap_or_else(|error| error.to_string())
    }

    /// Lets a person use the cluster, until the file `env` is deleted.
    pub async fn hand_over(&self) -> Result<()> {
        let file = self.dir.path().join("env");
        let exports = self.environment()?.map(|(name, value)| format!("export {name}={value:?}\n"));
        fs::write(&file, exports.concat() + gitops::FUNCTIONS + "cd\n")?;
        println!(
            "The cluster runs until you delete {file:?}. For a shell:\n  \
             nsenter --all --target $(pgrep --newest --exact pi-chart) bash --rcfile {file:?}"
        );
        while file.exists() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }
}
