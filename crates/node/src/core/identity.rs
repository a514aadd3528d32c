//! Authenticates callers from the `authorization` header, and checks their permissions.
//!
//! A *credential* is a replicated record of a caller's identity and rights, not a registry's login.
//! Its id is the *access key*. The caller sends a token (JWT) that it has signed with the
//! credential's *secret key*, or one from an OIDC issuer. `admit.rs` and `read.rs` call this file.
//!
//! A signed token is verified against the replicated credentials that this node has applied: by the
//! credential's key, or by the keys of the OIDC issuer that it names. An unsigned token is accepted
//! only if the configuration allows it. The permission table, [`pi_types::authorize`], is consulted
//! more than once:
//! - at admission, before any work is done;
//! - for a read, with the credential as stored in the view (snapshot of the state) that serves the
//!   read;
//! - for a write, by the state machine, at the command's position in the log;
//! - for a watch, every half second.
//!
//! The caller's identity comes from the credential alone, never from a field of the request.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use pi_auth::jwt::{Audience, Credentials, Verifier};
use pi_auth::{AccessKeyId, CredentialRecord, Grant, InsecurePolicy, jwt, oidc};
use pi_raft::CredentialsVersion;
use pi_runtime::rate::RateLimit;
use pi_state::Reject;
use pi_types::authorize::{Action, Caller, Decision, NoPods, Resource, decide};
use pi_types::credential::NodeName;
use pi_types::shares::Holder;
use pi_types::{Namespace, PrincipalName, RegionName, SecretName, TenantId};

use super::operator::Operator;
use crate::{Failure, Result};

/// A token signed with a credential's own key is usually shorter, and an OIDC token longer.
const KEY_TOKEN_BYTES_USUAL: usize = 512;

/// Verifies tokens, and applies each credential's rate limit and permissions.
pub(super) struct Identities {
    region: RegionName,
    verifier: Verifier<Replicated>,
    oidc: oidc::Verifier,
    policy: InsecurePolicy,
    rate: RateLimit<AccessKeyId>,
}

/// Looks up credentials in the replicated state. The first operator's credential comes from the
/// configuration until the state has it.
struct Replicated {
    credentials: Arc<pi_raft::Credentials>,
    operator: Operator,
}

impl Credentials for Replicated {
    fn lookup(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        self.credentials.get(id).or_else(|| self.operator.until_stored(id))
    }
}

/// A credential's record and, if the credential has no key of its own, the verified OIDC token.
type Proof = (Arc<CredentialRecord>, Option<Arc<oidc::VerifiedToken>>);

/// An authenticated caller, with what is needed to check its credential again later.
#[derive(Clone)]
pub(crate) struct Identified {
    pub caller: Caller,
    /// The credential at the time of verification. `None` for an unsigned token.
    pub credential: Option<Arc<CredentialRecord>>,
    /// What the caller's token proves, if it is an OIDC token.
    pub oidc_token: Option<Arc<oidc::VerifiedToken>>,
    /// The version of this node's credentials when `credential` was read. While it is unchanged,
    /// the credential need not be read again. `None` if it must always be.
    pub credentials_version: Option<CredentialsVersion>,
}

impl Identities {
    pub(super) fn new(
        audience: Audience,
        credentials: Arc<pi_raft::Credentials>,
        operator: Operator,
        issuers: Arc<oidc::Trusted>,
        policy: InsecurePolicy,
        rate: RateLimit<AccessKeyId>,
    ) -> Self {
        let region = audience.region.clone();
        let cached = Verifier::<Replicated>::CACHED_TOKENS_DEFAULT;
        let oidc = oidc::Verifier::new(audience.clone(), issuers);
        let verifier = Verifier::new(audience, Replicated { credentials, operator }, cached);
        Self { region, verifier, oidc, policy, rate }
    }

    pub(super) fn operator(&self) -> &Operator {
        &self.verifier.credentials().operator
    }

    /// Authenticates a caller by its `authorization` header and source address.
    pub(super) fn identify(
        &self,
        header: Option<&str>,
        peer: Option<IpAddr>,
        now_ms: i64,
    ) -> Result<Identified> {
        if header.is_some_and(pi_auth::is_insecure_token) {
            let caller = pi_auth::verify(header, peer, &self.policy)?;
            return Ok(Identified { caller, credential: None, oidc_token: None, credentials_version: None });
        }
        // Another request may have had the same token verified while this one waited.
        if let Some(identified) = header.and_then(|header| self.identify_cached(header, now_ms)) {
            return Ok(identified);
        }

        let version = self.credentials_version();
        Ok(Identified::new(self.verify(header, now_ms)?, version))
    }

