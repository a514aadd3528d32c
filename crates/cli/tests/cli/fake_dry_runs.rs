//! The dry runs of the fake region. It checks that a secret exists, and allows all else.

use pi_proto::admin::v1 as admin;
use pi_proto::admin::v1::dry_runs_server::DryRuns;
use pi_proto::pods::v1 as pods;
use pi_proto::secrets::v1::secrets_server::Secrets;
use pi_proto::secrets::v1::{DeleteRequest, DeleteResponse, GetRequest};
use tonic::{Request, Response};

use crate::fake::{Fake, Reply};

fn allowed<T: Default>() -> Response<T> {
    Response::new(T::default())
}

#[tonic::async_trait]
impl DryRuns for Fake {
    async fn delete_secret(&self, request: Request<DeleteRequest>) -> Reply<DeleteResponse> {
        let get = request.map(|DeleteRequest { region, namespace, name, .. }| GetRequest {
            region,
            namespace,
            name,
            ..GetRequest::default()
        });
        Secrets::get(self, get).await.map(|_| allowed())
    }

    async fn delete_and_purge(&self, request: Request<DeleteRequest>) -> Reply<DeleteResponse> {
        self.delete_secret(request).await
    }

    async fn delete_pod(&self, _: Request<pods::DeleteRequest>) -> Reply<pods::DeleteResponse> {
        Ok(allowed())
    }

    async fn delete_credential(
        &self,
        _: Request<admin::DeleteCredentialRequest>,
    ) -> Reply<admin::DeleteCredentialResponse> {
        Ok(allowed())
    }

    async fn set_quota(&self, _: Request<admin::SetQuotaRequest>) -> Reply<admin::SetQuotaResponse> {
        Ok(allowed())
    }

    async fn set_history(&self, _: Request<admin::SetHistoryRequest>) -> Reply<admin::SetHistoryResponse> {
        Ok(allowed())
    }
}
