//! From domain values to wire answers. Those of pods are in [`pods`].

pub mod pods;

use pi_auth::{CredentialRecord, Grant, Role};
use pi_proto::admin::v1 as admin;
use pi_proto::nodes::v1 as nodes;
use pi_proto::pods::v1 as pods_wire;
use pi_proto::regions::v1 as regions;
use pi_proto::secrets::v1 as wire;
use pi_state::SecretMeta;
use pi_types::docker_config::Summary;
use pi_types::{RegionName, SECRET_TYPE};

/// A secret's metadata as callers see it. The region's name is not part of the state: the node knows it.
pub fn secret(meta: SecretMeta, region: &RegionName) -> wire::Secret {
    wire::Secret {
        name: meta.name.into(),
        namespace: meta.namespace.into(),
        region: region.to_string(),
        uid: meta.uid.to_string(),
        r#type: SECRET_TYPE.to_owned(),
        labels: meta.labels.into(),
        annotations: meta.annotations.into(),
        revision: meta.revision,
        generation: meta.generation,
        create_time_ms: meta.create_time_ms,
        update_time_ms: meta.update_time_ms,
        payload_bytes: meta.payload_bytes,
        expire_time_ms: expire_time_ms(meta.summary.as_ref()),
        registries: meta.summary.map(|summary| summary.registries().to_vec()).unwrap_or_default(),
    }
}

/// 0 where the payload tells no end, or nothing is known of it.
pub fn expire_time_ms(summary: Option<&Summary>) -> i64 {
    summary.and_then(Summary::expire_time_ms).unwrap_or_default()
}

/// The region's revision that an answer belongs to, for the record of it.
pub trait Revised {
    /// `None` for answers that belong to none.
    fn revision(&self) -> Option<u64>;
}

macro_rules! revised {
    ($($message:ty: |$it:ident| $revision:expr;)*) => {
        $(impl Revised for $message {
            fn revision(&self) -> Option<u64> {
                let $it = self;
                $revision
            }
        })*
    };
}

revised! {
    wire::CreateResponse: |it| it.secret.as_ref().map(|secret| secret.revision);
    wire::UpdateResponse: |it| it.secret.as_ref().map(|secret| secret.revision);
    wire::DeleteResponse: |it| Some(it.revision);
    wire::GetResponse: |it| Some(it.revision);
    wire::AccessResponse: |it| Some(it.revision);
    wire::AccessImageResponse: |it| Some(it.revision);
    wire::ListResponse: |it| Some(it.revision);
    pods_wire::CreateResponse: |it| it.pod.as_ref().map(|pod| pod.revision);
    pods_wire::GetResponse: |it| Some(it.revision);
    pods_wire::ListResponse: |it| Some(it.revision);
    pods_wire::DeleteResponse: |it| Some(it.revision);
    nodes::RegisterResponse: |_it| None;
    nodes::HeartbeatResponse: |_it| None;
    nodes::ReportPodResponse: |_it| None;
    nodes::ListResponse: |_it| None;
    nodes::DeleteResponse: |_it| None;
    regions::GetRegionResponse: |it| Some(it.revision);
    admin::BootstrapResponse: |_it| None;
    admin::SetQuotaResponse: |it| Some(it.revision);
    admin::StatusResponse: |it| Some(it.revision);
    admin::CreateCredentialResponse: |_it| None;
    admin::ListCredentialsResponse: |_it| None;
    admin::SetCredentialDisabledResponse: |_it| None;
    admin::SetCredentialRolesResponse: |_it| None;
    admin::DeleteCredentialResponse: |_it| None;
    admin::RotateKeyResponse: |_it| None;
    admin::GetRotationResponse: |_it| None;
    admin::InspectRegionResponse: |_it| None;
    admin::ReserveNodeResponse: |_it| None;
    admin::AddNodeResponse: |_it| None;
    admin::RemoveNodeResponse: |_it| None;
    admin::TransferLeaderResponse: |_it| None;
    admin::DrainNodeResponse: |_it| None;
    admin::UndrainNodeResponse: |_it| None;
    admin::MoveNodeResponse: |_it| None;
    admin::FinalizeUpgradeResponse: |_it| None;
}

/// A credential as operators, and its tenant's admin, see it.
pub fn credential(record: &CredentialRecord) -> admin::Credential {
    let grant = match &record.grant {
        Grant::Tenant { tenant, roles } => {
            let roles = Role::ALL.into_iter().filter(|role| roles.contains(*role));
            let roles = roles.map(|role| role_to_wire(role).into()).collect();
            admin::credential::Grant::Tenant(admin::TenantGrant { tenant: tenant.to_string(), roles })
        }
        Grant::Kubelet { node_name, .. } => {
            admin::credential::Grant::Kubelet(admin::KubeletGrant { node_name: node_name.to_string() })
        }
        Grant::Operator => admin::credential::Grant::Operator(admin::OperatorGrant {}),
    };
    admin::Credential {
        access_key_id: record.access_key_id.to_string(),
        public_key: record.public_key.as_bytes().to_vec(),
        principal: record.principal.to_string(),
        grant: Some(grant),
        disabled: record.disabled,
        create_time_ms: record.created_ms,
    }
}

const fn role_to_wire(role: Role) -> admin::Role {
    match role {
        Role::Admin => admin::Role::Admin,
        Role::Writer => admin::Role::Writer,
        Role::MetadataReader => admin::Role::MetadataReader,
        Role::Accessor => admin::Role::Accessor,
        Role::Puller => admin::Role::Puller,
    }
}
