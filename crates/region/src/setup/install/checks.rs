//! What `install` refuses, and which installed keys it keeps. Nothing here writes a file. "The
//! file" is the machine's file from `generate`. A key's *stage* is its step in a rotation.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use pi_cluster_file::stages::{Stage, Stages};
use pi_node::config::Checked;
use pi_seal::kms::key_file;
use pi_storage::marker::Marker;
use pi_storage::rocks::RocksStore;

use super::{Data, FORMATTED_FILE, LATEST, MARKER_FILE, Options, Plan};
use crate::setup::bundle::{CA_FILE, NAMES_KEY_FILE, SEAL_FILE, SERIAL_FILE};
use crate::setup::disk;
use crate::setup::import::EMERGENCIES;
use crate::setup::machine::Machine;
use crate::setup::stages::{Rotated, unsaved_seal_keys};
use crate::setup::steps_back::StepsBack;

/// How a file changes the stages of a server's keys. The texts are refusals.
enum Direction {
    /// It undoes nothing.
    Forward,
    /// It undoes only what `pi-region rotate KEY abandon` has undone.
    Back(String),
    Outdated(String),
}

impl Plan<'_> {
    /// The installed and the new stages of the server's keys.
    fn stages(&self, rotated: Rotated) -> Result<(Stages, Stages)> {
        let of = |files| rotated.in_files(files, &self.key_dir);
        Ok((of(&self.installed)?, of(&self.server.files)?))
    }

    /// The steps back that the server has taken, and those that the file lists.
    fn steps_back(&self, rotated: Rotated) -> Result<(StepsBack, StepsBack)> {
        let of = |files| StepsBack::in_files(rotated, files, &self.key_dir);
        Ok((of(&self.installed)?, of(&self.server.files)?))
    }

    fn direction(&self, rotated: Rotated) -> Result<Direction> {
        let (old, new) = self.stages(rotated)?;
        let (taken, offered) = self.steps_back(rotated)?;
        let noun = rotated.noun();
        if let Some(id) = taken.undone_by(&offered, &old, &new) {
            return Ok(Direction::Outdated(outdated(&format!("would bring back the abandoned {noun} {id}"))));
        }

        let Some(undone) = old.undone_by(&new, noun) else { return Ok(Direction::Forward) };
        if offered.applied_to(old, &taken).undone_by(&new, noun).is_some() {
            return Ok(Direction::Outdated(outdated(&undone)));
        }
        Ok(Direction::Back(format!(
            "the file {undone}, because the rotation was abandoned. To take this step back, repeat the command \
             with `--step-back`"
        )))
    }

    /// Adds the files with the keys' stages and steps back after this installation, including those
    /// of earlier keys.
    fn record(&mut self, rotated: Rotated) -> Result<()> {
        let (old, new) = self.stages(rotated)?;
        let held = rotated.ids(&self.key_dir, &self.files[rotated.file()])?;
        self.files.insert(rotated.record().to_owned(), toml::to_string(&old.updated(&new).holding(&held))?);

        let (taken, offered) = self.steps_back(rotated)?;
        self.files.extend(taken.with(offered)?.map(|text| (rotated.steps_back().to_owned(), text)));
        Ok(())
    }

    pub(super) fn check_not_hand_written(&mut self, options: &Options<'_>) -> Result<()> {
        if self.hand_written.is_none() {
            return Ok(());
        }
        let cause = format!("{} was written or changed by hand", self.config_path.display());
        if options.takes_over {
            self.note_override("--take-over", "changes by hand", &cause);
            return Ok(());
        }

        let differences = match self.changed_settings(&[]) {
            keys if keys.is_empty() => "The new one has the same settings".to_owned(),
            keys => format!(
                "The new one differs in {}. Add the settings that you need to the cluster file",
                keys.join(", ")
            ),
        };
        bail!("{cause}. {differences}. To replace it, repeat the command with `--take-over`")
    }

    /// Names a check that `option` overrides.
    fn note_override(&mut self, option: &str, check: &str, cause: &str) {
        self.warnings.push(format!("{option} overrides the check \"{check}\": {cause}"));
    }

    /// Refuses a file that would cut the server off from its cluster, or move it to another region.
    pub(super) fn check_same_cluster(&self) -> Result<()> {
        let installed = format!("{} and {}", self.config_path.display(), self.key_dir.display());
        let (old, new) = self.stages(Rotated::Cas)?;
        ensure!(
            old.0.is_empty() || old.0.keys().any(|id| new.get(id).is_some()),
            "this machine trusts another CA than the file does. Generate the file with the cluster's current \
             directory `keys`. If there is no current copy: {EMERGENCIES}. If the machine got wrong keys, or \
             is for another cluster, first stop its server and move {installed} away"
        );

        let old = self.old_config.as_ref().and_then(|config| config.get("region"));
        if let Some((old, new)) = old.zip(self.config.get("region")) {
            ensure!(
                old == new,
                "this machine is a node of region {old}, but the file is for region {new}. To use it for that \
                 region, first stop the node, and move its data, {installed} away"
            );
        }
        Ok(())
    }

    /// Refuses a file that takes a CA back to an earlier stage, unless the operator asks for that.
    pub(super) fn check_cas(&mut self, options: &Options<'_>) -> Result<()> {
        ensure!(self.files.contains_key(CA_FILE), "the file has no CA");
        let (old, new) = self.stages(Rotated::Cas)?;

        // An emptied record lets the operator take back `activate`, which changes no trust.
        let is_emptied = self.installed.get(Rotated::Cas.record()).is_some_and(|text| text.trim().is_empty());
        let trusted = new.0.iter().filter(|(_, stage)| **stage != Stage::Retired).map(|(id, _)| id);
        let is_on_purpose = is_emptied && trusted.eq(old.0.keys());

        match self.direction(Rotated::Cas)? {
            _ if is_on_purpose => {}
            Direction::Forward => {}
            Direction::Back(_) if options.steps_back => {
                self.note_override("--step-back", "rotation", "a CA returns to an earlier stage");
            }
            Direction::Back(refusal) | Direction::Outdated(refusal) => bail!(refusal),
        }
        self.record(Rotated::Cas)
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
        if data == Data::ToFormat && self.earlier.is_none() && config.plain.data_dir.exists() {
            RocksStore::check_empty(&config.plain.data_dir).context("cannot format `data_dir`")?;
        }
        Ok(())
    }

    pub(super) fn inspect_data(&self, config: &Checked) -> Result<Data> {
        let dir = &config.plain.data_dir;
        let has_marker =
            dir.join(MARKER_FILE).try_exists().with_context(|| format!("cannot read {}", dir.display()))?;
        if has_marker && self.earlier.is_none() {
            Marker::check(dir, &config.expected_marker()).with_context(|| {
                format!(
                    "the file is for node {}, which cannot use the data in {}. Check that it is this \
                     machine's file. If it is outdated, generate it again. Only if the old node is being \
                     replaced, and a majority runs without it, list its id in `removed` for `pi cluster \
                     deploy`, or add `--set-aside ID` to `pi-region install`. For a restore, use \
                     `pi cluster restore -f FILE -r REGION BACKUP`",
                    config.identity.node_id,
                    dir.display()
                )
            })?;
            return Ok(Data::Present);
        }
        let is_in_time = self.server.format_until.is_some_and(|until| Timestamp::now().as_second() < until);
        let used = disk::read_if_exists(&self.key_dir.join(FORMATTED_FILE))?;
        if is_in_time && used != Some(self.used_permission(config)) {
            return Ok(Data::ToFormat);
        }

        // Stop no node for one that cannot start.
        let (region, id) = (&config.identity.region, config.identity.node_id);
        ensure!(
            self.earlier.is_none(),
            "node {id} is not new, so it cannot take the place of the data in {}. Give the machine a new id. \
             If node {id} has never joined the region, generate with `--format {region}/{id}`",
            dir.display()
        );
        Ok(Data::Lost)
    }

    /// The content of `FORMATTED_FILE` once this permission to format has been used.
    pub(super) fn used_permission(&self, config: &Checked) -> String {
        format!(
            "node {}, format_until {}\n",
            config.identity.node_id,
            self.server.format_until.unwrap_or_default()
        )
    }

    /// Decides which seal keys the node has afterwards. They change only on request, to an earlier
    /// stage only after `abandon`, and always include the key that the node encrypts with.
    pub(super) fn check_seal_keys(&mut self, options: &Options<'_>) -> Result<()> {
        let Some(new_text) = self.server.files.get(SEAL_FILE) else { return Ok(()) };
        let path = self.key_dir.join(SEAL_FILE);
        let mut keys = key_file::parse(&path, new_text.as_bytes())?;
        let held = self.installed.get(SEAL_FILE).map(|text| key_file::parse(&path, text.as_bytes()));
        let held = held.transpose()?.unwrap_or_default();

        let (_, new) = self.stages(Rotated::SealKeys)?;
        let is_replacement =
            !held.is_empty() && !held.iter().map(|it| &it.id).eq(keys.iter().map(|it| &it.id));
        let direction = match (held.first(), self.direction(Rotated::SealKeys)?) {
            (Some(key), _) if new.get(&key.id).is_none() => Direction::Outdated(outdated(&format!(
                "lacks the seal key {}, which this node encrypts with",
                key.id
            ))),
            (_, Direction::Forward) if is_replacement && self.is_earlier_file_without_stages() => {
                Direction::Outdated(outdated("has earlier seal keys"))
            }
            (_, direction) => direction,
        };

        let is_kept = is_replacement && !options.replaces_seal_keys;
        match direction {
            Direction::Back(_) if options.steps_back => {
                self.note_override("--step-back", "rotation", "a seal key returns to an earlier stage");
            }
            Direction::Back(advice) | Direction::Outdated(advice) if is_kept => {
                self.keep_seal_keys(&advice);
                return Ok(());
            }
            Direction::Forward if is_kept => {
                self.keep_seal_keys("to take them, repeat the command with `--replace-seal-keys`");
                return Ok(());
            }
            Direction::Forward => {}
            Direction::Back(refusal) => bail!(refusal),
            Direction::Outdated(refusal) => {
                bail!(
                    "{refusal}. A restore with a retired key: /usr/share/doc/pi-secrets/reference/machines.md"
                )
            }
        }

        for key in keys.iter().filter(|key| !held.iter().any(|it| it.id == key.id)) {
            if new.get(&key.id) == Some(Stage::Restored) && !options.is_for_restore {
                let id = &key.id;
                self.warnings.push(format!(
                    "the file adds the retired seal key {id}. Unless a restore needs it, {LATEST}"
                ));
            }
        }

        // The node has missed a rotation. Keep its old key, which encryption seeds may still need.
        if let Some(key) = held.first().filter(|key| new.get(&key.id) == Some(Stage::Retired)) {
            keys.push(key.clone());
            self.keeps_seal_key = true;
            self.files.insert(SEAL_FILE.to_owned(), key_file::to_text(&keys).to_string());
            self.warnings.push(format!(
                "the node stops encrypting with the retired seal key {}, but keeps it. To remove it, repeat the \
                 command when `pi cluster keys` no longer shows that key",
                key.id
            ));
        }

        let unsaved = unsaved_seal_keys(&self.server.files)?;
        for key in held.iter().filter(|key| unsaved.contains(&key.id)) {
            keys.push(key.clone());
            self.keeps_seal_key = true;
            self.files.insert(SEAL_FILE.to_owned(), key_file::to_text(&keys).to_string());
            self.warnings.push(format!(
                "the node keeps the seal key {0}, because retired-{0}.keys lacks it. Follow the warning of \
                 `pi-region generate`, then run `pi cluster deploy -f FILE`",
                key.id
            ));
        }
        self.record(Rotated::SealKeys)
    }

    /// Leaves the installed seal keys and their records as they are, with a warning.
    fn keep_seal_keys(&mut self, advice: &str) {
        let path = self.key_dir.join(SEAL_FILE);
        self.warnings.push(format!("kept {}, which has other keys than the file: {advice}", path.display()));

        let kept = [SEAL_FILE, Rotated::SealKeys.record(), Rotated::SealKeys.steps_back()];
        self.files.retain(|name, _| !kept.contains(&name.as_str()));
    }

    /// Whether both files lack stages, and the new one has a lower serial.
    /// Stored data: a machine's file of 0.5.0 has no stages.
    fn is_earlier_file_without_stages(&self) -> bool {
        let has_stages =
            [&self.installed, &self.files].iter().any(|it| it.contains_key(Rotated::SealKeys.record()));
        let installed = self.installed.get(SERIAL_FILE).and_then(|text| text.trim().parse().ok());
        !has_stages && installed.is_some_and(|installed: i64| self.server.serial() < installed)
    }

    /// Keeps the installed key that hashes secret names, which older audit records depend on.
    pub(super) fn keep_names_key(&mut self) {
        if self.installed.get(NAMES_KEY_FILE).is_some_and(|old| Some(old) != self.files.get(NAMES_KEY_FILE)) {
            self.files.remove(NAMES_KEY_FILE);
            self.warnings.push(format!(
                "kept {}, which differs from the file's. Copy it to the region's directory in `keys`",
                self.key_dir.join(NAMES_KEY_FILE).display()
            ));
        }
    }
}

fn outdated(undone: &str) -> String {
    format!(
        "the file {undone}. It is outdated, or comes from an outdated copy of `keys`: {LATEST}. If \
         there is no later copy, or to take a step back on purpose: {EMERGENCIES}"
    )
}
