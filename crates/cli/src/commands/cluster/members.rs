//! The `pi cluster` commands that change a region's Raft membership or leader.
//!
//! Adding or removing a node takes several steps, which the region chooses. The command requests
//! and prints one step at a time. After an interruption, rerunning the command resumes the change.

use std::time::Instant;

use pi_client::admin::{self, MemberChange};
use pi_client::{CallOptions, Client, Error};
use pi_types::RegionName;

use super::{POLL_EVERY, STUCK_AFTER};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::{Completion, Session};

/// The note after a node has left its region.
pub(super) const REMOVED: &str = "note: stop the removed node permanently. Its id cannot be reused. Before you delete \
     its data directory, save its audit trail (`audit/`): no other node has these records";

/// Membership commands for one region. Node ids are only meaningful within their region.
pub(super) struct Members<'a> {
    pub session: &'a Session,
    pub region: &'a RegionName,
    /// Set by `--dry-run`.
    pub validate_only: bool,
}

impl Members<'_> {
    /// Bootstraps the region's Raft group with its initial members.
    pub(super) async fn form(self, members: Vec<admin::Member>, cx: &Context) -> Result {
        self.send(Client::bootstrap, admin::BootstrapRequest { region: self.region.to_string(), members })
            .await?;
        cx.line(format!("region/{} formed", self.region))
    }

    /// Adds node `new`, replacing `old` if given. If `new` is `None`, only reserves a node id.
    pub(super) async fn add(
        self,
        new: Option<u64>,
        address: Option<String>,
        old: Option<u64>,
        cx: &Context,
    ) -> Result {
        let Some(node_id) = new else { return self.reserve(old, cx).await };
        let region = self.region.to_string();
        let validate_only = self.validate_only;
        let raft_address = address.unwrap_or_default();
        let replaces = old.unwrap_or_default();
        let request = admin::AddNodeRequest { region, node_id, raft_address, replaces, validate_only };
        let step = async |options| Ok(self.session.client.add_node(request.clone(), options).await?.change);
        let done = match old {
            Some(old) => format!("node/{old} replaced by node/{node_id}"),
            None => format!("node/{node_id} added"),
        };
        self.change(step, done, cx).await?;
        if old.is_some() && !validate_only {
            cx.note(REMOVED);
        }
        Ok(())
    }

    pub(super) async fn remove(self, node_id: u64, cx: &Context) -> Result {
        let region = self.region.to_string();
        let validate_only = self.validate_only;
        let request = admin::RemoveNodeRequest { region, node_id, validate_only };
        let step =
            async |options| Ok(self.session.client.remove_node(request.clone(), options).await?.change);
        self.change(step, format!("node/{node_id} removed"), cx).await?;
        if !validate_only {
            cx.note(REMOVED);
        }
        Ok(())
    }

    /// Lets the region use log formats that only the current version reads.
    pub(super) async fn finalize_upgrade(self, cx: &Context) -> Result {
        let Members { region, validate_only, .. } = self;
        let request = admin::FinalizeUpgradeRequest { region: region.to_string(), validate_only };
        let format = self.send(Client::finalize_upgrade, request).await?.log_format;
        if !validate_only {
            return cx.line(format!("region/{region} upgraded: log format {format}"));
        }

        // The response does not say whether the format would change.
        let outcome = if self.log_format().await? >= format {
            format!("region/{region} already uses log format {format} (dry run)")
        } else {
            format!("region/{region} would be upgraded to log format {format} (dry run)")
        };
        cx.line(outcome)
    }

    /// The log format that the region uses. A lagging node may still report an older one.
    async fn log_format(&self) -> Result<u32> {
        let request = admin::InspectRegionRequest { region: self.region.to_string() };
        let inspected = self.session.read(self.region, Client::inspect_region, request).await?;

        let statuses = inspected.nodes.iter().flat_map(|node| &node.status);
        Ok(statuses.map(|status| status.region_log_format).max().unwrap_or(0))
    }

    /// Transfers leadership, by default to the node with the longest log.
    pub(super) async fn transfer_leader(self, to: Option<u64>, cx: &Context) -> Result {
        let region = self.region.to_string();
        let validate_only = self.validate_only;
        let request = admin::TransferLeaderRequest { region, node_id: to.unwrap_or_default(), validate_only };
        let leader = self.send(Client::transfer_leader, request).await?.leader_id;
        cx.line(format!(
            "node/{leader} {}",
            if validate_only { "would become the leader (dry run)" } else { "leads" }
        ))
    }

    /// Prepares a node for a restart.
    pub(super) async fn drain(self, node_id: u64, cx: &Context) -> Result {
        let region = self.region.to_string();
        let validate_only = self.validate_only;
        let request = admin::DrainNodeRequest { region, node_id, validate_only };
        let leader = self.send(Client::drain_node, request).await?.leader_id;
        if validate_only {
            return cx
                .line(format!("node/{node_id} can be drained; node/{leader} would be the leader (dry run)"));
        }

        cx.line(format!("node/{node_id} drained; node/{leader} leads"))?;
        cx.note(
            "note: restart the node now (`systemctl restart pi-region`). It cannot become the leader until \
             it has restarted",
        );
        Ok(())
    }

    /// Puts a drained node back into service.
    pub(super) async fn undrain(self, node_id: u64, cx: &Context) -> Result {
        let request = admin::UndrainNodeRequest { region: self.region.to_string(), node_id };
        self.send(Client::undrain_node, request).await?;
        cx.line(format!("node/{node_id} undrained"))
    }

    /// Records a node's new addresses.
    pub(super) async fn move_node(self, node_id: u64, address: &str, cx: &Context) -> Result {
        let region = self.region.to_string();
        let validate_only = self.validate_only;
        let request = admin::MoveNodeRequest { region, node_id, raft_address: address.into(), validate_only };
        let seed = self.send(Client::move_node, request).await?.member.unwrap_or_default().client_address;
        if validate_only {
            return cx.line(format!("node/{node_id} would move to {address} (dry run)"));
        }
        cx.line(format!("node/{node_id} moved to {address}"))?;
        cx.note(&format!(
            "note: the node's client address is {seed}. In each gateway's configuration, make sure that \
             `seeds` lists this address"
        ));
        Ok(())
    }

    async fn reserve(self, old: Option<u64>, cx: &Context) -> Result {
        let Members { region, validate_only, .. } = self;
        let request = admin::ReserveNodeRequest { region: region.to_string(), validate_only };
        let id = self.send(Client::reserve_node, request).await?.node_id;
        if validate_only {
            return cx.line(format!("node/{id} would be reserved (dry run)"));
        }

        cx.line(format!("node/{id} given out"))?;
        let command = old.map_or("add-node".to_owned(), |old| format!("replace-node {old} --with"));
        cx.note(&format!(
            "With a cluster file, add node {id} there instead: /usr/share/doc/pi-secrets/operating/scaling.md\n\
             Next steps without one:\n\
             1. On the machine that has the cluster's CA, create the node's certificate:\n   \
             pi-region cert node --region {region} --node-id {id} --ca DIR --out DIR\n\
             2. Copy the certificate and its key to the new machine. From another node, copy \
             /etc/pi-region.toml and every file that it names: ca.crt, seal.keys, audit-names.key, and each \
             issuer's ca, keys_file and token_file.\n\
             3. In the configuration, set node_id = {id}, the certificate and the addresses. If it has \
             [backup], prepare that directory. Then run as root:\n   \
             chown -R pi-region: /etc/pi-region\n   \
             install -d -o pi-region -m 0700 /var/lib/pi-region\n   \
             runuser -u pi-region -- pi-region init --config /etc/pi-region.toml\n   \
             systemctl enable --now pi-region\n\
             4. Add the node to the region (ADDRESS is its raft_address, usually with port 7102):\n   \
             pi cluster {command} {id} --address ADDRESS -r {region}\n\
             5. Add the node's client address to `seeds` of every gateway, and reload the gateways."
        ));
        Ok(())
    }

    async fn send<R: Clone, T>(
        &self,
        call: impl AsyncFn(&Client, R, CallOptions) -> Result<T, Error>,
        request: R,
    ) -> Result<T> {
        self.session.change(self.region, Completion::Typed, call, request).await
    }

    /// Runs a membership change and prints `done`. A dry run only validates the next step.
    async fn change(
        &self,
        step: impl AsyncFn(CallOptions) -> Result<Option<MemberChange>>,
        done: String,
        cx: &Context,
    ) -> Result {
        // Each step needs a new request id, so `--request-id` does not apply.
        let step = async || step(CallOptions::default()).await.map(Option::unwrap_or_default);
        if self.validate_only {
            return cx.line(format!("next: {} (dry run)", step().await?.step));
        }
        let change = self.follow(step, cx).await?;
        cx.line(done)?;
        cx.note(&tolerance_note(self.region, &change));
        Ok(())
    }

    /// Requests and prints steps until the change is done, fails or stalls.
    async fn follow(
        &self,
        step: impl AsyncFn() -> Result<MemberChange>,
        cx: &Context,
    ) -> Result<MemberChange> {
        let region = self.region;
        let mut last_step = String::new();
        let mut since = Instant::now();
        loop {
            let pause = match step().await {
                Ok(change) => {
                    if change.step != last_step {
                        cx.note(&change.step);
                        (last_step, since) = (change.step.clone(), Instant::now());
                    }
                    if change.done {
                        return Ok(change);
                    }
                    change.behind > 0
                }
                // An election may be in progress. The next leader resumes the change.
                Err(failure) if failure.retryable() && since.elapsed() < STUCK_AFTER => true,
                Err(failure) => {
                    if !last_step.is_empty() {
                        cx.note(
                            "note: the membership change is incomplete. Run the same command again to \
                             continue",
                        );
                    }
                    return Err(failure);
                }
            };
            if since.elapsed() >= STUCK_AFTER {
                return Err(Failure::local(format!(
                    "the membership change in region {region} has been stuck at step \"{last_step}\" for \
                     {} s. Check `pi cluster status -r {region}`, then run the same command again to \
                     continue",
                    STUCK_AFTER.as_secs()
                )));
            }
            if pause {
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
    }
}

/// Describes the region after a membership change, with advice if it has an unusual size.
fn tolerance_note(region: &RegionName, change: &MemberChange) -> String {
    let voters = change.voters.len();
    let failures = change.failure_tolerance;
    let advice = match voters {
        1 | 2 => ". Add nodes until the region has 3 voters".to_owned(),
        _ if voters.is_multiple_of(2) => {
            format!(
                ". Use an odd number of voters: {voters} voters tolerate only as many failures as {} voters",
                voters - 1
            )
        }
        _ => String::new(),
    };

    format!("note: {region} has {voters} voter(s) and tolerates {failures} node failure(s){advice}")
}