    /// Authenticates a caller whose token was verified before and is still valid, which is cheap.
    /// After `None`, [`Self::identify`] decides.
    pub(super) fn identify_cached(&self, header: &str, now_ms: i64) -> Option<Identified> {
        let version = self.credentials_version();
        let by_key = || Some((self.verifier.cached(header, now_ms)?.record, None));
        let by_issuer = || {
            let (record, oidc_token) = self.oidc.cached(header, self.verifier.credentials(), now_ms)?;
            Some((record, Some(oidc_token)))
        };

        // Each cache hashes the token, so the likely one comes first.
        let is_short = header.len() <= KEY_TOKEN_BYTES_USUAL;
        let proof = if is_short { by_key().or_else(by_issuer)? } else { by_issuer().or_else(by_key)? };
        Some(Identified::new(proof, version))
    }

    /// Counts the changes of this node's credentials. Read it before looking up a credential, so
    /// that [`Self::is_unchanged`] detects any change after the lookup.
    fn credentials_version(&self) -> Option<CredentialsVersion> {
        self.verifier.credentials().credentials.version()
    }

    /// The caller that a token claims to be, for choosing its share of a fair queue before the
    /// token is verified. All tokens that name no known credential count as one caller. `None` if
    /// the token has no signature to check.
    pub(super) fn claimed_holder(&self, header: &str) -> Option<Holder> {
        if pi_auth::is_insecure_token(header) {
            return None;
        }

        let record = self.shown_key(header).and_then(|key| self.verifier.credentials().lookup(&key));
        Some(Holder::of(&record.map_or(Caller::Anonymous, |record| Caller::from(&*record))))
    }

    /// Counts a request against its credential's rate limit.
    pub(super) fn limit_rate(&self, identified: &Identified) -> Result<()> {
        Ok(identified.credential.iter().try_for_each(|record| self.rate.take(&record.access_key_id))?)
    }

    /// Verifies a token that a secret key or an issuer signed.
    fn verify(&self, header: Option<&str>, now_ms: i64) -> Result<Proof, jwt::Error> {
        let by_key = match self.verifier.verify(header, now_ms) {
            Ok(verified) => return Ok((verified.record, None)),
            Err(error) => error,
        };
        let Some(header) = header else { return Err(by_key) };

        match self.oidc.verify(header, self.verifier.credentials(), now_ms) {
            oidc::Verdict::Accepted((record, oidc_token)) => Ok((record, Some(oidc_token))),
            oidc::Verdict::Refused(by_issuer) => Err(by_issuer),
            oidc::Verdict::NotOidc => Err(by_key),
        }
    }

    /// The access key of the credential that the token in a header claims. The token is not
    /// verified, so use this only for audit records and for queueing.
    pub(super) fn shown_key(&self, header: &str) -> Option<AccessKeyId> {
        pi_auth::unverified_key_id(header).or_else(|| self.oidc.assigned_key(header))
    }

    /// Whether every view (snapshot of the state) taken since authentication certainly has the
    /// credential as it was verified. If not, the credential must be read from the view.
    pub(super) fn is_unchanged(&self, identified: &Identified) -> bool {
        let credentials = &self.verifier.credentials().credentials;
        identified.credentials_version.is_some_and(|version| credentials.unchanged_since(version))
    }

    /// Checks that the caller may perform this action at all. Admission runs before the request's
    /// fields are validated, so it asks about a placeholder resource. That is enough, because the
    /// permission table gives a tenant the same answer for each of its secrets, and an operator the
    /// same for each tenant.
    pub(super) fn authorize(&self, caller: &Caller, action: Action) -> Result<()> {
        let decision = match (caller, action) {
            // These depend on the machine's pods, which `Core::authorize_by_pods` checks later.
            (Caller::Kubelet { region, .. }, Action::AccessSecret | Action::SetPodStatus) => {
                if *region == self.region { Decision::Allow } else { Decision::Deny }
            }
            // No other decision depends on pods, so `NoPods` stands in for them.
            _ => decide(caller, action, &any_resource(caller, action), &self.region, &NoPods),
        };
        match decision {
            Decision::Allow => Ok(()),
            Decision::Deny => Err(Failure::Denied { caller: Box::new(caller.clone()), action }),
            // The caller must not even learn whether the resource exists.
            Decision::DenyAsAbsent => Err(Failure::Rejected(Reject::NotFound)),
        }
    }

