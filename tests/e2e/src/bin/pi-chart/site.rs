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
use serde_json::{Value, json};

use crate::argo::Argo;
use crate::pulls::Pulls;
use crate::{bucket, gitops, guide};

/// How long a condition may take. Unoptimised programs share the machine with Kubernetes.
const PATIENCE: Duration = Duration::from_secs(600);
/// Leaves some CPU to the cluster.
const WRITER_PAUSE: Duration = Duration::from_secs(1);
/// Keeps the leader while a busy machine delays all nodes.
const SLOW_RAFT: &str =
    "settings.raft = { heartbeat_ms = 500, election_min_ms = 2000, election_max_ms = 4000 }\n";
const PACKED_IMAGE: &str = "docker.io/library/pi-secrets:dev";

/// The version of Pi that the operator has installed.
#[derive(Clone)]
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
    release: Release,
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
            release,
            dir,
            nodes,
            removed,
            second_region,
            sections,
            values,
            trusted,
            histories,
        };
        this.use_release(this.release.clone()).await?;
        Ok(this)
    }

    /// Gives the operator the programs and the chart of `release`, and the cluster's node its
    /// image. Returns the image's name, which the values now have.
    pub async fn use_release(&mut self, release: Release) -> Result<String> {
        let (script, programs) = (release.deploy.join("image/pack.sh"), &release.programs);
        self.run(&format!("sh {script:?} {programs:?} pi-secrets dev image.tar")).await?;
        self.cluster.node.containerd().import(&self.dir.path().join("image.tar"))?;

        self.release = release;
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

    /// Creates a namespace that refuses pods above the PodSecurity level `restricted`.
    pub async fn create_namespace(&self, name: &str) -> Result<()> {
        let labels = [("pod-security.kubernetes.io/enforce", "restricted")];
        self.cluster.control_plane.create_namespace(name, &labels).await
    }

    /// Gives the PodSecurity level `restricted` to the region's namespace.
    pub async fn restrict_namespace(&self) -> Result<()> {
        self.run("kubectl label namespace pi pod-security.kubernetes.io/enforce=restricted").await.map(drop)
    }

    /// Saves the cluster file and the values.
    pub fn save(&self) -> Result<()> {
        let Self { nodes, removed, second_region, sections, .. } = self;
        let example = if second_region.is_some() {
            guide::block(guide::REGIONS, "toml", 0)?
        } else {
            guide::block("Install", "toml", 0)?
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

    /// Writes a file in the operator's directory, which is also the home directory.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.dir.path().join(name), text)?)
    }

    /// Saves the files, and runs a block of the guides.
    pub async fn follow(&self, heading: &str, index: usize) -> Result<String> {
        self.save()?;
        self.run(&guide::commands(heading, index)?).await
    }

    /// Runs commands that must succeed, and shows them with their output.
    pub async fn run(&self, commands: &str) -> Result<String> {
        commands.lines().for_each(|line| println!("$ {line}"));
        let output = self.output(commands).await?;
        print!("{output}");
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

    /// Runs one command until `event` is complete, and then sends it SIGTERM. It must fail.
    pub async fn interrupt(
        &self,
        command: &str,
        event: impl Future<Output = Result<String>>,
    ) -> Result<String> {
        println!("$ {command}");
        let log = self.dir.path().join("interrupted.log");
        let mut process = self.shell(&format!("exec {command}"))?.stdout(fs::File::create(&log)?).spawn()?;
        let happened = event.await;
        self.output(&format!("kill {}", process.id())).await?;
        let status = tokio::task::spawn_blocking(move || process.wait()).await??;

        let output = fs::read_to_string(log)?;
        print!("{output}");
        happened?;
        ensure!(!status.success(), "the command has succeeded");
        Ok(output)
    }

    fn shell(&self, commands: &str) -> Result<Command> {
        let mut bash = Command::new("bash");
        let script = format!("exec 2>&1\n{}{commands}", self.definitions()?);
        bash.args(["-e", "-o", "pipefail", "-c", &script]);
        bash.current_dir(self.dir.path()).env_clear().envs(self.environment()?).stdin(Stdio::null());
        Ok(bash)
    }

    /// The variables and functions of the operator's shell.
    fn definitions(&self) -> Result<String> {
        let of_gitops = if self.argo.is_some() { gitops::definitions()? } else { String::new() };
        Ok(guide::definitions()? + &of_gitops)
    }

    fn environment(&self) -> Result<[(&str, String); 5]> {
        let text = |path: &Path| path.display().to_string();
        let mut path = Vec::from_iter(std::env::var("PI_HELM_BIN").ok());
        path.extend([&*self.release.programs, &KubeCluster::clients(), &ObjectStore::rclone_dir()].map(text));
        path.push(std::env::var("PATH")?);
        Ok([
            ("PATH", path.join(":")),
            ("HOME", text(self.dir.path())),
            ("KUBECONFIG", text(&self.cluster.control_plane.kubeconfig())),
            ("PI_CONFIG", text(&self.dir.path().join("config"))),
            ("CHART", text(&self.release.deploy.join("helm/pi-secrets"))),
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
            for NS in pi pi-eu; do pi_kubectl logs -l app --all-containers --prefix --tail=4; done
            pi cluster status --all-regions; true";
        self.output(commands).await.unwrap_or_else(|error| error.to_string())
    }

    /// Lets a person use the cluster, until the file `env` is deleted.
    pub async fn hand_over(&self) -> Result<()> {
        let file = self.dir.path().join("env");
        let exports = self.environment()?.map(|(name, value)| format!("export {name}={value:?}\n"));
        fs::write(&file, exports.concat() + &self.definitions()? + "cd\n")?;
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
