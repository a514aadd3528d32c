//! Puts configurations and keys on a cluster's machines, for `pi cluster deploy` and `restore`. The
//! program `pi-region` does the work in two steps, and this file calls it:
//!
//! 1. `pi-region generate` runs on the operator's computer. It reads the cluster file, and writes
//!    two directories beside it: `keys`, with the cluster's keys and certificates, and `hosts`,
//!    with one file for each machine.
//! 2. `pi-region install` runs on each machine over `ssh`, and reads that machine's file from
//!    standard input. It installs the content, and starts or reloads the servers. It reports a
//!    setting that needs a restart, and leaves that restart to the operator.
//!
//! [`Installer`] also notes whether the servers need a restart, so that the command can end with
//! that task.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use pi_cluster_file::Host;
use pi_cluster_file::layout::HOSTS;
use pi_cluster_file::reports::Installed;

use super::gateways::Gateways;
use super::ssh::{GATEWAY, Machine, NODE, Outcomes, Unit};
use crate::cluster::file::ClusterFile;
use crate::cluster::generator::Generator;
use crate::cluster::pi_region;
use crate::cluster::preview::Preview;
use crate::cluster::program::Printed;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Generates and installs the files of one cluster file.
pub(super) struct Installer<'a> {
    pub file: &'a ClusterFile<'a>,
    pub generator: Generator<'a>,
    /// Whether any machine has reported a setting that takes effect only after a restart.
    needs_restart: Cell<bool>,
    /// For each machine, whether its latest installation has kept a retired seal key.
    keeps_seal_key: RefCell<BTreeMap<Host, bool>>,
}

/// The options of `pi-region install`.
#[derive(Default)]
pub(super) struct InstallOptions<'a> {
    /// The flags that every machine gets, such as `--take-over`.
    pub flags: Vec<&'static str>,
    /// For each machine, the ids of removed nodes. If one of them is installed there,
    /// `pi-region install` stops it, and moves its data into the subdirectory `.set-aside`.
    pub set_aside: BTreeMap<&'a Host, Vec<u64>>,
    /// Whether to leave out the warnings that a restore causes itself: a node gets a retired key
    /// back, or is not started because the restore has disabled its unit.
    pub is_for_restore: bool,
}

impl<'a> Installer<'a> {
    pub(super) fn new(file: &'a ClusterFile<'a>, ca_key: Option<&'a Path>) -> Self {
        let generator = Generator::new(file, ca_key);
        Self { file, generator, needs_restart: Cell::new(false), keeps_seal_key: RefCell::default() }
    }

    /// Runs `pi-region generate` after the members have changed. That drops the removed nodes'
    /// addresses from the gateways' files. Returns whether a machine's file has changed.
    pub(super) async fn generate_again(&self, options: &[OsString], cx: &Context) -> Result<bool> {
        Ok(self.generator.generate(options, cx).await?.has_written(HOSTS))
    }

    /// Installs all machines. Those without a gateway are installed concurrently. Those with one
    /// follow one at a time, and each gateway must serve again before the next is changed, so that
    /// a wrong file cannot break all of them.
    pub(super) async fn install_in_turns(&self, install: &InstallOptions<'_>, cx: &Context) -> Result {
        let file = self.file;
        let work = async |machine| self.install_and_check(machine, install, cx).await;
        let only_nodes = file.machines().into_iter().filter(|it| !file.units(it.host).contains(&GATEWAY));
        let mut outcomes = Outcomes::of(only_nodes, cx, &work).await;

        // Note which regions each gateway serves now, which means that it reaches their leaders.
        let mut gateways = Gateways::survey(file, cx).await;
        // How long `gateways.next` waits for the previously changed gateway to serve again.
        let mut limit = file.wait;
        loop {
            let host = match gateways.next(limit, cx).await {
                Ok(Some(host)) => host,
                Ok(None) => return outcomes.finish().map(drop),
                Err(failure) => return Err(self.with_skipped_nodes(failure, &outcomes)),
            };
            // A dead machine fails the command at the end, but does not hold up the others.
            if let Err(failure) = gateways.check_alive().await {
                outcomes.record(host, Err(failure), cx);
                gateways.advise_on_dead_machine(host, cx);
                continue;
            }
            let outcome = work(file.machine(host)).await;

            // Suppose this gateway was already down, and its new file has a setting that needs a
            // restart. Waiting cannot help, because this command leaves restarts to the operator.
            // So let the other gateways get their files. A gateway that has served is not excused.
            if outcome.as_ref().is_ok_and(|installed| installed.gateway_needs_restart) {
                gateways.round.allow_last_to_stay_down();
            }

            // Do not wait for a gateway that could not be installed.
            limit = if outcome.is_ok() { file.wait } else { Duration::ZERO };
            outcomes.record(host, outcome, cx);
        }
    }

    /// Extends the error of a run that has stopped at a gateway. A node that shares its machine
    /// with one of the remaining gateways has not got its new files either.
    fn with_skipped_nodes(&self, failure: Failure, outcomes: &Outcomes<'_, Installed>) -> Failure {
        let skipped = self.file.servers().filter(|(host, unit)| *unit == NODE && !outcomes.has(host));
        match Vec::from_iter(skipped.map(|(host, _)| host.as_str())).join(", ") {
            hosts if hosts.is_empty() => failure,
            hosts => Failure::local(format!(
                "{failure}\nThe nodes on {hosts} keep their earlier settings and certificates, too"
            )),
        }
    }

