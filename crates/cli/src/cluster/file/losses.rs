//! What an old clone of the cluster file's directory takes from a running cluster: a name of the
//! gateways, a region, or the scheduled backups. Pi cannot tell that from a deliberate change, so
//! `pi cluster deploy` needs `--force` for it. `machines::losses` and `kubernetes::losses` find out
//! what the cluster has.
//!
//! **Invariant:** files that repeat what the cluster already has are never refused.

use std::collections::BTreeSet;

use pi_auth::pki::{Description, MONITOR_NAME};
use pi_cluster_file::layout::{CONFIG, HOSTS, TRUSTED};
use pi_cluster_file::{Gateway, Region, names};
use pi_types::terminal::shell_path;

use super::ClusterFile;
use super::certificates::Verdict;
use crate::cluster::findings::{Findings, Override};
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};

const GUIDE: &str = "/usr/share/doc/pi-secrets/operating/keys-and-certificates.md#use-a-public-certificate";

/// The certificates that a gateway has before the change, in PEM.
pub(crate) struct Present {
    pub own: String,
    /// The chain of `tls.user_certificate`. Empty if the gateway has none.
    pub public: String,
}

/// Refuses the loss of each name for which the gateway's new certificates are not valid. A renewed
/// public certificate needs to keep only the cluster file's names.
pub(crate) fn check_names(file: &ClusterFile<'_>, gateway: &Gateway, present: &Present, found: &Findings) {
    let own = BTreeSet::from_iter(file.cluster.names_of(gateway).into_iter().map(String::from));
    let loss = |kind: &str, old: &Description, new: &BTreeSet<String>| {
        let hosts = old.names.iter().filter(|name| !name.contains("://") && *name != MONITOR_NAME);
        Some(format!(
            "gateway {} would lose {} from its {kind} certificate, so no client could connect there",
            gateway.host,
            names::lost(hosts, new)?
        ))
    };
    if let Some(loss) = Description::first(&present.own).and_then(|old| loss("own", &old, &own)) {
        refuse("names", loss, found);
    }

    let Some(old) = Description::first(&present.public) else { return };
    let new = Description::first(&file.user_certificate(gateway));
    // A certificate that lies only on the gateway's machine cannot be compared.
    if new.is_none() && file.user_certificate_path(gateway).is_some() {
        return;
    }
    match loss("public", &old, new.as_ref().map_or(&own, |new| &new.names)) {
        Some(loss) if new.is_some_and(|new| is_renewal(&old, &new, &own)) => found.warn(loss),
        Some(loss) => refuse("names", loss, found),
        None => {}
    }
}

/// Whether `new` is no older than `old`, and keeps each of the cluster file's `hosts` that `old`
/// has. If `old` has none of them, any lost name may be the one that clients use.
fn is_renewal(old: &Description, new: &Description, hosts: &BTreeSet<String>) -> bool {
    let has = |certificate: &Description, name: &String| names::lost([name], &certificate.names).is_none();
    new.validity.not_before >= old.validity.not_before
        && hosts.iter().all(|host| !has(old, host) || has(new, host))
        && hosts.iter().any(|host| has(old, host))
}

pub(crate) fn refuse_dropped_region(name: &str, found: &Findings) {
    refuse("regions", format!("the gateways would lose region {name}, which the cluster file lacks"), found);
}

pub(crate) fn refuse_ended_backups(region: &Region, found: &Findings) {
    refuse("backups", format!("region {} would no longer take scheduled backups", region.name), found);
}

fn refuse(check: &'static str, loss: String, found: &Findings) {
    let advice = "\nIf your files are from an earlier commit, get the latest ones. To make this change on \
                  purpose, repeat the command with --force";
    found.refuse_unless(Override::Force, check, Failure::local(loss).advise(advice));
}

impl ClusterFile<'_> {
    /// The gateway's public chain beside the cluster file, if it differs from the present one.
    pub(crate) fn changed_public_chain(&self, gateway: &Gateway, present: &Present) -> Option<String> {
        let chain = self.user_certificate(gateway);
        (!chain.is_empty() && !Description::all(&chain).eq(Description::all(&present.public)))
            .then_some(chain)
    }

    /// Refuses a changed public certificate if `pi` lacks the CAs to check it.
    pub(crate) fn check_verifiable(
        &self,
        gateway: &Gateway,
        present: &Present,
        found: &Findings,
        cx: &Context,
    ) -> Result {
        let changed = self.changed_public_chain(gateway, present).zip(self.trusted_cas(cx)?);
        if !changed
            .is_some_and(|(chain, cas)| matches!(Verdict::of(&cas, &chain, &[]), Verdict::Unverifiable))
        {
            return Ok(());
        }

        // A preview's configuration is deleted afterwards, and `generate` writes the real one.
        let config = config::path(cx).ok().filter(|path| !path.starts_with(self.beside(HOSTS)));
        let trusted = shell_path(&self.beside(TRUSTED));
        let set = match config.filter(|_| Self::is_configured(cx)) {
            Some(config) => format!(
                ", and run `pi --config {} config set-cluster {} --certificate-authority {trusted}`",
                shell_path(&config),
                self.cluster.name
            ),
            None => format!(", which a new `{CONFIG}` then uses"),
        };
        let refusal = Failure::local(format!(
            "cannot check whether clients accept the changed {}, because the configuration of `pi` trusts \
             only the cluster's own CA",
            self.user_certificate_path(gateway).unwrap_or_default()
        ))
        .advise(format!(
            "\nWrite that CA and the certificate's root CA into {trusted}{set} ({GUIDE}). To continue \
             without the check, add --force"
        ));
        found.refuse_unless(Override::Force, "public certificate", refusal);
        Ok(())
    }
}

/// Each node's `backup.dir` in the cluster file. An empty one means no backups.
pub(crate) fn backup_dirs(region: &Region) -> impl Iterator<Item = Option<&str>> {
    region.nodes.values().map(|node| {
        [&node.settings, &region.settings].into_iter().find_map(|it| it.get("backup")?.get("dir")?.as_str())
    })
}
