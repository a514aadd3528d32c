//! What a refusal about credentials looks like: the caller's own, and those that an operator manages.

use std::time::Duration;

use pi_auth::authorize::{Action, Caller};
use pi_auth::jwt;
use pi_proto::reason;
use pi_state::Reject;
use tonic::{Code, Status};

use super::{RETRY_OVERLOADED, error_at, error_with, quota_of};
use crate::failure::Scene;

/// What a caller does whose request was refused for its time: the region's clocks may be the wrong ones.
pub(super) fn whose_clock(scene: &Scene) -> String {
    let region = &scene.region;
    match scene.clocks_differ_by {
        Some(by) => format!(
            "this machine's clock may be right: those of region {region}'s nodes differ by {} s. An operator finds out \
             which are wrong: `pi cluster status -r {region}`",
            by.as_secs()
        ),
        None => format!(
            "this machine's clock differs from those of region {region}, which agree: compare it with a trusted time source"
        ),
    }
}

/// A token that is refused. Where it is for its time, also what to do about the clocks.
pub(super) fn unauthenticated(error: &jwt::Error, scene: &Scene) -> Status {
    let text = match error {
        jwt::Error::Expired { .. } | jwt::Error::NotYetValid { .. } => {
            format!("{error}; {}", whose_clock(scene))
        }
        _ => error.to_string(),
    };
    match error {
        // For clients that know the cluster by another name.
        jwt::Error::WrongAudience { token, here } if token.cluster != here.cluster => {
            let cluster = [("cluster", here.cluster.to_string())];
            error_with(scene, Code::Unauthenticated, reason::UNAUTHENTICATED, text, cluster).build()
        }
        _ => error_at(scene, Code::Unauthenticated, reason::UNAUTHENTICATED, text).build(),
    }
}

/// The caller may not do this at all.
pub(super) fn denied(caller: &Caller, action: Action, scene: &Scene) -> Status {
    let who = match caller {
        Caller::Anonymous => "a caller without a credential".to_owned(),
        Caller::Tenant { tenant, name, .. } => format!("{name} of tenant {tenant}"),
        Caller::Kubelet { node_name, .. } => format!("the kubelet of machine {node_name}"),
        Caller::Operator { name } => format!("operator {name}"),
        Caller::Gateway { name } => format!("gateway {name}"),
        Caller::Node { region, id } => format!("node {id} of region {region}"),
    };
    let (wish, region) = (action.words(), &scene.region);
    let text = match (caller, action.role()) {
        (Caller::Operator { .. }, Some(_)) => format!(
            "operators cannot {wish}: secrets and pods belong to tenants. Use a tenant's credential, such as another \
             context: `pi config get-contexts`"
        ),
        (Caller::Tenant { .. }, Some(role)) => format!(
            "permission denied: {who} cannot {wish} in region {region}. This needs the role \"{}\", which an operator \
             can give",
            role.as_str()
        ),
        (Caller::Tenant { .. }, None) => format!(
            "permission denied: {who} cannot {wish} in region {region}. This needs an operator's credential"
        ),
        _ => format!("permission denied: {who} cannot {wish} in region {region}"),
    };
    error_at(scene, Code::PermissionDenied, reason::PERMISSION_DENIED, text).build()
}

/// The credential asks more often than it may. Never reached the log.
pub(super) fn rate_limited(per_s: u32, retry_after: Duration, scene: &Scene) -> Status {
    let text = format!(
        "this credential asks more than {per_s} times a second of one node of region {}, its limit; nothing was \
         changed, wait {} ms and try again",
        scene.region,
        retry_after.as_millis().max(1)
    );
    error_at(scene, Code::ResourceExhausted, reason::RATE_LIMITED, text).retry_after(retry_after).build()
}

