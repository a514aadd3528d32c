//! `pi-region install`: puts a machine's file in place. [`Machine`] handles owners and services.
//!
//! All checks run before the first change. The configuration is written last, so that an
//! interrupted run can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use pi_auth::pki::Description;
use pi_node::config::{Checked, RELOADED};
use pi_seal::kms::key_file::key_ids;
use pi_storage::marker::Marker;
use toml::{Table, Value};

use super::bundle::{Bundle, CA_FILE, NAMES_KEY_FILE, Program, SEAL_FILE, SERIAL_FILE, Server, setting};
use super::certificates::date;
use super::disk::{self, Stamp};
use super::machine::{Activated, Machine, Process};
use super::servers::load_node_config;

/// The first line of an installed configuration.
const STAMP: Stamp = Stamp("Written by `pi-region install`. Change the cluster file instead.");
/// The file in a node's key directory that names the last `format_until` that this machine used.
const FORMATTED_FILE: &str = "formatted";
/// The file that a formatted data directory has.
pub(crate) const MARKER_FILE: &str = "marker.json";
/// The keys and sections that a gateway applies at SIGHUP.
const GATEWAY_RELOADED: &[&str] = &["log.level", "regions"];
/// The file in a server's key directory with a [`Machine::run_id`] in its first line, followed by
/// the settings that changed during that run.
const RESTART_FILE: &str = "needs-restart";

/// The options of the command line.
pub(crate) struct Options<'a> {
    /// An absolute path.
    pub root: &'a Path,
    /// Whether a configuration that a person wrote or changed is replaced.
    pub takes_over: bool,
    pub replaces_seal_keys: bool,
}

/// Installs and activates the servers of a bundle, and prints a line about each.
pub(crate) fn run(bundle: &Bundle, options: &Options<'_>, machine: &dyn Machine) -> Result<()> {
    let host = &bundle.host;
    let plans = bundle.servers.iter().map(|server| Plan::new(server, options));
    let plans: Vec<_> = plans
        .collect::<Result<_>>()
        .with_context(|| format!("cannot install the file of {host}, and nothing was changed"))?;

    // A node without data must not keep the machine's gateway from being installed.
    let results: Vec<_> = plans.iter().map(|plan| plan.carry_out(host, machine)).collect();
    results.into_iter().collect::<Result<()>>().with_context(|| host.clone())
}

/// The installation of one server, after all checks.
struct Plan<'a> {
    server: &'a Server,
    key_dir: PathBuf,
    config_path: PathBuf,
    config: Table,
    /// The installed configuration.
    old_config: Option<Table>,
    /// The text of the installed configuration, if a person wrote or changed it.
    hand_written: Option<String>,
    /// The files of the bundle that are not installed, each with a warning.
    kept: BTreeMap<&'static str, String>,
    /// `None` for a gateway.
    node: Option<(Checked, Data)>,
}

/// The state of a node's data directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    /// It belongs to this node.
    Present,
    /// It has no node's data, and the node is new.
    ToFormat,
    /// It has no node's data, but the node may have run before.
    Lost,
}

impl<'a> Plan<'a> {
    fn new(server: &'a Server, options: &Options<'_>) -> Result<Self> {
        let key_dir = options.root.join(server.program.key_dir());
        let config_path = key_dir.with_extension("toml");
        let old_text = disk::read_if_exists(&config_path)?;
        let mut plan = Self {
            server,
            config: server.config_below(options.root),
            old_config: old_text.as_ref().map(|text| text.parse().unwrap_or_default()),
            hand_written: old_text.filter(|text| !STAMP.is_intact(text)),
            key_dir,
            config_path,
            kept: BTreeMap::new(),
            node: None,
        };

        plan.check_same_cluster()?;
        plan.check_certificate()?;
        if server.program == Program::Node {
            let config = load_node_config("the new configuration", &plan.config)?.check()?;
            let data = plan.inspect_data(&config)?;
            plan.node = Some((config, data));
            plan.keep_seal_keys(options)?;
            plan.keep_names_key()?;
        }
        plan.check_serial()?;
        if !options.takes_over {
            plan.check_not_hand_written()?;
        }
        Ok(plan)
    }

    /// The installed and the new text of a file, if both exist and differ.
    fn change_of(&self, name: &str) -> Result<Option<(String, &'a str)>> {
        let new = self.server.files.get(name).map(String::as_str);
        Ok(disk::read_if_exists(&self.key_dir.join(name))?.zip(new).filter(|(old, new)| old != new))
    }

