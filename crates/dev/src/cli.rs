//! The command line of `pi-dev`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use pi_runtime::{errln, outln};
use pi_types::RegionName;
use pi_types::terminal::shell_path;

use crate::cluster::Cluster;
use crate::process::{Process, Role, bin_dir, require};
use crate::spec::Spec;
use crate::wait::Progress;
use crate::{demo, files, sample};

/// Run a complete Pi Secrets cluster on this machine, for development, tests and demos.
#[derive(Parser)]
#[command(name = "pi-dev", version, help_template = page("pi-dev up --detach"))]
struct Arguments {
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Start a new or stopped cluster, and wait until it is ready.
    ///
    /// The options are saved in the cluster's directory, so a later `pi-dev up` needs only --dir.
    #[command(help_template = page("pi-dev up --detach --region us-central1 --nodes 1"))]
    Up {
        #[command(flatten)]
        dir: Dir,
        #[command(flatten)]
        shape: Shape,
        /// Exit when the cluster is ready, and leave it running in the background.
        #[arg(long)]
        detach: bool,
    },
    /// Show the processes and the leader of each region. Exits with 1 if no process is running.
    #[command(help_template = page("pi-dev status -o json"))]
    Status {
        #[command(flatten)]
        dir: Dir,
        /// Output format.
        #[arg(short, long, value_enum, default_value = "table")]
        output: Output,
    },
    /// Stop all processes, and keep their data for the next `pi-dev up`.
    #[command(help_template = page("pi-dev down"))]
    Down {
        #[command(flatten)]
        dir: Dir,
    },
    /// Start a new, empty node, and print the command that adds it to the region.
    #[command(help_template = page("pi-dev add-node --region us-central1"))]
    AddNode {
        #[command(flatten)]
        dir: Dir,
        /// Region of the node.
        #[arg(long, value_name = "NAME")]
        region: RegionName,
    },
    /// Kill a node and delete its data, to clean up a removed node or simulate a failure.
    #[command(help_template = page("pi-dev drop-node --region us-central1 4"))]
    DropNode {
        #[command(flatten)]
        dir: Dir,
        /// Region of the node.
        #[arg(long, value_name = "NAME")]
        region: RegionName,
        /// Id of the node.
        node: u64,
    },
    /// Run a demo of `pi` on a running cluster, as a separate tenant.
    #[command(help_template = page("pi-dev demo"))]
    Demo {
        #[command(flatten)]
        dir: Dir,
    },
    /// Start a local registry with one private image, and print the image's name.
    ///
    /// The registry is trusted by the cluster's kubelets and stops with the cluster. Requires
    /// docker-registry to be installed.
    #[command(help_template = page("IMAGE=$(pi-dev registry)"))]
    Registry {
        #[command(flatten)]
        dir: Dir,
        /// Replace the password of the running registry, and print the new one.
        #[arg(long)]
        new_password: bool,
        /// Run the registry in the foreground (used internally by `pi-dev registry`).
        #[arg(long, hide = true)]
        foreground: bool,
    },
}

