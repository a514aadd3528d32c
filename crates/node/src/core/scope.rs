//! Checks the namespace of a request against the caller's *scope*: its credential's namespaces.
//!
//! Admission takes only requests that implement [`Namespaced`], so a new method does not compile
//! until it is listed here.

use pi_proto::admin::v1 as admin;
use pi_proto::nodes::v1 as nodes;
use pi_proto::pods::v1 as pods;
use pi_proto::regions::v1 as regions;
use pi_proto::secrets::v1 as secrets;
use pi_types::authorize::Caller;
use pi_types::docker_config::ImageName;
use pi_types::{Namespace, NamespaceList};
use serde::Deserialize;

use crate::validate::{Target, validated};
use crate::{Failure, Result};

/// A request that can tell which namespace it acts in, and on what.
pub(crate) trait Namespaced {
    /// `None` if it acts in no namespace, or lists or watches all that the caller may see.
    fn namespace(&self) -> Result<Option<Namespace>>;

    /// The namespaces in which it can act instead. Its handler must skip those beyond the scope.
    fn alternatives(&self) -> Result<Vec<Namespace>> {
        Ok(Vec::new())
    }

    /// What the request is about, for the audit record if admission refuses it.
    fn named(&self) -> Option<Named>;
}

/// The secret or image that a request names.
pub(crate) enum Named {
    Secret(Target),
    Image(ImageName),
}

/// Refuses a request for a namespace that the caller's credential does not cover.
pub(crate) fn check_scope(caller: &Caller, request: &impl Namespaced) -> Result<()> {
    if caller.namespaces().is_none() {
        return Ok(());
    }
    let is_covered = |namespace: &Namespace| caller.reaches(namespace);
    match request.namespace()? {
        Some(namespace) if !is_covered(&namespace) && !request.alternatives()?.iter().any(is_covered) => {
            Err(Failure::OutOfScope { caller: Box::new(caller.clone()), namespace })
        }
        _ => Ok(()),
    }
}

/// Parses a request's `namespace` field. `None` if it is empty.
fn optional(text: &str) -> Result<Option<Namespace>> {
    validated(|fields| Some(fields.optional(text)))
}

/// Parses a request's `namespace` field, where an empty one means the default namespace.
fn or_default(text: &str) -> Result<Option<Namespace>> {
    Ok(Some(optional(text)?.unwrap_or_default()))
}

/// Parses a `namespace` field that may have a list.
fn list(text: &str) -> Result<NamespaceList> {
    validated(|fields| Some(fields.optional(text).unwrap_or_default()))
}

/// Implements `Namespaced` for each request type after `=>`. The two closures are the bodies of
/// `namespace` and `named`.
macro_rules! namespaced {
    (|$first:pat_param| $namespace:expr, |$second:pat_param| $named:expr => $($request:ty),*) => {
        $(impl Namespaced for $request {
            fn namespace(&self) -> Result<Option<Namespace>> {
                let $first = self;
                $namespace
            }

            fn named(&self) -> Option<Named> {
                let $second = self;
                $named
            }
        })*
    };
}

// These are about one secret.
namespaced!(
    |it| or_default(&it.namespace),
    |it| Target::read(&it.namespace, &it.name).ok().map(Named::Secret) =>
    secrets::CreateRequest, secrets::GetRequest, secrets::AccessRequest, secrets::UpdateRequest,
    secrets::DeleteRequest, secrets::ListVersionsRequest, secrets::RollbackRequest,
    secrets::ListReadersRequest, secrets::ListAuditRowsRequest);

impl Namespaced for secrets::AccessImageRequest {
    fn namespace(&self) -> Result<Option<Namespace>> {
        Ok(Some(list(&self.namespace)?.first().clone()))
    }

    fn alternatives(&self) -> Result<Vec<Namespace>> {
        Ok(list(&self.namespace)?.as_slice()[1..].to_vec())
    }

    fn named(&self) -> Option<Named> {
        self.image.parse().ok().map(Named::Image)
    }
}

namespaced!(|it| or_default(&it.namespace), |_| None => pods::GetRequest, pods::DeleteRequest);

// An empty namespace means all of them, and `listing` leaves out those beyond the scope.
namespaced!(|it| optional(&it.namespace), |_| None =>
    secrets::ListRequest, secrets::WatchRequest, pods::ListRequest, pods::WatchRequest,
    secrets::ListTenantAuditRowsRequest);

// These are about the region, a machine or credentials. Only kubelets report on pods.
namespaced!(|_| Ok(None), |_| None =>
    regions::GetRegionRequest,
    nodes::RegisterRequest, nodes::HeartbeatRequest, nodes::WatchRequest, nodes::ReportPodRequest,
    nodes::ListRequest, nodes::DeleteRequest,
    admin::BootstrapRequest, admin::SetQuotaRequest, admin::StatusRequest, admin::BackupRequest,
    admin::ReportBackupRequest,
    admin::CreateCredentialRequest, admin::ListCredentialsRequest, admin::SetCredentialDisabledRequest,
    admin::SetCredentialRolesRequest, admin::DeleteCredentialRequest, admin::GetCallerRequest,
    admin::RotateKeyRequest, admin::GetRotationRequest, admin::GetHistoryRequest, admin::SetHistoryRequest,
    admin::InspectRegionRequest, admin::ReserveNodeRequest, admin::AddNodeRequest, admin::RemoveNodeRequest,
    admin::TransferLeaderRequest, admin::DrainNodeRequest, admin::UndrainNodeRequest, admin::MoveNodeRequest,
    admin::FinalizeUpgradeRequest, admin::ListTenantsRequest, admin::ApplyCredentialRequest,
    admin::ListRegistryUsersRequest);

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
            None => or_default(&self.namespace),
        }
    }

    fn named(&self) -> Option<Named> {
        None
    }
}

namespaced!(|it| Ok(Some(it.clone())), |_| None => Namespace);
