//! `pi.pods.v1.Pods`: a tenant's pods. A pod may name secrets that do not exist yet.

use pi_proto::pods::v1::pods_server::Pods;
use pi_proto::pods::v1::{
    CreateRequest, CreateResponse, DeleteRequest, DeleteResponse, GetRequest, GetResponse, ListRequest,
    ListResponse, Pod, WatchRequest, WatchResponse,
};
use pi_state::query::Usage;
use pi_state::{CommandKind, Header, NewPod, Outcome, PodMeta, Reject, query};
use pi_types::Uid;
use pi_types::authorize::Action;
use tonic::Request;
use uuid::Uuid;

use super::{PodService, requests};
use crate::core::{Call, Reply, View, check_retry, check_scope, serve};
use crate::listing::{List, Listed, Messages, Object as _, Watch};
use crate::validate::{Fields, Freshness, Target};
use crate::{Failure, Result};

/// A larger manifest can take a millisecond to parse, so it is parsed on another thread. It also
/// needs a permit to be stored or sent, because many of them would fill the node's memory.
const SMALL_MANIFEST_BYTES_MAX: usize = 8 * 1024;

#[tonic::async_trait]
impl Pods for PodService {
    type WatchStream = Messages<WatchResponse>;

    async fn create(&self, request: Request<CreateRequest>) -> Reply<CreateResponse> {
        serve!(self, request, Action::CreatePod, create_pod)
    }

    async fn get(&self, request: Request<GetRequest>) -> Reply<GetResponse> {
        serve!(self, request, Action::GetPod, get_pod)
    }

