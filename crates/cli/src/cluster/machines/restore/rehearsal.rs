//! The *rehearsal* of `pi cluster restore`: before any node is stopped, each new node's machine
//! restores the backup into a scratch directory, and *opens* (decrypts) every payload.
//! `pi-region install --rehearse` does that work, and this file decides what the results mean. A
//! *drill* (`--drill`) is a rehearsal on the first machine, without a restore afterwards.
//!
//! A machine's result either refuses the restore or only warns. The rules are stricter while the
//! *old* region, which the restore replaces, still serves, because there is more to lose. The key
//! that opens the backup is in a file or in a key management service (KMS).

use std::collections::BTreeMap;
use std::time::Instant;

use pi_cluster_file::Host;
use pi_cluster_file::restore::Rehearsal;

use super::super::ssh::{self, Machine, NODE};
use super::source::{Replaced, Source, with_restore_timeout};
use crate::cluster::findings::{Finding, Findings, Level};
use crate::cluster::pi_region;
use crate::cluster::restore::drill::{self, describe_counts};
use crate::context::Context;
use crate::failure::{Failure, Result};

impl<'a> Source<'a> {
    /// `--drill`: succeeds only if every payload opens.
    pub(super) async fn drill(&self, begun: Instant, cx: &Context) -> Result {
        let machine = self.machines()[0];
        let rehearsal =
            async { self.rehearse_on(machine, &self.requests().await?).await?.ok_or_else(ssh::too_old) };
        drill::run(&self.backup, begun, rehearsal, cx)
            .await
            .map_err(|failure| failure.at(machine.host.as_str()))
    }

    /// Rehearses on every node's machine, because each must hold and decrypt the data in the end.
    pub(super) async fn rehearse(&self, old: &Replaced, found: &Findings, cx: &Context) -> Result {
        let requests = self.requests().await?;
        let work = async |machine: Machine<'_>| {
            let host = machine.host;
            let refuse = |text: String| found.refuse(Failure::local(text).at(host.as_str()));
            match self.rehearse_on(machine, &requests).await {
                Ok(Some(Rehearsal::Restored(opened))) => {
                    let text = format!("{host}: the rehearsal {}", describe_counts(opened));
                    if opened.unreadable == 0 { cx.line(text) } else { found.warn(text) }
                }
                Ok(Some(Rehearsal::WrongKey(cause))) => {
                    refuse(format!("{cause}. Bring that key back, or choose another backup"));
                }
                Ok(Some(Rehearsal::KeyUnavailable(cause))) => {
                    if old.is_serving && self.opens_on_old_node(old).await? {
                        refuse(format!(
                            "{cause}. The KMS answers an old node, so check its plugin on this machine"
                        ));
                    } else {
                        found.warn(format!(
                            "{host}: the rehearsal opened no payload, and neither can the restored node yet: {cause}"
                        ));
                    }
                }
                Ok(None) => refuse(ssh::too_old().to_string()),
                Err(cause) => found.push(failed(host, &cause, old)),
            }

            // Only the first machine runs the real restore, for which sudo must allow `runuser`.
            if host == self.machines()[0].host
                && let Err(cause) = self.try_runuser(machine).await
            {
                found.push(failed(host, &cause, old));
            }
            Ok(())
        };
        ssh::check_each(self.machines(), Level::Unknown, found, work).await;
        Ok(())
    }

    /// Whether the KMS decrypts the backup for an old node, as a dry run of the restore on that
    /// node's machine shows. Fails if a dry run fails, as it does if the KMS lacks the key.
    async fn opens_on_old_node(&self, old: &Replaced) -> Result<bool> {
        for host in &old.hosts {
            if self.try_on(self.file.machine(host)).await?.key_failure.is_none() {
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

/// An obstacle that the real restore may not meet. It is worth a try if the region is down anyway.
fn failed(host: &Host, cause: &Failure, old: &Replaced) -> Finding {
    let failure =
        Failure::local(format!("{host}: the rehearsal failed, so the restore may fail too: {cause}"));
    Finding { level: Level::Refuse, failure, blocks_repair: !old.is_serving }
}
