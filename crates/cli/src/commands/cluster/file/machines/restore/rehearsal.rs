//! The *rehearsal* of `pi cluster restore`: before any node is stopped, each new node's machine
//! restores the backup into a scratch directory, and *opens* (decrypts) every payload.
//! `pi-region install --rehearse` does that work, and this file decides what the results mean. A
//! *drill* (`--drill`) is a rehearsal on the first machine, without a restore afterwards.
//!
//! A machine's result either refuses the restore or only warns. The rules are stricter while the
//! *old* region, which the restore replaces, still serves, because there is more to lose. The key
//! that opens the backup is in a file or in a key management service (KMS).
//!
//! | result | the old region serves | it is down |
//! |---|---|---|
//! | the key is wrong | refuse | refuse |
//! | the rehearsal fails, or sudo forbids `runuser` | refuse | warn |
//! | the KMS does not answer this machine, but answers an old node | refuse | warn |
//! | the KMS answers neither | warn | warn |
//! | some payloads are damaged | warn | warn |
//! | the machine's `pi-region` is too old to rehearse | warn | warn |
//!
//! The last row has two exceptions for the *first machine*, which runs the real restore. `judge`
//! explains them.

use std::collections::BTreeMap;
use std::time::Instant;

use pi_cluster_file::Host;
use pi_cluster_file::restore::{Opened, Rehearsal};
use pi_types::duration::span;

use super::super::pi_region;
use super::super::ssh::{self, Machine, NODE};
use super::source::{Replaced, Source, with_restore_timeout};
use crate::context::Context;
use crate::failure::{Failure, Result};

impl<'a> Source<'a> {
    /// `--drill`: succeeds only if every payload opens.
    pub(super) async fn drill(&self, begun: Instant, cx: &Context) -> Result {
        let (machine, name) = (self.machines()[0], &self.region.name);
        cx.line(format!("The backup: {}", self.backup.summary));
        cx.line(format!("Its data is {} old.", span((cx.now_ms() - self.backup.data_ms).max(0))));

        let cause = match self.rehearse_on(machine, &self.requests().await?).await {
            Ok(Some(Rehearsal::Restored(opened))) if opened.unreadable == 0 => {
                let seconds = begun.elapsed().as_secs_f64();
                cx.line(format!("region/{name} drill passed: {} in {seconds:.1} s", describe_counts(opened)));
                return Ok(());
            }
            Ok(Some(Rehearsal::Restored(opened))) => describe_counts(opened),
            Ok(Some(Rehearsal::WrongKey(cause) | Rehearsal::KeyUnavailable(cause))) => cause,
            Ok(None) => ssh::too_old().to_string(),
            Err(failure) => failure.to_string(),
        };
        Err(Failure::local(format!("{}: the drill of region {name} failed: {cause}", machine.host)))
    }

    /// Rehearses on every node's machine, because each must hold and decrypt the data in the end.
    pub(super) async fn rehearse(&self, old: &Replaced, cx: &Context) -> Result {
        let requests = self.requests().await?;
        let work = async |machine: Machine<'_>| {
            let host = machine.host;
            match self.rehearse_on(machine, &requests).await {
                Ok(result) => self.judge(host, result, old, cx).await?,
                Err(cause) => refuse_if_serving(host, &cause, old, cx)?,
            }

            // Only the first machine runs the real restore, for which sudo must allow `runuser`.
            if host == self.machines()[0].host
                && let Err(cause) = self.try_runuser(machine).await
            {
                refuse_if_serving(host, &cause, old, cx)?;
            }
            Ok(())
        };