    /// Rechecks a long-running request against the credential that this node has in memory.
    pub(super) fn authorize_again(&self, identified: &Identified, action: Action, now_ms: i64) -> Result<()> {
        identified.check_times(now_ms)?;
        let Some(verified) = &identified.credential else { return Ok(()) };
        let now = self.verifier.credentials().lookup(&verified.access_key_id);
        self.authorize_by(identified, now.as_deref(), action)
    }

    /// Rechecks a request against `now`, a later version of its credential. `None` means deleted.
    pub(super) fn authorize_by(
        &self,
        identified: &Identified,
        now: Option<&CredentialRecord>,
        action: Action,
    ) -> Result<()> {
        let Some(verified) = &identified.credential else { return Ok(()) };
        let now = now.ok_or(jwt::Error::UnknownKey)?;
        if *now == **verified {
            // Admission already checked this exact record.
            return Ok(());
        }
        let caller = Caller::from(now);
        // The record has changed. If it differs in its key, restrictions or owner, treat it as
        // another credential with the same access key: the token was never verified against it.
        let same_holder = now.public_key == verified.public_key
            && now.grant.restrictions() == verified.grant.restrictions()
            && now.principal == verified.principal
            && tenant_of(&caller) == identified.tenant()
            && machine_of(&caller) == machine_of(&identified.caller);
        if !same_holder {
            return Err(jwt::Error::UnknownKey.into());
        }
        if now.disabled {
            return Err(jwt::Error::Disabled.into());
        }
        self.authorize(&caller, action)
    }
}

impl Identified {
    /// `version` is that of this node's credentials before the proof's record was read.
    fn new((record, oidc_token): Proof, version: Option<CredentialsVersion>) -> Self {
        // An operator's credential may come from the configuration and not be in the state yet.
        // Without a version, each read looks it up in the state.
        let credentials_version = if record.grant == Grant::Operator { None } else { version };

        let mut caller = Caller::from(&*record);
        // An OIDC token that is tied to one namespace restricts its caller to that namespace.
        if let Some(namespace) = oidc_token.as_ref().and_then(|token| token.namespace.clone())
            && let Caller::Tenant { namespaces, .. } = &mut caller
        {
            *namespaces = Some([namespace].into_iter().collect());
        }
        Self { caller, credential: Some(record), oidc_token, credentials_version }
    }

    /// Fails once the credential or an issuer's token has expired. A token that a secret key signed
    /// does not end the request when it expires, because its holder could sign another one.
    pub(super) fn check_times(&self, now_ms: i64) -> Result<(), jwt::Error> {
        self.credential.iter().try_for_each(|record| jwt::check_record(record, now_ms))?;
        self.oidc_token.iter().try_for_each(|token| token.check(now_ms))
    }

    pub(crate) fn tenant(&self) -> Option<&TenantId> {
        tenant_of(&self.caller)
    }

    /// The name under which the state deduplicates the caller's requests. `None` for callers that
    /// cannot propose through the API.
    pub(crate) fn name(&self) -> Option<&PrincipalName> {
        match &self.caller {
            Caller::Tenant { name, .. } | Caller::Kubelet { name, .. } | Caller::Operator { name } => {
                Some(name)
            }
            Caller::Anonymous => None,
        }
    }

    /// The authority that the state machine checks for the caller's commands.
    pub(crate) fn authority(&self) -> pi_state::Caller {
        match &self.credential {
            Some(record) => pi_state::Caller::Credential(record.access_key_id),
            None => pi_state::Caller::Insecure,
        }
    }
}

fn tenant_of(caller: &Caller) -> Option<&TenantId> {
    if let Caller::Tenant { tenant, .. } = caller { Some(tenant) } else { None }
}

fn machine_of(caller: &Caller) -> Option<(&NodeName, &RegionName)> {
    if let Caller::Kubelet { node_name, region, .. } = caller { Some((node_name, region)) } else { None }
}

/// Placeholder names, for permission checks whose result does not depend on the name. The scope
/// is checked separately, with the real namespace (`scope.rs`).
struct Placeholders {
    tenant: TenantId,
    namespace: Namespace,
    name: SecretName,
    machine: NodeName,
}

