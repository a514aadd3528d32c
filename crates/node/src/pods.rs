//! Machines and pods: the API for tenants' pods (`service`), the API for kubelets (`kubelets`,
//! `watch`), and the leader's `scheduler`. No code here can decrypt a secret.

mod heartbeats;
mod kubelets;
mod plan;
mod pod;
pub mod requests;
pub(crate) mod scheduler;
mod service;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use self::heartbeats::Heartbeats;
use crate::core::Core;
use crate::listing::Watches;

/// The context of the handlers in this directory and of the scheduler.
#[derive(Clone)]
pub(crate) struct PodService {
    core: Arc<Core>,
    watches: Arc<Watches>,
    heartbeats: Arc<Heartbeats>,
    /// The heartbeat timeout, after which a machine counts as lost.
    grace: Duration,
}

impl PodService {
    pub(crate) fn new(core: Arc<Core>, watches: Arc<Watches>, grace: Duration) -> Self {
        Self { core, watches, heartbeats: Arc::default(), grace }
    }

    /// The heartbeats of the current term. Call it only while this node leads.
    fn heartbeats(&self) -> &Heartbeats {
        self.heartbeats.lead(self.core.replica().members().term);
        &self.heartbeats
    }
}
