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
use crate::release::Series;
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
    if let Some(note) = servers.note() {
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

        self.answered = true;
        // A node sends no gateway version.
        self.gateway = Some(cluster.gateway_version).filter(|version| !version.is_empty());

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

    /// The names of the servers whose version is known and satisfies `condition`.
    fn names(&self, condition: impl Fn(Series) -> bool) -> Vec<String> {
        let selected = self.all().filter(|(_, version)| version.and_then(Series::of).is_some_and(&condition));
        selected.map(|(name, _)| name).collect()
    }

    /// A sentence for each region that is older than the gateway.
    fn problems(&self) -> Vec<String> {
        let gateway = self.gateway.as_deref().and_then(Series::of);
        let older = self.names(|series| Some(series) < gateway);
        older.iter().map(|name| format!("{name} runs an older version than the gateway")).collect()
    }

    /// Whether the versions are compatible. `None` if the known ones are, but some are unknown.
    fn fit(&self) -> Option<bool> {
        if !self.problems().is_empty() {
            return Some(false);
        }
        self.all().all(|(_, version)| version.and_then(Series::of).is_some()).then_some(true)
    }

    /// Says what to expect from servers older than `pi`.
    fn note(&self) -> Option<String> {
        let unsupported = self.names(|series| series < Series::PREVIOUS).join(", ");
        if !unsupported.is_empty() {
            let previous = Series::PREVIOUS;
            return Some(format!("this pi supports no servers older than {previous} ({unsupported})"));
        }

        let older = self.names(|series| Some(series) < Series::of(CLIENT_VERSION)).join(", ");
        (!older.is_empty()).then(|| {
            format!("older servers work with this version of pi, but lack the newer features ({older})")
        })
    }

    fn value(&self) -> Value {
        json!({
            "client": CLIENT_VERSION,
            "gateway": self.gateway,
            "regions": self.regions,
            "fit": self.fit(),
            "problems": self.problems(),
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

fn shown(version: Option<&str>) -> String {
    pi_types::terminal::escaped(version.unwrap_or("<unknown>")).into_owned()
}
