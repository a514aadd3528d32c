//! `pi sync`: a Kubernetes controller that keeps image pull secrets equal to those in Pi.
//!
//! `regions` reads Pi, and `kubernetes` watches and writes the cluster. `controller` queues every
//! Secret and service account that a change on either side may affect, and `plan` decides what each
//! needs. Everything runs in one task, so the state needs no locks.
//!
//! A *secret* is in Pi, and a *Secret* in Kubernetes. A *copy* is a Secret that a sync has written,
//! and its *original* is the secret that it came from. The *first region* of the sync's list has
//! the originals. A copy can *borrow* a login from a *later region* (`plan/follow.rs`). A copy's
//! *source* is its original's namespace in Pi. A *former copy* is one that this sync wrote for a
//! rule that it no longer has.
//!
//! - **Invariant:** only the first region creates, adopts and deletes copies, and decides their
//!   metadata and their registries. A later region only replaces a login for the same registry.
//! - **Invariant:** every write is conditional on the object's resource version. What it takes from
//!   the first region comes from a linearizable read that began after the object was last seen. It
//!   borrows a login only for a change that is newer than the time that the copy records, and keeps
//!   a borrowed login unless a region shows a reason to replace it. So no sync can undo the work of
//!   another with the same rules, however many run, and whichever regions each lists or reaches.
//! - **Invariant:** a copy's logins depend only on the rules, the regions and the copy, so a
//!   restart changes none. The copy records regions and times, and never a password's hash.
//! - **Invariant:** a Secret with the labels of another cluster, first region or tenant is never
//!   changed. Nor is one from a source that no rule copies there, unless it is a former copy.
//! - **Invariant:** a copy is deleted, or changes its source, only if the Raft group that answers
//!   has or had its secret, and never because its source cannot be read.
//! - **Invariant:** a former copy stays while a rule that copies nothing holds it (`doubt.rs`), and
//!   is deleted only after a delay. Neither applies once the sync sees its secret deleted in Pi.
//! - **Invariant:** no output, metric or Event contains a payload, a token or a proxy's login.

#![warn(unreachable_pub)]

mod controller;
mod doubt;
mod fault;
mod kubernetes;
mod metrics;
mod plan;
mod region;
mod regions;
mod report;
mod rules;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The client that [`Cluster::with_client`] takes.
pub use kube::Client as KubeClient;
use pi_client::settings::Settings;
use pi_net::monitor;
use pi_runtime::shutdown::Shutdown;
use pi_types::{RegionName, SecretName, Selector};

use crate::controller::Controller;
pub use crate::kubernetes::Cluster;
use crate::metrics::Metrics;
pub use crate::plan::{NAMESPACE as SOURCE_LABEL, is_ownership_key, is_replication_offer};
use crate::regions::Regions;
use crate::report::Report;
pub use crate::rules::{InvalidRule, Rule, Rules};

/// What to copy, and where to.
#[derive(Debug, Clone)]
pub struct Options {
    /// Which Kubernetes namespace gets the secrets of which namespaces in Pi.
    pub rules: Rules,
    /// If set, only namespaces with these labels get secrets.
    pub selector: Option<Selector>,
    /// The accounts whose `imagePullSecrets` name the copies.
    pub service_accounts: Vec<SecretName>,
    /// How long those accounts keep the name of a deleted secret.
    pub keep_names_for: Duration,
    /// How long a copy stays after it has lost its rule.
    pub keep_former_for: Duration,
    /// Never delete a copy.
    pub keep: bool,
    /// Take over a pull secret that has the name of a secret in Pi and belongs to no sync.
    pub adopt: bool,
    /// Where to serve health checks and metrics, in plain HTTP.
    pub monitor: Option<SocketAddr>,
}

/// What the sync needs from the program that runs it.
pub trait Frontend {
    /// Reads the configuration again, so that a replaced credential file takes effect.
    fn settings(&self) -> Result<Settings, String>;
    /// Shows a change that the sync made.
    fn change(&self, line: &str);
    /// Shows a note, a warning or an error.
    fn note(&self, line: &str);
}

/// Why the sync ends. After the start, it retries every failure but a refused credential.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line is incomplete or contradicts itself.
    #[error("{0}")]
    Usage(String),
    /// A file, a credential or an address cannot be used.
    #[error("{0}")]
    Setup(String),
    /// The first region refused the credential.
    #[error(transparent)]
    Pi(#[from] pi_client::Error),
}

/// Runs until the future is dropped, which is safe at any time. Waits while all regions are down.
/// The first of `regions` owns the copies.
pub async fn run(
    options: &Options,
    regions: &[RegionName],
    cluster: &Cluster,
    frontend: &dyn Frontend,
) -> Result<(), Error> {
    let metrics = Arc::new(Metrics::new(regions));
    let listener = listen(options.monitor).await?;
    let report = Report::new(frontend, &metrics);

    let sync = async {
        let regions = Regions::connect(regions, &options.rules.sources(), &report).await?;
        // Without health checks, a supervisor learns of a refused credential only by an exit.
        let may_give_up = options.monitor.is_none();
        tokio::select! {
            biased;
            refused = regions.follow_configuration(may_give_up) => Err(Error::Pi(refused)),
            () = Controller::run(options, &regions, cluster, &report) => Ok(()),
        }
    };
    tokio::select! {
        ended = sync => ended,
        ended = monitor::serve(listener, metrics.clone(), Shutdown::new()) => {
            ended.map_err(|cause| Error::Setup(cause.to_string()))
        }
    }
}

async fn listen(address: Option<SocketAddr>) -> Result<Option<monitor::Listener>, Error> {
    let Some(address) = address else { return Ok(None) };
    let failed =
        |cause: String| Error::Setup(format!("cannot listen on --monitor-listen {address}: {cause}"));

    // The metrics are a few counts without labels, so they need no protection.
    let plain = monitor::Config { insecure_plaintext: true, ..monitor::Config::default() };
    let address =
        monitor::address(&address.to_string(), &plain).map_err(|cause| failed(cause.to_string()))?;
    monitor::bind(address).await.map_err(|cause| failed(cause.kind().to_string()))
}
