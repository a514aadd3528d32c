//! The request that creates a secret, which `pi create` and `pi apply` share.

use pi_client::Client;
use pi_client::secrets::{CreateRequest, CreateResponse};
use pi_types::SECRET_TYPE;

use crate::failure::Result;
use crate::manifest::NewSecret;
use crate::object::Id;
use crate::session::Region;

pub(super) async fn create_secret(region: Region<'_>, id: &Id, secret: &NewSecret) -> Result<CreateResponse> {
    let request = CreateRequest {
        region: region.to_string(),
        namespace: id.namespace.clone(),
        name: id.name.clone(),
        r#type: SECRET_TYPE.to_owned(),
        labels: secret.labels.as_ref().map(|labels| labels.as_map().clone()).unwrap_or_default(),
        annotations: secret
            .annotations
            .as_ref()
            .map(|annotations| annotations.as_map().clone())
            .unwrap_or_default(),
        payload: secret.payload.expose().to_vec(),
        ..CreateRequest::default()
    };

    region.change(region.session.completion(id), Client::create, request).await
}