/// Payloads are not sealed, or not opened, on this node. Nothing was proposed.
pub(super) fn seal_unavailable(cause: &str, scene: &Scene) -> Status {
    let region = &scene.region;
    // The cause may name files of the node. Tenants and kubelets ask for a secret, operators for the region's keys.
    let text = if scene.secret.is_some() || scene.tenant.is_some() {
        format!(
            "region {region} can neither store nor return payloads at the moment; nothing was changed. Get, list and delete \
             work. Try again later, and tell an operator: `pi cluster status -r {region}` shows the cause"
        )
    } else {
        format!(
            "region {region} cannot use its keys: {cause}. What to do: /usr/share/doc/pi-secrets/operating/sealing.md"
        )
    };
    error_at(scene, Code::Unavailable, reason::SEAL_UNAVAILABLE, text).retry_after(RETRY_OVERLOADED).build()
}

/// The caller's credential refused the command where it was applied: it was changed after the node had let it pass. The
/// same words as at the door.
pub(super) fn caller(reject: &Reject, scene: &Scene) -> Status {
    let unauthenticated = |error: jwt::Error| {
        error_at(scene, Code::Unauthenticated, reason::UNAUTHENTICATED, error.to_string())
    };
    match reject {
        Reject::CallerUnknown => unauthenticated(jwt::Error::UnknownKey).build(),
        Reject::CallerDisabled => unauthenticated(jwt::Error::Disabled).build(),
        _ => {
            let text = format!(
                "permission denied: this credential's roles in region {} no longer allow this. An operator can change \
                 them",
                scene.region
            );
            error_at(scene, Code::PermissionDenied, reason::PERMISSION_DENIED, text).build()
        }
    }
}

/// A credential, or a seed, that is managed.
pub(super) fn managed(reject: &Reject, scene: &Scene) -> Status {
    let region = &scene.region;
    let exists = |text: String| error_at(scene, Code::AlreadyExists, reason::CREDENTIAL_EXISTS, text).build();
    let full = |limit: u32, of: &str| {
        let text = format!(
            "{of} has {limit} credentials in region {region}, the limit. To find unused ones: `pi credential list -r \
             {region}`"
        );
        let description = format!("{limit} credentials of {of}");
        error_at(scene, Code::ResourceExhausted, reason::CREDENTIALS_FULL, text)
            .quota(quota_of(scene, "credentials", limit.into(), description))
            .build()
    };
    match reject {
        Reject::CredentialExists => exists(format!(
            "the access key is taken in region {region} by a credential with another public key, principal or grant; \
             see `pi credential list -r {region}`, or make a new one with `pi credential create`"
        )),
        Reject::CredentialWasDeleted => exists(format!(
            "the access key was an operator's in region {region} and was deleted; it cannot be used again. Make a new one \
             with `pi credential create`"
        )),
        Reject::CredentialNotFound => {
            let text = format!(
                "region {region} has no credential with this access key. To list all: `pi credential list -r {region}`"
            );
            error_at(scene, Code::NotFound, reason::CREDENTIAL_NOT_FOUND, text).build()
        }
        Reject::CredentialsFull { limit } => full(*limit, "the region"),
        Reject::TenantCredentialsFull { limit } => full(*limit, "the tenant"),
        Reject::SeedsFull { limit } => {
            let text = format!(
                "region {region} has {limit} seeds, the limit; wait until the payloads of an old one are sealed anew"
            );
            let description = format!("{limit} seeds of the region");
            error_at(scene, Code::ResourceExhausted, reason::QUOTA_EXCEEDED, text)
                .quota(quota_of(scene, "seeds", (*limit).into(), description))
                .build()
        }
        // What a node asks for itself, and its own code answers for.
        _ => {
            let text = format!("the keys or audit heads of region {region} changed meanwhile; try again");
            error_at(scene, Code::Aborted, reason::PRECONDITION_FAILED, text).build()
        }
    }
}

/// The refusal to leave a region without an operator.
pub(super) fn last_operator(key: &pi_auth::AccessKeyId, scene: &Scene) -> Status {
    let region = &scene.region;
    let text = format!(
        "{key} is the last enabled operator of region {region}; nothing was changed. Create another one first: `pi credential \
         create NAME --operator --output FILE -r {region}`. Or add --force: a new operator then takes a restart of the nodes \
         (/usr/share/doc/pi-secrets/operating/api-credentials.md)"
    );
    error_at(scene, Code::FailedPrecondition, reason::LAST_OPERATOR, text).build()
}
