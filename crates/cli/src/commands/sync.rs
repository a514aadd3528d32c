//! `pi sync`: continuously copies the secrets of a region into a Kubernetes cluster.
//!
//! `mirror` watches the region, `copies` reconciles one Kubernetes namespace, `plan` computes the
//! changes, and `kubernetes` sends them. Concurrent syncs of the same secrets are safe, because
//! every update and deletion is conditional on the object's resource version.

mod copies;
mod kubernetes;
mod mirror;
mod plan;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pi_runtime::shutdown;

use self::copies::{Context, Copies};
use self::kubernetes::{Cluster, SyncError};
use self::mirror::Mirror;
use crate::args::{Command, GlobalArgs, Pair, SyncArgs};
use crate::failure::{Failure, Result, error_line};
use crate::host::Host;
use crate::session::Session;

/// Runs until SIGTERM, SIGINT or a non-retryable error.
pub async fn run(args: &SyncArgs, global: &GlobalArgs, host: &mut Host) -> Result {
    // Install the handlers first: PID 1 of a container ignores signals that it does not handle.
    let shutdown = shutdown::on_signals()
        .map_err(|cause| Failure::local(format!("cannot start: {}", pi_client::plain(&cause))))?;
    tokio::select! {
        // Cancelling is safe, because each change is a single request.
        () = shutdown.requested() => Ok(()),
        failed = sync(args, global, host, Cluster::open(args.kubeconfig.as_deref())) => failed,
    }
}

/// Runs the command line `pi sync …` against `kubernetes` until it fails, without signals,
/// environment variables or output. `tests/sim` uses it to run the sync in simulated time.
pub async fn sync_into(kubernetes: kube::Client, args: Vec<OsString>) -> Result<(), String> {
    let cli = crate::args::parse(args).map_err(|error| error.to_string())?;
    let Command::Sync(args) = &cli.command else { return Err("expected `pi sync`".to_owned()) };

    let mut host = Host::with(Box::new(io::empty()), Box::new(io::sink()));
    let cluster = async { Ok(Cluster::new(kubernetes, "the given client".to_owned())) };
    sync(args, &cli.global, &mut host, cluster).await.map_err(|failure| failure.to_string())
}

/// Returns only on error. The region may be down at startup, because the watch retries.
async fn sync(
    args: &SyncArgs,
    global: &GlobalArgs,
    host: &mut Host,
    cluster: impl Future<Output = Result<Cluster>>,
) -> Result {
    if global.namespace.is_some() {
        return Err(Failure::usage("pi sync takes its namespaces from --namespaces, not from -n"));
    }
    let mut sources = BTreeMap::new();
    for pair in &args.namespaces {
        if let Some(other) = sources.insert(&pair.to, &pair.from) {
            return Err(Failure::usage(format!(
                "--namespaces: {} in Kubernetes would get the secrets of {other} and of {}: give it once",
                pair.to, pair.from
            )));
        }
    }
    let cluster = &cluster.await?;
    let session = &Session::open(global, host).await?;
    let region = session.targets.only(
        "pi sync follows one region: a Kubernetes cluster has one secret of each name. Give one with -r",
    )?;
    let output = &Output { host: RefCell::new(host), errors: RefCell::default() };
    let context = Context { args, session, region, cluster, output };
    let mirror = Mirror::new(args.namespaces.iter().map(|pair| &pair.from));
    let mut copies = FuturesUnordered::new();
    for Pair { from, to } in &args.namespaces {
        copies.push(Copies::new(&context, from.as_str(), to.as_str()).follow(mirror.subscribe(from)));
    }
    tokio::select! {
        failed = mirror.follow(session, region, output) => failed,
        Some(failure) = copies.next() => Err(failure),
    }
}

/// Output shared by all namespaces. An error that affects several of them is printed once.
struct Output<'a> {
    host: RefCell<&'a mut Host>,
    errors: RefCell<BTreeMap<String, String>>,
}

impl Output<'_> {
    fn print(&self, line: &str) -> Result {
        self.host.borrow_mut().print(line)
    }

    fn note(&self, line: &str) {
        self.host.borrow_mut().note(line);
    }

    /// Records that a namespace failed to reconcile, and prints the error if it is new.
    fn error(&self, namespace: &str, error: &SyncError) {
        let mut errors = self.errors.borrow_mut();
        let topic = error.topic();
        let is_known = errors.values().any(|it| *it == topic);
        errors.insert(namespace.to_owned(), topic);
        if !is_known {
            self.note(&format!("{}; trying again", error_line(Some(namespace), error)));
        }
    }

    /// Clears a namespace's error, and prints a note if no other namespace has the same error.
    fn clear_error(&self, namespace: &str) {
        let mut errors = self.errors.borrow_mut();
        if let Some(topic) = errors.remove(namespace)
            && !errors.values().any(|it| *it == topic)
        {
            self.note(&format!("note: {namespace}: solved: {topic}"));
        }
    }
}
