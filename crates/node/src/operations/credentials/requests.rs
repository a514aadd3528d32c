//! Parses the requests of `pi.admin.v1.Credentials`, and converts credentials for its answers.

use pi_auth::{AccessKeyId, CredentialRecord, DeclaredName, Grant, PublicKey, Role, Roles};
use pi_proto::admin::v1 as wire;
use pi_proto::admin::v1::create_credential_request::Grant as WireGrant;
use pi_state::NewCredential;
use pi_types::credential::Restrictions;
use pi_types::{Namespace, PrincipalName, RegionName, TenantId};

use crate::Result;
use crate::validate::{Fields, validated};

/// Parses the tenant, if one is named, and the page size.
pub fn list(request: &wire::ListCredentialsRequest) -> Result<(Option<TenantId>, usize)> {
    let mut fields = Fields::default();
    let tenant = fields.optional(&request.tenant);
    let page_size = fields.page_size(request.page_size, "must not be negative");
    fields.finish(|| Some((tenant, page_size?)))
}

/// Parses a new credential. A kubelet's credential is bound to the region `here`.
pub fn create(request: wire::CreateCredentialRequest, here: &RegionName) -> Result<NewCredential> {
    let mut fields = Fields::default();
    let id = fields.parse("access_key_id", &request.access_key_id);
    let public_key = take_public_key(&mut fields, &request);
    // The name must be a DNS label to fit into URIs, so check it by the rule for namespaces.
    let label = fields.named::<Namespace>("principal", &request.principal);
    let principal = label.and_then(|_| fields.take(request.principal.parse()));
    let grant = match request.grant {
        Some(WireGrant::Tenant(grant)) => {
            take_user(&mut fields, grant).map(|(tenant, roles)| Grant::Tenant { tenant, roles })
        }
        Some(WireGrant::Restricted(grant)) => take_restricted(&mut fields, grant),
        Some(WireGrant::Kubelet(grant)) => {
            let node_name = fields.parse("kubelet.node_name", &grant.node_name);
            node_name.map(|node_name| Grant::Kubelet { node_name, region: here.clone() })
        }
        Some(WireGrant::Operator(wire::OperatorGrant {})) => Some(Grant::Operator),
        None => {
            fields.refuse(
                "grant",
                "Required value: set the kind of credential (\"tenant\", \"kubelet\" or \"operator\")",
            );
            None
        }
    };
    let (access_key_id, public_key, principal, grant) =
        fields.finish(|| Some((id?, public_key?, principal?, grant?)))?;
    Ok(NewCredential { access_key_id, public_key, principal, grant })
}

/// Parses a credential that a manifest declares. Its access key derives from its tenant and name.
pub fn apply(request: wire::ApplyCredentialRequest) -> Result<NewCredential> {
    let mut fields = Fields::default();
    let label = fields.named::<Namespace>("name", &request.name);
    let grant = take_restricted(&mut fields, request.grant.unwrap_or_default());
    if grant.as_ref().is_some_and(|grant| grant.binding().is_none()) {
        fields.refuse(
            "issuer",
            "Required value: a declared credential has no secret key, so it needs an issuer",
        );
    }

    fields.finish(|| {
        let grant = grant?;
        let name = DeclaredName::new(grant.tenant()?.clone(), label?.as_str()).ok()?;
        let principal = name.principal().clone();
        Some(NewCredential {
            access_key_id: name.access_key(),
            public_key: PublicKey::NONE,
            principal,
            grant,
        })
    })
}

fn take_public_key(fields: &mut Fields, request: &wire::CreateCredentialRequest) -> Option<PublicKey> {
    let restrictions = match &request.grant {
        Some(WireGrant::Restricted(grant)) => grant.restrictions.as_ref(),
        _ => None,
    };
    let has_issuer = restrictions.is_some_and(|restrictions| restrictions.issuer.is_some());

    let rule = match (has_issuer, <[u8; 32]>::try_from(request.public_key.as_slice())) {
        (false, Ok(bytes)) => return Some(PublicKey::from_bytes(bytes)),
        (true, _) if request.public_key.is_empty() => return Some(PublicKey::NONE),
        (true, _) => "must be empty for a credential that authenticates with OIDC tokens".to_owned(),
        (false, Err(_)) => format!("must be exactly 32 bytes, but is {} bytes", request.public_key.len()),
    };
    fields.refuse("public_key", rule);
    None
}

fn take_user(fields: &mut Fields, grant: wire::TenantGrant) -> Option<(TenantId, Roles)> {
    let tenant = fields.take(TenantId::try_from(grant.tenant));
    tenant.zip(take_roles(fields, "tenant.roles", &grant.roles))
}

fn take_restricted(fields: &mut Fields, grant: wire::RestrictedGrant) -> Option<Grant> {
    let user = take_user(fields, grant.tenant.unwrap_or_default());
    let restrictions = Box::new(fields.take(Restrictions::try_from(grant.restrictions.unwrap_or_default()))?);

    let (tenant, roles) = user?;
    fields.take(restrictions.check_roles(roles))?;
    Some(Grant::Restricted { tenant, roles, restrictions })
}