        let done = ssh::on_each(self.machines(), cx, work).await;
        done.map(drop).map_err(|failure| Failure::local(format!("{failure}. No node was stopped")))
    }

    /// Turns one machine's result into a line, a warning or a refusal. `result` is `None` if the
    /// machine's `pi-region` is too old to rehearse.
    async fn judge(&self, host: &Host, result: Option<Rehearsal>, old: &Replaced, cx: &Context) -> Result {
        match result {
            Some(Rehearsal::Restored(opened)) if opened.unreadable == 0 => {
                cx.line(format!("{host}: the rehearsal {}", describe_counts(opened)));
            }
            Some(Rehearsal::Restored(opened)) => {
                cx.warn(&format!("{host}: the rehearsal {}", describe_counts(opened)))
            }
            Some(Rehearsal::WrongKey(cause)) => {
                return Err(Failure::local(format!(
                    "{cause}. Bring that key back, or choose another backup"
                )));
            }
            Some(Rehearsal::KeyUnavailable(cause)) => {
                // The key management service (KMS) did not answer this machine. If it answers an
                // old node, the fault is on this machine, and the restore would replace a serving
                // region by one that cannot decrypt. Otherwise the KMS may be down, so only warn.
                if old.is_serving && self.opens_on_old_node(old).await? {
                    return Err(Failure::local(format!(
                        "{cause}. The KMS answers an old node, so check its plugin on this machine"
                    )));
                }
                cx.warn(&format!(
                    "{host}: the rehearsal opened no payload, and neither can the restored node yet: {cause}"
                ));
            }
            None => {
                // First exception. The real restore refuses to run while an old node answers at an
                // address from the backup. `has_foreign` means that a server of another cluster or
                // region now has such an address. A release this old would mistake that server for
                // an old node, and fail after the old nodes were stopped. So refuse now.
                let is_first = host == self.machines()[0].host;
                if is_first && old.has_foreign {
                    return Err(ssh::too_old());
                }
                // Second exception. Without a rehearsal, only an old node can test a key in a KMS.
                // If the key is wrong, the call fails, which refuses the restore. If the KMS does
                // not answer, the call returns false, and the warning below is enough.
                if is_first && self.backup.uses_kms {
                    self.opens_on_old_node(old).await?;
                }
                cx.warn(&format!(
                    "{host}: the restore was not rehearsed, so the disk and the key were not tried there: {}",
                    ssh::too_old()
                ));
            }
        }
        Ok(())
    }

    /// Whether the KMS decrypts the backup for an old node, as a dry run of the restore on that
    /// node's machine shows. Fails if a dry run fails, as it does if the KMS lacks the key.
    async fn opens_on_old_node(&self, old: &Replaced) -> Result<bool> {
        for host in &old.hosts {
            let printed = self.restore_on(self.file.machine(host), &["--dry-run"]).await?;
            if pi_region::has_checked_key(&printed) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The *request* for each machine: one line with its new node's configuration and keys, which
    /// are not installed yet. The machine reads it from standard input, before the backup.
    /// `pi-region describe rehearsal` prints these lines in the order of the nodes.
    async fn requests(&self) -> Result<BTreeMap<&'a Host, String>> {
        let printed = pi_region::describe("rehearsal", self.file.path, self.path).await?;
        let hosts = self.region.nodes.values().map(|node| &node.host);
        Ok(hosts.zip(printed.out.split_inclusive('\n').map(str::to_owned)).collect())
    }

    /// `None` if the machine's release cannot rehearse.
    async fn rehearse_on(
        &self,
        machine: Machine<'_>,
        requests: &BTreeMap<&Host, String>,
    ) -> Result<Option<Rehearsal>> {
        let words = [NODE, "install", "--dry-run", "--rehearse", "-"];
        let request = requests.get(machine.host).map_or("", String::as_str);
        let printed = with_restore_timeout(machine).run_if_known(&words, request, Some(self.path)).await?;
        printed.as_ref().map(pi_region::description).transpose()
    }
}

/// Handles an error of the rehearsal or of the test of `runuser`: refuses the restore if the old
/// region serves, and otherwise only warns.
fn refuse_if_serving(host: &Host, cause: &Failure, old: &Replaced, cx: &Context) -> Result {
    if old.is_serving {
        return Err(Failure::local(format!("the rehearsal failed: {cause}")));
    }
    cx.warn(&format!("{host}: the rehearsal failed, so the restore may fail too: {cause}"));
    Ok(())
}

fn describe_counts(Opened { secrets, earlier, unreadable }: Opened) -> String {
    let rest =
        if unreadable == 0 { String::new() } else { format!(", but {unreadable} payload(s) are damaged") };
    format!("opened {secrets} secret(s) and {earlier} earlier payload(s){rest}")
}
