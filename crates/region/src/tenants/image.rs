//! AccessImage: returns the login that pulls an image, without the rest of its payload.
//!
//! `pi_types::docker_config::Keyring` matches the entries, as in a kubelet. Nothing is cached,
//! because a payload that has just changed must count.

use std::collections::BTreeSet;

use pi_proto::secrets::v1::{AccessImageRequest, AccessImageResponse};
use pi_state::{Header, Reject, query};
use pi_types::Selector;
use pi_types::docker_config::Keyring;
use pi_types::limits::IMAGE_SECRETS_OPENED_MAX;
use serde_json::json;

use super::Tenants;
use super::requests::AccessImage;
use crate::core::{Call, View};
use crate::listing::Object as _;
use crate::{Failure, Result};

impl Tenants {
    /// Always linearizable, because a stale login must never be served.
    pub async fn image_login(
        &self,
        call: &mut Call,
        request: AccessImageRequest,
    ) -> Result<AccessImageResponse> {
        let wanted = AccessImage::read(&request)?;
        call.detail(json!({ "image": wanted.image.as_str() }));
        if let Some(ahead) = self.core.view_ahead(call) {
            // A failed attempt must not leave its secret's name in the call.
            let (mut attempt, revision) = (call.clone(), ahead.revision);
            if let Ok(answer) = self.core.stop_if_fatal(self.search(&mut attempt, &ahead.view, &wanted).await)
                && self.core.confirm_ahead(&mut attempt, ahead).await?
            {
                *call = attempt;
                return Ok(AccessImageResponse { revision, ..answer });
            }
        }
        let view = self.core.view(call).await?;
        let revision = Header::read(&*view)?.revision;
        call.revision = Some(revision);
        Ok(AccessImageResponse { revision, ..self.search(call, &view, &wanted).await? })
    }

    /// Builds the answer from one view, without its revision. Notes in `call` the secret that has
    /// the login or caused the failure.
    async fn search(
        &self,
        call: &mut Call,
        view: &View,
        wanted: &AccessImage,
    ) -> Result<AccessImageResponse> {
        let (image, namespace) = (wanted.image.clone(), wanted.namespace.clone());
        let mut candidates = candidates(call, view, wanted)?;
        let mut keyring = Keyring::default();
        for stored in &candidates {
            let opened = self.open(call, call.tenant()?, stored).await;
            let payload = opened.inspect_err(|_| call.about_secret(&namespace, &stored.0.name))?;
            // Payloads are validated when stored. A malformed one would only contribute no login.
            _ = keyring.add(&payload);
        }
        match keyring.for_image(&wanted.image) {
            Ok(Some(entry)) => {
                let (meta, _) = candidates.swap_remove(entry.payload);
                call.about_secret(&namespace, &meta.name);
                Ok(AccessImageResponse {
                    // The entry's own key is not returned if it could contain another password.
                    registry: entry.shown_registry().unwrap_or_else(|| image.host().to_owned()),
                    username: entry.username().to_owned(),
                    // The message must own its text. tonic frees it after encoding, without wiping.
                    password: entry.password().to_owned(),
                    expire_time_ms: entry.expire_time_ms().unwrap_or_default(),
                    secret: Some(meta.into_wire(self.core.region())),
                    revision: 0,
                })
            }
            Ok(None) => {
                Err(Failure::NoCredentialForImage { image, namespace, secrets: wanted.secrets.clone() })
            }
            Err(ambiguous) => {
                let names = ambiguous.entries.iter().map(|entry| candidates[entry.payload].0.name.clone());
                let secrets = names.collect::<BTreeSet<_>>().into_iter().collect();
                Err(Failure::SeveralCredentialsForImage { image, namespace, secrets })
            }
        }
    }
}

/// The secrets to search: the named ones, or all of the namespace.
fn candidates(call: &mut Call, view: &View, wanted: &AccessImage) -> Result<Vec<super::Stored>> {
    let (namespace, limit) = (&wanted.namespace, IMAGE_SECRETS_OPENED_MAX);
    let mut names = wanted.secrets.clone();
    if names.is_empty() {
        let (tenant, selector) = (call.tenant()?, &Selector::default());
        let all = query::ListQuery { tenant, namespace: Some(namespace), selector, after: None, limit };
        let (secrets, more) = query::list(&**view, &all)?;
        if more {
            let why = format!("namespace {namespace} has more than {limit} secrets; name those to look in");
            return Err(Failure::invalid("secrets", format!("Required value: {why}")));
        }
        names = secrets.into_iter().map(|secret| secret.name).collect();
    }
    let find = |name| {
        query::payload(&**view, call.tenant()?, namespace, name)?.ok_or_else(|| {
            call.about_secret(namespace, name);
            Failure::Rejected(Reject::NotFound)
        })
    };
    names.iter().map(find).collect()
}
