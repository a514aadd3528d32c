//! The names that identify a node.

use pi_seal::SealContext;
use pi_types::{ClusterName, Namespace, RegionName, SecretName, TenantId, Uid};

/// The cluster, region and id of a node.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The region's name.
    pub region: RegionName,
    /// Unique within the region, forever.
    pub node_id: u64,
}

impl Identity {
    /// The associated data of a payload's encryption: it decrypts only with these same values.
    pub fn seal_context<'a>(
        &'a self,
        tenant: &'a TenantId,
        namespace: &'a Namespace,
        name: &'a SecretName,
        uid: Uid,
        generation: u64,
    ) -> SealContext<'a> {
        SealContext { cluster: &self.cluster, region: &self.region, tenant, namespace, name, uid, generation }
    }
}
