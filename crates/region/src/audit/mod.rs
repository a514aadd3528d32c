//! What deserves a record, in which words, and which answer waits for it.
//!
//! | a request that | is recorded | and its answer |
//! |---|---|---|
//! | accesses a payload, or a credential in it | when it is decided, granted or not | waits until the record is on the disk, if granted |
//! | changes a secret or the region | when it is done, refused by the state machine, or unknown | does not wait |
//! | reads metadata | not | |
//! | anything, without the right to | always, bounded per second | does not wait |
//!
//! **Invariant:** when a record cannot be written, `Access` and `AccessImage` are refused and nothing else is.
//!
//! The trail itself (chain, files, writer, proof) is `pi-audit`'s. Here also: the node's configuration of it
//! ([`config`]), committing its heads through the region's log ([`anchor`]), and the commands ([`command`]).

pub mod anchor;
pub mod command;
pub mod config;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use pi_audit::{Audit, Denied, Event, Head, Names, Resource};
use pi_auth::AccessKeyId;
use pi_auth::authorize::{Action, Caller};
use pi_raft::ProposeError;
use pi_types::docker_config::ImageName;
use pi_types::{Namespace, PodName, SecretName, TenantId};
use tokio::time::timeout_at;
use tonic::Status;

use crate::failure::Failure;
use crate::services::now_ms;

/// Puts requests on record. Cheap to clone.
#[derive(Clone)]
pub struct Recorder(Arc<Inner>);

struct Inner {
    trail: Audit,
    names: Names,
    region: String,
    node: u64,
}

/// One request, as far as it is known.
#[derive(Clone, Copy)]
pub struct Said<'a> {
    /// What it asks.
    pub action: Action,
    /// Who asks; `None` without a valid credential.
    pub caller: Option<&'a Caller>,
    /// The tenant that it is about, where that is not the caller's.
    pub of_tenant: Option<&'a TenantId>,
    /// Of which secret.
    pub secret: Option<&'a (Namespace, SecretName)>,
    /// Of which pod.
    pub pod: Option<&'a (Namespace, PodName)>,
    /// Of which credential.
    pub credential: Option<&'a AccessKeyId>,
    /// Its id, when it has one.
    pub request_id: Option<&'a str>,
    /// Where the connection comes from.
    pub peer: Option<IpAddr>,
    /// What it sets.
    pub detail: Option<&'a serde_json::Value>,
    /// The access key that its token names, proven or not.
    pub shown_key: Option<AccessKeyId>,
}

impl<'a> Said<'a> {
    /// A request of which nothing else is known yet.
    pub const fn new(action: Action, secret: Option<&'a (Namespace, SecretName)>) -> Self {
        let (caller, of_tenant, pod, credential) = (None, None, None, None);
        let (request_id, peer, detail, shown_key) = (None, None, None, None);
        Self { action, caller, of_tenant, secret, pod, credential, request_id, peer, detail, shown_key }
    }
}

/// What a request names, for the record of one that is not let in.
pub enum Named {
    /// A secret.
    Secret(Namespace, SecretName),
    /// An image whose credential is looked for.
    Image(ImageName),
}

/// An image, as the detail of a record.
#[must_use]
pub fn of_image(image: &ImageName) -> serde_json::Value {
    serde_json::json!({ "image": image.as_str() })
}

/// How a request that was carried out is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Weight {
    /// Not recorded.
    Reading,
    /// Recorded; the answer does not wait.
    Changing,
    /// Recorded, and the answer waits for the disk.
    Revealing,
}

