//! What `install` reports about a [`Plan`]: changes to the CAs, issuers, keys and tokens that a
//! server trusts, and for `--dry-run` every other change.
//!
//! **Invariant:** of a file's content, only names and ids are printed. [`settings`] hides what
//! may be secret in a setting.

use std::collections::BTreeSet;

use pi_auth::pki::Description;
use pi_cluster_file::settings;
use pi_runtime::{errln, outln};
use toml::{Table, Value};

use super::{Data, Files, LATEST, Options, Plan};
use crate::setup::bundle::{CA_FILE, setting};
use crate::setup::certificates::{PEM_END, date};
use crate::setup::stages::{ca_id, is_record};

/// Something that a server trusts: a printable description, and an identity that may be secret.
type Trust = (String, String);

impl Plan<'_> {
    /// Warns of trust that the file adds, and of issuers and regions that it changes or removes.
    pub(super) fn report_trust(&self, host: &str, options: &Options<'_>) {
        let trusted = trusted(&self.config, &self.files);
        let Some(old) = &self.old_config else {
            // A dry run has this among its steps.
            if !options.is_dry_run {
                outln!("{host}: {} trusts {}", self.name(), listed(&trusted));
            }
            return;
        };
        let warn = |text: String| errln!("warning: {host}: the file {text}. If that is a mistake, {LATEST}");

        for added in descriptions(trusted.difference(&self::trusted(old, &self.installed))) {
            warn(format!("adds trust in {added}"));
        }
        for (name, before) in entries(old, "issuers") {
            match entries(&self.config, "issuers").find(|(it, _)| *it == name) {
                None => warn(format!("no longer has issuer {name}. The node will refuse its tokens")),
                Some((_, after)) => {
                    for change in settings::changes(before, after) {
                        warn(format!("changes the trust in issuer {name}: {change}"));
                    }
                }
            }
        }
        for (name, before) in entries(old, "regions") {
            match entries(&self.config, "regions").find(|(it, _)| *it == name) {
                None => warn(format!(
                    "no longer has region {name}. The gateway serves it only until its next restart"
                )),
                Some((_, after)) if contacts(before).is_disjoint(&contacts(after)) => warn(format!(
                    "replaces all addresses of region {name}, so the gateway will look for it only at {}",
                    Vec::from_iter(contacts(after)).join(", ")
                )),
                Some(_) => {}
            }
        }
    }

    /// Whether the installed configuration has a region that the new one lacks.
    pub(super) fn drops_region(&self) -> bool {
        let mut installed = self.old_config.iter().flat_map(|old| entries(old, "regions"));
        installed.any(|(name, _)| entries(&self.config, "regions").all(|(kept, _)| kept != name))
    }

    /// What `carry_out` would do, each as the rest of a sentence with "would".
    pub(super) fn steps(&self, host: &str) -> Vec<String> {
        let mut steps = Vec::new();
        if let Some(earlier) = &self.earlier {
            steps.push(format!("stop node {}, and set its data aside", earlier.id()));
        }
        if let Some((config, Data::ToFormat)) = &self.node {
            steps.push(format!("format {}", config.plain.data_dir.display()));
        }

        let changes = self.changes();
        steps.extend(changes.iter().map(|change| format!("change {change}")));
        let is_changed = self.old_config.as_ref() != Some(&self.config);
        if (is_changed && changes.is_empty()) || self.hand_written.is_some() {
            steps.push(format!("write {}", self.config_path.display()));
        }
        let files = self.changed_files();
        if !files.is_empty() {
            steps.push(format!("write in {}: {}", self.key_dir.display(), files.join(", ")));
        }

        let after = trusted(&self.config, &self.files);
        if let Some(old) = &self.old_config {
            let before = trusted(old, &self.installed);
            steps.extend(
                descriptions(before.difference(&after)).iter().map(|it| format!("stop trusting {it}")),
            );
        } else {
            steps.push(format!("trust {}", listed(&after)));
        }

        let pending = self.changed_settings(self.reloaded_settings());
        if self.is_new() {
            steps.push(format!("start on {host}"));
        } else if !pending.is_empty() {
            steps.push(format!("need a restart for {}", pending.join(", ")));
        }
        steps
    }

    /// The names of the files that change in the key directory. A record has its stages too.
    fn changed_files(&self) -> Vec<String> {
        let changed = self.files.iter().filter(|(name, text)| self.installed.get(*name) != Some(text));
        let describe = |(name, text): (&String, &String)| {
            if is_record(name) {
                format!("{name} ({})", text.trim().replace('\n', ", "))
            } else {
                name.clone()
            }
        };
        changed.map(describe).collect()
    }
}

/// Everything by which a server with this configuration and these files accepts a caller.
fn trusted(config: &Table, files: &Files) -> BTreeSet<Trust> {
    let text =
        |table: &Table, key| setting(table, key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let file = |table, key| text(table, key).rsplit('/').next().and_then(|name| files.get(name));
    let parts = |table, key, end| file(table, key).into_iter().flat_map(move |text| text.split(end));
    let mut all = Vec::new();

    for ca in files.get(CA_FILE).into_iter().flat_map(|pem| Description::all(pem)) {
        all.push((
            format!("a CA (id {}, valid from {})", ca_id(&ca), date(ca.validity.not_before)),
            ca_id(&ca),
        ));
    }
    let operator = format!("operator {}", text(config, "operator.access_key_id"));
    all.push((operator, text(config, "operator.public_key")));
    for token in parts(config, "monitor.token_file", "\n") {
        all.push(("a token of `monitor.token_file`".to_owned(), token.trim().to_owned()));
    }

    for (name, issuer) in entries(config, "issuers") {
        let url = settings::without_login(&text(issuer, "url"));
        all.push((format!("issuer {name} ({url})"), name.to_owned()));
        for pem in parts(issuer, "ca", PEM_END) {
            all.push((format!("a CA for the server of issuer {name}"), pem.trim().to_owned()));
        }

        let set = file(issuer, "keys_file").and_then(|json| serde_json::from_str(json).ok());
        let set: serde_json::Value = set.unwrap_or_default();
        for key in set["keys"].as_array().into_iter().flatten() {
            let id = key["kid"].as_str().map_or("without an id".to_owned(), |id| format!("{id:?}"));
            all.push((format!("the key {id} of issuer {name}"), key.to_string()));
        }
    }
    all.into_iter().filter(|(_, identity)| !identity.is_empty()).collect()
}

fn descriptions<'a>(trusts: impl Iterator<Item = &'a Trust>) -> BTreeSet<&'a str> {
    trusts.map(|(description, _)| description.as_str()).collect()
}

fn listed(trusts: &BTreeSet<Trust>) -> String {
    Vec::from_iter(descriptions(trusts.iter())).join(", ")
}

/// The entries of a configuration's list of regions or issuers, with their names.
fn entries<'a>(config: &'a Table, list: &str) -> impl Iterator<Item = (&'a str, &'a Table)> {
    let entries = config.get(list).and_then(Value::as_array).into_iter().flatten();
    entries.filter_map(|entry| entry.get("name")?.as_str().zip(entry.as_table()))
}

/// The addresses at which a gateway looks for a region.
fn contacts(region: &Table) -> BTreeSet<&str> {
    region.get("seeds").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}
