//! How a secret's metadata is listed, watched and sent to callers.
//!
//! `listing.rs` implements lists and watches once, for secrets and pods. This file supplies the
//! parts for secrets: `Item` is what a list needs, and `Object` is what a watch and a response
//! need.

use pi_proto::secrets::v1::{Secret, WatchResponse};
use pi_raft::Topic;
use pi_state::{Read, SecretMeta, Version, query};
use pi_types::{RegionName, SECRET_TYPE, SecretName, TenantId};

use crate::Result;
use crate::listing::{Change, Changes, Filter, Head, Item, Object, Page, Place};

impl Item for SecretMeta {
    type Name = SecretName;

    fn list(view: &dyn Read, filter: Filter<'_>, after: Option<Place<Self>>) -> Result<Page<Self>> {
        let Filter { tenant, namespace, selector, limit } = filter;
        Ok(query::list(view, &query::ListQuery { tenant, namespace, selector, after, limit })?)
    }

    fn head(&self) -> Head<'_, SecretName> {
        Head { namespace: &self.namespace, name: &self.name, uid: self.uid, labels: &self.labels }
    }
}

/// The last version of a deleted secret.
impl Item for Version {
    type Name = SecretName;

    fn list(view: &dyn Read, filter: Filter<'_>, after: Option<Place<Self>>) -> Result<Page<Self>> {
        let Filter { tenant, namespace, selector, limit } = filter;
        Ok(query::deleted(view, &query::ListQuery { tenant, namespace, selector, after, limit })?)
    }

    fn head(&self) -> Head<'_, SecretName> {
        self.secret.head()
    }
}

impl Object for SecretMeta {
    type Wire = Secret;
    type Event = WatchResponse;
    const TOKEN_KIND: &'static [u8] = b"watch";

    fn topic(tenant: TenantId) -> Topic {
        Topic::Secrets(tenant)
    }

    fn changes(view: &dyn Read, tenant: &TenantId, after: u64, limit: usize) -> Result<Changes<Self>> {
        let changes = query::changes(view, tenant, after, limit)?;
        Ok(changes.map(|changes| {
            let changes = changes.into_iter();
            changes
                .map(|change| Change { revision: change.revision, kind: change.kind, object: change.secret })
                .collect()
        }))
    }

    fn into_wire(self, region: &RegionName) -> Secret {
        // The summary holds the payload's registries and earliest expiry.
        // Stored data: summaries up to 0.6.0 may also list a Docker account's session tokens, which
        // are no logins.
        let summary = self.summary.unwrap_or_default().without_account_tokens();
        Secret {
            name: self.name.into(),
            namespace: self.namespace.into(),
            region: region.to_string(),
            uid: self.uid.to_string(),
            r#type: SECRET_TYPE.to_owned(),
            labels: self.labels.into(),
            annotations: self.annotations.into(),
            revision: self.revision,
            generation: self.generation,
            create_time_ms: self.create_time_ms,
            update_time_ms: self.update_time_ms,
            payload_bytes: self.payload_bytes,
            expire_time_ms: summary.expire_time_ms().unwrap_or_default(),
            registries: summary.registries().to_vec(),
        }
    }

    fn event(kind: i32, secret: Option<Secret>, revision: u64, resume_token: String) -> WatchResponse {
        WatchResponse { kind, secret, revision, resume_token }
    }
}
