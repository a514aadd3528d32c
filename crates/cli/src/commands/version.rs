//! `pi version`: prints the versions of `pi`, the gateway and the regions, and checks them against
//! the upgrade order in `docs/operating/restarting.md`.
//!
//! Scripts run it to see whether `pi` is installed, so an unreachable server is only a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use pi_client::settings::Side;
use serde_json::{Value, json};

use crate::args::Format;
use crate::config::settings;
use crate::context::Context;
use crate::failure::{Cause, Result};
use crate::print;
use crate::release;
use crate::session::fanout::{self, Targets};
use crate::session::{Session, region_names};

const CLIENT_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Shorter than the usual read timeout, because the command is also run offline.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The versions that the servers report. A version is `None` if the server did not respond.
#[derive(Default)]
struct Servers {
    /// Whether the configured server responded. It is a gateway or, in development, a node.
    answered: bool,
    gateway: Option<String>,
    regions: BTreeMap<String, Option<String>>,
}

/// Prints the versions. With `client_only`, contacts no server.
pub(super) async fn run(client_only: bool, format: Option<Format>, cx: &Context) -> Result {
    if format.is_none() {
        cx.print(format!("pi {CLIENT_VERSION}\n"));
    }
    let mut servers = Servers::default();
    if !client_only {
        match servers.query(cx).await {
            Ok(()) => {}
            Err(usage) if matches!(usage.cause, Cause::Usage(_)) => return Err(usage),
            Err(failure) => {
                let subject = if servers.answered { "regions" } else { "servers" };
                cx.warn(&format!("cannot get the versions of the {subject}: {failure}"));
            }
        }
    }

    if let Some(format) = format {
        return print::value(servers.value(), format, cx);
    }
    cx.text(&servers.text());
    for note in servers.notes() {
        cx.note(&format!("note: {note}"));
    }
    Ok(())
}

impl Servers {
    /// Queries the servers. On error, `self` keeps the versions received so far.
    async fn query(&mut self, cx: &Context) -> Result {
        let mut cx = cx.clone();
        cx.global.request_timeout.get_or_insert(TIMEOUT);
        let cx = &cx;

        let settings = settings(Side::Tenant, cx)?;
        if settings.endpoints().is_err() {
            cx.note("note: no server is configured, so only the client version is shown");
            return Ok(());
        }

        // The gateway reports its version and the regions without a credential.
        let mut session = Session::anonymous(settings, cx)?;
        let cluster = fanout::wait_for(cx, "the gateway", session.describe_cluster()).await?;
        session.targets = Targets { regions: region_names(&cluster)?, named: true };

        // A node sends the cluster's name but no gateway version.
        // Compatibility with 0.1.0: its gateways send neither.
        let is_node = cluster.gateway_version.is_empty() && !cluster.cluster.is_empty();
        self.answered = true;
        self.gateway = (!is_node).then_some(cluster.gateway_version);

        // List every region first, so that one that fails is shown as unknown.
        if !cx.global.region.is_empty() {
            session.targets = Targets::resolve(&session.settings, Vec::new())?;
        }

        self.regions = session.regions().map(|region| (region.to_string(), None)).collect();

        session.sign_in(&cluster.cluster)?;
        let answers = session.each_region(async |region| region.describe(true).await).await;
        for (region, answer) in session.regions().zip(answers) {
            let answer = answer.inspect_err(|failure| cx.warn(&format!("{region}: {failure}")));
            self.regions.insert(region.to_string(), answer.ok().map(|region| region.version));
        }
        Ok(())
    }

    /// The gateway and each region, as messages name them, with the reported version.
    fn all(&self) -> impl Iterator<Item = (String, Option<&str>)> {
        let gateway = ("the gateway".to_owned(), self.gateway.as_deref());
        let regions =
            self.regions.iter().map(|(name, version)| (format!("region {name}"), version.as_deref()));
        std::iter::once(gateway).chain(regions)
    }

