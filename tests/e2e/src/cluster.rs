//! Test clusters that clean up after themselves.
//!
//! Dropping a [`TestCluster`] stops it, also on panic. If the test process dies, a watchdog shell
//! stops it instead.
//!
//! On drop, all of a cluster's files are scanned for the passwords of [`crate::payload`].

use std::ops::{Deref, DerefMut};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use pi_dev::{Cluster, ReservedPorts, Spec, bin_dir};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Exit;
use crate::canary::PASSWORDS;
use crate::fixture::SharedFixture;

/// The first of the two regions.
pub const US: &str = "us-central1";
/// The second of the two regions.
pub const EU: &str = "eu-west1";

/// Limits concurrent clusters to three for each core. Each has up to six nodes that fsync.
static SLOTS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Arc::new(Semaphore::new((3 * cores).min(SLOTS_MAX)))
});
/// `pi-dev` has ports for 40 clusters, and other test programs need some of them.
const SLOTS_MAX: usize = 20;

/// Waits for EOF on stdin, which comes however the test process exits, then stops the cluster.
const WATCHDOG: &str = r#"cat >/dev/null; "$1" down --dir "$2" && { [ -e "$2/keep" ] || rm -rf "$2"; }"#;

/// A cluster that is killed on drop. Its directory is kept if the test failed.
pub struct TestCluster {
    cluster: Cluster,
    dir: PathBuf,
    watchdog: Child,
    _ports: ReservedPorts,
    _slot: OwnedSemaphorePermit,
}

impl TestCluster {
    /// Starts two regions of three nodes and one gateway, unless `shape` changes the spec.
    ///
    /// # Errors
    /// The cluster does not start. The error quotes the failed process's log.
    pub async fn start(name: &str, shape: impl FnOnce(&mut Spec)) -> Result<Self> {
        let slot = Arc::clone(&SLOTS).acquire_owned().await.context("the semaphore is never closed")?;
        let started = Instant::now();
        let dir = tempfile::Builder::new().prefix(&format!("pi-e2e-{name}-")).tempdir()?.keep();
        // Unsigned tokens are for tests that send raw HTTP/2. Clients and `pi` sign theirs.
        let mut spec = Spec { insecure_tokens: true, kubelets: 0, ..Spec::new(&dir) };
        // All tests are one source address to the gateways, and some send nothing but refused
        // requests.
        for setting in
            ["public_per_address_per_s", "connections_per_address_per_s", "connections_per_address_max"]
        {
            spec.gateway_settings.push((format!("limits.{setting}"), "0".to_owned()));
        }
        // `shape` may need the ports. Their block has room for its further regions, or a proxy.
        let ports = spec.reserve_ports()?;
        shape(&mut spec);

        let watchdog = watch_over(&dir)?;
        let mut progress = |_: &str| {};
        match Cluster::up(spec, &mut progress).await {
            Ok(cluster) => {
                println!("{name}: cluster in {} serves after {:.1?}", dir.display(), started.elapsed());
                Ok(Self { cluster, dir, watchdog, _ports: ports, _slot: slot })
            }
            Err(error) => {
                // The watchdog stops the processes that did start.
                std::fs::write(dir.join("keep"), "")?;
                Err(error.context(format!("{name}: the cluster did not come up; see {}", dir.display())))
            }
        }
    }

    /// Starts [`US`] with three nodes and a kubelet through `pi_dev`, which may be another build's.
    /// It writes the configuration files and starts the servers that are in `programs`.
    ///
    /// # Errors
    /// The cluster does not start. The error quotes `pi_dev`.
    pub async fn start_by(name: &str, pi_dev: &Path, programs: &Path, gateways: usize) -> Result<Self> {
        let slot = Arc::clone(&SLOTS).acquire_owned().await.context("the semaphore is never closed")?;
        let dir = tempfile::Builder::new().prefix(&format!("pi-e2e-{name}-")).tempdir()?.keep();
        let mut spec = Spec { gateways, ..Spec::new(&dir) };
        let ports = spec.reserve_ports()?;
        let watchdog = watch_over(&dir)?;

        let mut up = Command::new(pi_dev);
        up.args(["up", "--detach", "--region", US, "--dir"]).arg(&dir).env("PI_BIN_DIR", programs);
        up.arg(format!("--gateways={gateways}")).arg(format!("--port={}", spec.base_port));
        let ran = crate::command::output_of(up).await?;
        if ran.code != Exit::Success {
            std::fs::write(dir.join("keep"), "")?;
            anyhow::bail!("{name}: the cluster did not come up; see {}: {}", dir.display(), ran.err);
        }
        Ok(Self { cluster: Cluster::open(&dir)?, dir, watchdog, _ports: ports, _slot: slot })
    }

    /// The directory with all of the cluster's files.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Keeps the directory after the drop, for debugging.
    ///
    /// # Errors
    /// The directory is not writable.
    pub fn keep(&self) -> Result<()> {
        Ok(std::fs::write(self.dir.join("keep"), "")?)
    }
}

