//! `pi sync`: gives the controller in `pi_sync` its options, its configuration and its output.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pi_client::settings::{Regions, Settings, Side};
use pi_runtime::{proxy, shutdown};
use pi_sync::{Cluster, Frontend, Options, Rule, Rules};
use pi_types::{RegionName, SecretName, Selector, duration};

use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// `pi sync`.
#[derive(Debug, Args)]
pub(crate) struct SyncArgs {
    /// Kubeconfig file; pi uses its current context. Default: the in-cluster service account
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Namespaces to sync, separated by commas. FROM:TO copies Pi namespace FROM to Kubernetes
    /// namespace TO, which may contain "*". A single NAME is used for both: "*" gives each
    /// namespace the secrets of the Pi namespace with the same name. Rules with the same TO add up,
    /// and the earlier one wins if both have a secret of one name
    #[arg(long, value_name = "NAME|FROM:TO", value_delimiter = ',', required = true)]
    pub namespaces: Vec<Rule>,
    /// Sync only to Kubernetes namespaces with these labels, such as team=web. If a namespace stops
    /// matching, its synced secrets are deleted
    #[arg(long, value_name = "SELECTOR")]
    pub namespace_selector: Option<Selector>,
    /// Add the synced secrets to the imagePullSecrets of these service accounts, separated by
    /// commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub service_accounts: Vec<SecretName>, // Service accounts follow the same naming rule.
    /// How long the service accounts keep the name of a deleted secret. Use 0 with Flux, which
    /// fails while an account names a missing Secret
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration::parse)]
    pub keep_names_for: Duration,
    /// How long a copy stays after it has lost its rule. For tests: a rollout must fit into this
    /// time, which must be shorter than the delay of the alert `PiSyncOutOfDate`
    #[arg(long, hide = true, value_name = "DURATION", default_value = "5m", value_parser = duration::parse)]
    pub keep_former_for: Duration,
    /// Keep the Kubernetes copy of a secret deleted from Pi
    #[arg(long)]
    pub keep: bool,
    /// Take over and overwrite Kubernetes pull secrets that have the same name as a Pi secret,
    /// unless another `pi sync` manages them
    #[arg(long)]
    pub adopt: bool,
    /// Serve /livez, /readyz and /metrics at this address, over plain HTTP without authentication.
    /// The endpoints expose only counts, not object names
    #[arg(long, value_name = "IP:PORT")]
    pub monitor_listen: Option<SocketAddr>,
}

/// Runs until SIGTERM or SIGINT, unless it cannot start or its output is closed.
pub(crate) async fn run(args: &SyncArgs, cx: &Context) -> Result {
    // Install the handlers first: PID 1 of a container ignores signals that it does not handle.
    let shutdown = shutdown::on_signals()
        .map_err(|cause| Failure::local(format!("cannot start: {}", pi_client::plain(&cause))))?;
    // Force an exit after the signal: the last output could wait for its reader forever.
    shutdown.exit_within(shutdown::CLOSING_MAX);

    let proxies = proxy::Rules::new(|name| cx.var(name).map(str::to_owned));
    for (variable, cause) in proxies.ignored() {
        cx.warn(&format!("{variable} is ignored: {cause}"));
    }

    let cluster = Cluster::open(args.kubeconfig.as_deref(), proxies);
    tokio::select! {
        // Cancelling is safe, because each change is a single request.
        () = shutdown.requested() => Ok(()),
        failed = sync(args, cx, cluster) => failed,
    }
}

pub(crate) async fn sync(
    args: &SyncArgs,
    cx: &Context,
    cluster: impl Future<Output = Result<Cluster, pi_sync::Error>>,
) -> Result {
    if cx.global.namespace.is_some() {
        return Err(Failure::usage("-n cannot be used with `pi sync`").advise("Use --namespaces"));
    }
    let options = Options {
        rules: Rules::new(args.namespaces.clone()),
        selector: args.namespace_selector.clone(),
        service_accounts: args.service_accounts.clone(),
        keep_names_for: args.keep_names_for,
        keep_former_for: args.keep_former_for,
        keep: args.keep,
        adopt: args.adopt,
        monitor: args.monitor_listen,
    };

    let cluster = cluster.await?;
    let regions = listed_regions(cx).await?;

    cx.while_output_works(async { Ok(pi_sync::run(&options, &regions, &cluster, &Console { cx }).await?) })
        .await
}

/// The regions to sync, in the user's order. Asks the gateway only for `--all-regions`.
async fn listed_regions(cx: &Context) -> Result<Vec<RegionName>> {
    match config::complete_settings(Side::Tenant, cx)?.regions()? {
        Regions::One(region) => return Ok(vec![region.clone()]),
        Regions::Several(regions) => return Ok(regions.clone()),
        Regions::All => {}
    }
    let unordered = "`pi sync` needs its regions in order, because the first one owns the copies. List \
         them with -r FIRST,SECOND instead of --all-regions";
    Ok(vec![Session::open(cx).await?.targets.only(unordered)?.clone()])
}

struct Console<'a> {
    cx: &'a Context,
}

impl Frontend for Console<'_> {
    fn settings(&self) -> Result<Settings, String> {
        let settings = config::complete_settings(Side::Tenant, self.cx);
        settings.map_err(|failure| failure.to_string())
    }

    fn change(&self, line: &str) {
        self.cx.line(line.to_owned());
    }

    fn note(&self, line: &str) {
        self.cx.note(line);
    }
}

impl From<pi_sync::Error> for Failure {
    fn from(error: pi_sync::Error) -> Failure {
        match error {
            pi_sync::Error::Usage(text) => Failure::usage(text),
            pi_sync::Error::Setup(text) => Failure::local(text),
            pi_sync::Error::Pi(error) => error.into(),
        }
    }
}
