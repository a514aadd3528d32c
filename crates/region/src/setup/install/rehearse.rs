//! `pi-region install --rehearse`: the part of a restore's rehearsal that needs root. It prepares
//! a scratch directory on the data disk, and runs `pi-region restore` there as the node's user.
//!
//! **Invariants:**
//! - It never takes the disk space that a running node needs.
//! - The keys lie below `/run`, which is in memory, and never on the data disk.

use std::fs::OpenOptions;
use std::io::{self, BufRead as _, Read as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use pi_health::disk::Levels;
use pi_node::config::Checked;
use pi_runtime::files;
use pi_types::phrases::error_prefix;
use serde::{Deserialize, Serialize};

use super::scratch::{Created, Scratch};
use super::set_aside::SET_ASIDE_DIR;
use super::{Program, STAMP, separate_directories};
use crate::backup::rehearsal::try_writing;
use crate::setup::bundle::{Bundle, SEAL_FILE};
use crate::setup::disk::{self, Content};
use crate::setup::machine::Machine;
use crate::setup::servers::load_node_config;

const MIB: u64 = 1 << 20;
/// What an empty database and a new audit trail allocate.
const EMPTY_NODE_BYTES: u64 = 64 * MIB;
/// Enough for a node's configuration, keys and certificates.
const INSTALLED_BYTES: usize = 64 * 1024;

/// The first line of the input. The backup follows it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    /// The node's configuration and seal keys.
    pub bundle: Bundle,
    pub backup_bytes: u64,
}

impl Request {
    /// Reads from standard input. Errors quote nothing, because the line contains keys.
    pub(crate) fn read() -> Result<Self> {
        let mut line = Vec::new();
        io::stdin().lock().take(files::WHOLE_BYTES_MAX).read_until(b'\n', &mut line)?;
        serde_json::from_slice(&line)
            .ok()
            .context("the rehearsal's input is incomplete, or from a later version")
    }
}

/// Rehearses with the backup on standard input. Returns the result as JSON.
pub(crate) fn run(request: &Request, root: &Path, machine: &dyn Machine) -> Result<String> {
    let server = request.bundle.servers.first().context("the input has no node")?;
    let config = load_node_config("the new configuration", &server.config_below(root))?.check()?;
    let hand_over = |path: &Path| machine.hand_over(Program::Node, path);
    let installed = root.join(Program::Node.key_dir());
    check_installable(&installed)?;
    check_ports(&config, &installed.with_extension("toml"))?;

    // Reversed, so that a shared parent is removed by the directory that has created it.
    let created = separate_directories(&config).map(|dir| Created::new(dir, &hand_over));
    let mut created = created.collect::<Result<Vec<_>>>()?;
    created.reverse();

    let data = Scratch::below(&config.plain.data_dir.join(SET_ASIDE_DIR), &hand_over)?;
    check_space(&config, request.backup_bytes)?;

    let private = Scratch::below(&root.join("run"), &hand_over)?;
    let key_dir = private.dir.join(Program::Node.key_dir());
    super::create_owned_dir(&key_dir, &hand_over)?;
    let seal_keys = server.files.get(SEAL_FILE).context("the input has no seal keys")?;
    disk::write_with(&key_dir.join(SEAL_FILE), seal_keys, Content::Key, &hand_over)?;

    let mut settings = server.config_below(&private.dir);
    settings.insert("data_dir".to_owned(), data.dir.display().to_string().into());
    let config_path = key_dir.with_extension("toml");
    disk::write_with(&config_path, &toml::to_string(&settings)?, Content::Public, &hand_over)?;

    restore_as_node(&config_path, machine)
}

/// Checks that `install` can replace the node's configuration and the files in `key_dir`.
fn check_installable(key_dir: &Path) -> Result<()> {
    try_writing(files::parent_dir(key_dir), INSTALLED_BYTES)?;
    try_writing(key_dir, INSTALLED_BYTES)?;

    // Opening changes nothing, but fails for an immutable file.
    let config = key_dir.with_extension("toml");
    if config.exists() {
        OpenOptions::new()
            .write(true)
            .open(&config)
            .with_context(|| format!("cannot write {}", config.display()))?;
    }
    Ok(())
}

/// Refuses a port that another program than the `installed` node uses.
fn check_ports(config: &Checked, installed: &Path) -> Result<()> {
    // The installed node may still run, and its ports become free when it stops. A generated
    // configuration has an intact stamp, and spells out each address as "HOST:PORT". One that a
    // person has written or edited may leave a port to its default, so any port may be its own.
    let installed = disk::read_if_exists(installed)?;
    let is_own = |port| {
        installed.as_ref().is_some_and(|it| !STAMP.is_intact(it) || it.contains(&format!(":{port}\"")))
    };

    let monitor = config.monitor_listen.as_ref().map(|address| address.socket);
    for address in [config.client_listen, config.raft_listen].into_iter().chain(monitor) {
        ensure!(
            is_own(address.port()) || TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_err(),
            "another program listens on {address}. Stop it, or give the node another port"
        );
    }
    Ok(())
}

/// Checks that the disk stays above its floor with the backup's copy and the restored database.
fn check_space(config: &Checked, backup_bytes: u64) -> Result<()> {
    let dir = &config.plain.data_dir;
    let stat = rustix::fs::statvfs(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);

    // The floor grows with the database: that of a running node, or the restored one.
    let present = disk::entries(&dir.join("db")).into_iter().filter_map(|path| path.metadata().ok());
    let database_bytes = backup_bytes.max(present.map(|file| file.len()).sum());
    let floor = Levels::new(config.plain.disk.floor_bytes, database_bytes).floor;

    let restoring = 2 * backup_bytes + EMPTY_NODE_BYTES;
    ensure!(
        free >= restoring + floor,
        "the disk of {} has {} MiB free, but needs {} MiB: {} MiB for the restore, and {} MiB that a node keeps \
         free (`disk.floor_bytes`). Free disk space, or use another machine",
        dir.display(),
        free / MIB,
        (restoring + floor).div_ceil(MIB),
        restoring.div_ceil(MIB),
        floor / MIB
    );
    Ok(())
}

fn restore_as_node(config: &Path, machine: &dyn Machine) -> Result<String> {
    let mut command = machine.as_user_of(Program::Node, &std::env::current_exe()?);
    command.args(["restore", "--rehearsal", "-", "--config"]).arg(config);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child =
        command.spawn().with_context(|| format!("cannot run {}", command.get_program().display()))?;

    // If the copy fails, the restore reports why it has ended, or that the backup is incomplete.
    _ = io::copy(&mut io::stdin().lock(), &mut child.stdin.take().expect("it is piped"));
    let output = child.wait_with_output()?;

    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{} ({})",
        error.trim().trim_start_matches(&error_prefix("pi-region")),
        output.status
    );
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
