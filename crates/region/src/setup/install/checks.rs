//! What `install` refuses, and which installed keys it keeps. Nothing here writes a file.

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use pi_auth::pki::Description;
use pi_node::config::Checked;
use pi_seal::kms::key_file::key_ids;
use pi_storage::marker::Marker;
use toml::Value;

use super::{Data, FORMATTED_FILE, MARKER_FILE, Options, Plan};
use crate::setup::bundle::{CA_FILE, NAMES_KEY_FILE, SEAL_FILE, SERIAL_FILE, setting};
use crate::setup::certificates::date;
use crate::setup::machine::Machine;
use crate::setup::{disk, edit};

impl<'a> Plan<'a> {
    /// The installed and the new text of a file, if both exist and differ.
    fn change_of(&self, name: &str) -> Result<Option<(String, &'a str)>> {
        let new = self.server.files.get(name).map(String::as_str);
        Ok(disk::read_if_exists(&self.key_dir.join(name))?.zip(new).filter(|(old, new)| old != new))
    }

    pub(super) fn check_not_hand_written(&self) -> Result<()> {
        if self.hand_written.is_none() {
            return Ok(());
        }
        let differences = match self.changed_settings(&[]) {
            keys if keys.is_empty() => "The new one has the same settings".to_owned(),
            keys => format!(
                "The new one differs in {}. Add the settings that you need to the cluster file",
                keys.join(", ")
            ),
        };
        bail!(
            "{} was written or changed by hand. {differences}. To replace it, repeat the command with `--take-over`",
            self.config_path.display()
        )
    }

    /// Refuses a file that would cut the server off from its cluster, or move it to another region.
    pub(super) fn check_same_cluster(&self) -> Result<()> {
        let installed = format!("{} and {}", self.config_path.display(), self.key_dir.display());
        if let Some((old, new)) = self.change_of(CA_FILE)? {
            ensure!(
                Description::all(&old).any(|old| Description::all(new).any(|new| old == new)),
                "this machine trusts another CA than the file does. Generate the file with the cluster's current \
                 directory `keys`. To use the machine for another cluster, first move {installed} away"
            );
        }
        let old = self.old_config.as_ref().and_then(|config| config.get("region"));
        if let Some((old, new)) = old.zip(self.config.get("region")) {
            ensure!(
                old == new,
                "this machine is a node of region {old}, but the file is for region {new}. To use it for that \
                 region, first stop the node and move {installed} away"
            );
        }
        Ok(())
    }

    /// The CAs that the file has, and that the installed server does not trust.
    pub(super) fn added_cas(&self) -> Result<Vec<Description>> {
        let Some((old, new)) = self.change_of(CA_FILE)? else { return Ok(Vec::new()) };
        let trusted: Vec<_> = Description::all(&old).collect();
        Ok(Description::all(new).filter(|ca| !trusted.contains(ca)).collect())
    }

    /// Refuses an expired certificate, and one that would undo a renewal.
    pub(super) fn check_certificate(&self) -> Result<()> {
        const RENEW: &str = "Use the latest file, or get a new one with `pi-region generate FILE --renew`";
        let path = setting(&self.config, "tls.certificate").and_then(Value::as_str).unwrap_or_default();
        let name = path.rsplit('/').next().unwrap_or_default();
        let new = self.server.files.get(name).and_then(|pem| Description::first(pem));
        let new = new.context("the file has no certificate")?.validity;
        ensure!(
            SystemTime::now() < new.not_after,
            "the file's certificate expired on {}. {RENEW}",
            date(new.not_after)
        );

        let old = self.change_of(name)?.and_then(|(old, _)| Description::first(&old));
        let is_stale = old.is_some_and(|old| old.validity.not_before > new.not_before);
        ensure!(!is_stale, "the file's certificate is older than {path}. {RENEW}");
        Ok(())
    }

    /// Refuses an earlier file, which could trust a retired CA or a removed issuer again.
    pub(super) fn check_serial(&self) -> Result<()> {
        if self.had_other_machines_file() {
            return Ok(());
        }
        let path = self.key_dir.join(SERIAL_FILE);
        let Some(text) = disk::read_if_exists(&path)? else { return Ok(()) };
        let path = path.display();
        let installed: i64 = text.trim().parse().with_context(|| format!("{path}: expected a number"))?;
        ensure!(
            self.server.serial() >= installed,
            "the file is older than the installed one, and could trust a retired CA or a removed issuer again. \
             Use the latest file. To install this one anyway, first delete {path}"
        );
        Ok(())
    }

