//! Serves tenants' secrets (`pi.secrets.v1.Secrets`) and quotas (`pi.regions.v1.Regions`).
//!
//! This file maps each method of `Secrets` to its permission and its handler. The handlers are in
//! `write`, `read` and `image`.

mod image;
mod read;
mod regions;
pub mod requests;
mod secret;
mod write;

use std::sync::Arc;

use pi_proto::secrets::v1::secrets_server::Secrets;
use pi_proto::secrets::v1::{
    AccessImageRequest, AccessImageResponse, AccessRequest, AccessResponse, CreateRequest, CreateResponse,
    DeleteRequest, DeleteResponse, GetRequest, GetResponse, ListRequest, ListResponse, UpdateRequest,
    UpdateResponse, WatchRequest, WatchResponse,
};
use pi_state::{SealedPayload, SecretMeta};
use pi_types::TenantId;
use pi_types::authorize::Action;
use tonic::Request;
use zeroize::Zeroizing;

use crate::core::{Call, Core, Named, Reply, serve};
use crate::listing::{Messages, Watches};
use crate::sealing::{self, Sealing};
use crate::validate::Target;

/// The context of the handlers in this directory.
pub struct Tenants {
    core: Arc<Core>,
    sealing: Arc<Sealing>,
    watches: Arc<Watches>,
}

impl Tenants {
    pub fn new(core: Arc<Core>, sealing: Arc<Sealing>, watches: Arc<Watches>) -> Self {
        Self { core, sealing, watches }
    }

    /// Opens a stored payload, which must have been sealed for exactly this metadata.
    async fn open(
        &self,
        call: &Call,
        tenant: &TenantId,
        (meta, sealed): &Stored,
    ) -> Result<Zeroizing<Vec<u8>>, sealing::Error> {
        let SecretMeta { namespace, name, uid, generation, .. } = meta;
        let context = self.core.identity().seal_context(tenant, namespace, name, *uid, *generation);
        self.sealing.open(&context, sealed, call.deadline).await
    }
}

/// A secret as stored in the state.
type Stored = (SecretMeta, SealedPayload);

#[tonic::async_trait]
impl Secrets for Tenants {
    type WatchStream = Messages<WatchResponse>;

    async fn create(&self, request: Request<CreateRequest>) -> Reply<CreateResponse> {
        serve!(self, request, Action::CreateSecret, create_secret, |it| named(&it.namespace, &it.name))
    }

    async fn get(&self, request: Request<GetRequest>) -> Reply<GetResponse> {
        serve!(self, request, Action::GetSecret, get_secret, |it| named(&it.namespace, &it.name))
    }

    async fn access(&self, request: Request<AccessRequest>) -> Reply<AccessResponse> {
        serve!(self, request, Action::AccessSecret, access_secret, |it| named(&it.namespace, &it.name))
    }

    async fn access_image(&self, request: Request<AccessImageRequest>) -> Reply<AccessImageResponse> {
        serve!(self, request, Action::AccessImage, image_login, |it| it.image.parse().ok().map(Named::Image))
    }

    async fn list(&self, request: Request<ListRequest>) -> Reply<ListResponse> {
        serve!(self, request, Action::ListSecrets, list_secrets)
    }

    async fn update(&self, request: Request<UpdateRequest>) -> Reply<UpdateResponse> {
        serve!(self, request, Action::UpdateSecret, update_secret, |it| named(&it.namespace, &it.name))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Reply<DeleteResponse> {
        serve!(self, request, Action::DeleteSecret, delete_secret, |it| named(&it.namespace, &it.name))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Reply<Self::WatchStream> {
        serve!(self, request, Action::WatchSecrets, watch_secrets)
    }
}

fn named(namespace: &str, name: &str) -> Option<Named> {
    Target::read(namespace, name).ok().map(Named::Secret)
}
