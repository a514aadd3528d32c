//! Checks the namespace of a request against the caller's *scope*: its credential's namespaces.
//!
//! Admission takes only requests that implement [`Namespaced`], so a new method does not compile
//! until it is listed here.

use pi_proto::admin::v1 as admin;
use pi_proto::nodes::v1 as nodes;
use pi_proto::pods::v1 as pods;
use pi_proto::regions::v1 as regions;
use pi_proto::secrets::v1 as secrets;
use pi_types::Namespace;
use pi_types::authorize::Caller;
use serde::Deserialize;

use crate::validate::validated;
use crate::{Failure, Result};

/// A request that can tell which namespace it acts in.
pub(crate) trait Namespaced {
    /// `None` if it acts in no namespace, or lists or watches all that the caller may see.
    fn namespace(&self) -> Result<Option<Namespace>>;
}

/// Refuses a request for a namespace that the caller's credential does not cover.
pub(crate) fn check_scope(caller: &Caller, request: &impl Namespaced) -> Result<()> {
    if caller.namespaces().is_none() {
        return Ok(());
    }
    match request.namespace()? {
        Some(namespace) if !caller.reaches(&namespace) => {
            Err(Failure::OutOfScope { caller: Box::new(caller.clone()), namespace })
        }
        _ => Ok(()),
    }
}

/// Parses a request's `namespace` field. `None` if it is empty.
fn named(text: &str) -> Result<Option<Namespace>> {
    validated(|fields| Some(fields.optional(text)))
}

/// Implements `Namespaced` for each request type after `=>`, with the closure before it as the
/// body.
macro_rules! namespaced {
    (|$binding:pat_param| $namespace:expr => $($request:ty),*) => {
        $(impl Namespaced for $request {
            fn namespace(&self) -> Result<Option<Namespace>> {
                let $binding = self;
                $namespace
            }
        })*
    };
}

// An empty namespace means the default one.
namespaced!(|request| named(&request.namespace).map(|named| Some(named.unwrap_or_default())) =>
    secrets::CreateRequest, secrets::GetRequest, secrets::AccessRequest, secrets::AccessImageRequest,
    secrets::UpdateRequest, secrets::DeleteRequest, pods::GetRequest, pods::DeleteRequest,
    secrets::ListVersionsRequest, secrets::RollbackRequest, secrets::ListReadersRequest,
    secrets::ListAuditRowsRequest);

// An empty namespace means all of them, and `listing` leaves out those beyond the scope.
namespaced!(|request| named(&request.namespace) =>
    secrets::ListRequest, secrets::WatchRequest, pods::ListRequest, pods::WatchRequest);

// These are about the region, a machine or credentials. Only kubelets report on pods.
namespaced!(|_| Ok(None) =>
    regions::GetRegionRequest,
    nodes::RegisterRequest, nodes::HeartbeatRequest, nodes::WatchRequest, nodes::ReportPodRequest,
    nodes::ListRequest, nodes::DeleteRequest,
    admin::BootstrapRequest, admin::SetQuotaRequest, admin::StatusRequest, admin::BackupRequest,
    admin::CreateCredentialRequest, admin::ListCredentialsRequest, admin::SetCredentialDisabledRequest,
    admin::SetCredentialRolesRequest, admin::DeleteCredentialRequest, admin::GetCallerRequest,
    admin::RotateKeyRequest, admin::GetRotationRequest, admin::GetHistoryRequest, admin::SetHistoryRequest,
    admin::InspectRegionRequest, admin::ReserveNodeRequest, admin::AddNodeRequest, admin::RemoveNodeRequest,
    admin::TransferLeaderRequest, admin::DrainNodeRequest, admin::UndrainNodeRequest, admin::MoveNodeRequest,
    admin::FinalizeUpgradeRequest, admin::ListTenantsRequest, admin::ApplyCredentialRequest);

/// A pod's manifest may name the namespace. Validating the whole manifest takes too long for
/// admission, so this reads only that field. The handler checks the namespace again, also if this
/// could not read it.
impl Namespaced for pods::CreateRequest {
    fn namespace(&self) -> Result<Option<Namespace>> {
        #[derive(Deserialize)]
        struct Manifest {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            namespace: Option<String>,
        }

        let Ok(Manifest { metadata }) = serde_json::from_str(&self.manifest) else { return Ok(None) };
        match metadata.namespace.filter(|own| !own.is_empty()) {
            Some(own) => Ok(own.parse().ok()),
            None => Ok(Some(named(&self.namespace)?.unwrap_or_default())),
        }
    }
}

impl Namespaced for Namespace {
    fn namespace(&self) -> Result<Option<Namespace>> {
        Ok(Some(self.clone()))
    }
}