    /// Whether the installed file was meant for another machine, whose serials say nothing here.
    fn had_other_machines_file(&self) -> bool {
        let Some(old) = &self.old_config else { return false };
        let address = |config| edit::voter(config).map(|node| node.raft_address);
        match self.node {
            Some(_) => self.had_other_id() && address(old) != address(&self.config),
            None => setting(old, "tls.certificate") != setting(&self.config, "tls.certificate"),
        }
    }

    /// Refuses a node without data if it belongs on another machine, or has its data elsewhere.
    pub(super) fn check_empty_node(&self, config: &Checked, data: Data, machine: &dyn Machine) -> Result<()> {
        if data == Data::Present {
            return Ok(());
        }
        let (id, ip) = (config.identity.node_id, config.raft_listen.ip());
        ensure!(
            machine.has_address(ip),
            "node {id} listens on {ip}, which is not an address of this machine. Check that it is this \
             machine's file. Behind NAT, set `client_listen`, `raft_listen` and `monitor_listen`"
        );

        if let Some(old) = self.old_config.as_ref().and_then(|old| old.get("data_dir")?.as_str()) {
            ensure!(
                self.had_other_id() || !Path::new(old).join(MARKER_FILE).exists(),
                "`data_dir` changes to {}, but the data of node {id} is in {old}. On one machine at a time: \
                 run `systemctl stop pi-region`, move the data, and repeat the command",
                config.plain.data_dir.display()
            );
        }
        Ok(())
    }

    pub(super) fn inspect_data(&self, config: &Checked) -> Result<Data> {
        let dir = &config.plain.data_dir;
        if dir.join(MARKER_FILE).try_exists().with_context(|| format!("cannot read {}", dir.display()))? {
            Marker::check(dir, &config.expected_marker()).with_context(|| {
                format!(
                    "the file is for node {}, which cannot use the data in {}. Check that it is this \
                     machine's file. If it is outdated, generate it again. Only if the old node is being \
                     replaced, and a majority runs without it, stop it and empty the directory",
                    config.identity.node_id,
                    dir.display()
                )
            })?;
            return Ok(Data::Present);
        }
        let is_in_time = self.server.format_until.is_some_and(|until| Timestamp::now().as_second() < until);
        let used = disk::read_if_exists(&self.key_dir.join(FORMATTED_FILE))?;
        Ok(if is_in_time && used != Some(self.format_record(config)) { Data::ToFormat } else { Data::Lost })
    }

    pub(super) fn format_record(&self, config: &Checked) -> String {
        format!(
            "node {}, format_until {}\n",
            config.identity.node_id,
            self.server.format_until.unwrap_or_default()
        )
    }

    /// The node's keys may have been rotated since the file was generated.
    pub(super) fn keep_seal_keys(&mut self, options: &Options<'_>) -> Result<()> {
        let Some((old, new)) = self.change_of(SEAL_FILE)? else { return Ok(()) };
        let path = self.key_dir.join(SEAL_FILE);
        let (old, new) = (key_ids(&path, old.as_bytes())?, key_ids(&path, new.as_bytes())?);
        let path = path.display();

        if options.replaces_seal_keys {
            ensure!(
                new.contains(&old[0]),
                "the file lacks the key {} of {path}, which this node encrypts with. Copy that file to the \
                 region's directory in `keys`, and generate again",
                old[0]
            );
        } else if old != new {
            let warning = format!(
                "kept {path}, which has other keys than the file. If the keys were rotated on the nodes, copy it \
                 to the region's directory in `keys`, or new nodes get outdated keys. If you are rotating them in \
                 `keys`, repeat the command with `--replace-seal-keys`"
            );
            self.kept.insert(SEAL_FILE, warning);
        }
        Ok(())
    }

    /// Another key could not find the names in the node's audit trail.
    pub(super) fn keep_names_key(&mut self) -> Result<()> {
        if self.change_of(NAMES_KEY_FILE)?.is_some() {
            let path = self.key_dir.join(NAMES_KEY_FILE);
            let warning = format!(
                "kept {}, which differs from the file's. Copy it to the region's directory in `keys`",
                path.display()
            );
            self.kept.insert(NAMES_KEY_FILE, warning);
        }
        Ok(())
    }
}