    fn check_not_hand_written(&self) -> Result<()> {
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
    fn check_same_cluster(&self) -> Result<()> {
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

    /// Refuses an expired certificate, and one that would undo a renewal.
    fn check_certificate(&self) -> Result<()> {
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
    fn check_serial(&self) -> Result<()> {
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

    fn inspect_data(&self, config: &Checked) -> Result<Data> {
        let dir = &config.plain.data_dir;
        if dir.join(MARKER_FILE).try_exists().with_context(|| format!("cannot read {}", dir.display()))? {
            Marker::check(dir, &config.expected_marker()).with_context(|| {
                format!(
                    "the file is for node {}, which cannot use the data in {}. Check that it is this \
                     machine's file. If it is outdated, generate it again. Only if the old node is being \
                     replaced, stop it and empty the directory",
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

    fn format_record(&self, config: &Checked) -> String {
        format!(
            "node {}, format_until {}\n",
            config.identity.node_id,
            self.server.format_until.unwrap_or_default()
        )
    }

    /// The node's keys may have been rotated since the file was generated.
    fn keep_seal_keys(&mut self, options: &Options<'_>) -> Result<()> {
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
    fn keep_names_key(&mut self) -> Result<()> {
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

    /// The keys whose values differ from the installed configuration's, except those in `except`.
    fn changed_settings(&self, except: &[&str]) -> Vec<String> {
        let Some(old) = &self.old_config else { return Vec::new() };
        let mut keys = Vec::new();
        differences("", old, &self.config, &mut keys);
        keys.retain(|key| !except.contains(&key.as_str()));
        keys
    }

    /// Whether this run sets the server up. Any other server may be disabled on purpose, such as a
    /// node with the data from before a restore.
    fn is_new(&self) -> bool {
        match self.node {
            Some((_, Data::ToFormat)) => true,
            Some((_, Data::Lost)) => false,
            Some((_, Data::Present)) | None => self.old_config.is_none() || self.had_other_id(),
        }
    }

    fn had_other_id(&self) -> bool {
        let old_id = self.old_config.as_ref().and_then(|old| old.get("node_id"));
        old_id.is_some() && old_id != self.config.get("node_id")
    }

    fn carry_out(&self, host: &str, machine: &dyn Machine) -> Result<()> {
        let program = self.server.program;
        // Enabling comes first, because the server no longer looks new after an interruption.
        if self.is_new() {
            machine.enable(program)?;
        }

        let hand_over = |path: &Path| machine.hand_over(program, path);
        let process = match &self.node {
            Some((config, data)) => self.prepare_data(config, *data, &hand_over)?,
            None => Process::Current,
        };
        let is_changed = self.write_files(&hand_over)?;
        for warning in self.kept.values() {
            eprintln!("warning: {host}: {warning}");
        }
        let old_regions = self.old_config.as_ref().map(region_names).unwrap_or_default();
        for region in old_regions.difference(&region_names(&self.config)) {
            eprintln!(
                "warning: {host}: the file no longer has region {region}. The gateway serves it only until its \
                 next restart. If the cluster file is outdated, generate and install the latest one"
            );
        }

        let (server, reloaded) = match &self.node {
            Some((config, Data::Lost)) => bail!(lost_data(config)),
            Some((config, _)) => {
                (format!("node {} of {}", config.identity.node_id, config.identity.region), RELOADED)
            }
            None => ("gateway".to_owned(), GATEWAY_RELOADED),
        };
        let activated = machine.activate(program, process)?;
        let steps = [
            matches!(self.node, Some((_, Data::ToFormat))).then_some("formatted"),
            Some(if is_changed { "installed" } else { "unchanged" }),
            (activated == Activated::Started).then_some("started"),
            (activated == Activated::Reloaded).then_some("reloaded"),
        ];
        println!("{host}: {server}: {}", steps.into_iter().flatten().collect::<Vec<_>>().join(", "));

        if activated == Activated::Disabled {
            eprintln!(
                "warning: {host}: {server} is disabled, so it was not started. Unless it was removed or has \
                 data from before a restore, start it: `systemctl enable --now {}`",
                program.name()
            );
            return Ok(());
        }
        if process == Process::Obsolete || activated == Activated::Started {
            return Ok(());
        }
        let mut pending = self.changed_settings(reloaded);
        if let Some(run_id) = machine.run_id(program) {
            pending = record_pending(&self.key_dir.join(RESTART_FILE), &run_id, &pending)?;
        }
        if !pending.is_empty() {
            println!(
                "{host}: {server} needs a restart for {}. Restart one server at a time: \
                 /usr/share/doc/pi-secrets/operating/restarting.md",
                pending.join(", ")
            );
        }
        Ok(())
    }

    /// Creates the node's directories, and formats the data directory of a new node.
    fn prepare_data(&self, config: &Checked, data: Data, hand_over: &HandOver<'_>) -> Result<Process> {
        let plain = &config.plain;
        for dir in
            [Some(&plain.data_dir), plain.backup.dir.as_ref(), plain.audit.dir.as_ref()].into_iter().flatten()
        {
            // Inside the data directory, a new directory would keep it from being formatted.
            if dir == &plain.data_dir || !dir.starts_with(&plain.data_dir) {
                create_owned_dir(dir, hand_over)?;
            }
        }
        if data == Data::ToFormat {
            config.format_data_dir(&config.new_marker())?;
        }

        // An interrupted run may have formatted the directory without handing it over.
        let record = self.key_dir.join(FORMATTED_FILE);
        if data != Data::Lost && disk::read_if_exists(&record)? != Some(self.format_record(config)) {
            hand_over_all(&plain.data_dir, hand_over)
                .with_context(|| format!("cannot change the owner of {}", plain.data_dir.display()))?;
            create_owned_dir(&self.key_dir, hand_over)?;
            disk::write_with(&record, &self.format_record(config), hand_over)?;
        }

        Ok(if data == Data::ToFormat || self.had_other_id() { Process::Obsolete } else { Process::Current })
    }

    /// Returns whether a file changed.
    fn write_files(&self, hand_over: &HandOver<'_>) -> Result<bool> {
        create_owned_dir(&self.key_dir, hand_over)?;
        let mut is_changed = false;
        for (name, text) in
            self.server.files.iter().filter(|(name, _)| !self.kept.contains_key(name.as_str()))
        {
            is_changed |= disk::write_with(&self.key_dir.join(name), text, hand_over)?;
        }

        if let Some(text) = &self.hand_written {
            disk::write(&self.config_path.with_extension("toml.by-hand"), text)?;
        }
        let text = STAMP.on(&toml::to_string(&self.config)?);
        Ok(disk::write_with(&self.config_path, &text, hand_over)? || is_changed)
    }
}

type HandOver<'a> = dyn Fn(&Path) -> io::Result<()> + 'a;

/// The regions in a gateway's configuration.
fn region_names(config: &Table) -> BTreeSet<&str> {
    let regions = config.get("regions").and_then(Value::as_array).into_iter().flatten();
    regions.filter_map(|region| region.get("name")?.as_str()).collect()
}

/// Adds settings to a [`RESTART_FILE`]. Returns all that changed since the server started.
fn record_pending(path: &Path, run_id: &str, changed: &[String]) -> Result<Vec<String>> {
    let record = disk::read_if_exists(path)?.unwrap_or_default();
    let earlier = record.strip_prefix(&format!("{run_id}\n")).unwrap_or_default().lines();
    let pending: BTreeSet<_> = earlier.chain(changed.iter().map(String::as_str)).collect();
    let pending: Vec<_> = pending.into_iter().map(str::to_owned).collect();
    if !pending.is_empty() {
        disk::write(path, &format!("{run_id}\n{}\n", pending.join("\n")))?;
    }
    Ok(pending)
}

/// Hands a directory over only if it is empty, because a setting may name a shared one.
fn create_owned_dir(dir: &Path, hand_over: &HandOver<'_>) -> Result<()> {
    disk::create_dir(dir)?;
    let is_empty = dir.read_dir()?.flatten().all(|entry| entry.file_name() == "lost+found");
    if is_empty {
        hand_over(&dir.join(".")).with_context(|| format!("cannot change the owner of {}", dir.display()))?;
    }
    Ok(())
}

fn hand_over_all(dir: &Path, hand_over: &HandOver<'_>) -> io::Result<()> {
    for entry in dir.read_dir()? {
        let entry = entry?;
        let done = hand_over(&entry.path()).and_then(|()| {
            if entry.file_type()?.is_dir() { hand_over_all(&entry.path(), hand_over) } else { Ok(()) }
        });
        // A running node deletes files.
        if done.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound) {
            return done;
        }
    }
    Ok(())
}

/// Adds the dotted keys at which two configurations differ. A list counts as one value.
fn differences(prefix: &str, old: &Table, new: &Table, keys: &mut Vec<String>) {
    let empty = Value::Table(Table::new());
    for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        match (old.get(key).unwrap_or(&empty), new.get(key).unwrap_or(&empty)) {
            (Value::Table(old), Value::Table(new)) => differences(&format!("{prefix}{key}."), old, new, keys),
            (old, new) if old != new => keys.push(format!("{prefix}{key}")),
            _ => {}
        }
    }
}

fn lost_data(config: &Checked) -> String {
    let (id, region) = (config.identity.node_id, &config.identity.region);
    format!(
        "node {id} of {region} has no data in {}, and may have run before. Its files are installed, but it was \
         not formatted or started.\n  \
         If its disk is not mounted: mount it, and repeat the command.\n  \
         If its disk is lost: in the cluster file, give the machine a new id, and add {id} to `removed`.\n  \
         If the disks of most nodes are lost: use `pi-region restore` or `pi-region recover` \
         (/usr/share/doc/pi-secrets/operating/backups.md).\n  \
         If it has never joined the region: run `pi-region generate FILE --format {region}/{id}`, and install again",
        config.plain.data_dir.display()
    )
}

#[cfg(test)]
mod tests;