#[derive(clap::Args)]
struct Dir {
    /// Directory for configuration, data and logs. Default: ~/.pi-dev.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(clap::Args)]
struct Shape {
    /// Name of a region; can be repeated. Default: us-central1 and eu-west1.
    #[arg(long = "region", value_name = "NAME")]
    regions: Vec<RegionName>,
    /// Number of nodes per region, 1 to 7. Default: 3.
    #[arg(long, value_name = "N")]
    nodes: Option<u64>,
    /// Number of gateways, 1 to 10. Default: 1.
    #[arg(long, value_name = "N")]
    gateways: Option<usize>,
    /// Number of kubelets per region, 0 to 10; can be increased later. Default: 1.
    #[arg(long, value_name = "N")]
    kubelets: Option<u64>,
    /// First port to use on 127.0.0.1; 0 finds a free range. Default: 7400.
    #[arg(long, value_name = "BASE")]
    port: Option<u16>,
    /// Disable TLS, for benchmarks and packet captures.
    #[arg(long)]
    insecure_plaintext: bool,
    /// Also accept unsigned auth tokens (insecure:TENANT).
    #[arg(long)]
    insecure_tokens: bool,
}

impl Shape {
    /// Options that are left out come from the cluster in `dir`, or from the defaults for a new
    /// one.
    fn spec(self, dir: PathBuf) -> Spec {
        let base = match Cluster::open(&dir) {
            Ok(cluster) => cluster.spec().clone(),
            // `Cluster::up` reports a directory that cannot be read.
            Err(_) => Spec { base_port: 7400, ..Spec::new(dir) },
        };

        Spec {
            regions: if self.regions.is_empty() { base.regions } else { self.regions },
            nodes: self.nodes.unwrap_or(base.nodes),
            gateways: self.gateways.unwrap_or(base.gateways),
            kubelets: self.kubelets.unwrap_or(base.kubelets),
            base_port: self.port.unwrap_or(base.base_port),
            insecure_plaintext: self.insecure_plaintext || base.insecure_plaintext,
            insecure_tokens: self.insecure_tokens || base.insecure_tokens,
            ..base
        }
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Output {
    Table,
    Json,
}

impl Dir {
    fn path(self) -> Result<PathBuf> {
        let default = || Some(Path::new(&std::env::var_os("HOME")?).join(".pi-dev"));
        self.dir.or_else(default).context("HOME is not set; use --dir")
    }
}

/// The layout of a help page: the description, an example, then the usage and options.
fn page(example: &str) -> String {
    format!("{{about}}\n\nExample:\n  {example}\n\n{{usage-heading}} {{usage}}\n\n{{all-args}}")
}

/// Runs `pi-dev`. Lost output is no failure: scripts take the exit code as the cluster's state.
pub fn main() -> ExitCode {
    let task = Arguments::parse().command;
    let runtime = pi_runtime::build(Some(1)).map_err(Into::into);
    match runtime.and_then(|runtime| runtime.block_on(run(task))) {
        Ok(()) => ExitCode::SUCCESS,
        failed => pi_runtime::server::exit_code(sample::ERROR_LABEL, failed),
    }
}

async fn run(task: Task) -> Result<()> {
    match task {
        Task::Up { dir, shape, detach } => up(shape.spec(dir.path()?), detach).await?,
        Task::Status { dir, output } => status(&Cluster::open(&dir.path()?)?, output).await?,
        Task::Down { dir } => {
            let mut cluster = Cluster::open(&dir.path()?)?;
            down(&mut cluster).await?;
            outln!("Stopped. The data is kept in {}.", cluster.spec().dir.display());
        }
        Task::AddNode { dir, region } => {
            let mut cluster = Cluster::open(&dir.path()?)?;
            let progress = Progress::new(&format!("waiting for a new node of {region} to start"));
            let node = progress.during(cluster.new_node(region.as_str())).await?;
            let address = &cluster.process(Role::Region, region.as_str(), node).raft_address;
            outln!("Node {node} is running. To add it to the region:");
            outln!("  pi cluster add-node {node} --address {address} -r {region}");
        }
        Task::DropNode { dir, region, node } => {
            Cluster::open(&dir.path()?)?.drop_node(region.as_str(), node).await?;
            outln!("Node {node} of {region} and its data were deleted.");
        }
        Task::Demo { dir } => {
            let cluster = Cluster::open(&dir.path()?)?;
            demo::run(&cluster).await?;
            print_usage(&cluster)?;
        }
        Task::Registry { dir, new_password: true, .. } => {
            sample::new_password(&Cluster::open(&dir.path()?)?)?
        }
        Task::Registry { dir, foreground: false, .. } => sample::start(&Cluster::open(&dir.path()?)?)?,
        Task::Registry { dir, foreground: true, .. } => sample::serve(&Cluster::open(&dir.path()?)?).await?,
    }
    Ok(())
}

async fn up(spec: Spec, detach: bool) -> Result<()> {
    let mut servers = vec![Role::Region.program(), Role::Gateway.program()];
    servers.extend((spec.kubelets > 0).then_some(Role::Kubelet.program()));
    require(&servers)?;
    let was_running =
        Cluster::open(&spec.dir).is_ok_and(|cluster| cluster.processes().iter().any(Process::alive));
    let progress = Progress::new("starting the cluster");
    let mut cluster = progress.during(Cluster::up(spec, &mut |step| progress.begin(step))).await?;
    print_usage(&cluster)?;
    if !detach && was_running {
        // Another terminal started the cluster and may be using it, so Ctrl-C must not stop it.
        outln!("The cluster was already running. Closing this terminal does not stop it.");
    } else if !detach {
        outln!("Ctrl-C stops the cluster and keeps its data.");
        pi_runtime::shutdown::on_signals()?.requested().await;
        down(&mut cluster).await?;
    }
    Ok(())
}

async fn down(cluster: &mut Cluster) -> Result<()> {
    Progress::new("waiting for the servers to finish their requests and stop").during(cluster.down()).await
}

/// Prints how the cluster is used and stopped. The indented lines can be pasted into a shell.
fn print_usage(cluster: &Cluster) -> Result<()> {
    let dir = shell_path(&cluster.spec().dir);
    let programs = shell_path(&std::path::absolute(bin_dir()?)?);
    outln!("\nThe cluster is listening on {}. To use it:\n", cluster.gateways().join(", "));
    outln!("  export PATH={programs}:\"$PATH\" PI_CONFIG={dir}/config");
    outln!("  echo not-a-real-password | pi secret create my-secret \\");
    outln!("    --docker-server=registry.example.com --docker-username=bob --docker-password-stdin");
    outln!("  pi secret list\n  pi info\n");
    outln!("You are tenant {}.", files::TENANT);
    outln!("Status: pi-dev status --dir {dir}\nStop:   pi-dev down --dir {dir}");
    if let Err(missing) = require(&["pi"]) {
        errln!("warning: {missing}");
    }
    Ok(())
}

async fn status(cluster: &Cluster, output: Output) -> Result<()> {
    let processes = cluster.status().await;
    let is_running = processes.iter().any(|process| process.pid.is_some());
    match output {
        Output::Json => {
            outln!("{}", serde_json::to_string_pretty(&serde_json::json!({"processes": processes}))?)
        }
        Output::Table => {
            outln!("{:<10} {:<16} {:>4} {:>8}  {:<22} LEADER", "ROLE", "REGION", "NODE", "PID", "ADDRESS");
            for p in processes {
                let role = format!("{:?}", p.role).to_lowercase();
                let pid = p.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
                let leader = if p.leader { "yes" } else { "" };
                outln!("{role:<10} {:<16} {:>4} {pid:>8}  {:<22} {leader}", p.region, p.node, p.address);
            }
        }
    }

    let dir = shell_path(&cluster.spec().dir);
    ensure!(is_running, "no process is running. To start the cluster: `pi-dev up --dir {dir}`");
    Ok(())
}
