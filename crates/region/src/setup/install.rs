//! `pi-region install`: installs the keys and configurations in a machine's file from `generate`.
//!
//! All [`checks`], also those of [`certificates`] and [`gateway`], run before the first change. The
//! configuration is written last, so that an interrupted run can be repeated. [`report`] names what
//! changes. [`set_aside`] moves the data of a removed node out of a new node's way. [`rehearse`]
//! tries a restore in a [`scratch`] directory.

mod certificates;
mod checks;
mod gateway;
pub(crate) mod rehearse;
mod report;
mod scratch;
mod set_aside;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use pi_cluster_file::reports::Installed;
use pi_cluster_file::settings::{self, Change};
use pi_node::config::{Checked, RELOADED};
use pi_runtime::{errln, outln};
use pi_types::phrases::NO_CHANGE_CLAUSE;
use toml::Table;

pub(crate) use self::set_aside::HEADS_FILE;
use self::set_aside::{EarlierNode, STAYING};
use super::all;
use super::bundle::{Bundle, Program, SERIAL_FILE, Server};
use super::disk::{self, Content, HandOver, Stamp};
use super::machine::{Activated, Machine, Process};
use super::servers::load_node_config;
use super::stages::is_record;

/// The first line of an installed configuration.
pub(super) const STAMP: Stamp = Stamp("Written by `pi-region install`. Change the cluster file instead.");
/// A file in a node's key directory that records the last permission to format (`format_until`)
/// that was used here. Each permission is used once, so a lost disk is not formatted silently.
const FORMATTED_FILE: &str = "formatted";
/// The file that a formatted data directory has.
pub(crate) const MARKER_FILE: &str = "marker.json";
/// The keys and sections that a gateway applies at SIGHUP.
const GATEWAY_RELOADED: &[&str] = &["log.level", "proxy_protocol_from", "regions"];
/// A file in a server's key directory with the settings that wait for a restart. Its first line is
/// the [`Machine::run_id`] of the process that lacks them.
const RESTART_FILE: &str = "needs-restart";
/// The directories that `pi-region.service` makes writable.
const UNIT_DIRS: [&str; 2] = ["var/lib/pi-region", "var/backups/pi-region"];
/// The remedy for every outdated file.
const LATEST: &str = "get the latest cluster file and `keys`, and run `pi cluster deploy -f FILE`";

/// The content of the files in a server's key directory, by name.
type Files = BTreeMap<String, String>;

/// The options of the command line.
pub(crate) struct Options<'a> {
    /// An absolute path.
    pub root: &'a Path,
    /// Whether a configuration that a person wrote or changed is replaced.
    pub takes_over: bool,
    pub replaces_seal_keys: bool,
    /// Whether a step back of `pi-region rotate KEY abandon` is accepted.
    pub steps_back: bool,
    pub is_dry_run: bool,
    /// Whether to leave out the warnings that a restore causes itself.
    pub is_for_restore: bool,
    /// The ids of the removed nodes whose data may be set aside.
    pub set_aside: &'a [u64],
}

