//! `pi version`: prints the versions of `pi`, the gateway and the regions, and checks them against
//! the upgrade order in `docs/operating/restarting.md`.
//!
//! Scripts run it to see whether `pi` is installed, so an unreachable server is only a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use pi_client::settings::Side;
use pi_types::RegionName;
use serde_json::{Value, json};

use super::print;
use crate::args::{Format, GlobalArgs};
use crate::config::settings;
use crate::failure::{Failure, Result};
use crate::fanout::{self, Targets};
use crate::host::Host;
use crate::session::{Session, region_names};

const CLIENT_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Shorter than the usual read timeout, because the command is also run offline.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The servers' versions. A version is `None` if the server did not respond, and empty if the
/// server is too old to report it.
#[derive(Default)]
struct Servers {
    gateway: Option<String>,
    regions: BTreeMap<String, Option<String>>,
}

/// Prints the versions. With `client_only`, contacts no server.
pub async fn run(client_only: bool, format: Option<Format>, global: &GlobalArgs, host: &mut Host) -> Result {
    if format.is_none() {
        host.print(format!("pi {CLIENT_VERSION}\n"))?;
    }
    let mut servers = Servers::default();
    if !client_only {
        match servers.query(global, host).await {
            Ok(()) => {}
            Err(usage @ Failure::Usage(_)) => return Err(usage),
            Err(failure) => {
                let subject = if servers.gateway.is_some() { "regions" } else { "servers" };
                host.warn(&format!("the versions of the {subject} are unknown: {failure}"));
            }
        }
    }
    match format {
        Some(format) => print::value(servers.value(), format, host),
        None => host.print(servers.text()),
    }
}

impl Servers {
    /// Queries the servers. On error, `self` keeps the versions received so far.
    async fn query(&mut self, global: &GlobalArgs, host: &mut Host) -> Result {
        let global =
            GlobalArgs { request_timeout: global.request_timeout.or(Some(TIMEOUT)), ..global.clone() };
        let settings = settings(&global, Side::Tenant, host)?;
        if settings.endpoints().is_err() {
            host.note("note: no server is configured, so this is only the version of pi");
            return Ok(());
        }
        let mut session = Session::anonymous(settings)?;
        let cluster = fanout::wait_for(host, "the gateway", session.describe_cluster()).await?;
        let mut targets = Targets { regions: region_names(&cluster)?, named: true };
        self.gateway = Some(cluster.gateway_version);
        if !global.region.is_empty() {
            targets = Targets::resolve(&session.settings, Vec::new())?;
        }
        self.regions = targets.regions.iter().map(|region| (region.to_string(), None)).collect();
        session.sign_in(&cluster.cluster)?;
        let query =
            async |region: &RegionName| session.describe_region(region, true).await.map(|it| it.version);
        targets
            .each(host, query, |host, region, answer| {
                let version = answer.inspect_err(|failure| host.warn(&format!("{region}: {failure}")));
                self.regions.insert(region.to_string(), version.ok());
                Ok(())
            })
            .await
    }

    /// A sentence for each server that is older than a program that calls it.
    fn problems(&self) -> Vec<String> {
        let (own, gateway) = (release(Some(CLIENT_VERSION)), release(self.gateway.as_deref()));
        let mut problems = Vec::new();
        for (name, version) in &self.regions {
            let region = release(version.as_deref());
            if region.is_some() && region < own.max(gateway) {
                let caller = if region < gateway { "the gateway" } else { "pi" };
                problems.push(format!("region {name} is older than {caller}"));
            }
        }
        if gateway.is_some() && gateway < own {
            problems.push("the gateway is older than pi".to_owned());
        }
        problems
    }

    /// Whether the versions are compatible. `None` if the known ones are, but some are unknown.
    fn fit(&self) -> Option<bool> {
        if !self.problems().is_empty() {
            return Some(false);
        }
        let mut versions = self.regions.values().chain([&self.gateway]);
        versions.all(|it| release(it.as_deref()).is_some()).then_some(true)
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
        if self.gateway.is_none() {
            return String::new();
        }
        let mut text = format!("gateway {}\n", shown(self.gateway.as_deref()));
        for (name, version) in &self.regions {
            text += &format!("region {name} {}\n", shown(version.as_deref()));
        }
        match self.fit() {
            Some(true) => text + "The versions fit.\n",
            None => text + "The known versions fit.\n",
            Some(false) => format!(
                "{text}The versions do not fit: {}.\n\
                 An older server refuses requests that it does not know. Upgrade nodes first, then gateways, then pi:\n\
                 /usr/share/doc/pi-secrets/operating/restarting.md\n",
                self.problems().join("; ")
            ),
        }
    }
}

fn shown(version: Option<&str>) -> String {
    match version {
        None => "<unknown>".to_owned(),
        Some("") => "<too old to report its version>".to_owned(),
        Some(version) => version.escape_debug().to_string(),
    }
}

/// The major and minor number. A server that reports no version is older than all that do.
fn release(version: Option<&str>) -> Option<(u64, u64)> {
    let version = version?;
    if version.is_empty() {
        return Some((0, 0));
    }
    let mut numbers = version.split('.').map(str::parse::<u64>);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