    /// The names of the servers whose reported version satisfies `condition`.
    fn names(&self, condition: impl Fn(Option<&str>) -> bool) -> Vec<String> {
        self.all().filter(|(_, version)| condition(*version)).map(|(name, _)| name).collect()
    }

    /// The names of the servers that are known to be older than `caller`.
    fn older_than(&self, caller: Option<&str>) -> Vec<String> {
        self.names(|version| {
            Series::of(version).zip(Series::of(caller)).is_some_and(|(own, other)| own < other)
        })
    }

    /// A sentence for each region that is older than the gateway. `pi` works with servers of any
    /// release, so its own version is never a problem.
    fn problems(&self) -> Vec<String> {
        let older = self.older_than(self.gateway.as_deref());
        older.iter().map(|name| format!("{name} runs an older version than the gateway")).collect()
    }

    /// Whether the versions are compatible. `None` if the known ones are, but some are unknown.
    fn fit(&self) -> Option<bool> {
        if !self.problems().is_empty() {
            return Some(false);
        }
        self.all().all(|(_, version)| Series::of(version).is_some()).then_some(true)
    }

    /// Explains the versions that are inferred, and what to expect from servers older than `pi`.
    fn notes(&self) -> Vec<String> {
        let groups = [
            (
                self.names(|version| version == Some("")),
                "servers that report no version are assumed to run 0.1.0",
            ),
            (
                self.names(|version| version == Some(release::AMBIGUOUS)),
                "servers running 0.2.0 incorrectly report their version as 0.1.0 in --version, logs and \
                 metrics",
            ),
            (
                self.older_than(Some(CLIENT_VERSION)),
                "older servers work with this version of pi, but lack the newer features",
            ),
        ];

        let applicable = groups.iter().filter(|(names, _)| !names.is_empty());
        applicable.map(|(names, text)| format!("{text} ({})", names.join(", "))).collect()
    }

    fn value(&self) -> Value {
        let regions = self.regions.iter().map(|(name, version)| (name, release_of(version.as_deref())));
        json!({
            "client": CLIENT_VERSION,
            "gateway": release_of(self.gateway.as_deref()),
            "regions": regions.collect::<BTreeMap<_, _>>(),
            "fit": self.fit(),
            "problems": self.problems(),
            "reported": {"gateway": self.gateway, "regions": self.regions},
        })
    }

    fn text(&self) -> String {
        if !self.answered {
            return String::new();
        }

        let mut text = format!("gateway {}\n", shown(self.gateway.as_deref()));
        for (name, version) in &self.regions {
            text += &format!("region {name} {}\n", shown(version.as_deref()));
        }

        match self.fit() {
            Some(true) => text + "All versions are compatible.\n",
            None => text + "All reported versions are compatible.\n",
            Some(false) => format!(
                "{text}The versions are not compatible: {}.\n\
                 Upgrade the nodes before the gateways:\n\
                 /usr/share/doc/pi-secrets/operating/restarting.md\n",
                self.problems().join("; ")
            ),
        }
    }
}

/// The real release for a reported version.
/// Compatibility with 0.2.0: it reports a wrong one, and 0.1.0 none.
fn release_of(reported: Option<&str>) -> Option<&str> {
    reported.map(release::from_version)
}

fn shown(reported: Option<&str>) -> String {
    pi_types::terminal::escaped(release_of(reported).unwrap_or("<unknown>")).into_owned()
}

/// The first two numbers of a release. The third one does not affect compatibility.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    major: u64,
    minor: u64,
}

impl Series {
    /// `None` if the server did not respond, or its version does not start with two numbers.
    fn of(reported: Option<&str>) -> Option<Self> {
        let mut numbers = release_of(reported)?.split('.').map(str::parse);
        Some(Self { major: numbers.next()?.ok()?, minor: numbers.next()?.ok()? })
    }
}
