//! Operating the region: the `pi.admin.v1` services, and the tasks that keep a region running.
//!
//! [`Operations`] is the context for status, members, backups and readers. `credentials` and `keys`
//! need less and have their own. `monitoring` reports on all of them.

mod admin;
pub(crate) mod anchor;
mod audit_search;
pub(crate) mod backup;
pub(crate) mod bootstrap;
mod condition;
pub(crate) mod credentials;
pub(crate) mod disk;
mod gateways;
pub(crate) mod history;
pub(crate) mod keys;
pub(crate) mod members;
pub(crate) mod monitoring;
mod readers;
pub(crate) mod speed;
mod status;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pi_net::Security;
use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1::SearchAuditResponse;
use pi_raft::{Member, NodeId};
use pi_runtime::shutdown::Shutdown;
use pi_transport::{AuditSearch, IncomingData, Network, OperationsHandler, StatusDetail};
use tokio::sync::watch;
use tokio::time::Instant;

use self::backup::Backups;
use self::gateways::GatewayPolls;
use self::speed::Meters;
use crate::audit::Recorder;
use crate::config::Checked;
use crate::core::Core;
use crate::disk::Disk;
use crate::sealing::Sealing;

/// While one write of the log takes this long, the node refuses further data from the leader.
const WRITE_HANGS_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct Operations {
    core: Arc<Core>,
    network: Network,
    local: Local,
    /// This node's addresses as configured. The membership may still have older ones.
    configured: Member,
    /// How the node was set up (by hand, cluster file or Helm), which decides the advice in alarms.
    setup: pi_health::Setup,
    /// Set while an operator has drained this node: it then gives up leadership whenever it has it.
    drained: watch::Sender<bool>,
    pub gateways: GatewayPolls,
    meters: Meters,
    started: Instant,
    backups: Arc<Backups>,
    /// How often each node commits the head of its audit trail.
    anchor_every: Duration,
}

/// The resources of this node that can fail while the node keeps running.
#[derive(Clone)]
pub(crate) struct Local {
    pub sealing: Arc<Sealing>,
    pub audit: Recorder,
    pub disk: Arc<Disk>,
    pub security: Security,
}

impl Operations {
    pub(crate) fn new(
        core: Arc<Core>,
        network: Network,
        local: Local,
        config: &Checked,
        stop: &Shutdown,
    ) -> Self {
        let backups = Arc::new(Backups::new(core.clone(), config.plain.backup.clone(), stop.clone()));
        let configured = config.member.clone();
        let drained = watch::Sender::new(false);

        Self {
            core,
            network,
            local,
            configured,
            setup: config.setup,
            drained,
            gateways: GatewayPolls::default(),
            meters: Meters::default(),
            started: Instant::now(),
            backups,
            anchor_every: Duration::from_secs(config.plain.audit.anchor_every_s),
        }
    }
}

/// Handles the operational requests of other nodes.
impl OperationsHandler for Operations {
    fn status(&self, detail: StatusDetail) -> Result<StatusResponse, String> {
        let status = self.node_status().map_err(|failure| failure.to_string())?;
        Ok(match detail {
            StatusDetail::Brief => pi_health::health::brief(status),
            StatusDetail::Full => status,
        })
    }

    fn is_link_down(&self, peer: NodeId) -> bool {
        self.meters.is_link_down(peer)
    }

    fn client_address(&self) -> String {
        self.configured.client_address.clone()
    }

    fn clock_ms(&self) -> i64 {
        self.core.clock().system_ms()
    }

    fn drain(&self) {
        if !self.drained.send_replace(true) {
            tracing::info!("drained: this node cannot become leader until it is restarted or undrained");
        }
    }

    fn undrain(&self) {
        if self.drained.send_replace(false) {
            tracing::info!("undrained: this node is back in service");
        }
    }

    fn search_audit(&self, search: AuditSearch) -> BoxFuture<'_, SearchAuditResponse> {
        Box::pin(self.search_own_trail(search))
    }

    fn has_room(&self, sent: IncomingData) -> Result<(), String> {
        // The leader resends its entries after each timeout, and they would pile up in memory.
        let pending = self.core.replica().metrics().pending_write();
        if pending >= WRITE_HANGS_AFTER {
            return Err(format!(
                "the node's data disk has not completed a write for {} s",
                pending.as_secs()
            ));
        }
        self.local.disk.has_room(sent)
    }
}
