//! `pi-dev registry`: a background registry with one private image, for README and tutorial.
//!
//! The command starts a second `pi-dev`, which owns the registry and exits once the cluster has
//! stopped. So `pi-dev down` needs no record of it.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use pi_runtime::{errln, outln};
use pi_types::phrases::error_prefix;
use pi_types::terminal::shell_path;

use crate::cluster::Cluster;
use crate::process::Process;
use crate::registry::{self, Registry};

/// What `pi-dev` prints before an error, in place of its name.
pub(crate) const ERROR_LABEL: &str = "error";

const USER: &str = "bob";
const PASSWORD: &str = "not-a-real-password";
const REPOSITORY: &str = "team/app";
const TAG: &str = "v1";
const LAYER_BYTES: usize = 100_000;

/// A link in the cluster's directory to the files of the registry that was started last.
const LINK: &str = "registry";

/// The interval between two checks whether the cluster still runs.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Starts the registry in the background, and prints the name of its image.
pub(crate) fn start(cluster: &Cluster) -> Result<()> {
    let dir = &cluster.spec().dir;
    ensure!(
        is_running(dir),
        "the cluster is not running. To start it: `pi-dev up --detach --dir {}`",
        shell_path(dir)
    );
    Registry::program()?;

    // With its own process group and pipes, the child survives Ctrl-C and does not block `$(…)`.
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["registry", "--foreground", "--dir"]).arg(dir).process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut owner = command.spawn().context("cannot start pi-dev in the background")?;

    // The owner prints one line when the image is ready, and none if it fails.
    let mut image = String::new();
    let stdout = owner.stdout.take().context("cannot read the output of the background pi-dev process")?;
    BufReader::new(stdout).read_line(&mut image)?;
    if image.is_empty() {
        let stderr = owner.wait_with_output()?.stderr;
        let cause = String::from_utf8_lossy(&stderr);
        bail!("cannot start the registry: {}", cause.trim().trim_start_matches(&error_prefix(ERROR_LABEL)));
    }

    errln!("The registry runs until the cluster stops. User: {USER}, password: {PASSWORD}");
    outln!("{}", image.trim_end());
    Ok(())
}

/// Runs the registry until the cluster stops. Prints the name of its image once it can be pulled.
pub(crate) async fn serve(cluster: &Cluster) -> Result<()> {
    let registry = Registry::start_for(cluster, &[(USER, PASSWORD)]).await?;
    registry.push(REPOSITORY, TAG, LAYER_BYTES).await?;

    let link = cluster.spec().dir.join(LINK);
    if link.is_symlink() {
        std::fs::remove_file(&link)?;
    }
    std::os::unix::fs::symlink(registry.dir(), &link)
        .with_context(|| format!("cannot create the link {}", link.display()))?;
    outln!("{}", registry.reference(REPOSITORY, TAG));

    while is_running(&cluster.spec().dir) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Replaces the password of the running registry, and prints the new one.
pub(crate) fn new_password(cluster: &Cluster) -> Result<()> {
    let dir = &cluster.spec().dir;
    let link = dir.join(LINK);
    ensure!(
        link.is_symlink() && link.exists() && is_running(dir),
        "no registry is running. To start one: `pi-dev registry --dir {}`",
        shell_path(dir)
    );

    let password = uuid::Uuid::new_v4().to_string();
    registry::replace_logins(&link, USER, &password)?;
    outln!("{password}");
    Ok(())
}

/// Whether the cluster runs. Reads `cluster.json` each time, as `pi-dev up` replaces processes.
fn is_running(dir: &Path) -> bool {
    Cluster::open(dir).is_ok_and(|cluster| cluster.processes().iter().any(Process::alive))
}
