//! A cluster that is set up as an operator does it: a cluster file, `pi-region generate`, and
//! `pi-region install` on each machine. This file takes the place of ssh and systemd.
//!
//! A machine is a number. It has a root directory and a loopback address of its own, so its servers
//! use the default ports. In a cluster file, `@1` stands for the address of machine 1.

use std::collections::BTreeMap;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use pi_dev::{bin_dir, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::command::{output_of, program};
use crate::{CommandOutput, Exit, Pi, Supervised, US};

/// The machine of the gateway.
pub const GATEWAY: u8 = 100;
/// The nodes of a region for a test that needs no majority. Three nodes cost twice the CPU time.
pub const ONE_NODE: &str = r#"nodes = { 1 = "@1" }"#;
/// The nodes of the usual region.
pub const THREE_NODES: &str = r#"nodes = { 1 = "@1", 2 = "@2", 3 = "@3" }"#;

/// Each server, its arguments before the configuration, and the port that shows that it runs.
const SERVERS: [(&str, &[&str], u16); 2] = [("pi-region", &["serve"], 7101), ("pi-gateway", &[], 7100)];

/// The operator's directory and the machines. Dropping it kills all servers.
pub struct Generated {
    /// By machine and program. Declared first, so that they stop before their files are deleted.
    servers: BTreeMap<(u8, &'static str), Supervised>,
    dir: TempDir,
    /// The first three numbers of every address.
    network: String,
    /// Keeps other tests from choosing `network`.
    _claim: TcpListener,
}

impl Generated {
    /// An empty directory, and machines on which nothing is installed.
    ///
    /// # Errors
    /// No loopback network is free.
    pub fn empty() -> Result<Self> {
        let claim = |_| {
            let network = format!("127.{}.{}", rand::random_range(1..=254), rand::random::<u8>());
            Some((TcpListener::bind(format!("{network}.254:7099")).ok()?, network))
        };
        let (claim, network) = (0..100).find_map(claim).context("no loopback network is free")?;
        let cluster = Self { servers: BTreeMap::new(), dir: tempfile::tempdir()?, network, _claim: claim };
        fs::create_dir(cluster.path(""))?;
        Ok(cluster)
    }

    /// A running gateway and the running nodes of [`US`], which is not formed. `region` is the
    /// argument of [`Self::write_file`].
    ///
    /// # Errors
    /// A command fails, or a server does not start.
    pub async fn started(region: &str) -> Result<Self> {
        let mut cluster = Self::empty()?;
        cluster.write_file(region)?;
        cluster.roll_out(&["--new"]).await?;
        Ok(cluster)
    }

    /// The formed region [`US`] with [`THREE_NODES`].
    ///
    /// # Errors
    /// A command fails, or a server does not start.
    pub async fn formed() -> Result<Self> {
        let cluster = Self::started(THREE_NODES).await?;
        cluster.form().await?;
        Ok(cluster)
    }

    /// Forms [`US`] of those of the nodes 1 to 3 that run, on the machines of the same numbers.
    ///
    /// # Errors
    /// The region does not become healthy.
    pub async fn form(&self) -> Result<()> {
        let running = (1..=3).filter(|id| self.servers.contains_key(&(*id, "pi-region")));
        let nodes = Vec::from_iter(running.map(|id| format!("--node={id}={0}:7102,{0}:7101", self.host(id))));
        let form =
            Vec::from_iter(["cluster", "form", "-r", US].into_iter().chain(nodes.iter().map(String::as_str)));
        let is_formed = || async {
            let pi = self.operator();
            pi.run(&form).await.ok()?;
            let status = pi.run(&["cluster", "status", "-r", US, "--ignore-warnings"]).await.ok()?;
            (status.code == Exit::Success).then_some(())
        };
        eventually("the region is formed", is_formed).await
    }

    /// A machine's address.
    #[must_use]
    pub fn host(&self, machine: u8) -> String {
        format!("{}.{machine}", self.network)
    }

    /// A path in the operator's directory, such as `cluster.toml` or `keys/ca/ca.key`.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("operator").join(name)
    }

    /// The path of the cluster file, for `-f`.
    #[must_use]
    pub fn file(&self) -> String {
        self.path("cluster.toml").display().to_string()
    }

    /// A machine's root directory.
    #[must_use]
    pub fn root(&self, machine: u8) -> PathBuf {
        self.dir.path().join(format!("machine-{machine}"))
    }

    /// The path of a machine's generated file.
    #[must_use]
    pub fn bundle(&self, machine: u8) -> PathBuf {
        self.path("hosts").join(self.host(machine))
    }

    /// Writes a cluster file with one gateway. `region` follows the line `[regions.us-central1]`,
    /// and may continue with other sections.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_file(&self, region: &str) -> Result<()> {
        let text = format!("name = \"pi\"\ngateways = [\"@{GATEWAY}\"]\n[regions.{US}]\n{region}\n");
        Ok(fs::write(self.file(), text.replace('@', &format!("{}.", self.network)))?)
    }

    /// Runs `pi-region` in the operator's directory.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn pi_region(&self, args: &[&str]) -> Result<CommandOutput> {
        let mut command = program("pi-region");
        command.args(args).current_dir(self.path(""));
        output_of(command).await
    }

    /// Runs `pi-region generate` with further options.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn generate(&self, options: &[&str]) -> Result<CommandOutput> {
        self.pi_region(&[&["generate", "cluster.toml"], options].concat()).await
    }

    /// Runs `pi-region install` on a machine, which starts nothing.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn install(&self, machine: u8, bundle: &Path, options: &[&str]) -> Result<CommandOutput> {
        let (bundle, root) = (bundle.display().to_string(), self.root(machine).display().to_string());
        self.pi_region(&[&["install", &bundle, "--root", &root], options].concat()).await
    }

    /// Generates with these options. Then installs every machine's file, and starts or reloads its
    /// servers.
    ///
    /// # Errors
    /// A command fails, or a server does not start.
    pub async fn roll_out(&mut self, options: &[&str]) -> Result<()> {
        let generated = self.generate(options).await?;
        ensure!(generated.code == Exit::Success, "{generated:#?}");
        let machines: Vec<_> = (1..=GATEWAY).filter(|machine| self.bundle(*machine).exists()).collect();
        for machine in machines {
            let installed = self.install(machine, &self.bundle(machine), &[]).await?;
            ensure!(installed.code == Exit::Success, "{installed:#?}");
            self.start(machine).await?;
        }
        Ok(())
    }

    /// Starts the servers that are installed on a machine, and reloads those that run.
    ///
    /// # Errors
    /// A server does not listen.
    pub async fn start(&mut self, machine: u8) -> Result<()> {
        let root = self.root(machine);
        for (program, arguments, port) in SERVERS {
            let config = root.join(format!("etc/{program}.toml"));
            let pid_file = root.join(format!("{program}.pid"));
            if self.servers.contains_key(&(machine, program)) {
                let pid = Pid::from_raw(fs::read_to_string(pid_file)?.trim().parse()?).context("no pid")?;
                kill_process(pid, Signal::HUP)?;
            } else if config.exists() {
                let mut line = vec!["-c".into(), r#"echo $$ >"$0"; exec "$@""#.into(), pid_file];
                line.push(bin_dir()?.join(program));
                line.extend(arguments.iter().chain(&["--config"]).map(PathBuf::from).chain([config]));
                let server = Supervised::start(&root.join(format!("{program}.log")), Path::new("sh"), &line)?;

                let address = (self.host(machine), port);
                let listens = || async { TcpStream::connect(&address).ok() };
                let listening = eventually(&format!("{program} listens on machine {machine}"), listens).await;
                listening.with_context(|| server.output())?;
                self.servers.insert((machine, program), server);
            }
        }
        Ok(())
    }

    /// Kills a machine's servers.
    pub fn stop(&mut self, machine: u8) {
        self.servers.retain(|(of, _), _| *of != machine);
    }

    /// Kills a machine's servers, and deletes all its files.
    ///
    /// # Errors
    /// The machine has no files.
    pub fn wipe(&mut self, machine: u8) -> Result<()> {
        self.stop(machine);
        Ok(fs::remove_dir_all(self.root(machine))?)
    }

    /// The log of a machine's servers, over all their starts.
    #[must_use]
    pub fn log(&self, machine: u8) -> String {
        let of = |program| fs::read_to_string(self.root(machine).join(format!("{program}.log")));
        SERVERS.iter().filter_map(|(program, ..)| of(program).ok()).collect()
    }

    /// Waits until a machine's log contains `text`.
    pub async fn await_logged(&self, machine: u8, text: &str) {
        let is_logged = || async { self.log(machine).contains(text).then_some(()) };
        eventually(&format!("machine {machine} logs {text}"), is_logged).await.unwrap();
    }

    /// `pi` with the generated configuration.
    #[must_use]
    pub fn operator(&self) -> Pi {
        Pi::with_config(self.path("config"))
    }

    /// Creates the admin of a tenant in [`US`].
    ///
    /// # Panics
    /// The command fails.
    pub async fn tenant(&self, name: &str) -> Pi {
        let file = self.dir.path().join(format!("{name}.yaml"));
        self.operator().create_credential(name, name, "admin", &file).await
    }
}

impl Drop for Generated {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("keeping the cluster's directory for debugging: {}", self.dir.path().display());
        }
    }
}