static ANY: LazyLock<Placeholders> = LazyLock::new(|| Placeholders {
    tenant: "any".parse().expect("a label"),
    namespace: Namespace::default(),
    name: "any".parse().expect("a subdomain"),
    machine: "any".parse().expect("a subdomain"),
});

/// A resource of the kind that `action` works on, owned by the caller if it can own one.
fn any_resource(caller: &Caller, action: Action) -> Resource<'_> {
    let tenant = tenant_of(caller);
    let own = tenant.unwrap_or(&ANY.tenant);
    match action {
        Action::CreateSecret
        | Action::GetSecret
        | Action::ListVersions
        | Action::AccessSecret
        | Action::UpdateSecret
        | Action::RollbackSecret
        | Action::DeleteSecret => {
            Resource::Secret { tenant: own, namespace: &ANY.namespace, name: &ANY.name, pod_uid: None }
        }
        Action::AccessImage
        | Action::ListSecrets
        | Action::WatchSecrets
        | Action::ListReaders
        | Action::SearchAudit
        | Action::ListPods
        | Action::WatchPods
        | Action::SetQuota => Resource::Tenant(own),
        Action::CreatePod | Action::GetPod | Action::DeletePod => Resource::Pod { tenant: own, uid: None },
        Action::RegisterNode | Action::Heartbeat | Action::WatchNode => {
            Resource::Node(machine_of(caller).map_or(&ANY.machine, |(machine, _)| machine))
        }
        Action::SetPodStatus => Resource::Pod { tenant: own, uid: None },
        Action::ListCredentials
        | Action::ListTenants
        | Action::CreateCredential
        | Action::ChangeCredential
        | Action::DeleteCredential => tenant.map_or(Resource::Region, Resource::Tenant),
        Action::ListNodes
        | Action::DeleteNode
        | Action::GetRegion
        | Action::Bootstrap
        | Action::SetHistory
        | Action::ListRegistryUsers
        | Action::ReadStatus
        | Action::GetCaller
        | Action::RotateKey
        | Action::ChangeMembership
        | Action::Backup
        | Action::ReportBackup => Resource::Region,
    }
}

#[cfg(test)]
mod tests {
    use pi_auth::{PublicKey, Role, Roles};

    use super::*;

    fn record(roles: Roles) -> CredentialRecord {
        CredentialRecord {
            access_key_id: AccessKeyId::from_random([1; 20]),
            public_key: PublicKey::from_bytes([1; 32]),
            principal: "alice".parse().unwrap(),
            grant: Grant::Tenant { tenant: "acme".parse().unwrap(), roles },
            disabled: false,
            created_ms: 0,
            creator: None,
        }
    }

    fn identities(policy: InsecurePolicy) -> Identities {
        let audience = "pi/us-central1".parse().unwrap();
        Identities::new(
            audience,
            Arc::default(),
            Operator::new(None, false),
            Arc::default(),
            policy,
            RateLimit::off(),
        )
    }

    fn identified(record: &CredentialRecord) -> Identified {
        Identified {
            caller: Caller::from(record),
            credential: Some(Arc::new(record.clone())),
            oidc_token: None,
            credentials_version: None,
        }
    }

    #[test]
    fn unsigned_tokens_are_accepted_only_if_the_policy_allows_them() {
        let local = Some(IpAddr::from([127, 0, 0, 1]));
        let header = Some("Bearer insecure:acme");
        let caller = identities(InsecurePolicy::LoopbackOnly).identify(header, local, 0).unwrap();
        assert_eq!(caller.tenant().unwrap().as_str(), "acme");
        assert_eq!(caller.authority(), pi_state::Caller::Insecure);
        let refused = identities(InsecurePolicy::Refuse).identify(header, local, 0);
        assert!(matches!(refused, Err(Failure::Unauthenticated(pi_auth::Error::InsecureRefused))));
        let unknown = identities(InsecurePolicy::LoopbackOnly).identify(Some("Bearer x.y.z"), local, 0);
        assert!(matches!(unknown, Err(Failure::Token(jwt::Error::Malformed))));
    }

