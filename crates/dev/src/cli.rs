//! The command line of `pi-dev`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use pi_types::RegionName;

use crate::cluster::Cluster;
use crate::process::{Process, Role, bin_dir, require};
use crate::spec::Spec;
use crate::wait::Progress;
use crate::{demo, files};

/// A whole Pi Secrets cluster on this machine: real processes, for development, tests and
/// demonstrations.
#[derive(Parser)]
#[command(name = "pi-dev", version)]
struct Arguments {
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Starts a cluster, or the stopped processes of an existing one, and waits until it serves.
    ///
    /// The directory remembers the options of its cluster: a second `up` needs only --dir.
    Up {
        #[command(flatten)]
        dir: Dir,
        #[command(flatten)]
        shape: Shape,
        /// Returns when the cluster serves; without it, Ctrl-C stops a cluster that was not running
        /// before.
        #[arg(long)]
        detach: bool,
    },
    /// Says what is running and who leads. Exit code 1 when nothing is running.
    Status {
        #[command(flatten)]
        dir: Dir,
        /// Form of the output.
        #[arg(short, long, value_enum, default_value = "table")]
        output: Output,
    },
    /// Stops every process. Data stays; `up` resumes it.
    Down {
        #[command(flatten)]
        dir: Dir,
    },
    /// Starts one more node for a region, on an empty disk, and says how to make it a member.
    AddNode {
        #[command(flatten)]
        dir: Dir,
        /// The region.
        #[arg(long, value_name = "NAME")]
        region: RegionName,
    },
    /// Ends a node for good, with its data: one that is no member any more, or whose machine shall
    /// be lost.
    DropNode {
        #[command(flatten)]
        dir: Dir,
        /// The region.
        #[arg(long, value_name = "NAME")]
        region: RegionName,
        /// Its id.
        node: u64,
    },
    /// Shows `pi` at work on a running cluster, as a tenant of its own.
    Demo {
        #[command(flatten)]
        dir: Dir,
    },
}

#[derive(clap::Args)]
struct Dir {
    /// Holds configuration, data and logs. Default: ~/.pi-dev.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(clap::Args)]
struct Shape {
    /// A region; repeat for several. Default: us-central1 and eu-west1.
    #[arg(long = "region", value_name = "NAME")]
    regions: Vec<RegionName>,
    /// Nodes of each region, 1 to 7. Default: 3.
    #[arg(long, value_name = "N")]
    nodes: Option<u64>,
    /// Gateways, 1 to 10. Default: 1.
    #[arg(long, value_name = "N")]
    gateways: Option<usize>,
    /// Kubelets of each region, 0 to 10; an existing cluster can get more. Default: 1.
    #[arg(long, value_name = "N")]
    kubelets: Option<u64>,
    /// First of the ports used on 127.0.0.1; 0 looks for a free range. Default: 7400.
    #[arg(long, value_name = "BASE")]
    port: Option<u16>,
    /// Uses no TLS, for comparisons and packet captures.
    #[arg(long)]
    insecure_plaintext: bool,
    /// Also accepts unsigned tokens (insecure:TENANT).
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

/// Runs `pi-dev`.
pub fn main() -> ExitCode {
    let task = Arguments::parse().command;
    let runtime = pi_runtime::build(Some(1)).map_err(Into::into);
    pi_runtime::server::exit_code("error", runtime.and_then(|runtime| runtime.block_on(run(task))))
}

async fn run(task: Task) -> Result<()> {
    match task {
        Task::Up { dir, shape, detach } => up(shape.spec(dir.path()?), detach).await?,
        Task::Status { dir, output } => status(&Cluster::open(&dir.path()?)?, output).await?,
        Task::Down { dir } => {
            let mut cluster = Cluster::open(&dir.path()?)?;
            down(&mut cluster).await?;
            println!("Stopped. The data stays in {}.", cluster.spec().dir.display());
        }
        Task::AddNode { dir, region } => {
            let mut cluster = Cluster::open(&dir.path()?)?;
            let progress = Progress::new(&format!("waiting for a new node of {region} to start"));
            let node = progress.during(cluster.new_node(region.as_str())).await?;
            let address = &cluster.process(Role::Region, region.as_str(), node).raft_address;
            println!("Node {node} runs. To make it a member:");
            println!("  pi cluster add-node {node} --address {address} -r {region}");
        }
        Task::DropNode { dir, region, node } => {
            Cluster::open(&dir.path()?)?.drop_node(region.as_str(), node).await?;
            println!("Node {node} of {region} is gone, with its data.");
        }
        Task::Demo { dir } => {
            let cluster = Cluster::open(&dir.path()?)?;
            demo::run(&cluster).await?;
            print_usage(&cluster)?;
        }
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
        println!("It was running before, and keeps running without this terminal.");
    } else if !detach {
        println!("Ctrl-C stops the cluster; its data stays.");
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
    let dir = quoted(&cluster.spec().dir);
    let programs = quoted(&std::path::absolute(bin_dir()?)?);
    println!("\nThe cluster serves at {}. To use it:\n", cluster.gateways().join(", "));
    println!("  export PATH={programs}:\"$PATH\" PI_CONFIG={dir}/config");
    println!("  echo not-a-real-password | pi secret create my-secret \\");
    println!("    --docker-server=registry.example.com --docker-username=bob --docker-password-stdin");
    println!("  pi secret list\n  pi info\n");
    println!("You are tenant {}.", files::TENANT);
    println!("Status: pi-dev status --dir {dir}\nStop:   pi-dev down --dir {dir}");
    if let Err(missing) = require(&["pi"]) {
        eprintln!("warning: {missing}");
    }
    Ok(())
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

async fn status(cluster: &Cluster, output: Output) -> Result<()> {
    let processes = cluster.status().await;
    let is_running = processes.iter().any(|process| process.pid.is_some());
    match output {
        Output::Json => {
            println!("{}", serde_json::to_string_pretty(&serde_json::json!({"processes": processes}))?)
        }
        Output::Table => {
            println!("{:<10} {:<16} {:>4} {:>8}  {:<22} LEADER", "ROLE", "REGION", "NODE", "PID", "ADDRESS");
            for p in processes {
                let role = format!("{:?}", p.role).to_lowercase();
                let pid = p.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
                let leader = if p.leader { "yes" } else { "" };
                println!("{role:<10} {:<16} {:>4} {pid:>8}  {:<22} {leader}", p.region, p.node, p.address);
            }
        }
    }
    let dir = quoted(&cluster.spec().dir);
    ensure!(is_running, "no process is running; start the cluster with: pi-dev up --dir {dir}");
    Ok(())
}
