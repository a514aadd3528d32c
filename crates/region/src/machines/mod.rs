//! Machines and pods: the API for tenants' pods (`pods`), the API for kubelets (`kubelets`,
//! `watch`), and the leader's `scheduler`. No code here can open a payload.

mod heartbeats;
mod kubelets;
mod plan;
mod pod;
mod pods;
pub mod requests;
pub mod scheduler;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use pi_raft::store::Store;

use self::heartbeats::Heartbeats;
use crate::core::Core;
use crate::listing::Watches;

/// The context of the handlers in this directory and of the scheduler.
pub struct Machines<S: Store> {
    core: Arc<Core<S>>,
    watches: Arc<Watches>,
    heartbeats: Arc<Heartbeats>,
    /// The heartbeat timeout, after which a machine counts as lost.
    grace: Duration,
}

impl<S: Store> Machines<S> {
    pub fn new(core: Arc<Core<S>>, watches: Arc<Watches>, grace: Duration) -> Self {
        Self { core, watches, heartbeats: Arc::default(), grace }
    }

    /// The heartbeats of the current term. Call it only while this node leads.
    fn heartbeats(&self) -> &Heartbeats {
        self.heartbeats.lead(self.core.replica().members().term);
        &self.heartbeats
    }
}

impl<S: Store> Clone for Machines<S> {
    fn clone(&self) -> Self {
        let Self { core, watches, heartbeats, grace } = self;
        Self { core: core.clone(), watches: watches.clone(), heartbeats: heartbeats.clone(), grace: *grace }
    }
}