    async fn list(&self, request: Request<ListRequest>) -> Reply<ListResponse> {
        serve!(self, request, Action::ListPods, list_pods)
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Reply<DeleteResponse> {
        serve!(self, request, Action::DeletePod, delete_pod)
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Reply<Self::WatchStream> {
        serve!(self, request, Action::WatchPods, watch_pods)
    }
}

impl PodService {
    async fn create_pod(&self, call: &mut Call, request: CreateRequest) -> Result<CreateResponse> {
        call.is_dry_run = request.validate_only;
        let bytes = request.manifest.len();
        let parse = move || requests::create_pod(&request);
        let (_permit, parsed) = if bytes > SMALL_MANIFEST_BYTES_MAX {
            (Some(self.core.wait_for_large_permit(call).await?), self.core.compute(call, parse).await?)
        } else {
            (None, parse())
        };
        let (namespace, manifest) = parsed?;
        call.about_pod(&namespace, manifest.name());
        check_scope(&call.identified.caller, &namespace)?;

        let containers = manifest.containers().iter().filter(|container| !container.init).count();
        let new = NewPod {
            uid: Uid::from_bytes(*Uuid::new_v4().as_bytes()),
            namespace,
            name: manifest.name().clone(),
            labels: manifest.labels().clone(),
            pull_secrets: manifest.pull_secrets().to_vec(),
            node_selector: manifest.node_selector().clone(),
            containers: u32::try_from(containers).expect("a manifest has at most 32 containers"),
            manifest: manifest.json().to_owned(),
        };

        let (mut pod, Usage { used, quota }) = self.store_pod(call, new, manifest.json()).await?;
        if call.is_dry_run {
            pod.uid.clear();
            pod.status = None;
        }

        call.revision = Some(pod.revision);
        let pod = Some(Pod { manifest: manifest.json().to_owned(), ..pod });
        let warnings = manifest.warnings().to_vec();
        Ok(CreateResponse { pod, quota_used: used, quota_limit: quota, warnings })
    }

    async fn store_pod(&self, call: &Call, new: NewPod, manifest: &str) -> Result<(Pod, Usage)> {
        let tenant = call.tenant()?;
        let response = self.core.propose(call, Some(tenant), CommandKind::CreatePod(Box::new(new))).await?;
        let Outcome::PodCreated { pod, used, quota } = response.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };

        // A retry must have the first request's manifest. The replayed answer lacks it, so read it.
        if response.replayed {
            let view = self.core.replica().read_stale();
            let stored = query::pod(&*view, tenant, &pod.namespace, &pod.name)?;
            if let Some(stored) = stored.filter(|stored| stored.uid == pod.uid) {
                check_retry(query::pod_manifest(&*view, tenant, &stored)? == manifest)?;
            }
        }

        Ok((pod.into_wire(self.core.region()), Usage { used, quota }))
    }

    async fn get_pod(&self, call: &mut Call, request: GetRequest) -> Result<GetResponse> {
        let Target { namespace, name } = Target::read(&request.namespace, &request.name)?;
        let freshness = Freshness::read(request.consistency)?;
        call.about_pod(&namespace, &name);
        let tenant = call.tenant()?;
        let view = self.core.view_with(call, freshness).await?;
        let revision = Header::read(&*view)?.revision;
        let meta = query::pod(&*view, tenant, &namespace, &name)?;
        let meta = meta.ok_or(Failure::Rejected(Reject::PodNotFound))?;
        if meta.manifest_bytes as usize > SMALL_MANIFEST_BYTES_MAX {
            self.core.wait_to_build_page(call).await?;
        }

        let manifest = query::pod_manifest(&*view, tenant, &meta)?;
        let mut events = query::pod_events(&*view, tenant, &meta)?;
        events.iter_mut().for_each(|event| super::pod::reword(&mut event.message));
        let events = events.into_iter().map(Into::into).collect();
        let pod = Pod { manifest, events, ..meta.into_wire(self.core.region()) };
        Ok(GetResponse { pod: Some(pod), revision, stale: freshness.is_stale() })
    }

    async fn list_pods(&self, call: &mut Call, request: ListRequest) -> Result<ListResponse> {
        let ListRequest { namespace, label_selector, page_size, consistency, page_token, .. } = &request;
        let list = List::read(namespace, label_selector, *page_size, *consistency)?;
        let tenant = call.tenant()?;
        let region = self.core.region();
        let arguments = list.fingerprint(b"pods", tenant, region, Some(&[request.with_manifests.into()]));

        let convert = |view: &View, meta: PodMeta| {
            let manifest = request.with_manifests.then(|| query::pod_manifest(&**view, tenant, &meta));
            Ok(Pod { manifest: manifest.transpose()?.unwrap_or_default(), ..meta.into_wire(region) })
        };
        let Listed { objects: pods, next_page_token, revision } =
            list.page(&self.core, call, page_token, arguments, convert).await?;
        Ok(ListResponse { pods, next_page_token, revision, stale: list.freshness.is_stale() })
    }

    async fn delete_pod(&self, call: &mut Call, request: DeleteRequest) -> Result<DeleteResponse> {
        let mut fields = Fields::default();
        let target = fields.target(&request.namespace, &request.name);
        let expect_uid = fields.expect_uid(&request.expect_uid);
        let Target { namespace, name } = fields.finish(|| target)?;
        call.about_pod(&namespace, &name);

        let kind = CommandKind::DeletePod { namespace, name, expect_uid };
        let response = self.core.propose(call, Some(call.tenant()?), kind).await?;
        let Outcome::PodDeleted { pod, used, quota } = response.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };
        call.revision = Some(response.revision);
        let pod = Some(pod.into_wire(self.core.region()));
        Ok(DeleteResponse { pod, revision: response.revision, quota_used: used, quota_limit: quota })
    }

    async fn watch_pods(&self, call: &mut Call, request: WatchRequest) -> Result<Messages<WatchResponse>> {
        let watch = Watch::read(&request.namespace, &request.name, &request.label_selector)?;
        call.info.pod = watch.namespace.clone().zip(request.name.parse().ok());
        watch.start::<PodMeta>(&self.core, &self.watches, call.clone(), &request.resume_token).await
    }
}