impl Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        kill(&self.cluster);
        // Also kill processes that a `pi-dev` command started meanwhile.
        if let Ok(again) = Cluster::open(&self.dir) {
            kill(&again);
        }
        // The watchdog ends after the servers, because the process may exit during this drop.
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();

        if std::thread::panicking() {
            eprintln!("the cluster's directory is kept: {}", self.dir.display());
            return;
        }
        assert_no_password(&self.dir);
        if !self.dir.join("keep").exists() {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

/// A slot and ports for a cluster that a test starts with `pi-dev up`. If the cluster still runs,
/// dropping this stops it.
pub struct Reservation {
    ports: ReservedPorts,
    watchdog: Child,
    _slot: OwnedSemaphorePermit,
}

impl Reservation {
    /// Waits for a slot, for a cluster of the default size in `dir`.
    ///
    /// # Errors
    /// No range of ports is free.
    pub async fn new(dir: &Path) -> Result<Self> {
        let slot = Arc::clone(&SLOTS).acquire_owned().await.context("the semaphore is never closed")?;
        let ports = Spec::new(dir).reserve_ports()?;
        Ok(Self { ports, watchdog: watch_over(dir)?, _slot: slot })
    }

    /// The value for `--port`. With 0, the ports would be reserved only until `pi-dev` exits.
    #[must_use]
    pub fn base_port(&self) -> u16 {
        self.ports.first()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // Waiting closes the watchdog's input, which makes it stop the cluster.
        let _ = self.watchdog.wait();
    }
}

/// Panics and keeps the directory if a file contains a password.
fn assert_no_password(dir: &Path) {
    let found = PASSWORDS.in_dir(dir).expect("the cluster's directory can be read");
    if !found.leaks.is_empty() || found.places == 0 {
        std::fs::write(dir.join("keep"), "").expect("the cluster's directory is there");
        panic!("passwords leaked into {}, which is kept: {found}", dir.display());
    }
}

/// Kills all processes and waits until they are gone.
fn kill(cluster: &Cluster) {
    cluster.kill_all();
    let until = Instant::now() + Duration::from_secs(10);
    while cluster.processes().iter().any(pi_dev::Process::alive) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn watch_over(dir: &Path) -> Result<Child> {
    Command::new("sh")
        .args(["-c", WATCHDOG, "sh"])
        .arg(bin_dir()?.join("pi-dev"))
        .arg(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C must not kill the watchdog before it has cleaned up.
        .process_group(0)
        .spawn()
        .context("cannot start sh")
}

/// Limits the cluster to one region.
pub fn one_region(spec: &mut Spec) {
    spec.regions.truncate(1);
}

/// Limits the cluster to one region of one node.
pub fn one_node(spec: &mut Spec) {
    one_region(spec);
    spec.nodes = 1;
}

/// Makes snapshots so frequent that a short test sees several.
pub fn small_snapshots(spec: &mut Spec) {
    for (key, value) in [("raft.snapshot_every", "200"), ("raft.keep_logs", "50")] {
        spec.region_settings.push((key.to_owned(), value.to_owned()));
    }
}

/// One test's hold on the shared cluster. The cluster stops shortly after the last hold is
/// dropped, because its idle servers would take CPU time from all other tests.
pub struct Shared(Arc<TestCluster>);

/// How long the unused shared cluster waits for the next test. That costs less than another start.
const LINGER: Duration = Duration::from_secs(3);
/// The number of tests that hold the shared cluster.
static HOLDS: AtomicUsize = AtomicUsize::new(0);

/// The cluster for concurrent tests that inject no faults and need no followers: two regions of one
/// node, and two gateways. Each test must use its own tenant ([`crate::tenant`]).
///
/// # Errors
/// The cluster did not start, for this test or for an earlier one.
pub async fn shared() -> Result<Shared> {
    static CLUSTER: SharedFixture<TestCluster> = SharedFixture::new();

    let start = TestCluster::start("shared", |spec| (spec.nodes, spec.gateways) = (1, 2));
    let cluster = CLUSTER.get(start).await?;
    HOLDS.fetch_add(1, Ordering::Relaxed);
    Ok(Shared(cluster))
}

impl Deref for Shared {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let is_last = HOLDS.fetch_sub(1, Ordering::Relaxed) == 1;
        if std::thread::panicking() {
            // Another test or thread may drop the cluster, and would delete the directory.
            if self.keep().is_ok() {
                eprintln!("the shared cluster's directory is kept: {}", self.dir().display());
            }
        } else if is_last {
            // A leak that only the thread below found would fail no test.
            assert_no_password(self.dir());

            let cluster = Arc::clone(&self.0);
            std::thread::spawn(move || {
                std::thread::sleep(LINGER);
                drop(cluster);
            });
        }
    }
}