    /// Like [`Self::install`], and fails if a server of the machine does not run afterwards.
    pub(super) async fn install_and_check(
        &self,
        machine: Machine<'_>,
        install: &InstallOptions<'_>,
        cx: &Context,
    ) -> Result<Installed> {
        let installed = self.install(machine, install, cx).await?;
        for unit in self.file.units(machine.host) {
            match machine.unit(unit).await? {
                Unit::Running => {}
                Unit::Disabled => return Err(machine.disabled(unit)),
                Unit::Stopped => {
                    return Err(Failure::local(format!("{unit} has stopped"))
                        .advise(format!("For the cause: `ssh {} sudo journalctl -u {unit}`", machine.host)));
                }
            }
        }
        Ok(installed)
    }

    /// Installs a machine's generated file, and prints the result.
    pub(super) async fn install(
        &self,
        machine: Machine<'_>,
        install: &InstallOptions<'_>,
        cx: &Context,
    ) -> Result<Installed> {
        cx.changes.record_setup();
        let (printed, installed) = install.run(machine, &self.file.beside(HOSTS), &[]).await?;
        let Installed { node_needs_restart, gateway_needs_restart, drops_region, .. } = installed;
        self.needs_restart
            .update(|needs| needs || node_needs_restart || gateway_needs_restart || drops_region);
        self.keeps_seal_key.borrow_mut().insert(machine.host.clone(), installed.keeps_seal_key);
        show(machine.host, &printed, cx);
        Ok(installed)
    }

    /// Fails if a node still has a seal key that the command should have taken from it.
    pub(super) fn check_seal_keys_are_gone(&self) -> Result {
        let machines = self.keeps_seal_key.borrow();
        let hosts =
            Vec::from_iter(machines.iter().filter(|(_, keeps)| **keeps).map(|(host, _)| host.as_str()));
        if hosts.is_empty() {
            return Ok(());
        }
        Err(Failure::local(format!(
            "the nodes on {} still have a seal key that was retired. Everything else is done. Follow the \
             warnings above, and then run `pi cluster deploy -f {}`",
            hosts.join(", "),
            self.file.quoted_path()
        )))
    }

    /// The operator's tasks that follow from this run's changes.
    pub(super) fn tasks(&self) -> Vec<String> {
        let mut tasks = Vec::new();
        if self.needs_restart.get() {
            tasks.push(format!("Restart the servers: `pi cluster restart -f {}`", self.file.quoted_path()));
        }
        tasks.extend(self.generator.tasks());
        tasks
    }
}

impl InstallOptions<'_> {
    /// Lets a machine check its previewed file, and returns what it would change.
    pub(super) async fn dry_run(
        &self,
        machine: Machine<'_>,
        preview: &Preview,
    ) -> Result<(Printed, Installed)> {
        self.run(machine, &preview.dir().join(HOSTS), &["--dry-run"]).await
    }

    /// Runs `pi-region install` on a machine, with its file from the directory `hosts` as standard
    /// input. `more` has further arguments. Returns its messages and its report.
    async fn run(&self, machine: Machine<'_>, hosts: &Path, more: &[&str]) -> Result<(Printed, Installed)> {
        let ids = self.set_aside.get(machine.host).into_iter().flatten();
        let ids = ids.map(u64::to_string).collect::<Vec<_>>().join(",");
        let set_aside: &[&str] = if ids.is_empty() { &[] } else { &["--set-aside", &ids] };

        // A node's *seal keys* protect the region's encryption keys. With `--replace-seal-keys`,
        // the machine's file may replace them during a rotation, and a file that would undo a step
        // of that rotation is refused. Without it, outdated keys would only cause a warning.
        let command = [NODE, "install", "--json"];
        let for_restore: &[&str] = if self.is_for_restore { &["--for-restore"] } else { &[] };
        let words = [
            command.as_slice(),
            for_restore,
            &["--replace-seal-keys"],
            self.flags.as_slice(),
            set_aside,
            more,
            &["-"],
        ]
        .concat();

        let mut printed = machine.run(&words, Some(&hosts.join(machine.host.as_str()))).await?;
        let installed = pi_region::description(&printed)?;
        printed.out = printed.out.split_inclusive('\n').filter(|line| !line.starts_with('{')).collect();
        Ok((printed, installed))
    }
}

/// Prints a machine's output, with its name in every line.
fn show(host: &Host, printed: &Printed, cx: &Context) {
    show_warnings(host, printed, cx);
    cx.lines(printed.out.lines().map(|line| named(host, line)));
}

/// Prints only a machine's standard error.
pub(super) fn show_warnings(host: &Host, printed: &Printed, cx: &Context) {
    printed.err.lines().for_each(|line| cx.note(&named(host, line)));
}

fn named(host: &Host, line: &str) -> String {
    if line.contains(&format!("{host}: ")) { line.to_owned() } else { format!("{host}: {line}") }
}