impl Weight {
    /// Exhaustive, so that a new action is thought about.
    fn of(action: Action) -> Self {
        match action {
            Action::AccessSecret | Action::AccessImage => Self::Revealing,
            Action::CreateSecret
            | Action::UpdateSecret
            | Action::DeleteSecret
            | Action::CreatePod
            | Action::DeletePod
            | Action::RegisterNode
            | Action::DeleteNode
            | Action::Bootstrap
            | Action::SetQuota
            | Action::CreateCredential
            | Action::ChangeCredential
            | Action::DeleteCredential
            | Action::RotateKey
            | Action::ChangeMembership
            | Action::Backup => Self::Changing,
            Action::GetSecret
            | Action::ListSecrets
            | Action::WatchSecrets
            | Action::GetPod
            | Action::ListPods
            | Action::WatchPods
            | Action::SetPodStatus
            | Action::Heartbeat
            | Action::WatchNode
            | Action::ListNodes
            | Action::ListRegions
            | Action::GetRegion
            | Action::ReadStatus
            | Action::ListCredentials
            | Action::Raft
            | Action::GetMembers
            | Action::Forward => Self::Reading,
        }
    }
}

impl Recorder {
    /// Records into `trail`.
    #[must_use]
    pub fn new(trail: Audit, names: Names, region: &str, node: u64) -> Self {
        Self(Arc::new(Inner { trail, names, region: region.to_owned(), node }))
    }

    /// The trail.
    #[must_use]
    pub fn trail(&self) -> &Audit {
        &self.0.trail
    }

    /// The number of records that are not forwarded yet; 0 if forwarding is off.
    #[must_use]
    pub fn forward_pending(&self) -> u64 {
        self.0.trail.forward_pending()
    }