/// Installs and activates the servers of a bundle, and prints a line about each.
pub(crate) fn run(bundle: &Bundle, options: &Options<'_>, machine: &dyn Machine) -> Result<Installed> {
    let host = &bundle.host;
    let plans = all(bundle.servers.iter().map(|server| Plan::new(server, options, machine)))
        .with_context(|| format!("cannot install the file of {host}, and {NO_CHANGE_CLAUSE}"))?;

    // Install every server even if one fails: a node without data must not block the gateway.
    let mut report = Installed::default();
    let install = |plan: &Plan<'_>| {
        plan.report_trust(host, options);
        for warning in &plan.warnings {
            errln!("warning: {host}: {warning}");
        }
        report.drops_region |= plan.drops_region();
        report.keeps_seal_key |= plan.keeps_seal_key;
        report.changes_backup_dir |= plan.changed_settings(&[]).iter().any(|key| key == "backup.dir");
        if options.is_dry_run {
            let steps = plan.steps(host);
            plan.preview(host, &steps)?;
            match plan.server.program {
                Program::Node => report.node_steps = steps,
                Program::Gateway => report.gateway_steps = steps,
            }
            return Ok(());
        }

        let needs_restart = plan.carry_out(host, options, machine)?;
        match plan.server.program {
            Program::Node => report.node_needs_restart = needs_restart,
            Program::Gateway => report.gateway_needs_restart = needs_restart,
        }
        Ok(())
    };
    all(plans.iter().map(install)).with_context(|| host.clone())?;
    Ok(report)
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
    installed: Files,
    /// The files to write. An installed file that is kept is not among them.
    files: Files,
    warnings: Vec<String>,
    /// Whether the node keeps a seal key that the file has retired.
    keeps_seal_key: bool,
    /// `None` for a gateway.
    node: Option<(Checked, Data)>,
    /// The removed node whose data is in the new node's data directory.
    earlier: Option<EarlierNode>,
    /// The node's directories outside of [`UNIT_DIRS`].
    extra_dirs: Vec<PathBuf>,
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
    fn new(server: &'a Server, options: &Options<'_>, machine: &dyn Machine) -> Result<Self> {
        let key_dir = options.root.join(server.program.key_dir());
        let config_path = key_dir.with_extension("toml");
        let old_text = disk::read_if_exists(&config_path)?;
        let mut plan = Self {
            server,
            installed: read_files(&key_dir, server)?,
            files: server.files.clone(),
            config: server.config_below(options.root),
            old_config: old_text.as_ref().map(|text| text.parse().unwrap_or_default()),
            hand_written: old_text.filter(|text| !STAMP.is_intact(text)),
            key_dir,
            config_path,
            warnings: Vec::new(),
            keeps_seal_key: false,
            node: None,
            earlier: None,
            extra_dirs: Vec::new(),
        };
        plan.files.remove(SERIAL_FILE);

        plan.check_same_cluster()?;
        let mut checks = vec![plan.check_cas(options), plan.check_dates()];
        if server.program == Program::Node {
            checks.extend([plan.check_data(options, machine), plan.check_seal_keys(options)]);
            plan.keep_names_key();
        } else {
            checks.extend([plan.check_names(), plan.check_gateway_can_restart(machine)]);
        }
        checks.push(plan.check_not_hand_written(options));
        all(checks).map(|_| plan)
    }

    /// Checks a node's configuration and its directories, and notes what they need.
    fn check_data(&mut self, options: &Options<'_>, machine: &dyn Machine) -> Result<()> {
        let config = load_node_config("the new configuration", &self.config)?.check()?;
        self.earlier = EarlierNode::find(&config, self.old_config.as_ref(), options.set_aside);
        self.earlier.iter().try_for_each(EarlierNode::check_movable)?;
        let data = self.inspect_data(&config)?;
        self.check_empty_node(&config, data, machine)?;
        if data == Data::ToFormat {
            machine.check_state_directory()?;
        }

        let is_in_unit = |dir: &Path| UNIT_DIRS.iter().any(|it| dir.starts_with(options.root.join(it)));
        self.extra_dirs = directories(&config).filter(|dir| !is_in_unit(dir)).cloned().collect();
        self.node = Some((config, data));
        Ok(())
    }

    /// How the configuration differs from the installed one.
    fn changes(&self) -> Vec<Change> {
        self.old_config.iter().flat_map(|old| settings::changes(old, &self.config)).collect()
    }

    /// The keys of the [`Self::changes`], except those in `except`.
    fn changed_settings(&self, except: &[&str]) -> Vec<String> {
        let changes = self.changes().into_iter();
        changes.filter(|change| !except.iter().any(|name| change.is_in(name))).map(|it| it.key).collect()
    }

    /// Whether this run sets the server up, and so enables its unit. An existing server may be
    /// disabled on purpose, such as a node with the data from before a restore.
    fn is_new(&self) -> bool {
        match self.node {
            Some((_, Data::ToFormat)) => true,
            Some((_, Data::Lost)) => false,
            Some((_, Data::Present)) | None => self.old_config.is_none() || self.had_other_id(),
        }
    }

    /// Whether the installed configuration is that of a node with another id.
    fn had_other_id(&self) -> bool {
        let old_id = self.old_config.as_ref().and_then(|old| old.get("node_id"));
        old_id.is_some() && old_id != self.config.get("node_id")
    }

    /// The server, as messages name it.
    fn name(&self) -> String {
        let identity = self.node.as_ref().map(|(config, _)| &config.identity);
        identity.map_or("gateway".to_owned(), |it| format!("node {} of {}", it.node_id, it.region))
    }

    fn reloaded_settings(&self) -> &'static [&'static str] {
        if self.node.is_some() { RELOADED } else { GATEWAY_RELOADED }
    }

    /// Fails for a node that cannot start.
    fn check_has_data(&self) -> Result<()> {
        match &self.node {
            Some((config, Data::Lost)) => bail!(lost_data(config)),
            _ => Ok(()),
        }
    }

    /// Prints the `steps` that [`Self::carry_out`] would take.
    fn preview(&self, host: &str, steps: &[String]) -> Result<()> {
        let server = self.name();
        for step in steps {
            outln!("{host}: {server} would {step}");
        }
        self.check_has_data()?;
        outln!(
            "{host}: {server}: {} (dry run)",
            if steps.is_empty() { "unchanged" } else { "not installed" }
        );
        Ok(())
    }

    /// Returns whether the server needs a restart.
    fn carry_out(&self, host: &str, options: &Options<'_>, machine: &dyn Machine) -> Result<bool> {
        let program = self.server.program;
        if let Some(earlier) = &self.earlier {
            machine.disable(program)?;
            let kept = earlier.set_aside()?;
            outln!("{host}: node {} was stopped, and its data is kept in {}", earlier.id(), kept.display());
        }

        // Enable first: once the files are written, a rerun would no longer see a new server.
        if self.is_new() {
            machine.enable(program)?;
        }

        let hand_over = |path: &Path| machine.hand_over(program, path);
        let process = match &self.node {
            Some((config, data)) => self.prepare_data(config, *data, &hand_over)?,
            None => Process::Current,
        };
        let is_changed = self.write_files(&hand_over)?;
        let is_unit_changed = self.node.is_some() && machine.allow_writes(&self.extra_dirs)?;
        self.check_has_data()?;

        let server = self.name();
        let activated = machine.activate(program, process)?;
        let steps = [
            matches!(self.node, Some((_, Data::ToFormat))).then_some("formatted"),
            Some(if is_changed { "installed" } else { "unchanged" }),
            (activated == Activated::Started).then_some("started"),
            (activated == Activated::Reloaded).then_some("reloaded"),
        ];
        outln!("{host}: {server}: {}", steps.into_iter().flatten().collect::<Vec<_>>().join(", "));

        if activated == Activated::Disabled && !options.is_for_restore {
            errln!(
                "warning: {host}: {server} is disabled, so it was not started. Unless it was removed or has \
                 data from before a restore, start it: `systemctl enable --now {}`",
                program.name()
            );
        }
        if process == Process::Obsolete || matches!(activated, Activated::Started | Activated::Disabled) {
            return Ok(false);
        }
        let mut pending = self.changed_settings(self.reloaded_settings());
        pending.extend(is_unit_changed.then(|| "ReadWritePaths".to_owned()));
        if let Some(run_id) = machine.run_id(program) {
            pending = record_pending(&self.key_dir.join(RESTART_FILE), &run_id, &pending)?;
        }
        if !pending.is_empty() {
            outln!(
                "{host}: {server} needs a restart for {}. Restart one server at a time: \
                 /usr/share/doc/pi-secrets/operating/restarting.md",
                pending.join(", ")
            );
        }
        Ok(!pending.is_empty())
    }

    /// Creates the node's directories, and formats the data directory of a new node.
    fn prepare_data(&self, config: &Checked, data: Data, hand_over: &HandOver<'_>) -> Result<Process> {
        let plain = &config.plain;
        for dir in separate_directories(config) {
            create_owned_dir(dir, hand_over)?;
        }
        if data == Data::ToFormat {
            config.format_data_dir(&config.new_marker())?;
        }

        // Also for existing data: an interrupted run may have formatted it without setting owners.
        let record = self.key_dir.join(FORMATTED_FILE);
        if data != Data::Lost && disk::read_if_exists(&record)? != Some(self.used_permission(config)) {
            hand_over_all(&plain.data_dir, hand_over)
                .with_context(|| format!("cannot change the owner of {}", plain.data_dir.display()))?;
            create_owned_dir(&self.key_dir, hand_over)?;
            disk::write_with(&record, &self.used_permission(config), Content::Public, hand_over)?;
        }

        Ok(if data == Data::ToFormat || self.had_other_id() { Process::Obsolete } else { Process::Current })
    }

    /// Returns whether a file changed.
    fn write_files(&self, hand_over: &HandOver<'_>) -> Result<bool> {
        create_owned_dir(&self.key_dir, hand_over)?;
        let mut is_changed = false;
        for (name, text) in &self.files {
            let is_written = disk::write_with(&self.key_dir.join(name), text, Content::Key, hand_over)?;
            is_changed |= is_written && !is_record(name);
        }

        if let Some(text) = &self.hand_written {
            disk::write(&self.config_path.with_extension("toml.by-hand"), text)?;
        }
        let text = STAMP.on(&toml::to_string(&self.config)?);
        Ok(disk::write_with(&self.config_path, &text, Content::Public, hand_over)? || is_changed)
    }
}