    #[test]
    fn a_token_names_its_caller_at_once_and_is_cached_after_its_check() {
        let (access_key, secret_key) = pi_auth::credential::generate().unwrap();
        let operator = Operator::new(Some((access_key, secret_key.public_key())), true);
        let audience: Audience = "pi/us-central1".parse().unwrap();
        let token = jwt::Signer::new(access_key, &secret_key).authorization(&audience, 0);
        let (token, policy) = (token.to_str().unwrap(), InsecurePolicy::LoopbackOnly);
        let identities =
            Identities::new(audience, Arc::default(), operator, Arc::default(), policy, RateLimit::off());

        assert!(identities.identify_cached(token, 0).is_none());
        let caller = identities.identify(Some(token), None, 0).unwrap().caller;
        assert_eq!(identities.identify_cached(token, 0).unwrap().caller, caller);
        assert!(identities.identify_cached(token, i64::MAX).is_none(), "the token has expired");

        assert_eq!(identities.claimed_holder(token), Some(Holder::of(&caller)));
        assert_eq!(identities.claimed_holder("Bearer insecure:acme"), None);
        assert_eq!(identities.claimed_holder("Bearer x.y.z"), Some(Holder::of(&Caller::Anonymous)));
    }

    #[test]
    fn a_recheck_uses_the_current_credential() {
        let all = record(Roles::ALL);
        let caller = identified(&all);
        let identities = identities(InsecurePolicy::Refuse);
        let recheck =
            |now: Option<&CredentialRecord>| identities.authorize_by(&caller, now, Action::AccessSecret);
        assert!(recheck(Some(&all)).is_ok());
        assert!(matches!(recheck(None), Err(Failure::Token(jwt::Error::UnknownKey))));
        let disabled = CredentialRecord { disabled: true, ..all.clone() };
        assert!(matches!(recheck(Some(&disabled)), Err(Failure::Token(jwt::Error::Disabled))));
        let reader = record(Roles::NONE.with(Role::MetadataReader));
        assert!(matches!(recheck(Some(&reader)), Err(Failure::Denied { .. })));
        assert!(recheck(Some(&record(Roles::NONE.with(Role::Accessor)))).is_ok());
    }

    #[test]
    fn an_access_key_with_a_different_holder_is_refused() {
        let all = record(Roles::ALL);
        let caller = identified(&all);
        let identities = identities(InsecurePolicy::Refuse);
        let tenant = Grant::Tenant { tenant: "zeta".parse().unwrap(), roles: Roles::ALL };
        for now in [
            CredentialRecord { public_key: PublicKey::from_bytes([2; 32]), ..all.clone() },
            CredentialRecord { principal: "bob".parse().unwrap(), ..all.clone() },
            CredentialRecord { grant: tenant, ..all.clone() },
        ] {
            let result = identities.authorize_by(&caller, Some(&now), Action::AccessSecret);
            assert!(matches!(result, Err(Failure::Token(jwt::Error::UnknownKey))), "{now:?}");
        }
    }

    fn kubelet(machine: &str, region: &str) -> CredentialRecord {
        let grant = Grant::Kubelet { node_name: machine.parse().unwrap(), region: region.parse().unwrap() };
        CredentialRecord { grant, ..record(Roles::NONE) }
    }

    #[test]
    fn a_kubelet_is_admitted_only_in_its_region_and_for_its_machine() {
        let identities = identities(InsecurePolicy::Refuse);
        for action in [Action::AccessSecret, Action::SetPodStatus, Action::Heartbeat] {
            let is_admitted =
                |region| identities.authorize(&Caller::from(&kubelet("m1", region)), action).is_ok();
            assert_eq!(["us-central1", "eu"].map(is_admitted), [true, false], "{action:?}");
        }

        let (caller, moved) = (identified(&kubelet("m1", "us-central1")), kubelet("m2", "us-central1"));
        let result = identities.authorize_by(&caller, Some(&moved), Action::Heartbeat);
        assert!(matches!(result, Err(Failure::Token(jwt::Error::UnknownKey))));
    }

    #[test]
    fn a_running_request_ends_when_its_credential_expires_or_is_deleted() {
        let raw = pi_types::credential::RawRestrictions { expire_time_ms: Some(7), ..Default::default() };
        let grant = Grant::for_tenant("acme".parse().unwrap(), Roles::ALL, raw).unwrap();
        let caller = identified(&CredentialRecord { grant, ..record(Roles::ALL) });
        let recheck = |now_ms| {
            identities(InsecurePolicy::Refuse).authorize_again(&caller, Action::WatchSecrets, now_ms)
        };

        assert!(matches!(recheck(7), Err(Failure::Token(jwt::Error::CredentialExpired { .. }))));
        assert!(
            matches!(recheck(6), Err(Failure::Token(jwt::Error::UnknownKey))),
            "the node has no credentials"
        );
    }
}