    /// Before the answer of a request that was carried out leaves.
    ///
    /// # Errors
    /// [`Failure::AuditUnavailable`]: the answer holds a payload, and that it is given away cannot be recorded.
    pub async fn done(
        &self,
        said: &Said<'_>,
        revision: Option<u64>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        match Weight::of(said.action) {
            Weight::Reading => Ok(()),
            Weight::Changing => {
                self.0.trail.record(self.body(said, "OK", revision));
                Ok(())
            }
            Weight::Revealing => {
                let flushed = self.0.trail.record_flushed(self.body(said, "OK", revision));
                match timeout_at(deadline.into(), flushed).await {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(unavailable)) => Err(Failure::AuditUnavailable { cause: unavailable.cause }),
                    Err(_) => {
                        let cause = "the record was not on the disk before the request's deadline".to_owned();
                        Err(Failure::AuditUnavailable { cause })
                    }
                }
            }
        }
    }

    /// When an access is on record, and its answer did not leave after all.
    pub fn withheld(&self, said: &Said<'_>) {
        self.0.trail.record(self.body(said, "WITHHELD", None));
    }

    /// When a request changes nothing, and its answer tells whether a payload is the stored one.
    pub fn compared(&self, said: &Said<'_>) {
        self.0.trail.record(self.body(said, "VALIDATED", None));
    }

    /// When a request was not carried out, for this reason, and is answered so.
    pub fn refused(&self, said: &Said<'_>, failure: &Failure, answer: &Status) {
        let body = || {
            let reason = pi_proto::status::decode(answer).reason;
            let why = not_let_in(failure, said.shown_key.as_ref());
            let said = Said { detail: why.as_ref().or(said.detail), ..*said };
            self.body(&said, reason.as_deref().unwrap_or("UNKNOWN"), None)
        };
        match failure {
            Failure::Unauthenticated(_) | Failure::Token(_) => {
                self.0.trail.record_denial(Denied::Stranger, body);
            }
            Failure::Denied { .. } => self.0.trail.record_denial(Denied::Caller, body),
            Failure::Rejected(_)
            | Failure::NoCredentialForImage { .. }
            | Failure::SeveralCredentialsForImage { .. }
            | Failure::DoesNotOpen(_)
            | Failure::Propose(ProposeError::Unknown(_))
                if Weight::of(said.action) != Weight::Reading =>
            {
                self.0.trail.record(body());
            }
            // Nothing was decided here: malformed, elsewhere, too much, or the trail itself.
            _ => {}
        }
    }

    /// Puts on record that the region's log knows another head of this trail.
    pub fn suspect(&self, anchored: &Head) {
        let detail = serde_json::json!({ "sequence": anchored.sequence, "hash": anchored.hash.to_string() });
        self.by_system("audit_differs_from_anchor", Resource::default(), &detail);
    }

    /// Puts on record that the node stored a credential that its configuration names.
    pub fn configured(&self, credential: &AccessKeyId) {
        let resource = Resource { credential: Some(credential.as_str()), ..Resource::default() };
        let detail = serde_json::json!({ "from": "the node's configuration" });
        self.by_system(Action::CreateCredential.record_name(), resource, &detail);
    }

    fn by_system(&self, action: &str, resource: Resource<'_>, detail: &serde_json::Value) {
        let inner = &*self.0;
        let event = Event {
            time_ms: now_ms(),
            region: &inner.region,
            node: inner.node,
            principal: Some("system"),
            action,
            resource,
            outcome: "OK",
            request_id: None,
            revision: None,
            peer: None,
            detail: Some(detail),
        };
        inner.trail.record(event.body());
    }

    fn body(&self, said: &Said<'_>, outcome: &str, revision: Option<u64>) -> pi_audit::Body {
        let inner = &*self.0;
        let principal = said.caller.and_then(named);
        let own = match said.caller {
            Some(Caller::Tenant { tenant, .. }) => Some(tenant),
            _ => None,
        };
        let tenant = said.of_tenant.or(own).map(TenantId::as_str);
        let hashed = said.secret.and_then(|(namespace, name)| {
            inner.names.hashed(tenant.unwrap_or_default(), namespace.as_str(), name.as_str())
        });
        let clear = said.secret.filter(|_| hashed.is_none());
        // A pod's name says less than a secret's, and is hidden with them.
        let pod = said.pod.map(|(namespace, name)| {
            let hashed = inner.names.hashed(tenant.unwrap_or_default(), namespace.as_str(), name.as_str());
            hashed.unwrap_or_else(|| format!("{namespace}/{name}"))
        });
        let resource = Resource {
            tenant,
            secret: hashed.as_deref(),
            namespace: clear.map(|(namespace, _)| namespace.as_str()),
            name: clear.map(|(_, name)| name.as_str()),
            pod: pod.as_deref(),
            credential: said.credential.map(AccessKeyId::as_str),
        };
        let event = Event {
            time_ms: now_ms(),
            region: &inner.region,
            node: inner.node,
            principal: principal.as_deref(),
            action: said.action.record_name(),
            resource,
            outcome,
            request_id: said.request_id,
            revision,
            // Behind a gateway, the gateway's: worth its place only where nothing else says who it was.
            peer: said.peer.filter(|_| said.caller.is_none()),
            detail: said.detail,
        };
        event.body()
    }
}

/// Why a caller was not let in, which the answer does not say in full: who asks may be an attacker.
fn not_let_in(failure: &Failure, shown_key: Option<&AccessKeyId>) -> Option<serde_json::Value> {
    let cause = match failure {
        Failure::Token(error) => error.cause(),
        Failure::Unauthenticated(error) => error.cause(),
        _ => return None,
    };
    let mut why = serde_json::json!({ "cause": cause });
    if let Some(key) = shown_key {
        why["shown_key"] = key.as_str().into();
    }
    Some(why)
}

/// A caller as records name it.
fn named(caller: &Caller) -> Option<String> {
    match caller {
        Caller::Anonymous => None,
        Caller::Tenant { tenant, name, .. } => Some(format!("tenant:{tenant}/{name}")),
        Caller::Kubelet { node_name, name, .. } => Some(format!("kubelet:{node_name}/{name}")),
        Caller::Operator { name } => Some(format!("operator:{name}")),
        Caller::Gateway { name } => Some(format!("gateway:{name}")),
        Caller::Node { region, id } => Some(format!("node:{region}/{id}")),
    }
}

#[cfg(test)]
mod tests;