/// The installed files that are compared with those of `server`.
fn read_files(key_dir: &Path, server: &Server) -> Result<Files> {
    let mut files = Files::new();
    for path in disk::entries(key_dir) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if server.files.contains_key(&*name) || is_record(&name) || name.starts_with("issuer-") {
            files.insert(name.into_owned(), disk::read(&path)?);
        }
    }
    Ok(files)
}

/// The directories that a node writes to.
fn directories(config: &Checked) -> impl Iterator<Item = &PathBuf> {
    let plain = &config.plain;
    [Some(&plain.data_dir), plain.backup.dir.as_ref(), plain.audit.dir.as_ref()].into_iter().flatten()
}

/// The [`directories`] except those inside the data directory, which must be empty to be formatted.
fn separate_directories(config: &Checked) -> impl Iterator<Item = &PathBuf> {
    let data_dir = &config.plain.data_dir;
    directories(config).filter(move |dir| *dir == data_dir || !dir.starts_with(data_dir))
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

/// Creates a directory. Changes its owner only if it is empty: a setting may name a shared one.
fn create_owned_dir(dir: &Path, hand_over: &HandOver<'_>) -> Result<()> {
    disk::create_dir(dir)?;
    let entries = dir.read_dir().with_context(|| format!("cannot read {}", dir.display()))?;
    let is_empty = entries.flatten().all(|entry| STAYING.iter().any(|name| entry.file_name() == *name));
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
        // Ignore a missing file: a running node may have deleted it since the listing.
        if done.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound) {
            return done;
        }
    }
    Ok(())
}

fn lost_data(config: &Checked) -> String {
    let (id, region) = (config.identity.node_id, &config.identity.region);
    format!(
        "node {id} of {region} has no data in {}, and may have run before. `install` writes its files, but \
         does not format or start it.\n  \
         If its disk is not mounted: mount it, and repeat the command.\n  \
         If its disk is lost: in the cluster file, give the machine a new id, and add {id} to `removed`.\n  \
         If the disks of most nodes are lost: use `pi-region recover`, or `pi cluster restore -f FILE -r \
         {region} BACKUP` (/usr/share/doc/pi-secrets/operating/backups.md).\n  \
         If it has never joined the region: run `pi cluster deploy -f FILE --format {region}/{id}`",
        config.plain.data_dir.display()
    )
}

#[cfg(test)]
mod tests;