/// Parses a change of roles.
pub fn set_roles(request: &wire::SetCredentialRolesRequest) -> Result<(AccessKeyId, Roles)> {
    let wire::SetCredentialRolesRequest { access_key_id, roles, .. } = request;
    validated(|fields| fields.parse("access_key_id", access_key_id).zip(take_roles(fields, "roles", roles)))
}

fn take_roles(fields: &mut Fields, field: &str, wire: &[i32]) -> Option<Roles> {
    let mut roles = Roles::NONE;
    for number in wire {
        let Some(role) = Role::ALL.into_iter().find(|role| role_to_wire(*role) as i32 == *number) else {
            fields.refuse(field, format!("{}: {number}", pi_types::phrases::UNKNOWN_ROLE));
            return None;
        };
        if roles.contains(role) {
            fields.refuse(field, format!("Duplicate value: {}", role.as_str()));
            return None;
        }
        roles = roles.with(role);
    }
    if roles.is_empty() {
        fields.refuse(
            field,
            "Required value: set at least one role (\"admin\", \"write\", \"read\", \"access\", \"pull\", \
             \"audit\" or \"manage\")",
        );
        return None;
    }
    Some(roles)
}

pub(super) fn to_wire(record: &CredentialRecord) -> wire::Credential {
    let has_key = record.grant.binding().is_none();
    wire::Credential {
        access_key_id: record.access_key_id.to_string(),
        public_key: if has_key { record.public_key.as_bytes().to_vec() } else { Vec::new() },
        disabled: record.disabled,
        create_time_ms: record.created_ms,
        creator_access_key_id: record.creator.map(|key| key.to_string()).unwrap_or_default(),
        ..describe(&record.principal, &record.grant)
    }
}

/// A credential message with only the principal and the grant, and without keys or times.
pub(super) fn describe(principal: &PrincipalName, grant: &Grant) -> wire::Credential {
    use wire::credential::Grant::{Kubelet, Operator, Restricted, Tenant};

    let user = |tenant: &TenantId, roles: &Roles| {
        let held = Role::ALL.into_iter().filter(|role| roles.contains(*role));
        wire::TenantGrant {
            tenant: tenant.to_string(),
            roles: held.map(|role| role_to_wire(role).into()).collect(),
        }
    };
    let grant = match grant {
        Grant::Tenant { tenant, roles } => Tenant(user(tenant, roles)),
        Grant::Restricted { tenant, roles, restrictions } => Restricted(wire::RestrictedGrant {
            tenant: Some(user(tenant, roles)),
            restrictions: Some((&**restrictions).into()),
        }),
        Grant::Kubelet { node_name, .. } => Kubelet(wire::KubeletGrant { node_name: node_name.to_string() }),
        Grant::Operator => Operator(wire::OperatorGrant {}),
    };
    wire::Credential { principal: principal.to_string(), grant: Some(grant), ..wire::Credential::default() }
}

const fn role_to_wire(role: Role) -> wire::Role {
    match role {
        Role::Admin => wire::Role::Admin,
        Role::Writer => wire::Role::Writer,
        Role::MetadataReader => wire::Role::MetadataReader,
        Role::Accessor => wire::Role::Accessor,
        Role::Puller => wire::Role::Puller,
        Role::Auditor => wire::Role::Auditor,
        Role::Manager => wire::Role::Manager,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Failure;

    fn request() -> wire::CreateCredentialRequest {
        wire::CreateCredentialRequest {
            region: "us-central1".into(),
            access_key_id: "PIAKAAAAAAAAAAAAAAAAAAAA".into(),
            public_key: vec![1; 32],
            principal: "alice".into(),
            grant: Some(WireGrant::Tenant(wire::TenantGrant { tenant: "acme".into(), roles: vec![1, 3] })),
        }
    }

    fn fields(request: wire::CreateCredentialRequest) -> Vec<String> {
        match create(request, &"us-central1".parse().unwrap()) {
            Err(Failure::Invalid(violations)) => violations.into_iter().map(|v| v.field).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn valid_credentials_parse_and_a_kubelet_is_bound_to_this_region() {
        let here: RegionName = "us-central1".parse().unwrap();
        let new = create(request(), &here).unwrap();
        let roles = Roles::NONE.with(Role::Admin).with(Role::MetadataReader);
        assert_eq!(new.grant, Grant::Tenant { tenant: "acme".parse().unwrap(), roles });
        let grant = Some(WireGrant::Kubelet(wire::KubeletGrant { node_name: "m1".into() }));
        let new = create(wire::CreateCredentialRequest { grant, ..request() }, &here).unwrap();
        assert_eq!(new.grant, Grant::Kubelet { node_name: "m1".parse().unwrap(), region: here });
    }

    #[test]
    fn all_invalid_credential_fields_are_reported_together() {
        let wrong = wire::CreateCredentialRequest {
            access_key_id: "PIAK".into(),
            public_key: vec![1; 31],
            principal: "Alice Smith".into(),
            grant: None,
            ..request()
        };
        assert_eq!(fields(wrong), ["access_key_id", "public_key", "principal", "grant"]);
        for roles in [vec![], vec![0], vec![1, 1], vec![99]] {
            let grant = Some(WireGrant::Tenant(wire::TenantGrant { tenant: "UPPER".into(), roles }));
            let wrong = wire::CreateCredentialRequest { grant, ..request() };
            assert_eq!(fields(wrong), ["tenant", "tenant.roles"]);
        }
    }
}
