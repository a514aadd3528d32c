//! Get, Access, List and Watch of secrets.
//!
//! An answer's data comes from one *view*, an immutable snapshot of the state, and so does its
//! revision. Only the fast path of Access reports a revision that was noted before the view was
//! taken. That one may be older than the data, but never newer.

use pi_proto::secrets::v1::{
    AccessRequest, AccessResponse, GetRequest, GetResponse, ListRequest, ListResponse, WatchRequest,
    WatchResponse,
};
use pi_state::{Header, Reject, SecretMeta, query};
use pi_types::authorize::{Caller, Resource};
use pi_types::{TenantId, Uid};

use super::SecretService;
use crate::core::{Call, View};
use crate::listing::{List, Listed, Messages, Object as _, Watch};
use crate::validate::{Freshness, Target, validated};
use crate::{Failure, Result};

struct Access {
    tenant: TenantId,
    target: Target,
    /// The pod that a kubelet pulls for.
    pod_uid: Option<Uid>,
}

impl SecretService {
    pub(crate) async fn get_secret(&self, call: &mut Call, request: GetRequest) -> Result<GetResponse> {
        let Target { namespace, name } = Target::read(&request.namespace, &request.name)?;
        let freshness = Freshness::read(request.consistency)?;
        call.about_secret(&namespace, &name);
        let view = self.core.view_with(call, freshness).await?;
        let revision = Header::read(&*view)?.revision;
        let meta = query::get(&*view, call.tenant()?, &namespace, &name)?;
        let secret = meta.ok_or(Failure::Rejected(Reject::NotFound))?.into_wire(self.core.region());
        Ok(GetResponse { secret: Some(secret), revision, stale: freshness.is_stale() })
    }

    /// Always linearizable, because a stale payload must never be served.
    pub(crate) async fn access_secret(
        &self,
        call: &mut Call,
        request: AccessRequest,
    ) -> Result<AccessResponse> {
        let access = read_access(call, &request)?;
        // Fast path: decrypt and audit while a majority confirms this leader, and send only after
        // that. An error is dropped here, because the view may be stale. The slow path below
        // confirms first, reads again, and reports the real error.
        if let Some(ahead) = self.core.view_ahead(call)
            && let Ok(answer) = self.core.stop_if_fatal(self.reveal(call, &ahead.view, &access).await)
        {
            let revision = ahead.revision;
            if self.core.confirm_ahead(call, ahead).await? {
                return Ok(AccessResponse { revision, ..answer });
            }
        }
        // The audit record of a refusal must not name the payload that was withheld above.
        call.notes.generation = None;
        let view = self.core.view(call).await?;
        let revision = Header::read(&*view)?.revision;
        call.revision = Some(revision);
        Ok(AccessResponse { revision, ..self.reveal(call, &view, &access).await? })
    }

    /// Builds the answer from one view, without its revision.
    async fn reveal(&self, call: &mut Call, view: &View, access: &Access) -> Result<AccessResponse> {
        let Access { tenant, target: Target { namespace, name }, pod_uid } = access;
        let resource = Resource::Secret { tenant, namespace, name, pod_uid: *pod_uid };
        // A kubelet may read only a secret that a pod on its own machine names.
        self.core.authorize_by_pods(call, view, &resource)?;
        let stored = query::payload(&**view, tenant, namespace, name)?;
        let stored = stored.ok_or(Failure::Rejected(Reject::NotFound))?;
        // The message must own its bytes, and tonic frees them without wiping. Moving them avoids a
        // second copy of the plaintext.
        let payload = std::mem::take(&mut *self.open(call, tenant, &stored).await?);
        call.notes.generation = Some(stored.0.generation);
        Ok(AccessResponse { secret: Some(stored.0.into_wire(self.core.region())), payload, revision: 0 })
    }

    pub(crate) async fn list_secrets(&self, call: &mut Call, request: ListRequest) -> Result<ListResponse> {
        let ListRequest { namespace, label_selector, page_size, consistency, page_token, .. } = &request;
        let list = List::read(namespace, label_selector, *page_size, *consistency)?;
        // A hash of the arguments, which must stay the same for all pages of one list.
        let arguments = list.fingerprint(b"list", call.tenant()?, self.core.region(), None);
        let convert = |_: &View, meta: SecretMeta| Ok(meta.into_wire(self.core.region()));
        let Listed { objects: secrets, next_page_token, revision } =
            list.page(&self.core, call, page_token, arguments, convert).await?;
        let group_id = self.core.group().to_string();
        Ok(ListResponse { secrets, next_page_token, revision, stale: list.freshness.is_stale(), group_id })
    }

    pub(crate) async fn watch_secrets(
        &self,
        call: &mut Call,
        request: WatchRequest,
    ) -> Result<Messages<WatchResponse>> {
        let watch = Watch::read(&request.namespace, &request.name, &request.label_selector)?;
        // The stream outlives this handler, so it gets its own copy of the call.
        let mut call = call.clone();
        call.info.secret = watch.namespace.clone().zip(request.name.parse().ok());
        watch.start::<SecretMeta>(&self.core, &self.watches, call, &request.resume_token).await
    }
}

/// A kubelet must name the tenant and the pod. A tenant's caller must name neither.
fn read_access(call: &mut Call, request: &AccessRequest) -> Result<Access> {
    let target = Target::read(&request.namespace, &request.name)?;
    call.about_secret(&target.namespace, &target.name);
    let (tenant, pod_uid) = match (&call.identified.caller, &*request.tenant, &*request.pod_uid) {
        (Caller::Tenant { tenant, .. }, "", "") => (tenant.clone(), None),
        (Caller::Tenant { .. }, ..) => {
            let why = "only a pi-kubelet may set the request fields `tenant` and `pod_uid`. Leave both empty: \
                your API credential already identifies your tenant";
            return Err(Failure::invalid("tenant", why));
        }
        (Caller::Kubelet { .. }, tenant, uid) if !tenant.is_empty() && !uid.is_empty() => {
            let (tenant, uid) =
                validated(|fields| fields.take(tenant.parse()).zip(fields.named("pod_uid", uid)))?;
            (tenant, Some(uid))
        }
        _ => return Err(call.denied()),
    };
    call.notes.tenant = Some(tenant.clone());
    Ok(Access { tenant, target, pod_uid })
}
